//! What all parts of a run share: its options, the clock with its queue of events, and the ground truth.

use std::collections::BTreeMap;

use quorate_core::log::MemberId;

use crate::chance::Chance;
use crate::event::What;
use crate::options::{Bug, Options};
use crate::plan::KINDS;
use crate::trace;
use crate::world::World;

/// Time after the faults to elect a leader, install snapshots and catch up. Operations may still time out.
pub const SETTLE_MICROS: u64 = 8_000_000;
/// Length of the next phase, in which every operation must get a response.
pub const CALM_MICROS: u64 = 6_000_000;
/// Length of the last phase, in which clients are idle and all members must converge.
pub const REST_MICROS: u64 = 5_000_000;

pub struct Env {
    /// Seeds the members' timeouts and disks. Derived from the run's seed and salt.
    pub seed: u64,
    pub options: Options,
    /// Randomness for the clients and the operator.
    pub chance: Chance,
    pub now: u64,
    /// By time, and then in the order of scheduling. Boxed, because the map moves its values.
    queue: BTreeMap<(u64, u64), Box<What>>,
    queued: u64,
    pub world: World,
    /// Whether faults are still injected.
    pub faults: bool,
    /// Applied entries that stay in the log.
    pub keep_entries: u64,
    /// Whether members scrub their rows.
    pub scrubs: bool,
    /// Whether databases occasionally stall, requests are written in parts, and a member with a full disk queries its peers.
    pub falls_behind: bool,
}

impl Env {
    pub fn new(seed: u64, options: Options) -> Env {
        // Some clusters have a quota that their clients exceed.
        let (mut world, mut quota) = (World::default(), Chance::new(seed ^ 0x7175_6f74));
        world.quota_bytes = quota.percent(40).then(|| quota.between(26_000, 70_000));
        Env {
            seed,
            chance: Chance::new(seed),
            now: 0,
            queue: BTreeMap::new(),
            queued: 0,
            world,
            faults: true,
            // Some clusters never truncate their log, so a new member replays it from the start.
            keep_entries: if Chance::new(seed ^ 0x6b65_6570).percent(25) { u64::MAX } else { options.catch_up_entries },
            scrubs: Chance::new(seed ^ 0x7363_7275).percent(50),
            falls_behind: options.behind
                || (options.kinds.len() == KINDS.len() && Chance::new(seed ^ 0x6265_6869).percent(20)),
            options,
        }
    }

    pub fn at(&mut self, at: u64, what: What) {
        self.queued += 1;
        self.queue.insert((at.max(self.now), self.queued), Box::new(what));
    }

    pub fn after(&mut self, micros: u64, what: What) {
        self.at(self.now + micros, what);
    }

    /// Advances the clock to the next event, if that is due before `end` and the run is not over.
    pub fn next_before(&mut self, end: u64) -> Option<What> {
        let next = self.queue.first_entry().filter(|next| next.key().0 < end && !self.world.is_over())?;
        let ((at, _), what) = next.remove_entry();
        (self.now, self.world.now) = (at, at);
        Some(*what)
    }

    /// The time by which the cluster must have recovered from the faults.
    pub fn settled_at(&self) -> u64 {
        self.options.fault_micros + SETTLE_MICROS
    }

    pub fn ends_at(&self) -> u64 {
        self.settled_at() + CALM_MICROS + REST_MICROS
    }

    /// Whether this bug is planted.
    pub fn has(&self, bug: Bug) -> bool {
        self.options.bug == Some(bug)
    }

    pub fn count(&mut self, name: &'static str) {
        self.world.counts.add(name);
    }

    pub fn violate(&mut self, what: String) {
        self.world.violate(what);
    }

    pub fn note(&self, member: MemberId, what: &'static str, numbers: [u64; 3]) {
        trace::note(self.now, member, what, numbers);
    }

    /// Like `note`, for the major events that a reader of the trace looks for first.
    pub fn mark(&self, member: MemberId, what: &'static str, numbers: [u64; 3]) {
        trace::landmark(self.now, member, what, numbers);
    }
}
