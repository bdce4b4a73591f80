//! A progress line for long commands. It is shown only if standard error is a terminal.

use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

/// Minimum interval between updates of the line.
const INTERVAL: Duration = Duration::from_millis(200);

/// A line that is updated in place, and erased on drop.
pub struct Progress {
    what: &'static str,
    total: u64,
    /// Whether the amounts are bytes.
    has_unit: bool,
    /// When the line was last updated; `None` if it has not been shown.
    shown: Option<Instant>,
    is_tty: bool,
}

impl Progress {
    pub fn new(what: &'static str, total_bytes: u64) -> Progress {
        Progress { what, total: total_bytes, has_unit: true, shown: None, is_tty: stderr().is_terminal() }
    }

    /// For a number of items instead of bytes.
    pub fn counting(what: &'static str, total: u64) -> Progress {
        Progress { what, total, has_unit: false, shown: None, is_tty: stderr().is_terminal() }
    }

    pub fn at(&mut self, done: u64) {
        if !self.is_tty || self.shown.is_some_and(|shown| shown.elapsed() < INTERVAL) {
            return;
        }
        self.shown = Some(Instant::now());
        let percent = u128::from(done) * 100 / u128::from(self.total.max(1));
        let (done, total, unit) =
            if self.has_unit { (done >> 20, self.total >> 20, " MiB") } else { (done, self.total, "") };
        // Progress output is optional, so write errors are ignored.
        let _ = write!(stderr(), "\r{}: {}% ({done} of {total}{unit})\x1b[K", self.what, percent.min(100));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown.is_some() {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}
