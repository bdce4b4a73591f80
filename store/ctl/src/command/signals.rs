//! Catches SIGINT and SIGTERM. After [`Signals::listen`], they no longer terminate the process automatically.

use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// Signals within this interval count as one: `timeout`, for example, sends one to the process and then one to its
/// group.
const DEBOUNCE: Duration = Duration::from_secs(1);

pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    last: Option<Instant>,
}

impl Signals {
    pub fn listen() -> io::Result<Signals> {
        let (interrupt, terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        Ok(Signals { interrupt, terminate, last: None })
    }

    /// Returns on SIGINT or SIGTERM, including one that arrived since the last call.
    pub async fn received(&mut self) {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
            }
            let before = self.last.replace(Instant::now());
            if before.is_none_or(|before| before.elapsed() >= DEBOUNCE) {
                return;
            }
        }
    }
}
