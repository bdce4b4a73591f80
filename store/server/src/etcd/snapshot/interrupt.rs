//! Handles SIGINT and SIGTERM during a restore, so that an incomplete directory is removed.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{SignalKind, signal};

static RECEIVED: AtomicBool = AtomicBool::new(false);

/// Installs the handlers. These signals then no longer terminate the process; [`is_received`] reports them.
///
/// # Errors
/// A thread or a file descriptor cannot be created.
pub fn listen() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let entered = runtime.enter();
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    drop(entered);
    let wait = move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        RECEIVED.store(true, Ordering::Relaxed);
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(wait)?;
    Ok(())
}

/// Whether a signal has arrived.
pub fn is_received() -> bool {
    RECEIVED.load(Ordering::Relaxed)
}
