//! The results of the catch-up measurement, and their output as a table and as two ratios.

use std::fmt;
use std::time::Duration;

use super::super::memory::Memory;
use super::super::meter::Lap;

/// The parameters of the measurement.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Revisions that are written while the follower is away.
    pub revisions: u64,
    /// Puts per second of the steady load.
    pub rate: u32,
    /// How long latencies are measured in each phase without catching up. Catching up is measured at least as long.
    pub phase: Duration,
    pub seed: u64,
    /// Bytes of the log that members keep for a disconnected follower; `None` = the default.
    pub wal_keep_bytes: Option<u64>,
    /// Speed limit for sending missing data to a follower; `None` = the default.
    pub catch_up_bytes_per_second: Option<u64>,
    /// The follower gets a dedicated CPU, and the other members and the load share the rest. So the follower's own work
    /// does not change the latencies.
    pub apart: bool,
    /// How often each kind of return is measured.
    pub rounds: u32,
}

/// The measurements of one return of a follower.
#[derive(Debug)]
pub struct Return {
    pub how: How,
    pub before: Lap,
    /// The puts while the follower is stopped. Each commit then needs both remaining members.
    pub without: Lap,
    pub during: Lap,
    pub after: Lap,
    /// Time from the start of the follower's process until it has applied everything that the leader had applied when it was asked.
    pub took: Duration,
    /// It caught up by a snapshot and not by log entries.
    pub by_snapshot: bool,
    pub leader_memory: Memory,
    pub follower_memory: Memory,
}

/// Why a follower has to catch up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum How {
    /// It was stopped while the revisions were written.
    Away,
    /// It lost its disk.
    Replaced,
}

/// All rounds.
#[derive(Debug)]
pub struct Report {
    pub scenario: Scenario,
    pub returns: Vec<Return>,
}

impl Return {
    /// The puts of the phases in which no member is catching up.
    fn quiet(&self) -> Lap {
        [&self.without, &self.after].into_iter().fold(self.before.clone(), Lap::and)
    }

    /// p99 while the follower catches up, divided by p99 while no member does.
    pub fn ratio(&self) -> f64 {
        ratio(&self.during, &self.quiet())
    }
}

fn ratio(during: &Lap, quiet: &Lap) -> f64 {
    let p99 = |lap: &Lap| lap.percentile(99.0).as_secs_f64();
    p99(during) / p99(quiet).max(1e-9)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scenario { revisions, rate, seed, apart, .. } = &self.scenario;
        let whose = if *apart { ", the follower on a processor of its own" } else { "" };
        writeln!(
            f,
            "catch-up: three members, {rate} puts/s at the leader, {revisions} revisions missed{whose}, seed {seed}\n"
        )?;
        writeln!(
            f,
            "| follower | came by | s | p50 ms before, without, during, after | p99 ms before, without, during, after | p99 ratio | puts during (failed) | leader MiB before, peak | follower MiB peak |"
        )?;
        writeln!(f, "| --- | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |")?;
        for back in &self.returns {
            let phases = |percent: f64| {
                let of = |lap: &Lap| lap.percentile(percent).as_secs_f64() * 1e3;
                format!(
                    "{:.2}, {:.2}, {:.2}, {:.2}",
                    of(&back.before),
                    of(&back.without),
                    of(&back.during),
                    of(&back.after)
                )
            };
            writeln!(
                f,
                "| {} | {} | {:.1} | {} | {} | {:.2}× | {} ({}) | {}, {} | {} |",
                back.how,
                if back.by_snapshot { "snapshot" } else { "log" },
                back.took.as_secs_f64(),
                phases(50.0),
                phases(99.0),
                back.ratio(),
                back.during.count(),
                back.during.failed,
                back.leader_memory.before,
                back.leader_memory.peak,
                back.follower_memory.peak,
            )?;
        }
        writeln!(
            f,
            "\nputs while it came back that were slower than 99 of 100 quiet ones, by second, and the slowest in ms:"
        )?;
        for back in &self.returns {
            let limit = back.quiet().percentile(99.0);
            let seconds = back.during.by_second().into_iter().map(|latencies| {
                let slower = latencies.iter().filter(|latency| **latency > limit).count();
                format!("{slower} ({})", latencies.into_iter().max().unwrap_or_default().as_millis())
            });
            writeln!(f, "{}: {}", back.how, seconds.collect::<Vec<_>>().join(", "))?;
        }
        for how in [How::Away, How::Replaced] {
            let (during, quiet) = self.pooled(how);
            let p99 = |lap: &Lap| lap.percentile(99.0).as_secs_f64() * 1e3;
            writeln!(
                f,
                "\n{how}: p99 of all rounds' puts together {:.2} ms quiet, {:.2} ms while it came back: {:.2}×; ratio in the middle of {} rounds {:.2}×",
                p99(&quiet),
                p99(&during),
                ratio(&during, &quiet),
                self.scenario.rounds,
                self.ratio(how)
            )?;
        }
        Ok(())
    }
}

impl Report {
    /// The median ratio of all rounds of one kind; with an even number of rounds the higher of the two middle ones.
    fn ratio(&self, how: How) -> f64 {
        let mut ratios: Vec<f64> = self.returns.iter().filter(|back| back.how == how).map(Return::ratio).collect();
        ratios.sort_by(f64::total_cmp);
        ratios.get(ratios.len() / 2).copied().unwrap_or(f64::NAN)
    }

    /// The puts of all rounds together: those while the follower catches up, and those while no member does. A single
    /// pause of the machine changes these less than the ratio of the round that it hits.
    fn pooled(&self, how: How) -> (Lap, Lap) {
        let rounds = self.returns.iter().filter(|back| back.how == how);
        rounds.fold(Default::default(), |(during, quiet): (Lap, Lap), back| {
            (during.and(&back.during), quiet.and(&back.quiet()))
        })
    }
}

impl fmt::Display for How {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            How::Away => "away",
            How::Replaced => "replaced",
        })
    }
}
