//! The decisions of a starting member: whether it may use an empty data directory, which disks it knows, what it
//! publishes about itself, and when it has caught up with its previous process.

use crate::command::{self, Request};
use crate::feature;
use crate::log::{Entry, EntryKind, Index, MemberId};
use crate::membership::{Member, Membership};

/// Whether a member with the empty data directory `own_disk` has run before, given the client URLs and the disk id that a
/// peer knows for it. A member that was added with this disk id and has never run may start.
pub fn has_run_before(client_urls: &[String], known_disk: &str, own_disk: &str) -> bool {
    !client_urls.is_empty() || !(known_disk.is_empty() || known_disk == own_disk)
}

/// Records the disk ids that unapplied entries register. Otherwise, before those entries are applied, another disk could
/// connect under a member's id and help to elect this member.
pub fn see_disks(membership: &mut Membership, unapplied: Vec<Entry>) {
    for entry in unapplied.into_iter().filter(|entry| entry.kind == EntryKind::Normal) {
        for (member, disk_id) in command::registered_disks(entry.data) {
            membership.see_disk(member, disk_id);
        }
    }
}

/// The index to apply before clients are served, because the previous process may have responded up to it.
pub fn serve_from(hinted_commit: Index, commit: Index, last_index: Index) -> Index {
    hinted_commit.max(commit).min(last_index)
}

/// Whether a member must lead before it serves clients: only then does a sole voter know that the end of its log is
/// committed. A learner never becomes the leader.
pub fn must_lead_first(membership: &Membership, id: MemberId) -> bool {
    membership.voter_ids().eq([id])
}

/// The next request that publishes an attribute which `known`, the member's entry in the configuration, lacks. The disk id
/// comes first, if the cluster's feature level allows it.
pub fn unpublished(
    known: &Member,
    level: u32,
    disk_id: String,
    name: String,
    client_urls: Vec<String>,
) -> Option<Request> {
    let member = known.id;
    if known.disk_id.is_empty() && level >= feature::MEMBER_DISKS {
        return Some(Request::MemberDisk { member, disk_id });
    }
    (known.name != name || known.client_urls != client_urls).then_some(Request::MemberAttributes {
        member,
        name,
        client_urls,
    })
}
