//! One run with several rounds. Each has load, a fault at a random moment, a restart, and a check of all acknowledged writes since the
//! start of the run. Random choices come from the plan's seed; the exact moments do not repeat.

use std::fmt;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::Error;
use super::checker::{Violation, check};
use super::cluster::Cluster;
use super::load::{Load, Outcome, Write};
use super::member::READY_TIMEOUT;
use super::plan::{Fault, Plan};

/// A fault comes at the latest after this many acknowledged puts. This keeps a round short.
const PUTS_BEFORE_FAULT_MAX: u64 = 400;

/// Longest pause before the fault in milliseconds. It is random, so that the fault can hit any moment of a write.
const PAUSE_MS_MAX: u64 = 300;

/// Number of puts that must be acknowledged after all members serve again. They prove that the cluster also accepts new writes.
const PUTS_AFTER_RESTART: u64 = 24;

/// In one of this many rounds the fault is repeated while the members start.
const STRIKE_AGAIN_ONE_IN: u32 = 3;

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    pub plan: Plan,
    pub rounds: u32,
    /// Number of members that a fault hit, over all rounds.
    pub strikes: usize,
    pub acknowledged: usize,
    pub unknown: usize,
    pub violations: Vec<Violation>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { members, fault, seed, fsync, .. } = &self.plan;
        write!(
            f,
            "{members} member(s), {fault:?}, fdatasync {}, seed {seed}: {} rounds, {} strikes, {} puts acknowledged, {} unknown, {} violations",
            if *fsync { "on" } else { "off" },
            self.rounds,
            self.strikes,
            self.acknowledged,
            self.unknown,
            self.violations.len()
        )?;
        // Only the first violations are printed. Thousands of lost keys say no more.
        for violation in self.violations.iter().take(10) {
            write!(f, "\n  {violation}")?;
        }
        Ok(())
    }
}

/// Runs the plan. It stops after the first round with a violation.
pub async fn run(plan: Plan) -> Result<Report, Error> {
    let mut rng = ChaCha8Rng::seed_from_u64(plan.seed);
    let mut cluster = Cluster::start(&plan)?;
    let mut report = Report { plan, rounds: 0, strikes: 0, acknowledged: 0, unknown: 0, violations: Vec::new() };
    if let Err(failure) = cluster.ready().await {
        report.violations.push(Violation::Refused(failure));
        return Ok(report);
    }
    // A real cluster is old when its first fault comes, so the files from the bootstrap are made durable now. Otherwise
    // a server that never syncs would not start again, and the run could not show that the checker finds a lost write.
    for member in &cluster.members {
        member.disk.settle()?;
    }
    let mut writes: Vec<Write> = Vec::new();
    while report.rounds < report.plan.rounds && report.violations.is_empty() {
        let mut load = Load::start(&cluster.clients(), report.rounds, report.plan.seed);
        let back = strike(&mut cluster, &mut load, &report.plan, &mut rng, &mut report.strikes).await;
        writes.extend(load.stop().await);
        report.rounds += 1;
        report.acknowledged = writes.iter().filter(|write| write.outcome != Outcome::Unknown).count();
        report.unknown = writes.len() - report.acknowledged;
        if let Err(violation) = back? {
            report.violations.push(violation);
            break;
        }
        let (revision, holdings) = cluster.holdings().await?;
        report.violations = check(&writes, revision, &holdings);
    }
    Ok(report)
}

/// Applies the fault of one round under load, and waits until puts are acknowledged again.
async fn strike(
    cluster: &mut Cluster,
    load: &mut Load,
    plan: &Plan,
    rng: &mut ChaCha8Rng,
    strikes: &mut usize,
) -> Result<Result<(), Violation>, Error> {
    load.acknowledge(rng.random_range(1..=PUTS_BEFORE_FAULT_MAX), READY_TIMEOUT).await?;
    cluster.compact().await?;
    for member in &cluster.members {
        if rng.random_bool(0.5) {
            member.defragment();
        }
    }
    pause(rng).await;
    let victims = victims(plan, rng);
    if let Err(violation) = fell(cluster, &victims, plan.fault).await? {
        return Ok(Err(violation));
    }
    if plan.fault == Fault::ReadOnly && plan.members > 1 {
        load.acknowledge(PUTS_AFTER_RESTART, READY_TIMEOUT).await?;
    }
    pause(rng).await;
    raise(cluster, &victims)?;
    *strikes += victims.len();
    if rng.random_ratio(1, STRIKE_AGAIN_ONE_IN) {
        pause(rng).await;
        if let Err(violation) = fell(cluster, &victims[..1], plan.fault).await? {
            return Ok(Err(violation));
        }
        raise(cluster, &victims[..1])?;
        *strikes += 1;
    }
    if let Err(failure) = cluster.ready().await {
        return Ok(Err(Violation::Refused(failure)));
    }
    load.acknowledge(PUTS_AFTER_RESTART, READY_TIMEOUT).await?;
    Ok(Ok(()))
}

/// Chooses the members that the fault hits, and their order: one, several or all. A file system fails on one member only: without a
/// majority there would be no writes, and a member notices the failure only when it writes.
fn victims(plan: &Plan, rng: &mut ChaCha8Rng) -> Vec<usize> {
    let mut all: Vec<usize> = (0..plan.members).collect();
    for last in (1..plan.members).rev() {
        all.swap(last, rng.random_range(0..=last));
    }
    let count = if plan.fault == Fault::ReadOnly { 1 } else { rng.random_range(1..=plan.members) };
    all.truncate(count);
    all
}

/// Kills the victims, or makes their file systems fail and waits until the processes exit. In a power cut, process and disk stop at the
/// same moment. So the processes are paused before their disks stop: otherwise a process could acknowledge a write because an fdatasync on
/// the stopped disk wrongly reported success.
async fn fell(cluster: &mut Cluster, victims: &[usize], fault: Fault) -> Result<Result<(), Violation>, Error> {
    if fault == Fault::ReadOnly {
        for victim in victims {
            let member = &mut cluster.members[*victim];
            member.disk.turn_read_only()?;
            if let Err(failure) = member.ends_for_its_disk().await {
                return Ok(Err(Violation::Lingers(failure)));
            }
        }
        return Ok(Ok(()));
    }
    if fault == Fault::PowerCut {
        for victim in victims {
            cluster.members[*victim].freeze().await?;
        }
        for victim in victims {
            cluster.members[*victim].disk.cut_power()?;
        }
    }
    for victim in victims {
        cluster.members[*victim].kill();
    }
    Ok(Ok(()))
}

fn raise(cluster: &mut Cluster, victims: &[usize]) -> Result<(), Error> {
    for victim in victims {
        let member = &mut cluster.members[*victim];
        member.disk.restore_power()?;
        member.start()?;
    }
    Ok(())
}

async fn pause(rng: &mut ChaCha8Rng) {
    tokio::time::sleep(Duration::from_millis(rng.random_range(0..=PAUSE_MS_MAX))).await;
}
