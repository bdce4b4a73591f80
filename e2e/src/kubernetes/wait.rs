//! Waits for something outside of this process, with a time limit.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::error::{Error, Result};
use super::layout::Layout;

/// Bounds of the time between two checks, which is a tenth of the wait so far. Most checks are requests, and the API server's CPU time
/// delays what they wait for.
const POLL_MIN: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_millis(250);

/// The time at which waiting for `what` becomes an error.
#[derive(Debug)]
pub struct Deadline {
    start: Instant,
    limit: Duration,
    what: String,
    logs: PathBuf,
}

impl Deadline {
    /// A deadline after `limit` from now. Its error names `what` and the directory with the cluster's logs.
    pub fn after(limit: Duration, what: impl Into<String>, layout: &Layout) -> Self {
        Self { start: Instant::now(), limit, what: what.into(), logs: layout.logs() }
    }

    /// Waits until the next check, or returns an error after the deadline. Blocks the thread.
    pub fn pause(&self) -> Result<()> {
        std::thread::sleep(self.next_pause()?);
        Ok(())
    }

    /// Waits until the next check, or returns an error after the deadline.
    pub async fn pause_async(&self) -> Result<()> {
        tokio::time::sleep(self.next_pause()?).await;
        Ok(())
    }

    fn next_pause(&self) -> Result<Duration> {
        let waited = self.start.elapsed();
        if waited < self.limit {
            return Ok((waited / 10).clamp(POLL_MIN, POLL_MAX));
        }
        Err(Error::Timeout { what: self.what.clone(), limit: self.limit, logs: self.logs.clone() })
    }
}
