//! Finds slow members, and decides which member should lead. Design: `docs/design/slow-members.md`.
//!
//! Each member measures its own delays (`meter`), and sends a summary to the others (`peers`). From these, a leader chooses a better
//! successor (`policy`), and a member decides whether to send its clients elsewhere (`lag`). Safety depends on none of this.

mod lag;
mod loss;
mod meter;
mod peers;
mod policy;
#[cfg(test)]
mod tests;

pub use peers::Report;
pub use policy::TransferReason;

use crate::log::{Index, MemberId};

const MILLISECOND_US: u64 = 1_000;
const SECOND_US: u64 = 1_000_000;
/// A member that has just started has cold caches, and may be about to crash again.
const WARM_UP_US: u64 = 5 * SECOND_US;
/// A member counts as slow for this long after it last was, because a slow disk or link also has good moments.
const SLOW_US_MIN: u64 = 10 * SECOND_US;
/// With a shorter round trip to a quorum, announcing syncs would cost more than it saves.
const DISTANT_US_MIN: u64 = 2 * MILLISECOND_US;

/// How much an administrator wants a member to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Preference {
    Normal = 0,
    Preferred = 1,
    LastResort = -1,
}

impl Preference {
    pub const NAMES: [&str; 3] = ["normal", "preferred", "last-resort"];
    const ALL: [Preference; 3] = [Preference::Normal, Preference::Preferred, Preference::LastResort];

    pub fn name(self) -> &'static str {
        Self::ALL.into_iter().zip(Self::NAMES).find(|(one, _)| *one == self).map_or("", |(_, name)| name)
    }

    pub fn from_name(name: &str) -> Option<Preference> {
        Self::ALL.into_iter().find(|one| one.name() == name)
    }
}

/// Why a member is slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Disk,
    Cpu,
    Network,
}

impl Cause {
    pub const ALL: [Cause; 3] = [Cause::Disk, Cause::Cpu, Cause::Network];

    pub fn name(self) -> &'static str {
        match self {
            Cause::Disk => "disk",
            Cause::Cpu => "cpu",
            Cause::Network => "network",
        }
    }
}

/// What a member would add to the latency of a write if it led, in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Delays {
    pub sync_us: u64,
    pub apply_us: u64,
    pub scheduling_us: u64,
    /// The round trip to a quorum, above the distance to it.
    pub network_us: u64,
}

impl Delays {
    fn total_us(self) -> u64 {
        self.sync_us + self.apply_us + self.scheduling_us + self.network_us
    }
}

/// What only the server knows. It reports this before each tick.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Local {
    /// The mean duration of the batches that were applied since the last tick.
    pub apply_us: Option<u64>,
    /// How late this tick is.
    pub scheduling_us: u64,
    /// How long the thread has waited for a CPU since the last tick. A quota can delay everything but the ticks, whose period it shares.
    pub cpu_wait_us: u64,
    pub preference: Preference,
    /// The member is starting, corrupt or out of space. It is expected to lag, and other rules decide what it serves.
    pub has_other_fault: bool,
    /// The member is draining or stopping, or could not perform a leader's tasks.
    pub declines_leadership: bool,
    /// A transfer would abort some work, so only slowness justifies one.
    pub is_busy: bool,
    /// As a leader, it keeps leading although it is slow.
    pub keeps_leadership: bool,
}

/// A member's view of its own health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assessment {
    /// The delays that have lasted for the last seconds.
    pub delays: Delays,
    /// Set while this member is clearly slower than another voter, and shortly after.
    pub slow: Option<Cause>,
    /// The best of the other voters to lead; empty if none is known to be healthy.
    pub successors: Vec<MemberId>,
    /// The other members, including learners, that report a hanging WAL write.
    pub hanging: Vec<MemberId>,
    /// The followers to which this leader announces its syncs (`replica/early_commit.rs`). Only the node knows them.
    pub early_committers: Vec<MemberId>,
}

/// The node's state at a tick.
#[derive(Debug, Clone)]
pub(crate) struct Situation {
    pub voters: Vec<MemberId>,
    pub is_voter: bool,
    /// The other members, including learners.
    pub others: Vec<MemberId>,
    pub applied: Index,
    pub election_us: u64,
    /// Whether it has had a leader within an election timeout.
    pub has_leader: bool,
    pub has_usable_disk: bool,
    pub is_log_stalled: bool,
    /// How long the database has accepted nothing, if that is more than an election timeout; otherwise 0.
    pub stalled_apply_us: u64,
    /// Whether a stalled log stops this member from applying entries, or will soon.
    pub needs_log: bool,
}

impl Situation {
    fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}

#[derive(Debug, Default)]
pub(crate) struct Monitor {
    now_us: u64,
    started_us: Option<u64>,
    local: Local,
    meter: meter::Meter,
    peers: peers::Peers,
    lag: lag::Lag,
    policy: policy::Policy,
    /// The cause, and until when it is reported.
    slow: Option<(Cause, u64)>,
    distant: Vec<MemberId>,
}

impl Monitor {
    pub fn set_time(&mut self, now_us: u64) {
        self.now_us = now_us;
        self.started_us.get_or_insert(now_us);
    }

    pub fn observe(&mut self, local: Local) {
        self.local = local;
        self.meter.observe(&local);
    }

    /// Call it when the log starts a sync, and when it ends one. `is_pending` says whether it has more to sync.
    pub fn note_log(&mut self, has_synced: bool, is_pending: bool) {
        self.meter.note_log(self.now_us, has_synced, is_pending);
    }

    pub fn receive(&mut self, from: MemberId, report: Report) {
        self.peers.receive(self.now_us, from, report);
    }

    /// Returns the reports to send.
    pub fn tick(&mut self, situation: &Situation) -> Vec<(MemberId, Report)> {
        let now_us = self.now_us;
        self.peers.expire(now_us, situation);
        self.lag.update(
            now_us,
            situation,
            self.meter.pending_sync_us(now_us),
            self.peers.applied_by_majority(situation),
        );
        if self.local.has_other_fault {
            self.lag.excuse(now_us);
        }
        if !self.meter.sample(now_us, situation.stalled_apply_us, self.peers.links(situation)) {
            return Vec::new();
        }
        let own = self.meter.summary();
        let slow = policy::slowness(&own, self.peers.voters(situation).map(|(_, peer)| &peer.report));
        self.slow =
            slow.map(|cause| (cause, now_us + SLOW_US_MIN)).or(self.slow.filter(|(_, until_us)| now_us < *until_us));
        let is_distant = |report: &Report| own.distance_us >= report.peak_us.saturating_mul(2).max(DISTANT_US_MIN);
        self.distant =
            self.peers.serving(situation).filter(|(_, report)| is_distant(report)).map(|(id, _)| id).collect();
        self.peers.note_unsteady(now_us, own.reached_min);
        // If all disks hang together, the others must have learned that before they would stall.
        let is_syncing = self.is_syncing();
        let is_serving = situation.has_leader && is_syncing && self.lag.is_current(now_us);
        let is_warm = self.started_us.is_some_and(|started_us| now_us >= started_us + WARM_UP_US);
        let is_willing = !self.local.declines_leadership && !self.local.has_other_fault;
        let report = Report {
            sent_us: now_us,
            echo_us: None,
            applied: situation.applied,
            is_serving,
            is_log_stalled: !is_syncing,
            has_serving_majority: false,
            can_lead: is_serving && is_warm && situation.has_usable_disk && is_willing,
            is_slow: self.slow.is_some(),
            peak_us: own.peak_us,
            penalty_us: self.policy.penalty_us(now_us),
            distance_us: own.distance_us,
            reached_min: own.reached_min,
            reached_max: own.reached_max,
            losses: own.losses,
            preference: self.local.preference.into(),
            suspends_preference: self.policy.is_suspended(now_us),
        };
        let addressed = |to: MemberId| {
            let others = self.peers.serving(situation).filter(|(id, _)| *id != to).count();
            let has_serving_majority = is_serving && others + usize::from(situation.is_voter) >= situation.quorum();
            (to, Report { echo_us: self.peers.echo_us(now_us, to), has_serving_majority, ..report })
        };
        situation.others.iter().copied().map(addressed).collect()
    }

    /// Whether another member serves, and would respond no later than the leader after a heartbeat round.
    pub fn is_worth_asking(&self, id: MemberId, leader: MemberId) -> bool {
        let (Some(peer), Some(leader)) = (self.peers.get(id), self.peers.get(leader)) else { return false };
        let is_linked = peer.report.is_serving && peer.report.echo_us.is_some();
        is_linked && peer.round_trip_us() <= leader.round_trip_us().saturating_add(leader.report.distance_us)
    }

    /// The serving voters whose own delays are at most half of this member's round trip to a quorum, if that is long.
    pub fn distant_voters(&self) -> &[MemberId] {
        &self.distant
    }

    /// Whether this member cannot serve, while a majority of the others does.
    pub fn is_stalled(&self) -> bool {
        self.lag.is_stalled()
    }

    /// False if the other voters cannot elect a leader, because too many of them report that they could not sync a vote.
    pub fn others_can_elect(&self, voters: &[MemberId]) -> bool {
        let is_stalled = |(id, peer): &(MemberId, &peers::Peer)| voters.contains(id) && peer.report.is_log_stalled;
        let stalled = self.peers.all().filter(is_stalled).count();
        stalled == 0 || voters.len().saturating_sub(stalled + 1) > voters.len() / 2
    }

    /// Whether a transfer could finish. If this member's disk hangs too, it would only end the linearizable reads.
    pub fn can_elect(&self, voters: &[MemberId]) -> bool {
        self.is_syncing() || self.others_can_elect(voters)
    }

    fn is_syncing(&self) -> bool {
        self.meter.pending_sync_us(self.now_us) < lag::STALL_US_MIN / 2
    }

    pub fn assessment(&self) -> Assessment {
        Assessment {
            delays: self.meter.summary().delays,
            slow: self.slow.map(|(cause, _)| cause),
            successors: self.successors(),
            early_committers: Vec::new(),
            hanging: self.peers.all().filter(|(_, peer)| peer.report.is_log_stalled).map(|(id, _)| id).collect(),
        }
    }
}
