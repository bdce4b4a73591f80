//! The plan of a run, and the faults that are drawn from its seed.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::slow_disk::SlowDisk;

/// Shortest and longest duration of a fault in milliseconds. The range has values below and above the election timeout of one second.
const HOLD_MS: std::ops::RangeInclusive<u64> = 200..=3_500;

/// Added for a member that is slow but alive, because the others take that long to react.
const GRAY_HOLD_MS: u64 = 2_000;

/// One in this many steps has two faults concurrently.
const TWO_AT_ONCE_ONE_IN: u32 = 3;

/// The settings of one run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// 3 or 5.
    pub members: usize,
    /// How long faults are applied. The time until all members serve again and the final check are not included.
    pub duration: Duration,
    pub seed: u64,
    /// Whether clients and peers use TLS and must show certificates.
    pub tls: bool,
    pub kinds: Vec<Kind>,
    /// Whether processes that use etcd's Go client also run. They hold watches, locks and elections.
    pub go_clients: bool,
}

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The members are split into two groups that cannot reach each other. Clients reach both.
    Partition,
    /// All packets that one member sends are lost, but it receives everything; or the reverse.
    OneWay,
    /// Some of all packets are lost.
    Loss,
    /// All packets are delayed. If the delay varies, they also arrive in another order.
    Delay,
    /// SIGKILL.
    Kill,
    /// SIGTERM, which must end in exit status 0.
    Terminate,
    /// SIGSTOP, later SIGCONT.
    Pause,
    /// The disk stops without writing its cache, then the process gets SIGKILL.
    PowerCut,
    /// Writes to the disk block for a while.
    DiskStall,
    /// The disk does only a few writes per second.
    SlowDisk,
    /// The disk has no free space.
    DiskFull,
    /// The member is killed and started with a changed monotonic clock and a changed clock since boot.
    ClockOffset,
    /// The member is removed, loses its data, is added as a learner, and is promoted.
    Replace,
    /// Each member in turn gets SIGTERM and is started again.
    RollingRestart,
    /// A partition in which connections are reset and refused, so each group takes the other's processes for dead.
    Reset,
    /// The process gets a small CPU quota.
    CpuLimit,
    /// Some of the packets between one member and its peers are lost.
    LossyMember,
    /// Two members cannot reach each other, but reach the others.
    BrokenLink,
}

impl Kind {
    pub const ALL: [Kind; 18] = [
        Kind::Partition,
        Kind::OneWay,
        Kind::Loss,
        Kind::Delay,
        Kind::Kill,
        Kind::Terminate,
        Kind::Pause,
        Kind::PowerCut,
        Kind::DiskStall,
        Kind::SlowDisk,
        Kind::DiskFull,
        Kind::ClockOffset,
        Kind::Replace,
        Kind::RollingRestart,
        Kind::Reset,
        Kind::CpuLimit,
        Kind::LossyMember,
        Kind::BrokenLink,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Kind::Partition => "partition",
            Kind::OneWay => "one-way",
            Kind::Loss => "loss",
            Kind::Delay => "delay",
            Kind::Kill => "kill",
            Kind::Terminate => "terminate",
            Kind::Pause => "pause",
            Kind::PowerCut => "power-cut",
            Kind::DiskStall => "disk-stall",
            Kind::SlowDisk => "slow-disk",
            Kind::DiskFull => "disk-full",
            Kind::ClockOffset => "clock-offset",
            Kind::Replace => "replace",
            Kind::RollingRestart => "rolling-restart",
            Kind::Reset => "reset",
            Kind::CpuLimit => "cpu-limit",
            Kind::LossyMember => "lossy-member",
            Kind::BrokenLink => "broken-link",
        }
    }

    /// Whether this is a fault of the network. Only such a fault can be combined with one of a process or disk.
    pub fn is_network(self) -> bool {
        matches!(
            self,
            Kind::Partition
                | Kind::OneWay
                | Kind::Loss
                | Kind::Delay
                | Kind::Reset
                | Kind::LossyMember
                | Kind::BrokenLink
        )
    }

    /// Whether it leaves a member slow but alive.
    fn is_gray(self) -> bool {
        matches!(self, Kind::DiskStall | Kind::SlowDisk | Kind::CpuLimit | Kind::LossyMember | Kind::BrokenLink)
    }

    /// Whether two faults can be applied concurrently: one must be of the network, the other of a process or disk.
    /// Faults that replace or restart members wait until the members serve again, and a cluster does not promise that
    /// during a partition. So these are not combined with partitions.
    fn goes_with(self, other: Kind) -> bool {
        let waits = |kind| matches!(kind, Kind::Replace | Kind::RollingRestart);
        let parts = |kind| matches!(kind, Kind::Partition | Kind::OneWay | Kind::Reset | Kind::BrokenLink);
        let apart = (waits(self) && parts(other)) || (parts(self) && waits(other));
        self.is_network() != other.is_network() && !apart
    }

    /// The kinds of faults that are drawn by default: all that this kernel supports.
    pub fn default_mix() -> Vec<Kind> {
        let is_supported = |kind: &Kind| match kind {
            Kind::SlowDisk => SlowDisk::supported(),
            Kind::CpuLimit => SlowDisk::supports_cpu_limit(),
            _ => true,
        };
        Kind::ALL.into_iter().filter(is_supported).collect()
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(name: &str) -> Result<Kind, String> {
        Kind::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
            let names: Vec<&str> = Kind::ALL.iter().map(|kind| kind.name()).collect();
            format!("unknown fault {name}; there are: {}", names.join(", "))
        })
    }
}

/// A drawn fault. Members are given by their index in the cluster, from 0.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault {
    /// The group that is cut off from all other members.
    Partition(Vec<usize>),
    /// The packets that are lost: those that the member sends, or those that are sent to it.
    OneWay {
        member: usize,
        sends: bool,
    },
    /// Percentage of lost packets.
    Loss(u32),
    /// The shortest delay, and the longest time that is added to it.
    Delay(Duration, Duration),
    Kill(Vec<usize>),
    Terminate(usize),
    Pause(Vec<usize>),
    PowerCut(Vec<usize>),
    DiskStall(usize),
    /// The member, and its writes per second.
    SlowDisk(usize, u32),
    DiskFull(usize),
    ClockOffset(usize, i64),
    Replace(usize),
    RollingRestart,
    /// The group whose connections to all other members are rejected.
    Reset(Vec<usize>),
    /// The member, and its millicores.
    CpuLimit(usize, u32),
    /// The member, and the percentage of lost packets.
    LossyMember(usize, u32),
    BrokenLink(usize, usize),
}

impl Fault {
    pub fn kind(&self) -> Kind {
        match self {
            Fault::Partition(_) => Kind::Partition,
            Fault::OneWay { .. } => Kind::OneWay,
            Fault::Loss(_) => Kind::Loss,
            Fault::Delay(..) => Kind::Delay,
            Fault::Kill(_) => Kind::Kill,
            Fault::Terminate(_) => Kind::Terminate,
            Fault::Pause(_) => Kind::Pause,
            Fault::PowerCut(_) => Kind::PowerCut,
            Fault::DiskStall(_) => Kind::DiskStall,
            Fault::SlowDisk(..) => Kind::SlowDisk,
            Fault::DiskFull(_) => Kind::DiskFull,
            Fault::ClockOffset(..) => Kind::ClockOffset,
            Fault::Replace(_) => Kind::Replace,
            Fault::RollingRestart => Kind::RollingRestart,
            Fault::Reset(_) => Kind::Reset,
            Fault::CpuLimit(..) => Kind::CpuLimit,
            Fault::LossyMember(..) => Kind::LossyMember,
            Fault::BrokenLink(..) => Kind::BrokenLink,
        }
    }
}

/// Faults that are applied at the same time, and their duration.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    pub faults: Vec<Fault>,
    pub hold: Duration,
    /// Whether all members must serve before the next step.
    pub then_all_back: bool,
    pub quiet: Duration,
}

/// The faults of a run, in order. The same seed gives the same faults, but not at exactly the same times.
pub struct Draws {
    rng: ChaCha8Rng,
    members: usize,
    kinds: Vec<Kind>,
    /// The kinds that were not drawn yet in this round. Each kind is drawn once per round, so a short run contains them all.
    left: Vec<Kind>,
}

impl Draws {
    pub fn new(plan: &Plan, rng: ChaCha8Rng) -> Draws {
        Draws { rng, members: plan.members, kinds: plan.kinds.clone(), left: Vec::new() }
    }

    pub fn step(&mut self) -> Step {
        let first = self.kind();
        let mut kinds = vec![first];
        if self.rng.random_ratio(1, TWO_AT_ONCE_ONE_IN) {
            let other = self.kind();
            if first.goes_with(other) {
                kinds.push(other);
            } else {
                // These two cannot be combined, so the second is drawn later.
                self.left.push(other);
            }
        }
        // The fault of the network is applied first, so that a restarted member meets it.
        kinds.sort_by_key(|kind| !kind.is_network());
        let longer_ms = if kinds.iter().any(|kind| kind.is_gray()) { GRAY_HOLD_MS } else { 0 };
        let faults = kinds.into_iter().map(|kind| self.fault(kind)).collect();
        Step {
            faults,
            hold: Duration::from_millis(self.rng.random_range(HOLD_MS) + longer_ms),
            then_all_back: self.rng.random_ratio(1, 3),
            quiet: Duration::from_millis(self.rng.random_range(0..1_000)),
        }
    }

    fn kind(&mut self) -> Kind {
        if self.left.is_empty() {
            self.left.clone_from(&self.kinds);
        }
        let index = self.rng.random_range(0..self.left.len());
        self.left.swap_remove(index)
    }

    fn fault(&mut self, kind: Kind) -> Fault {
        let member = self.rng.random_range(0..self.members);
        match kind {
            Kind::Partition => Fault::Partition(self.some(self.members - 1)),
            Kind::OneWay => Fault::OneWay { member, sends: self.rng.random() },
            Kind::Loss => Fault::Loss(self.rng.random_range(2..=30)),
            Kind::Delay => {
                let least = self.rng.random_range(5..=200);
                let more = self.rng.random_range(0..=least);
                Fault::Delay(Duration::from_millis(least), Duration::from_millis(more))
            }
            Kind::Kill => Fault::Kill(self.some(self.members)),
            Kind::Terminate => Fault::Terminate(member),
            Kind::Pause => Fault::Pause(self.some(self.members)),
            Kind::PowerCut => Fault::PowerCut(self.some(self.members)),
            Kind::DiskStall => Fault::DiskStall(member),
            Kind::SlowDisk => Fault::SlowDisk(member, self.rng.random_range(5..=60)),
            Kind::DiskFull => Fault::DiskFull(member),
            // Up to a hundred days.
            Kind::ClockOffset => Fault::ClockOffset(member, self.rng.random_range(0..8_640_000)),
            Kind::Replace => Fault::Replace(member),
            Kind::RollingRestart => Fault::RollingRestart,
            Kind::Reset => Fault::Reset(self.some(self.members - 1)),
            Kind::CpuLimit => Fault::CpuLimit(member, self.rng.random_range(20..=100)),
            Kind::LossyMember => Fault::LossyMember(member, self.rng.random_range(10..=30)),
            Kind::BrokenLink => {
                Fault::BrokenLink(member, (member + self.rng.random_range(1..self.members)) % self.members)
            }
        }
    }

    /// Draws one to `most` members.
    fn some(&mut self, most: usize) -> Vec<usize> {
        let mut all: Vec<usize> = (0..self.members).collect();
        for last in (1..all.len()).rev() {
            all.swap(last, self.rng.random_range(0..=last));
        }
        all.truncate(self.rng.random_range(1..=most));
        all
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn steps(seed: u64, count: usize) -> Vec<Step> {
        let kinds = Kind::ALL.to_vec();
        let plan = Plan { members: 3, duration: Duration::ZERO, seed, tls: true, kinds, go_clients: true };
        let mut draws = Draws::new(&plan, ChaCha8Rng::seed_from_u64(seed));
        (0..count).map(|_| draws.step()).collect()
    }

    #[test]
    fn a_seed_draws_the_same_faults_again_and_every_kind_soon() {
        assert_eq!(steps(7, 50), steps(7, 50));
        assert_ne!(steps(7, 50), steps(8, 50));
        for kind in Kind::default_mix() {
            let drawn = steps(7, 2 * Kind::ALL.len())
                .iter()
                .flat_map(|step| step.faults.clone())
                .any(|fault| fault.kind() == kind);
            assert!(drawn, "{kind} was not drawn");
        }
    }

    #[test]
    fn names_of_faults_read_back() {
        for kind in Kind::ALL {
            assert_eq!(kind.name().parse(), Ok(kind));
        }
        assert!("earthquake".parse::<Kind>().unwrap_err().contains("partition"));
    }
}
