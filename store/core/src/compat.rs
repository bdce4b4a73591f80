//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

use crate::log::Index;
use crate::{command, mvcc, replica, watch};

/// Re-exported by `apply`.
pub(crate) mod in_apply {
    pub use crate::apply::TurnMemoryLimits as Holds;
    pub use crate::apply::admit_response as admit_answer;
}

/// Re-exported by `feature`.
pub(crate) mod in_feature {
    pub use crate::feature::BASE_LEVEL as FOUNDING;
}

/// Re-exported by `integrity`.
pub(crate) mod in_integrity {
    pub use crate::integrity::CLUSTER_WIDE_ALARM_ID as NOBODY;
    pub use crate::integrity::CorruptionReport as Confession;

    /// A single `Comparison` in a cluster without self-repair.
    pub fn judge(
        reports: std::collections::BTreeMap<crate::log::MemberId, crate::integrity::Report>,
        alarms: &crate::alarms::Alarms,
        membership: &crate::membership::Membership,
    ) -> (crate::integrity::Verdict, Vec<quorate_api::etcdserverpb::AlarmRequest>) {
        let judgement =
            crate::integrity::Comparison::default().judge(reports, alarms, membership, crate::feature::BASE_LEVEL);
        (judgement.verdict, judgement.alarms)
    }
}

/// Re-exported by `membership`.
pub(crate) mod in_membership {
    pub use crate::membership::BootstrapIds as Founding;
    pub use crate::membership::DiskSpaceReport as DiskRoom;
    pub use crate::membership::PeerAnnouncement as Word;
    pub use crate::membership::PeerConnections as Lines;
    pub use crate::membership::PeerSpacePoll as OthersRoom;
    pub use crate::membership::ResponderState as Answering;
    pub use crate::membership::SpaceResponder as RoomAnswers;
    pub use crate::membership::bootstrap_ids as founding;
}

/// Re-exported by `mvcc`.
pub(crate) mod in_mvcc {
    pub use crate::mvcc::CompactionHashes as Witness;
}

/// Re-exported by `replica`.
pub(crate) mod in_replica {
    pub use crate::replica::bootstrap_entry_data as founding_entry_data;
}

/// Re-exported by `watch`.
pub(crate) mod in_watch {
    pub use crate::watch::DispatchBatch as Look;
    pub use crate::watch::EventChunk as Stretch;
    pub use crate::watch::EventChunkCache as Stretches;
}

macro_rules! renamed {
    ($($type:ty: $item:item)*) => {
        $(impl $type { #[deprecated = "kept for code that was written for an earlier release"] #[doc(hidden)] $item })*
    };
}

renamed! {
    command::BatchBuilder: pub fn with_room(bytes: usize) -> Self { Self::with_capacity(bytes) }
    mvcc::Error: pub fn is_damage(&self, is_corruption: impl FnOnce(&str) -> bool) -> bool { self.is_corruption(is_corruption) }
    replica::Message: pub fn tells_commit_of(&self, index: Index) -> bool { self.announces_commit_of(index) }
    replica::Replica: pub fn tell_commit_again(&mut self) { self.resend_commit() }
    replica::Replica: pub fn tells(&self, index: Index) -> bool { self.announces(index) }
    replica::Replica: pub fn tell(&mut self, index: Index) { self.announce(index) }
    watch::Queue: pub fn has_room(&self) -> bool { self.has_capacity() }
    watch::Session: pub fn lacks_room(&self) -> bool { self.lacks_memory() }
    watch::Session: pub fn refuse<P: watch::Port>(&mut self, port: &P, reason: String) -> watch::Handled { self.reject(port, reason) }
}
