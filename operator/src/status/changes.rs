//! Decides whether a status change is significant. Round-trip times and database sizes vary on an idle cluster. They
//! are written along with other changes, or when the cluster is read anyway, but do not by themselves trigger a
//! reconcile or end the idle state.

use jiff::Timestamp;

use crate::crd::QuorateClusterStatus;

use super::{LACKING, outdated_crd};

/// Whether a status differs from the current one, ignoring those numbers and the fields that the CRD lacks.
pub fn is_significant_change(shown: Option<&QuorateClusterStatus>, status: &QuorateClusterStatus) -> bool {
    shown.is_none_or(|shown| shown != status && differs_significantly(shown, status, &LACKING.latest()))
}

/// `lacking` lists the fields that the API server has reported as missing from the CRD.
fn differs_significantly(shown: &QuorateClusterStatus, status: &QuorateClusterStatus, lacking: &[String]) -> bool {
    let status = with_numbers_of(shown, status.clone());
    if *shown == status {
        return false;
    }
    if lacking.is_empty() {
        return true;
    }
    // The time only affects conditions that flip, which are significant anyway.
    let written = outdated_crd::without(&status, Some(shown), lacking, Timestamp::UNIX_EPOCH);
    let written = serde_json::from_value::<QuorateClusterStatus>(written);
    !written.is_ok_and(|written| sorted(written) == sorted(shown.clone()))
}

fn with_numbers_of(shown: &QuorateClusterStatus, mut status: QuorateClusterStatus) -> QuorateClusterStatus {
    if let Some((before, raft)) = shown.raft.as_ref().zip(status.raft.as_mut()) {
        raft.max_peer_rtt_milliseconds = before.max_peer_rtt_milliseconds;
    }
    for member in &mut status.members {
        if let Some(before) = shown.members.iter().find(|one| one.name == member.name) {
            member.rtt_milliseconds = before.rtt_milliseconds;
            (member.db_size_bytes, member.db_in_use_bytes) = (before.db_size_bytes, before.db_in_use_bytes);
        }
    }
    status
}

/// Sorts the conditions by type, because the API server keeps them in its own order.
fn sorted(mut status: QuorateClusterStatus) -> QuorateClusterStatus {
    status.conditions.sort_by_cached_key(|condition| condition.type_.clone());
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::MemberStatus;
    use crate::crd::status::RaftStatus;

    fn status(milliseconds: Option<i64>, bytes: i64) -> QuorateClusterStatus {
        let member = |name: &str| MemberStatus {
            name: name.to_owned(),
            rtt_milliseconds: milliseconds,
            db_size_bytes: Some(bytes),
            db_in_use_bytes: Some(bytes),
            ..MemberStatus::default()
        };
        let raft = RaftStatus { max_peer_rtt_milliseconds: milliseconds, ..RaftStatus::default() };
        let members = vec![member("main-0"), member("main-1")];
        QuorateClusterStatus { feature_level: Some(3), raft: Some(raft), members, ..QuorateClusterStatus::default() }
    }

    #[test]
    fn only_round_trip_times_and_database_sizes_are_insignificant() {
        let shown = status(Some(1), 16 << 20);
        for (milliseconds, bytes) in [(Some(1), 16 << 20), (Some(64), 16 << 20), (None, 16 << 20), (Some(1), 1 << 30)] {
            assert!(
                !differs_significantly(&shown, &status(milliseconds, bytes), &[]),
                "{milliseconds:?} ms, {bytes} bytes"
            );
        }
        let mut led_by_another = status(Some(64), 1 << 30);
        led_by_another.leader = Some("main-1".to_owned());
        let mut smaller = status(Some(1), 16 << 20);
        smaller.members.pop();
        assert!(differs_significantly(&shown, &led_by_another, &[]) && differs_significantly(&shown, &smaller, &[]));
        assert!(is_significant_change(None, &shown) && !is_significant_change(Some(&shown), &shown));
    }

    #[test]
    fn fields_that_an_older_crd_lacks_are_not_a_change_at_every_poll() {
        let (status, lacking) = (status(Some(1), 0), ["status.featureLevel".to_owned()]);
        let written = outdated_crd::without(&status, None, &lacking, Timestamp::UNIX_EPOCH);
        let mut shown: QuorateClusterStatus = serde_json::from_value(written).unwrap();
        assert_eq!((shown.feature_level, shown.conditions.len()), (None, 2), "it is said that something is missing");
        shown.conditions.reverse();
        assert!(!differs_significantly(&shown, &status, &lacking));
        assert!(differs_significantly(&shown, &status, &[]), "the definition has the field now");
        assert!(!differs_significantly(&status, &status, &lacking), "and so has the status");
        let fewer = QuorateClusterStatus { voters: 2, ..status };
        assert!(differs_significantly(&shown, &fewer, &lacking));
    }
}
