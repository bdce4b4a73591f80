//! One run: starts a cluster and clients, applies faults until the time is over, waits until all members serve again, and judges the
//! records of the clients.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::{CompactionRequest, DefragmentRequest};
use quorate_harness::Interrupt;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinHandle;

use super::Error;
use super::board::Board;
use super::bulk::Bulk;
use super::clients::in_clients_network;
use super::cluster::{Cluster, Network};
use super::endpoints::{Endpoints, REQUEST_TIMEOUT};
use super::keeper::{Keepers, Kept};
use super::load::Load;
use super::longlived::{self, Treatment};
use super::mixed::Mix;
use super::nemesis::Tally;
use super::plan::{Draws, Plan, Step};
use super::recorder::Recorder;
use super::report::Report;
use super::watchers::Watchers;
use crate::crash::process::server_binary;
use crate::history::{Observed, Truth, Violation, check, leases};

/// A lease without renewals must be gone so long after its TTL, counted from when all members serve. A change of leader gives each lease
/// its full TTL again, and on a busy machine there can be some more of them.
const EXPIRY_SLACK: Duration = Duration::from_secs(45);

/// The longest TTL of a lease of the load.
const TTL_MAX: Duration = Duration::from_secs(9);

/// A compaction keeps at least this many revisions of the recorded history.
const KEPT_REVISIONS: i64 = 400;

/// Longest pause between two compactions, in milliseconds.
const COMPACT_MS_MAX: u64 = 4_000;

/// Time between two checks of a state that is waited for.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Everything that runs while faults are applied.
struct Activity {
    board: Board,
    load: Load,
    keepers: Keepers,
    bulk: Bulk,
    watchers: Watchers,
    recorder: Recorder,
    upkeep: JoinHandle<()>,
}

/// The records of all clients. The recorder still runs, to the end of the history.
struct RunObservations {
    board: Board,
    recorder: Recorder,
    last_asked: HashMap<i64, Duration>,
    observed: Observed,
}

/// Runs a plan in a new thread, which is in the clients' network. `progress` gets a line for every step. An interrupted
/// run shuts down gracefully, and its report covers the time until then.
pub fn run(
    plan: Plan,
    interrupt: &Interrupt,
    progress: impl Fn(String) + Send + Sync + 'static,
) -> Result<Report, Error> {
    run_with(plan, Topology::default(), interrupt, progress)
}

/// What the members run, and how far apart they are.
#[derive(Default)]
pub struct Topology {
    /// Some members run etcd.
    pub mix: Option<Mix>,
    /// Added to each round trip between members.
    pub distance: Duration,
}

/// Like [`run`], in another topology.
pub fn run_with(
    plan: Plan,
    Topology { mix, distance }: Topology,
    interrupt: &Interrupt,
    progress: impl Fn(String) + Send + Sync + 'static,
) -> Result<Report, Error> {
    if ![3, 5].contains(&plan.members) {
        return Err(Error::Members(plan.members));
    }
    if plan.kinds.is_empty() {
        return Err(Error::NoFaults);
    }
    let interrupt = interrupt.clone();
    in_clients_network(move |clients| async move {
        let binary = mix.as_ref().map_or_else(server_binary, |mix| Ok(mix.etcd.clone()))?;
        let mut cluster = Cluster::start_server(&binary, &plan, clients, Network::Switched, &[])?;
        cluster.set_distance(distance);
        let mut report = Report::new(plan);
        match run_inside(&mut cluster, mix, &mut report, &interrupt, &progress).await {
            Err(Error::Interrupted(interrupted)) => report.interrupted = Some(interrupted),
            done => done?,
        }
        if !report.violations.is_empty() {
            report.logs = Some(cluster.keep_logs()?);
        }
        Ok(report)
    })
}

async fn run_inside(
    cluster: &mut Cluster,
    mix: Option<Mix>,
    report: &mut Report,
    interrupt: &Interrupt,
    progress: &(impl Fn(String) + Send + Sync),
) -> Result<(), Error> {
    let started = match (interrupt.or(cluster.all_back()).await?, mix) {
        (Ok(_), Some(mix)) => interrupt.or(cluster.convert(&mix)).await??,
        (started, _) => started.map(drop),
    };
    if let Err(violation) = started {
        report.violations.push(violation);
        return Ok(());
    }
    // A real cluster is old when its first power cut comes, so the files from the bootstrap are made durable now.
    for member in &cluster.members {
        member.disk().settle()?;
    }
    let go_clients = if report.plan.go_clients { Some(cluster.long_lived()?) } else { None };
    let activity = Activity::start(cluster, report.plan.seed);
    let under_load = interrupt.or(strike_and_come_back(cluster, &activity.board, report, progress)).await;
    activity.board.stop();
    let back = match under_load {
        Ok(back) => back?,
        Err(interrupted) => {
            report.struck_for = activity.board.now();
            // Every request has a time limit, so this takes a few seconds at most.
            report.count(&activity.load.end().await);
            return Err(interrupted.into());
        }
    };
    let seen = activity.end(report).await;
    if let Some(go_clients) = go_clients.filter(|_| back) {
        let mut lines = interrupt.or(go_clients.end()).await?;
        lines.retain(|line| !line.is_rejection_by_learner(&cluster.learning));
        let (summary, violations) = longlived::judge::judge(&lines, Treatment::Faults);
        report.go_clients = Some(summary);
        report.violations.extend(violations);
    }
    if back {
        interrupt.or(judge(cluster, seen, report)).await??;
    }
    Ok(())
}

/// Applies all faults, and then waits until all members serve. Returns whether they do; if not, the end of the history is unknown and the
/// records cannot be compared with it.
async fn strike_and_come_back(
    cluster: &mut Cluster,
    board: &Board,
    report: &mut Report,
    progress: &(impl Fn(String) + Send + Sync),
) -> Result<bool, Error> {
    let struck = strike(cluster, board, report, progress).await?;
    report.struck_for = board.now();
    if let Err(violation) = struck {
        report.violations.push(violation);
        // The records so far are still checked, if the remaining members can be made to serve.
        let _ = cluster.start_all()?;
    }
    // The load continues until all members serve, so that the cluster proves itself to clients and not only to the harness.
    let back = cluster.all_back().await;
    let serves = back.is_ok();
    match back {
        Ok(took) => report.recovered(took),
        Err(violation) => report.violations.push(violation),
    }
    Ok(serves)
}

/// Applies one step of faults after the other, until the time is over or there is a violation.
async fn strike(
    cluster: &mut Cluster,
    board: &Board,
    report: &mut Report,
    progress: &(impl Fn(String) + Send + Sync),
) -> Result<Result<(), Violation>, Error> {
    let mut draws = Draws::new(&report.plan, ChaCha8Rng::seed_from_u64(report.plan.seed));
    while board.now() < report.plan.duration {
        let step = draws.step();
        progress(format!("{:7.2} s  {}", board.now().as_secs_f64(), step));
        if let Err(violation) = perform(cluster, &step, &mut report.faults).await? {
            return Ok(Err(violation));
        }
        if step.then_all_back {
            match cluster.all_back().await {
                Ok(took) => report.recovered(took),
                violation => return Ok(violation.map(|_| ())),
            }
        }
        tokio::time::sleep(step.quiet).await;
    }
    Ok(Ok(()))
}

async fn perform(cluster: &mut Cluster, step: &Step, tally: &mut Tally) -> Result<Result<(), Violation>, Error> {
    let mut wrong = None;
    let mut struck = Vec::new();
    for fault in &step.faults {
        struck.push(fault);
        wrong = cluster.strike(fault).await?.err();
        *tally.entry(fault.kind()).or_default() += 1;
        if wrong.is_some() {
            break;
        }
    }
    if wrong.is_none() {
        tokio::time::sleep(step.hold).await;
    }
    for fault in struck.into_iter().rev() {
        let healed = cluster.heal(fault).await?;
        wrong = wrong.or(healed.err());
    }
    Ok(wrong.map_or(Ok(()), Err))
}

impl Activity {
    fn start(cluster: &Cluster, seed: u64) -> Activity {
        let (endpoints, board) = (&cluster.endpoints, Board::new());
        Activity {
            load: Load::start(endpoints, &board, seed),
            keepers: Keepers::start(endpoints, &board, seed),
            bulk: Bulk::start(endpoints, &board),
            watchers: Watchers::start(cluster, &board, seed),
            recorder: Recorder::start(endpoints, &board, seed),
            upkeep: tokio::spawn(upkeep(endpoints.clone(), board.clone(), seed)),
            board,
        }
    }

    /// Waits until all clients have ended, after the board was stopped, and collects their records.
    async fn end(self, report: &mut Report) -> RunObservations {
        let Activity { board, load, keepers, bulk, watchers, recorder, upkeep } = self;
        upkeep.await.expect("the upkeep neither panics nor is aborted");
        report.large = bulk.end().await;
        let mut operations = load.end().await;
        let Kept { leases, operations: attached, last_asked } = keepers.end().await;
        operations.extend(attached);
        let sessions = watchers.end().await;
        report.count(&operations);
        RunObservations { board, recorder, last_asked, observed: Observed { operations, leases, sessions } }
    }
}

/// Sometimes compacts the recorded part of the history and defragments a member.
async fn upkeep(endpoints: Endpoints, board: Board, seed: u64) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0xc0_4ac7);
    loop {
        let pause = Duration::from_millis(rng.random_range(0..COMPACT_MS_MAX));
        tokio::select! {
            () = board.stopped() => return,
            () = tokio::time::sleep(pause) => {}
        }
        let member = rng.random_range(0..endpoints.len());
        if rng.random_ratio(1, 4) {
            let mut client = endpoints.maintenance(member);
            // The member may be killed during the defragmentation. This is intended.
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, client.defragment(DefragmentRequest {})).await;
            continue;
        }
        let revision = board.recorded() - KEPT_REVISIONS - rng.random_range(0..KEPT_REVISIONS);
        if revision > board.compacted() {
            board.compact(revision);
            let request = CompactionRequest { revision, physical: rng.random_ratio(1, 4) };
            // The outcome does not matter: readers and watchers accept a rejection below this revision in both cases.
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, endpoints.kv(member).compact(request)).await;
        }
    }
}

/// Compares the records of all clients with the history. All members of the cluster must serve.
async fn judge(cluster: &Cluster, seen: RunObservations, report: &mut Report) -> Result<(), Error> {
    let RunObservations { board, recorder, last_asked, observed } = seen;
    let deadline = Instant::now() + TTL_MAX + EXPIRY_SLACK;
    while !cluster.is_empty("lease/", "lease0").await? && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let revision = cluster.revision().await?;
    let ended = board.now();
    let (truth, mut violations) = Truth::new(recorder.end(revision).await?);
    if truth.last_revision() < revision && violations.is_empty() {
        violations.push(Violation::HistoryBroken { after: truth.last_revision(), revision });
    }
    let (judged, found) = check(&truth, &observed);
    violations.extend(found);
    violations.extend(leases::overdue(&truth, &observed.leases, &last_asked, ended, EXPIRY_SLACK));
    let hashes = cluster.hashes(revision).await?;
    if hashes.windows(2).any(|pair| (pair[0].1, pair[0].2) != (pair[1].1, pair[1].2)) {
        violations.push(Violation::HashesDiffer { revision, hashes });
    }
    report.judged = judged;
    report.revisions = revision;
    report.violations.extend(violations);
    Ok(())
}
