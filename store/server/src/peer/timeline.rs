//! Keeps members apart that have left etcd's log at different times. After an undo of the conversion, etcd and a member that has missed
//! the undo use the same IDs, terms and indexes for different entries, so Raft cannot detect that they differ.

use std::collections::BTreeMap;

use quorate_core::log::{Index, MemberId, Term};
use quorate_core::membership::Membership;
use serde::{Deserialize, Serialize};

use super::Local;
use crate::storage::datadir::Fork;

/// As many as fit into a handshake.
const DISK_IDS_MAX: usize = 48;
const REMEDY: &str = "Remove that member from the cluster, and add it again with an empty data directory";

/// What a member that comes from etcd reports when it accepts a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Report {
    /// It waits for a quorum before it converts etcd's files, whose last entry has this term and index.
    Waiting { member_id: MemberId, last: (Term, Index) },
    /// It is converted, or has started its conversion.
    Forked { fork: Fork, disk_ids: BTreeMap<MemberId, String> },
}

/// Why two members must not exchange Raft messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error(
        "member {0:x} has missed an undo of the conversion from etcd, and lacks what etcd has written since. {REMEDY}"
    )]
    MissedUndo(MemberId),
    #[error(
        "the two members know member {0:x} with different data directories, so one of them has missed an undo of the conversion from \
         etcd. {REMEDY}"
    )]
    ConvertedTwice(MemberId),
    #[error(
        "an earlier release has converted member {0:x} before the majority left etcd, so it may have missed an undo. {REMEDY}"
    )]
    ConvertedEarlier(MemberId),
}

impl Report {
    pub(super) fn forked(fork: Fork, membership: &Membership) -> Report {
        let known = membership.disk_ids().into_iter().filter(|(_, disk_id)| !disk_id.is_empty());
        Report::Forked { fork, disk_ids: known.take(DISK_IDS_MAX).collect() }
    }
}

/// Checks the peer that this member has dialed. Only the caller checks, for both sides.
///
/// # Errors
/// The two are on different timelines.
pub(super) fn check(local: &Local, peer: MemberId, report: Option<&Report>) -> Result<(), Mismatch> {
    let Some(own) = local.fork else { return Ok(()) };
    let Some(Report::Forked { fork, disk_ids }) = report else {
        // A member of this timeline that was downgraded reports nothing either, but it has registered its disk before.
        let is_foreign = report.is_none()
            && own.last_term.is_some()
            && local.initial_members.contains(&peer)
            && local.membership.load().disk_id(peer).is_empty();
        return if is_foreign { Err(Mismatch::ConvertedEarlier(peer)) } else { Ok(()) };
    };
    if own.lacks(fork.committed_term) {
        return Err(Mismatch::MissedUndo(local.member_id));
    }
    if fork.lacks(own.committed_term) {
        return Err(Mismatch::MissedUndo(peer));
    }
    // If etcd has not run since the undo, the terms are equal. But two majorities share a member, which was converted twice.
    let membership = local.membership.load();
    if let Some((id, _)) = disk_ids.iter().find(|(id, disk_id)| !membership.accepts_disk(**id, disk_id)) {
        return Err(Mismatch::ConvertedTwice(*id));
    }
    // From now on, this member rejects the members of another timeline, even before it has received the peer's log.
    local.membership.rcu(|known| {
        let mut known = Membership::clone(known);
        disk_ids.iter().for_each(|(id, disk_id)| known.see_disk(*id, disk_id.clone()));
        known
    });
    Ok(())
}
