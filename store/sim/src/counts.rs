//! Coverage counters: how often each fault was injected and each check ran. A counter that stays at zero fails the
//! suite.

use std::collections::BTreeMap;

use crate::options::Options;

/// Every fault that a suite must have injected.
pub const FAULTS: [&str; 77] = [
    "messages lost",
    "messages delayed",
    "messages duplicated",
    "messages reordered",
    "messages to a visitor",
    "messages to strangers kept back",
    "messages without a connection kept back",
    "connections ended by a partition",
    "symmetric partitions",
    "one-way partitions",
    "leaders cut off alone",
    "pauses",
    "clocks skewed",
    "pauses longer than an election",
    "clocks that change their rate",
    "clocks that jump",
    "slow disks",
    "failed syncs",
    "creations of segments torn",
    "full disks",
    "log writes held up by a full disk",
    "bits flipped in a log",
    "reads of a log misdirected",
    "last groups of logs damaged",
    "damaged last groups refused",
    "damaged last groups taken for torn",
    "dropped groups found by a leader",
    "damaged logs refused",
    "rows damaged",
    "rows changed behind their member's back",
    "entries applied as something else",
    "damaged rows met",
    "damaged entries met while running",
    "damaged members replaced",
    "damaged members rebuilt in place",
    "damaged disks repaired",
    "self-repair: logs destroyed",
    "self-repair: logs recovered",
    "self-repair: databases destroyed",
    "self-repair: databases replaced without their log",
    "processes killed",
    "power cuts",
    "power cuts during a sync",
    "crashes between two effects",
    "crashes during an installation",
    "unsynced log writes lost",
    "torn log tails dropped",
    "unflushed state lost",
    "logs cut",
    "snapshots lost on the way",
    "snapshots installed",
    "old entries read for followers",
    "leaderships handed over",
    "transfers from slow leaders",
    "batches applied before their sync",
    "flushes that waited for the log",
    "members added",
    "members added after the faults",
    "learners promoted",
    "learners that caught up by the log alone",
    "members removed",
    "leaders removed",
    "joint changes begun",
    "joint changes ended",
    "members upgraded",
    "disks lost",
    "empty disks refused",
    "old copies put back",
    "old copies found by a leader",
    "copies started beside their original",
    "clusters in which most members were put back",
    "members that went on alone by mistake",
    "members moved",
    "members moved before their update",
    "addresses mistyped",
    "messages on the connection that the other opened",
    "operations timed out",
];

/// Every check that a suite must have made.
pub const CHECKS: [&str; 62] = [
    "committed entries compared",
    "executions told apart",
    "acknowledged writes checked",
    "refusals checked",
    "clusters with requests that were given up in time",
    "linearizable reads checked",
    "reads checked against the state at their revision",
    "reads of old revisions checked",
    "reads of compacted or future revisions checked",
    "counts by the index checked",
    "revisions compared",
    "leaders of a term compared",
    "HashKV compared",
    "hashes of compactions compared",
    "members converged",
    "clusters without an election at rest",
    "members that joined before they served",
    "members that were said to be removed, and went on",
    "members that ended with what most had forgotten",
    "joint changes refused below their level",
    "entries of a higher level applied",
    "answers of all members compared",
    "leases, alarms and sizes compared",
    "transactions: nested",
    "histories of clients explained",
    "reads at the watermark checked",
    "reads right below the watermark refused",
    "watch: starts checked",
    "watch: rejections checked",
    "watch: messages with events compared",
    "watch: previous rows compared",
    "watch: fragments joined",
    "watch: starts in the future kept",
    "watch: headers compared",
    "watch: progress compared",
    "watch: cancellations by compaction checked",
    "watch: cancellations by clients checked",
    "watch: watchers that went on elsewhere",
    "watch: watchers that went on where they were",
    "watch: watchers that went on behind a header",
    "watch: progress of keys that nobody changes",
    "watch: everything delivered in the end",
    "leases: expiries checked",
    "leases: expiries of another grant or term without effect",
    "leases: expiries proposed again",
    "leases: answers of leaders checked",
    "leases: existence checked",
    "leases: times compared",
    "leases: lateness checked",
    "alarms: answers under a quota checked",
    "alarms: writes over the quota applied and answered with NoSpace",
    "alarms: raised",
    "alarms: disarmed",
    "alarms: writes refused under NOSPACE",
    "alarms: what needs no space admitted under NOSPACE",
    "alarms: writes refused under CORRUPT",
    "integrity: members compared",
    "integrity: accusations checked",
    "integrity: rows reread to their end",
    "integrity: damage found by the scrub",
    "integrity: damage found by its member",
    "integrity: requests refused by a member with wrong data",
];

/// Events that are counted, but need not occur in every suite.
pub const RARE: [&str; 27] = [
    "responses to direct reads",
    "syncs announced",
    "reads that wait for an announced entry",
    "announcements withdrawn",
    "writes failed after a leader change",
    "starts without corrupt old segments",
    "snapshots that went back",
    "linearizable reads without a round",
    "batches applied late",
    "batches held",
    "requests written in parts",
    "held batches given back",
    "members that ended in the middle of a request",
    "unfinished requests taken back",
    "members left behind by a full disk",
    "alarms for full disks",
    "watch: streams over an installation",
    "leases: renewals before everything was applied",
    "leases: renewals that a revocation had overtaken",
    "members that served without a quorum",
    "members that ended with what was cut from their log",
    "integrity: accusations of nobody",
    "integrity: members that stayed undecided",
    "integrity: leaders with wrong data that handed over",
    "self-repair: entries sent to a candidate",
    "self-repair: runs without an intact majority",
    "integrity: runs given up with too many wrong",
];

/// Every fault and check that a suite with a standby must have run.
pub const STANDBY: [&str; 14] = [
    "standby: outages of the link",
    "standby: requests to the source delayed",
    "standby: faults during a promotion",
    "standby: steps with two leaders",
    "standby: chunks staged",
    "standby: seeded again",
    "standby: seedings resumed",
    "standby: attempts aborted",
    "standby: fences disarmed",
    "standby: promotions",
    "standby: forced promotions",
    "standby: runs that ended as a standby",
    "standby: keys compared with the source",
    "standby: HashKV compared with the source",
];

/// Every fault and check that a suite with a replication group must have run.
pub const GROUP: [&str; 17] = [
    "group: alarms disarmed",
    "group: changes of the source",
    "group: exports",
    "group: quorum recoveries",
    "group: final fences",
    "group: forced promotions",
    "group: forwarded writes checked",
    "group: outages of a site",
    "group: outages of the link between the others",
    "group: planned promotions",
    "group: primaries that became standbys",
    "group: reads and keep-alives checked",
    "group: rejoins",
    "group: sites restored from a snapshot",
    "group: sites rolled back",
    "group: staged seedings",
    "group: standbys stopped",
];

/// Counts by name. The key starts with the length, so that a lookup compares few strings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<(usize, &'static str), u64>);

impl Counts {
    pub fn add(&mut self, name: &'static str) {
        let count = self.0.entry((name.len(), name)).or_default();
        let mut listed = FAULTS.iter().chain(&CHECKS).chain(&RARE).chain(&STANDBY).chain(&GROUP);
        debug_assert!(*count > 0 || listed.any(|listed| *listed == name), "{name} is not listed");
        *count += 1;
    }

    pub fn get(&self, name: &str) -> u64 {
        self.0.iter().find(|((_, counted), _)| *counted == name).map_or(0, |(_, count)| *count)
    }

    pub fn merge(&mut self, other: &Counts) {
        for (name, count) in &other.0 {
            *self.0.entry(*name).or_default() += count;
        }
    }

    /// Like `missing`, for a suite with these options.
    pub fn missing_with(&self, options: &Options) -> Vec<&'static str> {
        match options.standby {
            _ if options.group => GROUP.iter().copied().filter(|name| self.get(name) == 0).collect(),
            true => STANDBY.iter().copied().filter(|name| self.get(name) == 0).collect(),
            false => self.missing(),
        }
    }

    /// The faults and checks that never happened.
    pub fn missing(&self) -> Vec<&'static str> {
        FAULTS.iter().chain(&CHECKS).copied().filter(|name| self.get(name) == 0).collect()
    }
}
