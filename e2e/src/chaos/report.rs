//! The report of a run: what it did and found, as text.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use quorate_harness::Interrupted;

use super::longlived::Summary;
use super::nemesis::Tally;
use super::plan::{Fault, Plan, Step};
use crate::history::{Judged, Operation, Outcome, Violation};

/// At most this many violations are shown. Thousands of them say no more than the first.
const SHOWN_MAX: usize = 20;

#[derive(Debug)]
pub struct Report {
    pub plan: Plan,
    pub faults: Tally,
    /// How long faults were applied.
    pub struck_for: Duration,
    pub acknowledged: u64,
    pub refused: u64,
    pub unknown: u64,
    /// Number of requests that each changed tens of thousands of keys.
    pub large: u64,
    /// The last revision of the history.
    pub revisions: i64,
    /// The longest time from the end of a fault until every member served a linearizable read.
    pub slowest_recovery: Duration,
    pub judged: Judged,
    /// The totals of the processes that use etcd's Go client; `None` if they were not started, or if the run ended
    /// before they did.
    pub go_clients: Option<Summary>,
    pub violations: Vec<Violation>,
    /// The directory with the members' logs, if there was a violation.
    pub logs: Option<PathBuf>,
    /// Set if the run was asked to stop. Then the records of the clients are not judged.
    pub interrupted: Option<Interrupted>,
}

impl Report {
    pub(super) fn new(plan: Plan) -> Report {
        Report {
            plan,
            faults: Tally::new(),
            struck_for: Duration::ZERO,
            acknowledged: 0,
            refused: 0,
            unknown: 0,
            large: 0,
            revisions: 0,
            slowest_recovery: Duration::ZERO,
            judged: Judged::default(),
            go_clients: None,
            violations: Vec::new(),
            logs: None,
            interrupted: None,
        }
    }

    pub(super) fn recovered(&mut self, took: Duration) {
        self.slowest_recovery = self.slowest_recovery.max(took);
    }

    pub(super) fn count(&mut self, operations: &[Operation]) {
        for operation in operations {
            match operation.outcome {
                Outcome::Done(_) => self.acknowledged += 1,
                Outcome::Refused => self.refused += 1,
                Outcome::Unknown => self.unknown += 1,
            }
        }
    }

    pub fn operations(&self) -> u64 {
        self.acknowledged + self.refused + self.unknown
    }

    pub fn fault_count(&self) -> u64 {
        self.faults.values().sum()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for violation in self.violations.iter().take(SHOWN_MAX) {
            writeln!(f, "VIOLATION {violation}")?;
        }
        if self.violations.len() > SHOWN_MAX {
            writeln!(f, "and {} more", self.violations.len() - SHOWN_MAX)?;
        }
        if let Some(logs) = &self.logs {
            writeln!(f, "the members' logs are in {}", logs.display())?;
        }
        match self.interrupted {
            None => writeln!(f, "judged: {}", self.judged)?,
            Some(interrupted) => writeln!(f, "{interrupted}: what clients saw is not judged")?,
        }
        if let Some(summary) = &self.go_clients {
            writeln!(f, "Go clients: {summary}")?;
        }
        let interrupted = self.interrupted.map_or(String::new(), |interrupted| format!(", {interrupted}"));
        let faults: Vec<String> = self.faults.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        write!(
            f,
            "chaos: {} members, {}, seed {}, {} s{interrupted}: {} operations ({} done, {} refused, {} unknown; {} of tens of thousands of keys) to revision {}; {} faults ({}); slowest recovery {:.1} s; {} violations",
            self.plan.members,
            if self.plan.tls { "TLS" } else { "no TLS" },
            self.plan.seed,
            self.struck_for.as_secs(),
            self.operations(),
            self.acknowledged,
            self.refused,
            self.unknown,
            self.large,
            self.revisions,
            self.fault_count(),
            faults.join(", "),
            self.slowest_recovery.as_secs_f64(),
            self.violations.len(),
        )
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> = self.faults.iter().map(ToString::to_string).collect();
        write!(f, "{} for {} ms", faults.join(" with "), self.hold.as_millis())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |member: &usize| format!("m{}", member + 1);
        let names = |members: &[usize]| members.iter().map(name).collect::<Vec<_>>().join(" ");
        let kind = self.kind();
        match self {
            Fault::Partition(members) | Fault::Reset(members) => {
                write!(f, "{kind} of {} from the others", names(members))
            }
            Fault::OneWay { member, sends: true } => write!(f, "{kind}: what {} sends is lost", name(member)),
            Fault::OneWay { member, sends: false } => write!(f, "{kind}: {} hears nothing", name(member)),
            Fault::Loss(percent) => write!(f, "{kind} of {percent} %"),
            Fault::Delay(least, more) => {
                write!(f, "{kind} of {} to {} ms", least.as_millis(), (*least + *more).as_millis())
            }
            Fault::Kill(members) | Fault::Pause(members) | Fault::PowerCut(members) => {
                write!(f, "{kind} of {}", names(members))
            }
            Fault::SlowDisk(member, writes) => write!(f, "{kind} of {}: {writes} writes/s", name(member)),
            Fault::CpuLimit(member, millicores) => write!(f, "{kind} of {}: {millicores}m", name(member)),
            Fault::LossyMember(member, percent) => write!(f, "{kind} {}: {percent} %", name(member)),
            Fault::BrokenLink(one, other) => write!(f, "{kind} between {} and {}", name(one), name(other)),
            Fault::ClockOffset(member, seconds) => write!(f, "{kind} of {}: {seconds} s", name(member)),
            Fault::Terminate(member) | Fault::DiskStall(member) | Fault::DiskFull(member) | Fault::Replace(member) => {
                write!(f, "{kind} of {}", name(member))
            }
            Fault::RollingRestart => write!(f, "{kind}"),
        }
    }
}
