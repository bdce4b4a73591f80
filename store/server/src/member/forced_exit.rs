//! Forces the process to exit when a graceful shutdown takes too long. All acknowledged writes are in the WAL, so
//! exiting is safe unless a corrupt file awaits its repair (`shutdown_repair`).

use std::time::Duration;

use nix::libc;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum duration of a shutdown. The leadership transfer, draining requests and the final flush take a few seconds
/// each. The kubelet kills the process after 30 s.
const STOP_MAX: Duration = Duration::from_secs(20);
/// A second signal forces the exit no sooner than this after the first. That is enough for a normal shutdown, and a
/// single Ctrl-C may arrive twice: from the terminal, and from a script running in it.
const SECOND_SIGNAL_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(super) struct ForcedExit {
    is_suspended: watch::Sender<bool>,
}

/// Prevents the forced exit. Dropping it restarts the timeout.
pub(super) struct Suspension<'a>(&'a ForcedExit);

impl Drop for Suspension<'_> {
    fn drop(&mut self) {
        self.0.is_suspended.send_replace(false);
    }
}

impl ForcedExit {
    /// Exits the process when another signal arrives, or after `STOP_MAX`.
    pub fn arm(&self) {
        // If the signal handlers cannot be installed, only the timeout applies.
        let signals = [SignalKind::terminate(), SignalKind::interrupt()].map(|kind| signal(kind).ok());
        let forced_exit = self.clone();
        tokio::spawn(async move {
            let reason = forced_exit.until_due(signals, STOP_MAX).await;
            tracing::warn!(reason, "exiting immediately; the next start replays unflushed entries from the WAL");
            // SAFETY: exits the process immediately; no Rust value is needed afterwards. C++ destructors must not run while
            // RocksDB's threads do.
            unsafe { libc::_exit(0) }
        });
    }

    pub fn suspend(&self) -> Suspension<'_> {
        self.is_suspended.send_replace(true);
        Suspension(self)
    }

    /// Returns the reason to exit.
    async fn until_due(&self, mut signals: [Option<Signal>; 2], timeout: Duration) -> &'static str {
        let mut is_suspended = self.is_suspended.subscribe();
        loop {
            let is_armed = !*is_suspended.borrow_and_update();
            tokio::select! {
                biased;
                _ = is_suspended.changed() => {}
                () = second_signal(&mut signals) => match is_armed {
                    true => return "received a second signal",
                    false => tracing::warn!("ignoring a signal while the shutdown is postponed"),
                },
                () = tokio::time::sleep(timeout), if is_armed => return "shutdown timed out",
            }
        }
    }
}

async fn second_signal([terminate, interrupt]: &mut [Option<Signal>; 2]) {
    let earliest = Instant::now() + SECOND_SIGNAL_DELAY;
    tokio::select! {
        () = next(terminate) => {}
        () = next(interrupt) => {}
    }
    tokio::time::sleep_until(earliest).await;
}

async fn next(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => _ = signal.recv().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_timeout_does_not_expire_during_a_suspension() {
        let forced_exit = ForcedExit::default();
        let suspension = forced_exit.suspend();
        let mut exit = std::pin::pin!(forced_exit.until_due([None, None], Duration::ZERO));
        tokio::time::timeout(Duration::from_millis(10), &mut exit).await.unwrap_err();
        drop(suspension);
        assert_eq!(exit.await, "shutdown timed out");
    }
}
