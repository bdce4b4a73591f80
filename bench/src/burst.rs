//! A burst after an idle period: many clients write concurrently to idle members. An idle database must handle that
//! without a write stall and without an election.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use quorate_api::etcdserverpb::{PutRequest, PutResponse};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::arguments::Burst;
use crate::comparison::Comparison;
use crate::error::{Error, Result};
use crate::grpc::RETRY_DELAY;
use crate::machine::Machine;
use crate::server::Kind;
use crate::soak::cluster::{Cluster, MEMBERS};
use crate::soak::connection::{Connection, Method};
use crate::soak::reading::{Reading, read_all};
use crate::soak::row::milliseconds;
use crate::statistics::float;
use crate::table::{Table, aligned, markdown};
use crate::tasks::all_well;
use crate::window::histogram;
use crate::workload::{KEYS, Source};

/// Size of each value.
const VALUE_BYTES: usize = 1024;
/// Connections that the clients share, to each member alike.
const CONNECTIONS: usize = 4 * MEMBERS;
const SEED: u64 = 1;

/// One server's results for the burst.
#[derive(Debug, Clone, Serialize)]
#[allow(missing_docs)]
pub struct Taken {
    pub server: Kind,
    pub clients: u16,
    pub puts_per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub slowest_ms: f64,
    /// The longest time in which no client got a response.
    pub silence_ms: f64,
    pub refused: u64,
    pub elections: u64,
    /// Sum over all members; `None` if one does not report it.
    pub late_heartbeats: Option<f64>,
}

/// Everything about a run.
#[derive(Debug, Serialize)]
#[allow(missing_docs)]
pub struct Report {
    pub machine: Machine,
    pub versions: Vec<String>,
    pub command: String,
    pub taken: Vec<Taken>,
}

/// Runs the write burst against each server in turn, and writes what the arguments ask for.
///
/// # Errors [`Error::OutOfBounds`] when Quorate rejected a write or elected a leader; others when that could not be
/// determined.
pub async fn run(arguments: &Burst) -> Result<()> {
    let Comparison { programs: [quorate, etcd], data, machine, versions } =
        Comparison::prepare(&arguments.servers, [Kind::Quorate, Kind::Etcd], &arguments.command())?;
    let taken = vec![
        burst(Kind::Quorate, &quorate, &data.0, arguments).await?,
        burst(Kind::Etcd, &etcd, &data.0, arguments).await?,
    ];
    println!("{}", aligned(&results(&taken)));
    let report = Report { machine, versions, command: arguments.command(), taken };
    arguments.output.write(&report, || page(&report))?;
    let Taken { refused: rejected, elections, .. } = report.taken[0];
    if rejected + elections > 0 {
        return Err(Error::OutOfBounds(vec![format!(
            "{rejected} writes refused and {elections} elections, and neither may be"
        )]));
    }
    Ok(())
}

/// The observations of all clients.
struct Observed {
    latencies: RefCell<Histogram<u64>>,
    last: Cell<Instant>,
    silence: Cell<Duration>,
    refused: Cell<u64>,
    term: Cell<u64>,
    ended: Cell<bool>,
}

impl Observed {
    fn new() -> Self {
        Self {
            latencies: RefCell::new(histogram()),
            last: Cell::new(Instant::now()),
            silence: Cell::default(),
            refused: Cell::default(),
            term: Cell::default(),
            ended: Cell::default(),
        }
    }

    fn record_response(&self, sent: Instant, response: &PutResponse) {
        let now = Instant::now();
        self.silence.set(self.silence.get().max(now - self.last.replace(now)));
        self.latencies.borrow_mut().saturating_record(u64::try_from((now - sent).as_nanos()).unwrap_or(u64::MAX));
        self.hear(response);
    }

    fn hear(&self, response: &PutResponse) {
        let term = response.header.as_ref().map_or(0, |header| header.raft_term);
        self.term.set(self.term.get().max(term));
    }
}

fn put(source: &mut Source) -> PutRequest {
    let key = format!("key-{:012}", source.below(KEYS));
    PutRequest { key: key.into(), value: source.bytes(VALUE_BYTES), ..PutRequest::default() }
}

async fn client(connection: Connection, mut source: Source, seen: Rc<Observed>) -> Result<()> {
    while !seen.ended.get() {
        let sent = Instant::now();
        match connection.call::<PutResponse>(Method::Put, &put(&mut source)).await {
            Ok(response) => seen.record_response(sent, &response),
            Err(_) => {
                seen.refused.set(seen.refused.get() + 1);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
    Ok(())
}

async fn burst(server: Kind, program: &Path, dir: &Path, arguments: &Burst) -> Result<Taken> {
    let mut cluster = Cluster::start(server, program, &dir.join(server.name())).await?;
    let mut connections = Vec::new();
    for member in cluster.members.iter().cycle().take(CONNECTIONS) {
        connections.push(Connection::open(member.address).await?);
    }
    let (mut source, seen) = (Source::new(SEED), Rc::new(Observed::new()));
    seen.hear(&connections[0].call(Method::Put, &put(&mut source)).await?);
    let first_term = seen.term.get();
    tokio::time::sleep(Duration::from_secs(arguments.quiet)).await;

    let before = read_all(&mut cluster).await?;
    let began = Instant::now();
    seen.last.set(began);
    let mut clients = JoinSet::new();
    for (number, connection) in (0..u64::from(arguments.clients)).zip(connections.iter().cycle()) {
        clients.spawn_local(client(connection.clone(), source.fork(number + 1), seen.clone()));
    }
    tokio::time::sleep(Duration::from_secs(arguments.seconds)).await;
    seen.ended.set(true);
    all_well(clients).await?;
    let took = began.elapsed();
    let after = read_all(&mut cluster).await?;

    let latencies = seen.latencies.borrow();
    if latencies.is_empty() {
        return Err(Error::NoOperations { server: server.name(), seconds: arguments.seconds });
    }
    let late = |readings: &[Reading]| readings.iter().map(|member| member.late_heartbeats).sum::<Option<f64>>();
    Ok(Taken {
        server,
        clients: arguments.clients,
        puts_per_second: float(latencies.len()) / took.as_secs_f64(),
        p50_ms: milliseconds(latencies.value_at_quantile(0.5)),
        p99_ms: milliseconds(latencies.value_at_quantile(0.99)),
        slowest_ms: milliseconds(latencies.max()),
        silence_ms: seen.silence.get().as_secs_f64() * 1e3,
        refused: seen.refused.get(),
        elections: seen.term.get() - first_term,
        late_heartbeats: late(&after).zip(late(&before)).map(|(after, before)| after - before),
    })
}

/// A row for each server.
fn results(taken: &[Taken]) -> Table {
    let heading = [
        "server",
        "clients",
        "puts/s",
        "p50 ms",
        "p99 ms",
        "slowest ms",
        "longest silence ms",
        "refused",
        "elections",
        "late heartbeats",
    ];
    let row = |taken: &Taken| {
        vec![
            taken.server.name().into(),
            taken.clients.to_string(),
            format!("{:.0}", taken.puts_per_second),
            format!("{:.1}", taken.p50_ms),
            format!("{:.1}", taken.p99_ms),
            format!("{:.1}", taken.slowest_ms),
            format!("{:.1}", taken.silence_ms),
            taken.refused.to_string(),
            taken.elections.to_string(),
            taken.late_heartbeats.map_or_else(|| "-".into(), |late| format!("{late:.0}")),
        ]
    };
    Table { heading: heading.map(String::from).to_vec(), rows: taken.iter().map(row).collect() }
}

fn page(report: &Report) -> String {
    let Report { machine, versions, command, taken } = report;
    format!(
        "\
# A burst after a quiet time

`{command}` wrote this page; nobody edits it.

{table}

{versions}, {date}, on {processor} with {cores} cores, {file_system}: {MEMBERS} members of each. All clients put random values of {VALUE_BYTES} B from one moment on, in a closed loop.
",
        table = markdown(&results(taken)),
        versions = versions.join(" and "),
        date = machine.date,
        processor = machine.processor,
        cores = machine.cores,
        file_system = machine.file_system,
    )
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb::ResponseHeader;

    use super::*;

    #[test]
    fn the_longest_time_without_a_response_is_kept() {
        let seen = Observed::new();
        let (began, response) = (Instant::now(), |raft_term| PutResponse {
            header: Some(ResponseHeader { raft_term, ..ResponseHeader::default() }),
            ..PutResponse::default()
        });
        seen.last.set(began.checked_sub(Duration::from_secs(5)).unwrap_or(began));
        for term in [3, 2] {
            seen.record_response(began, &response(term));
        }
        assert!(seen.silence.get() >= Duration::from_secs(5), "{:?}", seen.silence.get());
        assert_eq!((seen.term.get(), seen.latencies.borrow().len()), (3, 2));
    }
}
