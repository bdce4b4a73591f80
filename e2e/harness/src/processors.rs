//! The machine's CPU times, from the first line of /proc/stat (proc_stat(5)).

use std::{fs, io};

const FILE: &str = "/proc/stat";

/// Why their times are not known.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// /proc cannot be read.
    #[error("read {FILE}: {0}; mount /proc")]
    Unreadable(#[from] io::Error),
    /// The kernel does not match the manual page.
    #[error("{FILE} has no line `cpu` with eight numbers: this kernel does not match proc_stat(5)")]
    Malformed,
}

/// The time of all CPUs since boot, in ticks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Processors {
    /// Spent in this machine's processes and kernel.
    pub used: u64,
    /// Idle time, including I/O wait.
    pub idle: u64,
    /// This is a virtual machine that had work, and its host ran something else.
    pub stolen: u64,
}

impl Processors {
    /// Reads the current CPU times of this machine.
    ///
    /// # Errors
    /// The file cannot be read, or is not as documented.
    pub fn now() -> Result<Self, Error> {
        Self::of(&fs::read_to_string(FILE)?).ok_or(Error::Malformed)
    }

    /// The times of guests (from field 9 on) are part of `user` already.
    fn of(stat: &str) -> Option<Self> {
        let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
        let fields: Vec<u64> =
            line.split_whitespace().take(8).map(|field| field.parse().ok()).collect::<Option<_>>()?;
        let [user, nice, system, idle, iowait, irq, softirq, stolen] = fields.try_into().ok()?;
        Some(Self { used: user + nice + system + irq + softirq, idle: idle + iowait, stolen })
    }

    /// All non-idle time.
    pub fn busy(self) -> u64 {
        self.used + self.stolen
    }

    /// The part of all time since then that was not idle, in percent; none if no tick has passed.
    pub fn busy_percent_since(self, before: Self) -> Option<f64> {
        self.percent_since(before, Self::busy)
    }

    /// The part of all time since then that was stolen, in percent; none if no tick has passed.
    pub fn stolen_percent_since(self, before: Self) -> Option<f64> {
        self.percent_since(before, |of| of.stolen)
    }

    fn percent_since(self, before: Self, part: fn(Self) -> u64) -> Option<f64> {
        // The kernel may lower iowait afterwards, so sums can go down a little.
        let grown = |ticks: fn(Self) -> u64| ticks(self).saturating_sub(ticks(before));
        let passed = grown(|of| of.busy() + of.idle);
        (passed > 0).then(|| 100.0 * grown(part) as f64 / passed as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_are_busy_when_they_are_neither_idle_nor_in_iowait() {
        let ticks = Processors::of("cpu  1 2 4 1000 1000 8 16 32 64 128\ncpu0 9 9 9\n");
        assert_eq!(ticks, Some(Processors { used: 31, idle: 2000, stolen: 32 }));
        assert_eq!(ticks.map(Processors::busy), Some(63));
        assert_eq!(Processors::of("intr 5\n"), None);
    }

    #[test]
    fn busy_and_stolen_time_are_parts_of_all_that_has_passed() {
        let before = Processors { used: 500, idle: 500, stolen: 500 };
        let after = Processors { used: 620, idle: 550, stolen: 530 };
        assert_eq!((after.busy_percent_since(before), after.stolen_percent_since(before)), (Some(75.0), Some(15.0)));
        assert_eq!((before.busy_percent_since(before), before.stolen_percent_since(before)), (None, None));
    }
}
