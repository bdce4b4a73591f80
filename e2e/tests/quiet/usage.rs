//! Memory and CPU time of the operator's process, as the kernel reports them.

use std::fs;
use std::time::Instant;

use quorate_e2e::kubernetes::{Cgroup, Layout};
use quorate_fixtures::Error;

/// CPU ticks per second, the same for every process on Linux (USER_HZ).
const TICKS: f64 = 100.0;

/// The resource usage of a process.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    at: Instant,
    ticks: u64,
    pub resident_bytes: u64,
}

impl Usage {
    pub fn of(process: i32) -> Result<Self, Error> {
        let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
        // See proc_pid_stat(5). A name may contain anything, so it counts from behind it: the state is the third field, utime the 14th.
        let fields = stat.rsplit_once(") ").ok_or("no name in stat")?.1.split(' ');
        let ticks = fields.skip(11).take(2).map(str::parse::<u64>).collect::<Result<Vec<u64>, _>>()?;
        let status = fs::read_to_string(format!("/proc/{process}/status"))?;
        let resident_bytes = kibibytes(&status, "VmRSS:")? * 1_024;
        Ok(Self { at: Instant::now(), ticks: ticks.iter().sum(), resident_bytes })
    }

    pub fn seconds_since(&self, before: &Self) -> f64 {
        self.at.duration_since(before.at).as_secs_f64()
    }

    /// Of one core.
    pub fn percent_since(&self, before: &Self) -> f64 {
        let ticks = u32::try_from(self.ticks - before.ticks).unwrap_or(u32::MAX);
        f64::from(ticks) / TICKS / self.seconds_since(before) * 100.0
    }
}

/// The only operator of this Kubernetes.
pub fn operator(layout: &Layout) -> Result<i32, Error> {
    let processes = Cgroup::named(layout.id()).processes().into_iter();
    let mut operators = processes.filter(|process| {
        let line = fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
        line.split(|byte| *byte == 0).next().is_some_and(|program| program.ends_with(b"/quorate-operator"))
    });
    match (operators.next(), operators.next()) {
        (Some(operator), None) => Ok(operator),
        other => Err(format!("one operator was expected: {other:?}").into()),
    }
}

/// Memory of this machine that is available to processes.
pub fn available_bytes() -> Result<u64, Error> {
    Ok(kibibytes(&fs::read_to_string("/proc/meminfo")?, "MemAvailable:")? * 1_024)
}

fn kibibytes(text: &str, name: &str) -> Result<u64, Error> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)).ok_or_else(|| format!("no {name}"))?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}
