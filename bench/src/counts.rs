//! Counts what the servers do for each operation. Unlike CPU time, these counts hardly depend on the machine's load.
//!
//! `perf stat` counts the kernel's events for any server. Peer messages and RocksDB rows come from Quorate's metrics.

use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_harness::fetch_metrics;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::measurement::{Counts, Measurement};
use crate::soak::cluster::Members;
use crate::statistics::Spread;
use crate::summary::cells;
use crate::table::Table;

const CONTEXT_SWITCHES: &str = "context-switches";
const SYSTEM_CALLS: &str = "raw_syscalls:sys_enter";
const SYNCS: [&str; 2] = ["syscalls:sys_enter_fdatasync", "syscalls:sys_enter_fsync"];
const METRICS: [&str; 2] = ["quorate_network_peer_sent_messages_total", "quorate_rocksdb_sequence_number"];
const TIMEOUT: Duration = Duration::from_secs(30);

/// A `perf stat` that is attached to the members, and does not count yet.
pub(crate) struct Counter<'a> {
    members: &'a Members,
    perf: Child,
}

impl<'a> Counter<'a> {
    pub(crate) async fn attach(members: &'a Members) -> Result<Counter<'a>> {
        let pids: Vec<String> = members.pids.iter().map(u32::to_string).collect();
        let events = [CONTEXT_SWITCHES, SYSTEM_CALLS, SYNCS[0], SYNCS[1]].join(",");
        // perf mounts tracefs if it is missing, and leaves it mounted.
        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "perf",
            "stat",
            "-x,",
            "--delay=-1",
            "--control=fd:0,1",
            "-e",
            &events,
            "-p",
            &pids.join(","),
        ]);
        command
            .env("LC_ALL", "C")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let counter = Counter { members, perf: command.spawn().map_err(|error| Error::Perf(error.to_string()))? };
        counter.control("disable").await
    }

    /// Counts while `work` runs.
    pub(crate) async fn count<T>(self, work: impl Future<Output = Result<T>>) -> Result<(T, Counts)> {
        let members = self.members;
        let before = read_metrics(members).await;
        let counter = self.control("enable").await?;
        let done = work.await?;
        let counter = counter.control("disable").await?;
        let after = read_metrics(members).await;
        let output = counter.stop().await?;
        let event = |name: &str| parse(&output, name).ok_or_else(|| Error::Perf(output.clone()));
        let [peer_messages, rocksdb_rows] = [0, 1].map(|at| Some(after[at]? - before[at]?));
        let (context_switches, system_calls) = (event(CONTEXT_SWITCHES)?, event(SYSTEM_CALLS)?);
        let syncs = event(SYNCS[0])? + event(SYNCS[1])?;
        Ok((done, Counts { context_switches, system_calls, syncs, peer_messages, rocksdb_rows }))
    }

    /// Sends a command, and waits for its acknowledgement.
    async fn control(mut self, command: &str) -> Result<Counter<'a>> {
        let exchange = async {
            self.perf.stdin.as_mut()?.write_all(format!("{command}\n").as_bytes()).await.ok()?;
            self.perf.stdout.as_mut()?.read_exact(&mut [0; b"ack\n\0".len()]).await.ok()
        };
        match timeout(TIMEOUT, exchange).await {
            Ok(Some(_)) => Ok(self),
            _ => Err(Error::Perf(self.stop().await?)),
        }
    }

    /// Returns perf's results, or its error message.
    async fn stop(mut self) -> Result<String> {
        // perf must not see the end of its commands before the signal.
        let _commands = self.perf.stdin.take();
        if let Some(pid) = self.perf.id() {
            // It may have exited already.
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGINT);
        }
        let output = timeout(TIMEOUT, self.perf.wait_with_output()).await;
        let output = output.map_err(|_| Error::NoAnswer { seconds: TIMEOUT.as_secs() })?;
        Ok(String::from_utf8_lossy(&output.map_err(|error| Error::Perf(error.to_string()))?.stderr).into_owned())
    }
}

/// The count of an event in perf's CSV output.
fn parse(output: &str, event: &str) -> Option<f64> {
    output.lines().find(|line| line.split(',').nth(2) == Some(event))?.split(',').next()?.parse().ok()
}

async fn read_metrics(members: &Members) -> [Option<f64>; 2] {
    let mut pages = String::new();
    for endpoint in members.endpoints.iter().filter(|endpoint| !endpoint.is_secure) {
        let Ok(Ok(page)) = timeout(TIMEOUT, fetch_metrics(&endpoint.address.to_string())).await else {
            return [None; 2];
        };
        pages += &page;
    }
    METRICS.map(|name| sum(&pages, name))
}

/// The sum of all series of a metric.
fn sum(pages: &str, name: &str) -> Option<f64> {
    let series = pages.lines().filter(|line| line.split([' ', '{']).next() == Some(name));
    series.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).reduce(|sum: f64, value| sum + value)
}

/// The medians for each row and server; `None` if nothing was counted.
pub(crate) fn table(measurements: &[Measurement]) -> Option<Table> {
    let heading =
        ["per operation", "server", "context switches", "system calls", "syncs", "peer messages", "RocksDB rows"];
    let mut rows = Vec::new();
    for cell in cells(measurements) {
        let counted = || measurements.iter().filter(|done| done.cell == cell && done.counts.is_some());
        for server in counted().filter(|done| done.round == 1).map(|done| done.server) {
            let median = |column: usize| {
                let rounds = counted().filter(|done| done.server == server);
                let spread = Spread::of(rounds.filter_map(|done| done.counts?.columns()[column]));
                spread.map_or_else(String::new, |spread| format!("{:.2}", spread.median))
            };
            rows.push([cell.name(), server.name().to_owned()].into_iter().chain((0..5).map(median)).collect());
        }
    }
    (!rows.is_empty()).then(|| Table { heading: heading.map(String::from).to_vec(), rows })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::Kind;
    use crate::summary::tests::measured;

    #[test]
    fn an_event_that_perf_could_not_count_is_not_zero() {
        let output =
            "Events enabled\n29,,raw_syscalls:sys_enter,1421058,100.00,,\n<not counted>,,context-switches,0,100.00,,\n";
        assert_eq!((parse(output, SYSTEM_CALLS), parse(output, CONTEXT_SWITCHES)), (Some(29.0), None));
    }

    #[test]
    fn a_metric_is_summed_over_its_labels_and_members() {
        let pages = "# HELP sent 7\nsent{To=\"a\"} 1\nsent{To=\"b\"} 2\nsent_bytes 50\nsent 4e1\n";
        assert_eq!((sum(pages, "sent"), sum(pages, "rows")), (Some(43.0), None));
    }

    #[test]
    fn the_table_has_medians_per_operation_and_leaves_missing_counts_empty() {
        let round = |(round, syncs): (u16, f64)| {
            let totals = Counts {
                context_switches: 40.0,
                system_calls: 80.0,
                syncs,
                peer_messages: None,
                rocksdb_rows: Some(12.0),
            };
            Measurement { counts: Some(totals.per(4)), ..measured(Kind::Quorate, round, 1.0) }
        };
        let rows = table(&[(1, 4.0), (2, 100.0), (3, 6.0)].map(round)).unwrap().rows;
        assert_eq!((rows.len(), &rows[0][2..]), (1, &["10.00", "20.00", "1.50", "", "3.00"].map(String::from)[..]));
        assert!(table(&[measured(Kind::Etcd, 1, 1.0)]).is_none());
    }
}
