//! Rejects a database that was copied from another data directory. Earlier versions wrote no owner label, so an unlabeled database is
//! recognized by its member list.

use std::path::Path;

use quorate_core::apply::Machine;
use quorate_core::log::{Entry, EntryKind, MemberId};
use quorate_core::membership::{Change, Membership, Proposed};
use quorate_core::{command, replica};

use crate::storage::datadir::{Directory, Error, Member, labels};
use crate::storage::rocksdb::{Backend, Options};
use crate::storage::wal;

pub(super) fn ensure_own_database(directory: &Directory, database: &Path) -> Result<(), Error> {
    let member = directory.member();
    if labels::check_owner(database, &member.disk_id)? || !database.exists() {
        return Ok(());
    }
    // Opening the database reports what is unreadable.
    let view = Backend::inspect(database, Options::INSPECTION).ok();
    let machine = view.and_then(|view| Machine::open(&view).ok()).filter(|machine| machine.applied().index > 0);
    let Some(listed) = machine.as_ref().map(Machine::membership) else { return Ok(()) };
    let has_disk_id = listed.members().any(|listed| listed.disk_id == member.disk_id);
    if has_disk_id || (!directory.repair_policy().metadata && may_precede_disk_id(listed, &member, directory.log())) {
        return Ok(());
    }
    Err(Error::UnknownDatabase { path: database.to_owned(), disk_id: member.disk_id })
}

/// Whether this may be the member list of this member's cluster, from before it recorded the member's disk ID.
fn may_precede_disk_id(listed: &Membership, member: &Member, log: &Path) -> bool {
    let (Some(identity), Some(admission)) = (&member.identity, &member.admission) else { return true };
    if let Some(own) = listed.get(identity.member_id) {
        return own.disk_id.is_empty();
    }
    let is_known = |id: MemberId| listed.get(id).is_some() || listed.is_removed(id);
    // A joining member replays the log from its start, when the cluster may have had only other members.
    admission.members.iter().any(|seed| is_known(seed.id))
        || wal::oldest_entries(log).into_iter().filter_map(member_in).any(is_known)
}

/// A member that this entry adds, or that has proposed it.
fn member_in(Entry { kind, data, .. }: Entry) -> Option<MemberId> {
    match kind {
        EntryKind::Normal => command::decode(data).ok()?.iter().map(|command| command.id.member).max(),
        EntryKind::Membership => match Proposed::decode(replica::change_payload(&data).ok()?).ok()? {
            Proposed { change: Change::AddVoter(added), .. } => Some(added.id),
            Proposed { id, .. } => Some(id.member),
        },
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::membership;
    use quorate_core::wal_format::Group;

    use super::*;
    use crate::storage::datadir::{Admission, Identity, Origin};

    #[test]
    fn a_database_that_lists_no_known_peer_must_list_a_member_from_the_wal() {
        let dir = tempfile::tempdir().unwrap();
        let directory = Directory::open(dir.path(), None).unwrap();
        let identity = Identity::new(1, 2, "m2");
        directory.bind(&identity, Admission { origin: Origin::Admitted, members: Vec::new() }, None).unwrap();
        let only = |id| [membership::Member { id, ..Default::default() }].into_iter();
        let is_accepted = |id| may_precede_disk_id(&Membership::seeded(only(id)), &directory.member(), directory.log());
        assert!(!is_accepted(9));

        let (mut log, _) = wal::Wal::open(directory.log(), wal::Options::new([1; 16]), 0).unwrap();
        let (state, entries) = replica::first_group(only(9));
        log.append(Group { number: 1, commit: state.commit, hard_state: Some(state), entries: &entries, marker: None })
            .unwrap();
        assert!(is_accepted(9));
        assert!(!is_accepted(8), "it is another cluster's");
    }
}
