//! The members of the cluster, and the effect of changes. All functions are pure. `ConfState`, the configuration in the raft crate, is
//! derived from this one, and `replica` asserts that the two agree.

mod change;
mod codec;
mod disks;
mod free_space;
mod handshake;
mod identity;
mod joint;
mod reach;
mod recovery;
mod removal;
mod rows;
mod succession;

pub use crate::compat::in_membership::*;
pub use change::{Change, Proposed, Refused};
pub use free_space::{DiskSpaceReport, PeerSpacePoll, ResponderState, SpaceResponder};
pub use handshake::{PeerIdentity, PeerRejection};
pub use identity::{BootstrapIds, added_member_id, bootstrap_cluster_id, bootstrap_ids, recovered_cluster_id};
pub use reach::{Path, PeerAnnouncement, PeerConnections, Reach};
pub use removal::Removal;
pub use rows::RowError;
pub(crate) use rows::{IN_PARTS, removed_key};
pub(crate) use succession::best_successor;
pub use succession::{Succession, successor};

use std::collections::{BTreeMap, BTreeSet};

use crate::log::{ConfState, Index, MemberId};

/// A joint change may leave this many learners, even if the flag allows fewer.
pub const JOINT_LEARNERS_MAX: u32 = 2;

/// A member of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Member {
    pub id: MemberId,
    /// Empty until the member published it ("unstarted").
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Empty until the member published them.
    pub client_urls: Vec<String>,
    pub learner: bool,
    /// Random id (hex) of this member's data directory. The operator sets it when it adds a member; other members
    /// register it themselves, and it is empty until then. Invariant: once known it never changes, so an empty data
    /// directory can never stand in for a voter.
    pub disk_id: String,
}

/// The configuration. Invariant: no id is both a member and removed; removed ids are never reused.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Membership {
    members: BTreeMap<MemberId, Member>,
    removed: BTreeSet<MemberId>,
    /// Raft index of the last accepted change. `Proposed::expected_index` is compared with it.
    index: Index,
    /// The state of a joint configuration, until it ends.
    joint: Option<joint::Joint>,
    /// Disk ids learned outside the applied configuration (`see_disk`). Always empty in the replicated state.
    seen_disks: BTreeMap<MemberId, String>,
}

impl Membership {
    /// The configuration that a member was bootstrapped or admitted with. It is used until the member has applied an
    /// entry.
    pub fn seeded(members: impl IntoIterator<Item = Member>) -> Membership {
        let mut membership = Membership::default();
        for (index, member) in (1..).zip(members) {
            let change = if member.learner { Change::AddLearner(member) } else { Change::AddVoter(member) };
            membership.apply(index, change);
        }
        membership
    }

    /// The peer URLs of all members, which a member stores in case it loses its database.
    pub fn peer_urls(&self) -> BTreeMap<MemberId, Vec<String>> {
        self.members().map(|member| (member.id, member.peer_urls.clone())).collect()
    }

    pub fn disk_ids(&self) -> BTreeMap<MemberId, String> {
        self.members().map(|member| (member.id, self.disk_id(member.id).to_owned())).collect()
    }

    /// Updates a seeded configuration, which is only used to find and admit peers, with the [`Membership::peer_urls`] and
    /// [`Membership::disk_ids`] of a later one. Either may be empty if it is unknown.
    pub fn recall(&mut self, peer_urls: &BTreeMap<MemberId, Vec<String>>, disk_ids: &BTreeMap<MemberId, String>) {
        self.members.retain(|id, _| peer_urls.is_empty() || peer_urls.contains_key(id));
        for (&id, urls) in peer_urls {
            let member = self.members.entry(id).or_insert_with(|| Member { id, ..Member::default() });
            member.peer_urls.clone_from(urls);
            if let Some(disk_id) = disk_ids.get(&id).filter(|disk_id| !disk_id.is_empty()) {
                member.disk_id.clone_from(disk_id);
            }
        }
    }

    /// The configuration that etcd has stored. A removed id is not a member, even if etcd still lists it.
    pub fn imported(members: impl IntoIterator<Item = Member>, removed: BTreeSet<MemberId>) -> Membership {
        let members = members.into_iter().filter(|member| !removed.contains(&member.id));
        let members = members.map(|member| (member.id, member)).collect();
        Membership { members, removed, ..Membership::default() }
    }

    /// Sets the index of a configuration that was taken over from etcd, which does not record it.
    pub(crate) fn set_index(&mut self, index: Index) {
        self.index = index;
    }

    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub fn get(&self, id: MemberId) -> Option<&Member> {
        self.members.get(&id)
    }

    /// The permanently removed members, ascending by id.
    pub fn removed(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.removed.iter().copied()
    }

    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    pub fn index(&self) -> Index {
        self.index
    }

    /// The ids of the voters, in ascending order.
    pub fn voter_ids(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.members.values().filter(|member| !member.learner).map(|member| member.id)
    }

    /// Number of voters, including those that leave when the joint configuration ends.
    pub fn voters(&self) -> usize {
        self.voter_ids().count()
    }

    /// The raft crate's view of this configuration; empty before the first change.
    pub fn conf_state(&self) -> ConfState {
        let learners = self.members.values().filter(|m| m.learner).map(|m| m.id).collect();
        let voters = self.members.keys().copied().filter(|id| self.is_lasting_voter(*id)).collect();
        let outgoing = self.joint.iter().flat_map(|joint| joint.outgoing.iter().copied()).collect();
        ConfState { voters, learners, outgoing, ..Default::default() }
    }

    /// Sets the attributes that a member published. Unknown and removed members are ignored, because the command may be
    /// applied late.
    pub fn set_attributes(&mut self, id: MemberId, name: String, client_urls: Vec<String>) {
        if let Some(member) = self.members.get_mut(&id) {
            member.name = name;
            member.client_urls = client_urls;
        }
    }

    /// Registers a member's disk id and returns whether anything changed. The first id is permanent, because another
    /// data directory would lack what the member has acknowledged. Unknown and removed members are ignored, because the
    /// command may be applied late.
    pub fn register_disk(&mut self, id: MemberId, disk_id: String) -> bool {
        match self.members.get_mut(&id) {
            Some(member) if member.disk_id.is_empty() && !disk_id.is_empty() => {
                member.disk_id = disk_id;
                true
            }
            _ => false,
        }
    }

    /// Records a disk id from an entry that is not yet applied, so that the member is already rejected if it appears
    /// with a different id. The entry may still be overwritten, but the id is valid regardless, because a member
    /// registers only its own.
    pub fn see_disk(&mut self, id: MemberId, disk_id: String) {
        self.seen_disks.entry(id).or_insert(disk_id);
    }

    /// Copies the disk ids known to an earlier configuration, including those of members that this one does not have
    /// yet.
    pub fn remember_disks(&mut self, earlier: &Membership) {
        let known = earlier.members.values().map(|member| (member.id, &member.disk_id));
        let seen = earlier.seen_disks.iter().map(|(id, disk_id)| (*id, disk_id));
        for (id, disk_id) in known.chain(seen).filter(|(_, disk_id)| !disk_id.is_empty()) {
            self.see_disk(id, disk_id.clone());
        }
    }

    /// The disk id of a member, from this configuration or from `see_disk`. Empty if unknown.
    pub fn disk_id(&self, id: MemberId) -> &str {
        let known = self.members.get(&id).map(|member| &member.disk_id).filter(|disk_id| !disk_id.is_empty());
        known.or_else(|| self.seen_disks.get(&id)).map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recalled_configuration_has_the_later_members_and_disks() {
        let of = |ids: [MemberId; 2]| Membership::seeded(ids.map(|id| Member { id, ..Member::default() }));
        let (mut seeded, mut later) = (of([1, 2]), of([1, 3]));
        later.register_disk(1, "disk".to_owned());
        seeded.recall(&later.peer_urls(), &later.disk_ids());
        assert!(seeded.members().eq(later.members()));
    }

    #[test]
    fn the_first_registered_disk_of_a_member_is_permanent() {
        let added = Member { id: 2, disk_id: "added with".into(), ..Default::default() };
        let mut membership = Membership::seeded([Member { id: 1, ..Default::default() }, added]);
        let registered = |membership: &mut Membership, id, disk: &str| membership.register_disk(id, disk.to_owned());
        assert!(!registered(&mut membership, 1, ""));
        assert!(registered(&mut membership, 1, "first"));
        for (id, disk) in [(1, "second"), (1, "first"), (2, "second"), (3, "first")] {
            assert!(!registered(&mut membership, id, disk), "{disk} for {id}");
        }
        let disks: Vec<&str> = membership.members().map(|member| member.disk_id.as_str()).collect();
        assert_eq!(disks, ["first", "added with"]);
    }
    #[test]
    fn a_disk_from_an_unapplied_entry_is_used_until_the_configuration_has_one() {
        let member = |id, disk: &str| Member { id, disk_id: disk.to_owned(), ..Default::default() };
        let mut before = Membership::seeded([member(1, "d1"), member(2, "")]);
        before.see_disk(2, "d2".into());
        before.see_disk(3, "d3".into());
        // Replaying a log starts with a single-member configuration.
        let mut replayed = Membership::seeded([member(1, "")]);
        replayed.remember_disks(&before);
        assert_eq!([1, 2, 3, 4].map(|id| replayed.disk_id(id)), ["d1", "d2", "d3", ""]);
        let mut applied = Membership::seeded([member(1, "d1"), member(2, "another")]);
        applied.remember_disks(&replayed);
        assert_eq!(applied.disk_id(2), "another", "the committed id takes precedence");
    }
}
