//! The results of a soak as tables, and as a page of documentation.

use serde::Serialize;

use super::cluster::{MEMBERS, Shape, own_flags};
use super::judge::{Soaked, Verdict, judge, number};
use super::keys::KINDS;
use super::load::PAGE;
use super::mix::{EVENTS, LISTS, OBJECT_BYTES, OBJECTS, READS, REQUESTS, TURNOVER, UPDATES};
use super::pressure::{CLIENTS, PART_OF_MOST};
use super::row::HEADING;
use super::schedule::Schedule;
use super::watchers::WATCHERS;
use crate::machine::Machine;
use crate::server::Kind;
use crate::table::{self, Table};

/// Everything about a run.
#[derive(Debug, Serialize)]
pub struct Report {
    /// Where and when.
    pub machine: Machine,
    /// The versions of both servers.
    pub versions: Vec<String>,
    /// The command that repeats the run.
    pub command: String,
    /// Length of the load on Quorate that counts.
    pub seconds: u64,
    /// Length of the load on etcd that counts.
    pub etcd_seconds: u64,
    /// Requests per second.
    pub rate: u64,
    /// Whether the rate is [`PART_OF_MOST`] of etcd's.
    pub rate_was_found: bool,
    /// Quorate's metrics that have a limit.
    pub bounds: Vec<Verdict>,
    /// Quorate and etcd.
    pub soaked: Vec<Soaked>,
}

/// Each metric that has a limit, with each server's value.
pub fn bounds(soaked: &[Soaked]) -> Table {
    let all: Vec<Vec<Verdict>> = soaked.iter().map(judge).collect();
    let heading = ["metric", "limit"].into_iter().chain(soaked.iter().map(|soaked| soaked.server.name()));
    let row = |(index, verdict): (usize, &Verdict)| {
        let found = all.iter().map(|verdicts| {
            let verdict = &verdicts[index];
            if verdict.holds() { verdict.shown() } else { format!("{} !", verdict.shown()) }
        });
        [verdict.figure.into(), number(verdict.limit)].into_iter().chain(found).collect()
    };
    let rows = all.first().into_iter().flatten().enumerate().map(row).collect();
    Table { heading: heading.map(String::from).collect(), rows }
}

/// The rows of all servers, those of one time together.
pub fn minutes(soaked: &[Soaked]) -> Table {
    let count = soaked.iter().map(|soaked| soaked.all_rows().count()).max().unwrap_or(0);
    let at =
        |index: usize| soaked.iter().filter_map(move |soaked| Some(soaked.all_rows().nth(index)?.cells(soaked.server)));
    Table { heading: HEADING.map(String::from).to_vec(), rows: (0..count).flat_map(at).collect() }
}

/// The page.
pub fn render(report: &Report) -> String {
    let Report { machine, versions, command, seconds, etcd_seconds, rate, rate_was_found, bounds: _, soaked } = report;
    let Schedule { warm_up, window, compact_every, defragment_every, event_ttl, .. } = Schedule::of(*seconds);
    let flags = |kind: Kind| own_flags(kind, Shape::default()).join(" ");
    let times = if etcd_seconds == seconds {
        format!("each for {seconds} s")
    } else {
        format!("for {seconds} and {etcd_seconds} s")
    };
    let (found, finding) = if *rate_was_found {
        let finding = format!(
            "- etcd's peak throughput was measured first, in {} s: {CLIENTS} clients sent the same requests in a closed loop, with the same compactions. The last {} s
  counted, in which the history had its full size and was compacted.\n",
            (warm_up + window).as_secs(),
            window.as_secs(),
        );
        (format!("{PART_OF_MOST} % of the peak throughput of {MEMBERS} etcd members"), finding)
    } else {
        ("as given".into(), String::new())
    };
    format!(
        "\
# Soak test

`quorate-bench` generates this page. To regenerate it, run `make soak PAGE=docs/soak.md`.

{versions}, {date}, on {processor} with {cores} cores, {file_system}: {MEMBERS} members of Quorate, then {MEMBERS} of etcd, {times} with {rate} requests a
second ({found}). The load generator and the members share the cores.

{bounds}

A `!` marks a result above its limit. The limits apply to Quorate; etcd's results are for comparison.

## Workload

`{command}`

- Of every {REQUESTS} requests, {UPDATES} update an object with compare-and-swap, {TURNOVER} create or delete one, {EVENTS} record an event, {READS} read an object and {LISTS} list a kind in
  pages of {PAGE}. There are {OBJECTS} objects of {OBJECT_BYTES} B and {KINDS} kinds.
- {WATCHERS} watchers, one for each member and prefix, compare every event with the acknowledged writes. At the end the whole state is compared.
- Events live for {ttl} s. Every {compact:.0} s the history from before the previous compaction is compacted; every {defragment:.0} s the members are defragmented one at a time.
- The load is an open loop: latency is measured from each request's scheduled time.
- The load starts {warm_up} s earlier on each server. During this warm-up, the history grows to the size that it reaches before each
  compaction. The first sixth of the run starts after the warm-up.
{finding}\
- The members run with `{quorate_flags}` (Quorate) and `{etcd_flags}` (etcd), and otherwise with their defaults.

## Minute by minute

The first row of each server is its warm-up, whose latencies are not evaluated. RSS, disk and rows to sweep (compacted but not yet deleted) are the maximum
over the members. Late heartbeats and CPU are summed over the members. Bytes written are per member and write.
`stolen %` is the virtual machine's CPU steal time, which raises the latency of either server.

{minutes}
",
        versions = versions.join(" and "),
        date = machine.date,
        processor = machine.processor,
        cores = machine.cores,
        file_system = machine.file_system,
        bounds = table::markdown(&self::bounds(soaked)),
        warm_up = warm_up.as_secs(),
        ttl = event_ttl.as_secs(),
        compact = compact_every.as_secs_f64(),
        defragment = defragment_every.as_secs_f64(),
        quorate_flags = flags(Kind::Quorate),
        etcd_flags = flags(Kind::Etcd),
        minutes = table::markdown(&minutes(soaked)),
    )
}

#[cfg(test)]
mod tests {
    use super::super::judge::tests::soaked;
    use super::*;
    use crate::machine::tests::machine;

    fn both() -> Vec<Soaked> {
        vec![soaked(), Soaked { server: Kind::Etcd, last_p99_ms: 20.0, ..soaked() }]
    }

    #[test]
    fn a_value_above_its_limit_is_marked() {
        let table = bounds(&both());
        assert_eq!(table.heading, ["metric", "limit", "quorate", "etcd"]);
        assert_eq!(table.rows[3][1..], ["1.20", "1.20", "2 !"]);
    }

    #[test]
    fn the_rows_of_one_time_are_grouped() {
        let table = minutes(&both());
        let servers: Vec<&str> = table.rows.iter().map(|row| row[1].as_str()).collect();
        assert_eq!(servers, ["quorate", "etcd"].repeat(4));
        assert_eq!(table.rows[1][0], "warm-up");
        assert!(table.rows.iter().all(|row| row.len() == table.heading.len()));
    }

    #[test]
    fn the_page_reports_what_was_run_and_the_result() {
        let report = Report {
            machine: machine(),
            versions: vec!["quorate 0".into(), "etcd 3".into()],
            command: "quorate-bench soak --seconds 3600 --seed 1".into(),
            seconds: 3600,
            etcd_seconds: 1200,
            rate: 2500,
            rate_was_found: true,
            bounds: judge(&soaked()),
            soaked: both(),
        };
        let page = render(&report);
        for part in [
            "quorate 0 and etcd 3, 2026-01-02",
            "2500 requests a\nsecond (70 % of",
            "for 3600 and 1200 s",
            "| elections | 0 | 0 | 0 |",
            "Every 300 s",
            "starts 600 s earlier",
            "measured first, in 660 s: 256 clients",
            "| warm-up | etcd |",
            &report.command,
        ] {
            assert!(page.contains(part), "{part} is missing in:\n{page}");
        }
    }
}
