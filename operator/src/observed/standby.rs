//! What a member reports about the replication from a source.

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
    /// Why the source is not followed, or how the data differs from it.
    pub problem: String,
    pub lag_seconds: u64,
}
