//! Measures how soon a cluster serves again. Leadership must move away from a member that is killed or whose disk stalls or is slow, and five
//! members must be about as fast when two of them are dead.

use std::fmt;
use std::time::{Duration, Instant};

use quorate_harness::Interrupt;

use super::Error;
use super::clients::until_interrupted;
use super::cluster::{BACK_WITHIN, Cluster, Network};
use super::meter::{Lap, Meter};
use super::plan::Plan;

/// The default election timeout of the servers.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Leadership must have moved within this many election timeouts.
const MOVED_WITHIN: u32 = 2;

/// Upper limit for the median pause of writes after a leader is killed.
const KILL_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Upper limit for p99 with two of five members dead, divided by p99 with all five.
const TWO_DEAD_RATIO: f64 = 2.0;

/// How long a disk stalls at least.
const STALL: Duration = Duration::from_secs(5);

/// How long it stalls at most, if leadership stays: on a busy machine an election takes long.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Time between two checks of who leads.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Writes per second that a slow disk can do. With so few, a sync of the log takes most of an election timeout.
const SLOW_WRITES: u32 = 3;

/// The parameters of the measurement.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// How often a leader is killed, and how often a leader's disk stalls.
    pub stalls: u32,
    /// Puts per second of the steady load.
    pub rate: u32,
    /// How long latencies are measured in each phase.
    pub phase: Duration,
    pub seed: u64,
}

/// The effect of a leader's fault on the clients.
#[derive(Debug, Clone, Copy)]
pub struct Outage {
    /// Time from the start of the fault until the other members had another leader; `None` if they never had.
    pub moved: Option<Duration>,
    /// The longest time without an acknowledged put.
    pub longest_gap: Duration,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outage { moved, longest_gap } = self;
        let moved = moved.map_or("never".to_owned(), |moved| format!("{moved:.0?}"));
        write!(f, "another leader after {moved}, longest time without an answer {longest_gap:.0?}")
    }
}

#[derive(Debug)]
pub struct Report {
    pub kills: Vec<Outage>,
    pub stalls: Vec<Outage>,
    /// The effect of a slow disk. `None` if this kernel cannot slow a disk down.
    pub slow: Option<Outage>,
    pub five: Lap,
    pub two_dead: Lap,
}

impl Report {
    /// p99 with two members dead, divided by p99 with all members.
    pub fn ratio(&self) -> f64 {
        self.two_dead.percentile(99.0).as_secs_f64() / self.five.percentile(99.0).as_secs_f64().max(1e-9)
    }

    /// The limits that were exceeded, as text.
    pub fn broken(&self) -> Vec<String> {
        let mut broken = Vec::new();
        let mut pauses: Vec<Duration> = self.kills.iter().map(|kill| kill.longest_gap).collect();
        pauses.sort_unstable();
        if let Some(median) = pauses.get(pauses.len() / 2).filter(|median| **median > KILL_PAUSE_MAX) {
            broken.push(format!("writes paused for a median of {median:?} after the leader was killed"));
        }
        for stall in &self.stalls {
            match stall.moved {
                Some(moved) if moved <= ELECTION_TIMEOUT * MOVED_WITHIN => {}
                Some(moved) => broken.push(format!("leadership left a stalled disk only after {moved:?}")),
                None => broken.push(format!("leadership did not leave a disk that stalled for {STALL_MAX:?}")),
            }
        }
        if self.ratio() >= TWO_DEAD_RATIO {
            broken.push(format!("p99 with two of five dead is {:.2} times that of five", self.ratio()));
        }
        broken
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, kill) in self.kills.iter().enumerate() {
            writeln!(f, "kill {}: {kill}", number + 1)?;
        }
        for (number, stall) in self.stalls.iter().enumerate() {
            writeln!(f, "stall {}: {stall}", number + 1)?;
        }
        if let Some(slow) = &self.slow {
            writeln!(f, "slow disk ({SLOW_WRITES} writes/s): {slow}")?;
        }
        let line = |lap: &Lap| {
            let ms = |percent| lap.percentile(percent).as_secs_f64() * 1e3;
            format!("p50 {:.2} ms, p99 {:.2} ms, {} puts, {} failed", ms(50.0), ms(99.0), lap.count(), lap.failed)
        };
        writeln!(f, "five members: {}", line(&self.five))?;
        writeln!(f, "two of them dead: {}", line(&self.two_dead))?;
        write!(f, "p99 ratio {:.2}", self.ratio())
    }
}

/// Runs all measurements. `progress` gets a line for each.
pub fn run(
    scenario: Scenario,
    interrupt: &Interrupt,
    progress: impl Fn(String) + Send + Sync + 'static,
) -> Result<Report, Error> {
    let part = scenario.clone();
    let (kills, stalls, slow) = until_interrupted(interrupt, move |clients| async move {
        let mut cluster = Cluster::start(&plan(3, part.seed), clients, Network::SharedWithDisks, &[])?;
        back(&mut cluster).await?;
        let (mut kills, mut stalls) = (Vec::new(), Vec::new());
        for number in 1..=part.stalls {
            progress(format!("kill {number} of {}", part.stalls));
            kills.push(leader_fails(&mut cluster, &part, Fault::Kill).await?);
        }
        for number in 1..=part.stalls {
            progress(format!("stall {number} of {}", part.stalls));
            let stall = leader_fails(&mut cluster, &part, Fault::Stall).await?;
            progress(stall.to_string());
            stalls.push(stall);
        }
        let slow = match cluster.can_slow_disks() {
            true => Some(leader_fails(&mut cluster, &part, Fault::Slow).await?),
            false => None,
        };
        Ok((kills, stalls, slow))
    })?;
    let (five, two_dead) = until_interrupted(interrupt, move |clients| async move {
        let mut cluster = Cluster::start(&plan(5, scenario.seed), clients, Network::Shared, &[])?;
        back(&mut cluster).await?;
        two_of_five_dead(&mut cluster, &scenario).await
    })?;
    Ok(Report { kills, stalls, slow, five, two_dead })
}

fn plan(members: usize, seed: u64) -> Plan {
    Plan { members, duration: Duration::ZERO, seed, tls: false, kinds: Vec::new(), go_clients: false }
}

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Stall,
    Slow,
}

async fn leader_fails(cluster: &mut Cluster, scenario: &Scenario, fault: Fault) -> Result<Outage, Error> {
    let leader = cluster.leader().await?;
    let others: Vec<usize> = (0..cluster.members.len()).filter(|member| *member != leader).collect();
    // These clients talk only to the other members. So they measure the cluster and not the faulty member.
    let meter = Meter::start(&cluster.endpoints, &others, scenario.rate, scenario.seed);
    meter.measure(Duration::from_secs(1)).await;
    match fault {
        Fault::Kill => cluster.members[leader].kill(),
        Fault::Stall => cluster.members[leader].disk().stall()?,
        Fault::Slow => cluster.members[leader].slow_disk(SLOW_WRITES)?,
    }
    // etcd keeps a leader whose disk is only slow.
    let limit = match fault {
        Fault::Kill | Fault::Stall => STALL_MAX,
        Fault::Slow => STALL,
    };
    let started = Instant::now();
    let mut moved = None;
    while started.elapsed() < limit && moved.is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let leads = cluster.leads(others[0]).await;
        moved = leads.filter(|leads| *leads != leader).map(|_| started.elapsed());
    }
    let duration = if matches!(fault, Fault::Kill) { ELECTION_TIMEOUT * MOVED_WITHIN } else { STALL };
    tokio::time::sleep(duration.saturating_sub(started.elapsed())).await;
    let lap = meter.lap();
    match fault {
        Fault::Kill => cluster.members[leader].start()?,
        Fault::Stall => cluster.members[leader].disk().resume(),
        Fault::Slow => cluster.members[leader].slow_disk(0)?,
    }
    back(cluster).await?;
    Ok(Outage { moved, longest_gap: lap.longest_gap })
}

async fn two_of_five_dead(cluster: &mut Cluster, scenario: &Scenario) -> Result<(Lap, Lap), Error> {
    let leader = cluster.leader().await?;
    let meter = Meter::start(&cluster.endpoints, &[leader], scenario.rate, scenario.seed);
    meter.measure(scenario.phase / 4).await;
    let five = meter.measure(scenario.phase).await;
    let dead: Vec<usize> = (0..cluster.members.len()).filter(|member| *member != leader).take(2).collect();
    for member in dead {
        cluster.members[member].kill();
    }
    let two_dead = meter.measure(scenario.phase).await;
    Ok((five, two_dead))
}

async fn back(cluster: &mut Cluster) -> Result<(), Error> {
    let back = cluster.all_back().await;
    back.map(|_| ()).map_err(|violation| cluster.late(violation, BACK_WITHIN))
}
