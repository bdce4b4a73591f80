//! Retries opening the data directory until the disk has free space and no other process holds its lock.

use std::time::Duration;

use super::Error;

/// Retry interval on a full disk. Opening an unwritable directory fails within milliseconds and leaves nothing behind.
const FULL_DISK_RETRY: Duration = Duration::from_secs(1);
/// Retry interval while another process holds the lock.
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// Runs blocking work on another thread, so that signals are still handled.
pub async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|panicked| std::panic::resume_unwind(panicked.into_panic()))
}

/// Runs `attempt`, which opens something on disk. If the disk is full, logs that once, calls `full(true)`, and retries
/// every second until the caller drops the future.
///
/// Opening needs space: RocksDB writes a manifest, and the data directory a boot counter. If the process exited
/// instead, the kubelet or systemd would back off for minutes before the next start, and the error would look like
/// corruption.
///
/// # Errors
/// Any error other than a full disk.
pub async fn for_space<T>(attempt: impl AsyncFn() -> Result<T, Error>, full: impl Fn(bool)) -> Result<T, Error> {
    let note = |reason: Option<&Error>| {
        match reason {
            Some(reason) => tracing::error!(
                %reason,
                "the disk is full, so this member cannot start; free up space or grow the volume, and startup \
                 continues automatically"
            ),
            None => tracing::info!("the disk has free space again; starting"),
        }
        full(reason.is_some());
    };
    repeat_while(Error::is_no_space, FULL_DISK_RETRY, attempt, note).await
}

/// Runs `attempt`, which opens something on disk. If another process holds the lock, logs that once and retries until
/// the caller drops the future, as etcd does: a member may be started while its previous process is still exiting.
///
/// # Errors
/// Any error other than a held lock.
pub async fn for_lock<T>(attempt: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let note = |reason: Option<&Error>| match reason {
        Some(reason) => {
            tracing::warn!(%reason, "waiting for the other process to exit; startup then continues automatically");
        }
        None => tracing::info!("the other process has released the data directory; starting"),
    };
    repeat_while(Error::is_locked, LOCK_RETRY, attempt, note).await
}

/// Retries while `attempt` fails with an error that `is_transient` accepts. `note` receives the first such error, and
/// `None` once it has cleared.
async fn repeat_while<T>(
    is_transient: fn(&Error) -> bool,
    pause: Duration,
    attempt: impl AsyncFn() -> Result<T, Error>,
    note: impl Fn(Option<&Error>),
) -> Result<T, Error> {
    let mut waiting = false;
    loop {
        let done = attempt().await;
        match done {
            Err(reason) if is_transient(&reason) => {
                if !waiting {
                    note(Some(&reason));
                }
                waiting = true;
                tokio::time::sleep(pause).await;
            }
            done => {
                if waiting {
                    note(None);
                }
                return done;
            }
        }
    }
}
