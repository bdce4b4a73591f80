//! Decides whether a member accepts a peer of its cluster.

use super::Membership;
use crate::log::MemberId;

/// What a peer states about itself when it connects.
#[derive(Debug, Clone, Copy)]
pub struct PeerIdentity<'a> {
    pub id: MemberId,
    /// The highest feature level that it supports.
    pub feature_level: u32,
    /// `None` if its version does not send one.
    pub disk_id: Option<&'a str>,
}

/// Why a peer is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerRejection {
    /// It does not support the cluster's feature level.
    FeatureLevel,
    Removed,
    /// It must not exit yet. While only learners know that the removal is committed, the remaining voters may need the
    /// removed member to elect a leader.
    RemovedAccordingToLearner,
    /// It is known with another disk id.
    Disk,
}

impl Membership {
    /// Checks whether the member `this`, whose cluster is at feature level `level`, accepts a connection from `peer`.
    ///
    /// # Errors
    /// The first mismatch.
    pub fn check_peer(&self, this: MemberId, level: u32, peer: PeerIdentity<'_>) -> Result<(), PeerRejection> {
        if peer.feature_level < level {
            return Err(PeerRejection::FeatureLevel);
        }
        self.ensure_not_removed(this, peer.id)?;
        match peer.disk_id {
            Some(disk_id) if !self.accepts_disk(peer.id, disk_id) => Err(PeerRejection::Disk),
            _ => Ok(()),
        }
    }

    /// # Errors
    /// What the member `this` reports to a removed peer.
    pub fn ensure_not_removed(&self, this: MemberId, peer: MemberId) -> Result<(), PeerRejection> {
        match self.is_removed(peer) {
            false => Ok(()),
            true if self.get(this).is_some_and(|own| own.learner) => Err(PeerRejection::RemovedAccordingToLearner),
            true => Err(PeerRejection::Removed),
        }
    }

    /// Whether a member may have this disk id. Unknown members pass, because a joining or lagging member does not know
    /// all members yet, and raft ignores unknown members.
    pub fn accepts_disk(&self, id: MemberId, disk_id: &str) -> bool {
        let known = self.disk_id(id);
        known.is_empty() || known == disk_id
    }
}
