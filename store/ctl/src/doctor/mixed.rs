//! The findings about a mixed cluster: what each member runs, and whether their hashes agreed when they were last compared.

use std::collections::BTreeSet;

use quorate_api::admin::MigrationStatus;
use quorate_api::admin::migration_member::Hash;

use super::report::Report;
use super::report::Severity::{Error, Note};
use crate::render::migration;

/// `statuses` has the response of each Quorate member, with its own last comparison.
pub(super) fn check(statuses: &[&MigrationStatus], report: &mut Report) {
    let Some(newest) = statuses.iter().max_by_key(|status| status.revision) else { return };
    // Only a later comparison of the same members shows that a difference is gone.
    let is_superseded = |status: &MigrationStatus| {
        statuses.iter().any(|later| later.revision > status.revision && compared(later).is_superset(&compared(status)))
    };
    let differences =
        statuses.iter().filter(|status| !names(status, Hash::Different).is_empty() && !is_superseded(status));
    let status = differences.max_by_key(|status| status.revision).unwrap_or(newest);

    let runs: Vec<String> =
        status.members.iter().map(|member| format!("{} runs {}", member.name, migration::server(member))).collect();
    let finding = format!("the cluster is mixed, so self-repair and other features are off: {}", runs.join(", "));
    report.add(Note, "migration", finding, status.remaining.first().map_or(migration::FINALIZE, String::as_str));

    let (equal, different) = (names(status, Hash::Equal), names(status, Hash::Different));
    let last = format!("in the last comparison, at revision {}", status.revision);
    if !different.is_empty() {
        let finding =
            format!("the hashes of {} differed from those of {} {last}", different.join(", "), equal.join(", "));
        let remedy =
            "run `quoratectl migrate check` while all members run, and replace those that differ from the majority";
        report.add(Error, "hashes", finding, remedy);
    } else if equal.len() > 1 {
        let remedy = "it may be an hour old: `quoratectl migrate check` compares the current data";
        let missing = names(status, Hash::Unknown);
        let last = if missing.is_empty() { last } else { format!("{last}, which lacked {}", missing.join(", ")) };
        report.add(Note, "hashes", format!("the hashes of {} were equal {last}", equal.join(", ")), remedy);
    }
}

/// The IDs of the members whose hashes were compared.
fn compared(status: &MigrationStatus) -> BTreeSet<u64> {
    status.members.iter().filter(|member| member.hash() != Hash::Unknown).map(|member| member.id).collect()
}

fn names(status: &MigrationStatus, hash: Hash) -> Vec<&str> {
    status.members.iter().filter(|member| member.hash() == hash).map(|member| &*member.name).collect()
}

#[cfg(test)]
mod tests {
    use Hash::{Different, Equal, Unknown};
    use quorate_api::admin::MigrationMember;

    use super::*;

    fn finding(comparisons: [(i64, [Hash; 3]); 2]) -> String {
        let member = |(id, hash): (u64, Hash)| MigrationMember {
            id,
            name: format!("m{id}"),
            hash: hash.into(),
            ..Default::default()
        };
        let statuses = comparisons.map(|(revision, hashes)| MigrationStatus {
            revision,
            members: (1..).zip(hashes).map(member).collect(),
            ..Default::default()
        });
        let mut report = Report::default();
        check(&statuses.each_ref(), &mut report);
        report.findings.into_iter().find(|finding| finding.check == "hashes").unwrap().message
    }

    #[test]
    fn a_difference_is_reported_until_a_later_comparison_has_the_same_members() {
        let found = (5, [Equal, Equal, Different]);
        let differed = "the hashes of m3 differed from those of m1, m2 in the last comparison, at revision 5";
        assert_eq!(finding([found, (9, [Equal, Equal, Unknown])]), differed);
        assert_eq!(finding([found, (9, [Unknown, Unknown, Equal])]), differed);
        assert_eq!(finding([found, (5, [Equal; 3])]), differed);
        assert_eq!(
            finding([found, (9, [Equal; 3])]),
            "the hashes of m1, m2, m3 were equal in the last comparison, at revision 9"
        );
    }

    #[test]
    fn equal_hashes_are_reported_with_the_members_that_were_not_compared() {
        assert!(finding([(5, [Unknown, Equal, Equal]); 2]).ends_with("at revision 5, which lacked m1"));
    }
}
