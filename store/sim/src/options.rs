//! The options of a run, and the bugs that can be planted in it.

use std::collections::BTreeSet;

use quorate_core::node::FlushPolicy;

use crate::plan::{KINDS, Kind};
use crate::trace::Keep;

/// The server's default; a member's own clock may run faster or slower.
const TICK_MS: u64 = 100;

/// A deliberate bug in the simulated shell, which proves that the checkers detect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Bug {
    /// Reports entries as durable before the disk synced them.
    SkipSync,
    /// Reports terms and votes as durable without writing them.
    LoseTerm,
    /// Reports a sole voter's new term as durable before the disk synced it, so that appends of that term are sent.
    EarlyTerm,
    /// Responds to a write when it is proposed.
    AnswerAtPropose,
    /// Applies the commands of some entries twice.
    ApplyTwice,
    /// Proposes a command twice.
    ProposeTwice,
    /// Serves a linearizable read from the local state.
    LocalRead,
    /// Uses the same context for every ReadIndex round.
    ReuseContext,
    /// Lets a follower's read ignore the entries that another follower may have committed early.
    IgnoreAnnounced,
    /// Announces a leader's whole log as synced.
    AnnounceUnsynced,
    /// Starts a member on an old copy of its disk.
    StaleDisk,
    /// Assumes after a restart that the unsynced writes of a killed process are durable.
    TrustCache,
    /// Treats a corrupt last group as torn, although the hint after it shows that it was synced.
    DropSynced,
    /// Starts a voter on an empty disk under its old id.
    EmptyDisk,
    /// Proposes what was forwarded to the leader once more.
    ForwardTwice,
    /// Sweeps rows above the watermark.
    SweepAbove,
    /// Flushes the applied index before the rows of its last batch.
    FlushApart,
    /// Flushes entries that the log has not synced.
    FlushUnsynced,
    /// Leaves the last event out of messages with several.
    DropEvent,
    /// Sends a message with events twice.
    RepeatEvent,
    /// Sends the last event of a message in a separate message.
    SplitRevision,
    /// Sends the events of a message backwards.
    ReorderEvents,
    /// Sends a progress notification before the events that it covers.
    HasteProgress,
    /// Returns the row itself as its previous row.
    WrongPrevious,
    /// Puts the newest revision in the header of events, even if other events are still pending.
    HighHeader,
    /// When a stream's progress is due, searches everything written since it was last woken.
    SearchIdle,
    /// Answers keep-alives without confirming leadership.
    StaleKeepAlive,
    /// Serves a linearizable read before everything is applied that was committed when it was confirmed.
    ReadBeforeApply,
    /// Responds to lease requests before everything is applied that was committed when they were confirmed.
    LeaseBeforeApply,
    /// Renews any lease before everything is applied that was committed, not only those that it has renewed before.
    RenewUnapplied,
    /// Lets leases expire before their time.
    ExpireEarly,
    /// Lets an expiry revoke any lease with its id.
    IgnoreGrant,
    /// Grants a lease under an id that is in use.
    ReuseLease,
    /// Raises the feature level although a member does not support it.
    RaiseEarly,
    /// Ignores the address announcements of peers from a newer configuration.
    ForgetVisitors,
    /// Serves data that is known to be corrupt.
    ServeWrong,
    /// Never scrubs.
    SkipScrub,
    /// Never compares hashes.
    SkipCompare,
    /// Keeps requests whose clients have timed out.
    NeverExpire,
    /// Starts and accepts a voter on an empty disk under the identity that it had with another disk.
    AcceptOtherDisk,
    /// Never responds on a connection that the peer opened.
    OneWayLines,
    /// Serves clients as soon as it has applied what it may have responded to before, without contacting its peers.
    ServeEarly,
    /// Derives boot numbers only from the disk, which may be an old copy.
    CountBoots,
    /// Keeps running although its log lacks entries that it acknowledged to the leader.
    IgnoreLoss,
    /// Follows a leader whose entries conflict with ones that this member knows to be committed.
    IgnoreForgotten,
    /// Exits whenever another member claims that this one was removed.
    BelieveAnybody,
    /// Responds to the last process that connected under a member's identity, not to the configured address.
    AnswerCopies,
    /// Writes a batch that was held for a database to the snapshot that replaces it.
    KeepHeld,
    /// Makes the parts of a request visible before all are written.
    ShowParts,
    /// Starts on the parts that a request had written before a crash, as if the request were complete.
    KeepParts,
    /// Raises NOSPACE for its own disk without asking whether its peers have free space.
    AlarmAlone,
    /// Skips writes when the member's own database is over its quota.
    QuotaBySize,
    /// A standby disarms its fence before the abort of the attempt is committed.
    DisarmBeforeAbort,
    /// A standby is promoted without copying the fenced source's leases.
    SkipLastLeases,
    /// A standby that is seeded again keeps the keys that were deleted in compacted revisions.
    KeepDeletedKeys,
    /// Votes and acknowledges entries immediately after it has replaced a corrupt log.
    VoteAfterLoss,
    /// A former primary is not fenced when it meets the new one.
    NoFenceOnContact,
    /// The fence of a Quorate source is an ordinary alarm.
    FenceByAlarm,
    /// A restored cluster with a source starts as a primary.
    RestoredIsPrimary,
    /// A replaced cluster can be forced while the new primary responds.
    ForceOverNewPrimary,
    /// A standby acknowledges a forwarded write once it has its revision.
    AcknowledgeByRevision,
    /// A standby follows any source that has reached its revision.
    FollowByRevision,
    /// A standby is seeded again without a check of the snapshot, and without an export.
    SeedOverOnlyCopy,
    /// A standby renews leases on an etcd that another standby has fenced.
    RenewOnFencedSource,
    /// A standby does not record the lease requests that it forwards.
    ForgetRevocation,
    /// A fenced primary accepts changes to users, and a standby copies users only if their revision is higher.
    UsersByRevision,
    /// An unattached primary keeps accepting writes next to another.
    UnattachedWrites,
}

#[derive(Debug, Clone)]
pub struct Options {
    /// Maximum number of voters.
    pub members: u64,
    /// Simulated time with faults. A fault-free phase of `CALM_MICROS` follows.
    pub fault_micros: u64,
    /// When a member's node has its database flushed.
    pub flush: FlushPolicy,
    /// Applied entries that stay in the log.
    pub catch_up_entries: u64,
    pub clients: u64,
    /// The faults of the plan to inject, by number; `None` = all.
    pub only: Option<BTreeSet<u32>>,
    /// Mixed into all randomness except the fault plan: different delays, the same faults.
    pub salt: u64,
    /// The fault kinds that the plan is drawn from. Restricted only to trigger a planted bug sooner.
    pub kinds: &'static [Kind],
    pub keep: Keep,
    /// Databases fall behind: see `Env::falls_behind`.
    pub behind: bool,
    /// Members find the address of a killed peer refusing connections, which they do not behind a proxy.
    pub fast_failover: bool,
    /// Added to each round trip between members.
    pub distance_micros: u64,
    /// Share of such databases' turns that may be written in parts.
    pub parts_percent: u64,
    /// A second cluster follows the first as a standby, and is promoted.
    pub standby: bool,
    /// Three clusters without Raft form a replication group.
    pub group: bool,
    pub bug: Option<Bug>,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            members: 3,
            fault_micros: 30_000_000,
            flush: FlushPolicy { bytes_max: 8 << 10, age_ms_max: 800, tick_ms: TICK_MS },
            catch_up_entries: 10,
            clients: 4,
            only: None,
            salt: 0,
            kinds: &KINDS,
            keep: Keep::Some,
            behind: false,
            fast_failover: false,
            distance_micros: 0,
            parts_percent: 6,
            standby: false,
            group: false,
            bug: None,
        }
    }
}

impl Options {
    /// The command that replays a seed with these options.
    pub fn command(&self, seed: u64) -> String {
        let seconds = self.fault_micros / 1_000_000;
        let mut command = format!("quorate-sim --seed {seed} --members {} --seconds {seconds}", self.members);
        let default = Options::default();
        if self.clients != default.clients {
            command += &format!(" --clients {}", self.clients);
        }
        if self.distance_micros > 0 {
            command += &format!(" --distance-ms {}", self.distance_micros / 1_000);
        }
        if self.standby {
            command += " --standby";
        }
        if self.group {
            command += " --group";
        }
        if !self.fast_failover {
            command += " --no-fast-failover";
        }
        if self.salt != default.salt {
            command += &format!(" --salt {}", self.salt);
        }
        if let Some(only) = &self.only {
            let only: Vec<String> = only.iter().map(u32::to_string).collect();
            command += &format!(" --faults {}", only.join(","));
        }
        command
    }
}
