//! Waits for something outside of this process, with a time limit.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::error::{Error, Result};
use super::layout::Layout;

/// Time between two checks. It is short compared with the waits (tenths of seconds to seconds) and long compared with a check (a
/// millisecond).
const POLL: Duration = Duration::from_millis(50);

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
        self.check()?;
        std::thread::sleep(POLL);
        Ok(())
    }

    /// Waits until the next check, or returns an error after the deadline.
    pub async fn pause_async(&self) -> Result<()> {
        self.check()?;
        tokio::time::sleep(POLL).await;
        Ok(())
    }

    fn check(&self) -> Result<()> {
        if self.start.elapsed() < self.limit {
            return Ok(());
        }
        Err(Error::Timeout { what: self.what.clone(), limit: self.limit, logs: self.logs.clone() })
    }
}
