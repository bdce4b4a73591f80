//! Forces the process to exit when a graceful shutdown takes too long. All acknowledged writes are in the WAL, so
//! exiting is safe at any time.

use std::time::Duration;

use nix::libc;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// Maximum duration of a shutdown. The leadership transfer, draining requests and the final flush take a few seconds
/// each. The kubelet kills the process after 30 s.
const STOP_MAX: Duration = Duration::from_secs(20);
/// A second signal forces the exit no sooner than this after the first. That is enough for a normal shutdown, and a
/// single Ctrl-C may arrive twice: from the terminal, and from a script running in it.
const SECOND_SIGNAL_DELAY: Duration = Duration::from_secs(1);

/// Exits the process when another signal arrives, or after `STOP_MAX`.
pub fn arm_forced_exit() {
    // If the signal handlers cannot be installed, only the timeout applies.
    let [terminate, interrupt] = [SignalKind::terminate(), SignalKind::interrupt()].map(|kind| signal(kind).ok());
    tokio::spawn(end(terminate, interrupt));
}

async fn end(terminate: Option<Signal>, interrupt: Option<Signal>) {
    let started = Instant::now();
    let second_signal = async {
        tokio::select! {
            () = next(terminate) => {}
            () = next(interrupt) => {}
        }
        tokio::time::sleep_until(started + SECOND_SIGNAL_DELAY).await;
    };
    let reason = tokio::select! {
        () = second_signal => "received a second signal",
        () = tokio::time::sleep(STOP_MAX) => "shutdown timed out",
    };
    tracing::warn!(reason, "exiting immediately; the next start replays unflushed entries from the WAL");
    // SAFETY: exits the process immediately; no Rust value is needed afterwards. C++ destructors must not run while
    // RocksDB's threads do.
    unsafe { libc::_exit(0) }
}

async fn next(signal: Option<Signal>) {
    match signal {
        Some(mut signal) => _ = signal.recv().await,
        None => std::future::pending().await,
    }
}
