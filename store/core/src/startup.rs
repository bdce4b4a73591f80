//! The decisions of a starting member: whether it may use an empty data directory, which disks it knows, what it
//! publishes about itself, when it has caught up with its previous process, and when it serves without a quorum.

use std::time::Duration;

use crate::command::{self, Request};
use crate::feature;
use crate::log::{Entry, EntryKind, Index, MemberId};
use crate::membership::Membership;

/// How long a member with a full disk tries to join the cluster before it serves its stale data.
const FULL_DISK_TIMEOUT: Duration = Duration::from_secs(5);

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

/// The index to apply before clients are served without a quorum. Only a leader can commit the entries between `commit` and a hint.
pub fn serve_alone_from(serve_from: Index, commit: Index, leader: MemberId) -> Index {
    if leader == 0 { serve_from.min(commit) } else { serve_from }
}

/// Whether every entry that the member may have acknowledged to clients is applied. A sole voter must also lead, because
/// only then does it know that the end of its log is committed.
pub fn is_caught_up(applied: Index, serve_from: Index, leads: bool, membership: &Membership, id: MemberId) -> bool {
    applied >= serve_from && (leads || !membership.voter_ids().eq([id]))
}

/// `--wait-cluster-ready-timeout`, after which a member without a quorum serves the requests that need none. With `None`,
/// only a member with a full disk does.
#[derive(Debug, Clone, Copy)]
pub struct ReadyTimeout(pub Option<Duration>);

impl ReadyTimeout {
    /// The minimum time that the member tries to join. It must also have caught up to `serve_alone_from`, unless its disk prevents that.
    pub fn duration(self) -> Duration {
        self.0.unwrap_or(FULL_DISK_TIMEOUT)
    }

    /// Whether the member stops waiting after that time. `has_read_index`: a quorum has responded since the start.
    pub fn serves_alone(self, lacks_space: bool, leader: MemberId, has_read_index: bool) -> bool {
        lacks_space || (self.0.is_some() && (leader == 0 || !has_read_index))
    }
}

/// What a member publishes about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attributes {
    pub id: MemberId,
    pub disk_id: String,
    pub name: String,
    pub client_urls: Vec<String>,
}

/// The next step in publishing a member's attributes.
#[derive(Debug, PartialEq)]
pub enum Publication {
    Propose(Request),
    /// This member leads a new cluster, and must propose its feature level first.
    InitialLevel,
    /// Wait for a leader, or until more entries are applied.
    Wait,
    Done,
}

impl Attributes {
    /// The next step for a member that knows this `leader`, or none (0). `level` is the cluster's feature level, or `None`
    /// while a new cluster lacks its initial one. The disk id comes first, if the level allows it.
    pub fn next(&self, leader: MemberId, level: Option<u32>, membership: &Membership) -> Publication {
        let Attributes { id: member, disk_id, name, client_urls } = self;
        match (level, membership.get(*member)) {
            (None, _) if leader == *member => Publication::InitialLevel,
            // Even a member that has already published everything is ready only once the cluster has a leader.
            _ if leader == 0 => Publication::Wait,
            (None, _) | (_, None) => Publication::Wait,
            (Some(feature::MEMBER_DISKS..), Some(known)) if known.disk_id.is_empty() => {
                Publication::Propose(Request::MemberDisk { member: *member, disk_id: disk_id.clone() })
            }
            (_, Some(known)) if (&known.name, &known.client_urls) == (name, client_urls) => Publication::Done,
            _ => {
                let (name, client_urls) = (name.clone(), client_urls.clone());
                Publication::Propose(Request::MemberAttributes { member: *member, name, client_urls })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;

    fn own() -> Attributes {
        Attributes { id: 1, disk_id: "d1".into(), name: "m1".into(), client_urls: vec!["http://c1".into()] }
    }

    fn membership(disk_id: &str, name: &str) -> Membership {
        let client_urls = own().client_urls;
        Membership::seeded([Member {
            id: 1,
            disk_id: disk_id.into(),
            name: name.into(),
            client_urls,
            ..Default::default()
        }])
    }

    #[test]
    fn the_disk_id_is_registered_before_the_client_urls() {
        let Attributes { id: member, disk_id, name, client_urls } = own();
        let disk = Publication::Propose(Request::MemberDisk { member, disk_id });
        let attributes = || {
            Publication::Propose(Request::MemberAttributes {
                member,
                name: name.clone(),
                client_urls: client_urls.clone(),
            })
        };
        for (known, level, expected) in [
            (Membership::default(), 3, Publication::Wait),
            (membership("", ""), 3, disk),
            (membership("d1", ""), 3, attributes()),
            (membership("d1", "renamed"), 3, attributes()),
            (membership("d1", "m1"), 3, Publication::Done),
            // An older member could not read the command.
            (membership("", ""), 2, attributes()),
            (membership("", "m1"), 2, Publication::Done),
        ] {
            assert_eq!(own().next(2, Some(level), &known), expected, "{known:?} at level {level}");
            assert_eq!(own().next(0, Some(level), &known), Publication::Wait, "there is no leader");
        }
        let of_new_cluster = [1, 2].map(|leader| own().next(leader, None, &membership("", "")));
        assert_eq!(of_new_cluster, [Publication::InitialLevel, Publication::Wait]);
    }
}
