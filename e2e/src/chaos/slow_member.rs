//! Measures what clients notice while one of three members is slow but alive, for several servers in one run. Each member gets its own
//! clients, which send puts on time and never retry.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::{PutRequest, StatusRequest};
use quorate_harness::Interrupt;
use tokio::task::JoinSet;
use tonic::Code;

use super::Error;
use super::clients::until_interrupted;
use super::cluster::{BACK_WITHIN, Cluster, Network};
use super::plan::{Fault, Plan};

/// Puts per second to each member.
const RATE: u32 = 30;
/// Longer than the servers' own timeout.
const TIMEOUT: Duration = Duration::from_secs(8);
/// A put that takes longer, or fails, is late.
const LATE: Duration = Duration::from_millis(100);
/// Long enough for every member to be eligible as a leader.
const WARM_UP: Duration = Duration::from_secs(6);
const SLOW_WRITES: u32 = 10;

/// A row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Row {
    NoFault,
    /// The leader's disk does 10 writes a second
    LeaderDiskSlow,
    FollowerDiskSlow,
    AllDisksSlow,
    LeaderDiskHangs,
    FollowerDiskHangs,
    /// The leader is limited to 20 millicores
    LeaderCpuLimited,
    /// SIGSTOP
    LeaderFrozen,
    /// 20 % of the packets between the leader and its peers are lost
    LeaderLossy,
    /// The leader reaches only one follower. The other one counts as the slow member
    LeaderLinkBroken,
}

impl Row {
    /// The slow member, and the faults.
    fn faults(self, leader: usize) -> (usize, Vec<Fault>) {
        let follower = (leader + 1) % 3;
        match self {
            Row::NoFault => (leader, Vec::new()),
            Row::LeaderDiskSlow => (leader, vec![Fault::SlowDisk(leader, SLOW_WRITES)]),
            Row::FollowerDiskSlow => (follower, vec![Fault::SlowDisk(follower, SLOW_WRITES)]),
            Row::AllDisksSlow => (leader, (0..3).map(|member| Fault::SlowDisk(member, SLOW_WRITES)).collect()),
            Row::LeaderDiskHangs => (leader, vec![Fault::DiskStall(leader)]),
            Row::FollowerDiskHangs => (follower, vec![Fault::DiskStall(follower)]),
            Row::LeaderCpuLimited => (leader, vec![Fault::CpuLimit(leader, 20)]),
            Row::LeaderFrozen => (leader, vec![Fault::Pause(vec![leader])]),
            Row::LeaderLossy => (leader, vec![Fault::LossyMember(leader, 20)]),
            Row::LeaderLinkBroken => (follower, vec![Fault::BrokenLink(leader, follower)]),
        }
    }

    fn network(self) -> Network {
        if matches!(self, Row::LeaderLossy | Row::LeaderLinkBroken) {
            Network::Switched
        } else {
            Network::SharedWithDisks
        }
    }
}

#[derive(Debug, Clone)]
pub struct Scenario {
    /// Binaries of Quorate or etcd, which take turns.
    pub servers: Vec<PathBuf>,
    pub rows: Vec<Row>,
    pub rounds: usize,
    /// How long each fault lasts.
    pub duration: Duration,
}

/// What the clients of some members saw.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Seen {
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// The late puts, as seconds of load.
    pub late_seconds: f64,
    /// Puts that failed at once with the error on which clients use another endpoint.
    pub redirected: f64,
    pub failed: f64,
}

type Put = (Duration, Result<(), Code>);

impl Seen {
    fn of(mut puts: Vec<Put>, members: u32) -> Seen {
        puts.sort_by_key(|(latency, _)| *latency);
        let percentile =
            |percent: usize| puts.get(puts.len() * percent / 100).map_or(0.0, |put| put.0.as_secs_f64() * 1e3);
        let count = |wanted: fn(&Put) -> bool| puts.iter().filter(|put| wanted(put)).count() as f64;
        let redirected = count(|(latency, result)| *latency <= LATE && *result == Err(Code::Unavailable));
        Seen {
            p50_ms: percentile(50),
            p99_ms: percentile(99),
            late_seconds: (count(|(latency, result)| *latency > LATE || result.is_err()) - redirected)
                / f64::from(members * RATE),
            redirected,
            failed: count(|(_, result)| result.is_err()) - redirected,
        }
    }

    fn median(rounds: impl Iterator<Item = Seen> + Clone) -> Seen {
        let of = |field: fn(Seen) -> f64| median(rounds.clone().map(field));
        Seen {
            p50_ms: of(|seen| seen.p50_ms),
            p99_ms: of(|seen| seen.p99_ms),
            late_seconds: of(|seen| seen.late_seconds),
            redirected: of(|seen| seen.redirected),
            failed: of(|seen| seen.failed),
        }
    }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Seen { p50_ms, p99_ms, late_seconds, redirected, failed } = self;
        write!(f, "{p50_ms:.1} / {p99_ms:.0} ms, {late_seconds:.1} s late, {failed} failed, {redirected} redirected")
    }
}

/// One round of one server, or the medians of several.
#[derive(Debug, Clone)]
pub struct Measurement {
    pub row: Row,
    pub server: PathBuf,
    /// The clients of the two healthy members.
    pub others: Seen,
    /// The clients of the slow member.
    pub own: Seen,
    pub new_terms: f64,
}

impl Measurement {
    pub const HEADING: &str =
        "| Fault | Server | Others: p50 / p99 | Own: p50 / p99 | New terms |\n|---|---|---|---|---|";
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Measurement { row, server, others, own, new_terms } = self;
        let row = clap::ValueEnum::to_possible_value(row).map(|value| value.get_name().to_owned()).unwrap_or_default();
        write!(f, "| {row} | {} | {others} | {own} | {new_terms} |", server.file_name().unwrap_or_default().display())
    }
}

/// Returns the medians for each row and server. `progress` gets each round.
pub fn run(
    scenario: &Scenario,
    interrupt: &Interrupt,
    progress: impl Fn(&Measurement),
) -> Result<Vec<Measurement>, Error> {
    let mut medians = Vec::new();
    for &row in &scenario.rows {
        let mut rounds = Vec::new();
        for server in (0..scenario.rounds).flat_map(|_| &scenario.servers) {
            let (server, duration) = (server.clone(), scenario.duration);
            let round = until_interrupted(interrupt, move |clients| async move {
                let plan = Plan { members: 3, duration, seed: 1, tls: false, kinds: Vec::new(), go_clients: false };
                let mut cluster = Cluster::start_server(&server, &plan, clients, row.network(), &[])?;
                let (others, own, new_terms) = measure(&mut cluster, row, duration).await?;
                Ok(Measurement { row, server, others, own, new_terms })
            })?;
            progress(&round);
            rounds.push(round);
        }
        for server in &scenario.servers {
            let of_server = rounds.iter().filter(|round| round.server == *server);
            medians.push(Measurement {
                row,
                server: server.clone(),
                others: Seen::median(of_server.clone().map(|round| round.others)),
                own: Seen::median(of_server.clone().map(|round| round.own)),
                new_terms: median(of_server.map(|round| round.new_terms)),
            });
        }
    }
    Ok(medians)
}

async fn measure(cluster: &mut Cluster, row: Row, duration: Duration) -> Result<(Seen, Seen, f64), Error> {
    cluster.all_back().await.map_err(|violation| cluster.late(violation, BACK_WITHIN))?;
    load(cluster, WARM_UP).await;
    let (slow, faults) = row.faults(cluster.leader().await?);
    let healthy = (slow + 1) % 3;
    let before = term(cluster, healthy).await?;
    for fault in &faults {
        cluster.strike(fault).await?.map_err(|violation| cluster.late(violation, BACK_WITHIN))?;
    }
    let mut puts = load(cluster, duration).await;
    let new_terms = term(cluster, healthy).await? - before;
    for fault in &faults {
        cluster.heal(fault).await?.map_err(|violation| cluster.late(violation, BACK_WITHIN))?;
    }
    let own = std::mem::take(&mut puts[slow]);
    Ok((Seen::of(puts.concat(), 2), Seen::of(own, 1), new_terms as f64))
}

async fn term(cluster: &Cluster, member: usize) -> Result<u64, Error> {
    match tokio::time::timeout(BACK_WITHIN, cluster.endpoints.maintenance(member).status(StatusRequest {})).await {
        Ok(Ok(status)) => Ok(status.get_ref().raft_term),
        _ => Err(cluster.late("the status of a healthy member", BACK_WITHIN)),
    }
}

/// The puts to each member. A latency counts from the time at which the put was due.
async fn load(cluster: &Cluster, duration: Duration) -> [Vec<Put>; 3] {
    let (start, mut tasks) = (Instant::now(), JoinSet::new());
    let times = (0..).map(|number| Duration::from_secs(number) / (3 * RATE)).take_while(|after| *after < duration);
    for (number, after) in times.enumerate() {
        tokio::time::sleep_until((start + after).into()).await;
        let mut kv = cluster.endpoints.kv(number % 3);
        tasks.spawn(async move {
            let put =
                PutRequest { key: format!("key/{number}").into(), value: "value".into(), ..PutRequest::default() };
            let result = tokio::time::timeout(TIMEOUT, kv.put(put)).await.map_err(|_| Code::DeadlineExceeded);
            (
                number % 3,
                ((start + after).elapsed(), result.and_then(|result| result.map(drop).map_err(|status| status.code()))),
            )
        });
    }
    let mut puts: [Vec<Put>; 3] = Default::default();
    tasks.join_all().await.into_iter().for_each(|(member, put)| puts[member].push(put));
    puts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quick_rejection_counts_as_a_redirection() {
        let put = |ms: u64, result: Result<(), Code>| vec![(Duration::from_millis(ms), result); 15];
        let puts =
            [put(2, Ok(())), put(1, Err(Code::Unavailable)), put(500, Ok(())), put(7_000, Err(Code::Unavailable))];
        let expected = Seen { p50_ms: 500.0, p99_ms: 7_000.0, late_seconds: 1.0, redirected: 15.0, failed: 15.0 };
        assert_eq!(Seen::of(puts.concat(), 1), expected);
    }
}
