//! The time in which a thread could run but had no CPU, which includes throttling by a cgroup's quota.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

pub(crate) struct CpuWait {
    /// `None` if the kernel has no scheduler statistics.
    schedstat: Option<File>,
    total_ns: u64,
}

impl CpuWait {
    pub fn of_this_thread() -> CpuWait {
        CpuWait { schedstat: File::open("/proc/thread-self/schedstat").ok(), total_ns: 0 }
    }

    /// The time since the last call; zero if it is unknown.
    pub fn take(&mut self) -> Duration {
        let total_ns = self.read().unwrap_or(self.total_ns);
        Duration::from_nanos(total_ns.saturating_sub(std::mem::replace(&mut self.total_ns, total_ns)))
    }

    fn read(&self) -> Option<u64> {
        let mut text = [0; 64];
        let length = self.schedstat.as_ref()?.read_at(&mut text, 0).ok()?;
        std::str::from_utf8(&text[..length]).ok()?.split(' ').nth(1)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_field_counts_from_the_last_call() {
        let file = tempfile::tempfile().unwrap();
        let mut wait = CpuWait { schedstat: file.try_clone().ok(), total_ns: 0 };
        for (text, expected_ns) in [("9 100 1\n", 100), ("9 350 2\n", 250), ("unreadable", 0)] {
            file.write_at(text.as_bytes(), 0).unwrap();
            assert_eq!(wait.take(), Duration::from_nanos(expected_ns));
        }
    }
}
