//! What a member reports about the replication from a source.

use quorate_api::admin::{Epoch, RejoinAttempt};

/// The role of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum StandbyPhase {
    #[default]
    Primary,
    Seeding,
    Following,
    Promoting,
}

/// The standby state of a cluster, as far as one member has applied it.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Standby {
    pub phase: StandbyPhase,
    /// The number of promotions that were requested so far.
    pub attempt: u32,
    /// Why the last one failed.
    pub failure: String,
    /// The last revision from the source, if the cluster was promoted.
    pub promoted_at: Option<i64>,
    /// Whether that promotion was forced.
    pub was_forced: bool,
    /// Why the source is not followed, or how the data differs from it.
    pub problem: String,
    /// Whether the data differs from the source's.
    pub differs: bool,
    pub lag_seconds: u64,
    /// The epoch that the cluster writes or follows; the default for a first primary.
    pub epoch: Epoch,
    /// Whether a primary has any fence, and whether the cluster or its source has a final one.
    pub is_fenced: bool,
    pub is_replaced: bool,
    /// Whether the cluster was restored with a source, and is stopped until it is promoted.
    pub is_restored: bool,
    /// How often its data was deleted for a rejoin.
    pub resets: u32,
    /// The last rejoin that the operator has requested from this process.
    pub rejoin: Option<RejoinAttempt>,
}

impl Standby {
    pub(crate) fn is_writable(&self) -> bool {
        self.phase == StandbyPhase::Primary && !self.is_fenced
    }

    /// Whether the data must not be served, so that members may fail their readiness probes. That includes a fenced primary, and a
    /// standby whose source is fenced or denies access.
    pub fn is_withheld(&self) -> bool {
        self.phase == StandbyPhase::Seeding || self.differs || !self.problem.is_empty()
    }

    /// Whether linearizable reads fail or miss writes, although the cluster has a quorum.
    pub fn fails_reads(&self) -> bool {
        self.phase == StandbyPhase::Seeding || !self.problem.is_empty()
    }
}
