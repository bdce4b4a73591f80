//! Postpones a shutdown until a corrupt MANIFEST or WAL segment is replaced, because only this process still has their content. The member
//! keeps serving while its directories are in place, so that an administrator can free some space or save a snapshot.
//!
//! There is no timeout, even with other voters: they may be corrupt too, or be removed before this member starts again.

use std::time::{Duration, Instant};

use nix::sys::signal::{self, SIGHUP, SigHandler};
use quorate_core::integrity::RepairPolicy;
use tokio::signal::unix::{self, SignalKind};
use tokio::task::JoinHandle;

use super::forced_exit::ForcedExit;
use super::upkeep::{self, Location};
use super::wait;
use crate::maintenance::scrub;
use crate::state::store::Store;
use crate::storage::datadir::{self, Directory};
use crate::storage::rocksdb::is_no_space;
use crate::storage::verify::{Verifier, VerifyError};
use crate::storage::wal::WalReader;
use crate::sys::systemd;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// A disk that corrupts every new file must not prevent the exit.
const VERIFICATIONS_MAX: u32 = 5;

/// The verification and the repairs that must precede an exit.
struct Repairs<'a> {
    store: &'a Store,
    log: &'a WalReader,
    verification: Option<JoinHandle<()>>,
    needs_verification: bool,
    verifications: u32,
    next_report: Instant,
}

impl<'a> Repairs<'a> {
    /// `is_recovery` means that this member exits to become the only member.
    fn new(store: &'a Store, log: &'a WalReader, is_recovery: bool) -> Self {
        // Any other member reads no file yet, so that a stalled disk cannot delay its leadership transfer.
        let is_essential =
            is_recovery || !RepairPolicy::has_quorum_without(store.identity().member_id, &store.membership());
        Repairs {
            store,
            log,
            verification: None,
            needs_verification: is_essential,
            verifications: 0,
            next_report: Instant::now(),
        }
    }

    /// Returns whether the member may exit.
    fn poll(&mut self) -> bool {
        // Read first, because a verification may find corruption just before it finishes.
        let is_verifying = self.verification.as_ref().is_some_and(|task| !task.is_finished());
        let is_pending = is_pending(self.store, self.log);
        // Another file may become corrupt while a repair waits for space.
        self.needs_verification |= is_pending && self.verifications < VERIFICATIONS_MAX;
        if is_verifying || (is_pending && self.verification.is_some()) {
            return false;
        }
        if !std::mem::take(&mut self.needs_verification) {
            return true;
        }
        let (store, log) = (self.store.clone(), self.log.clone());
        self.verifications += 1;
        self.verification = Some(tokio::task::spawn_blocking(move || {
            if let Err(error @ (VerifyError::Corrupt(_) | VerifyError::Failed(_))) = verify(&store, &log) {
                tracing::warn!(%error, "cannot verify this member's files before shutdown");
            }
        }));
        false
    }

    /// True once per `REPORT_INTERVAL` while a repair is pending.
    fn should_report(&mut self) -> bool {
        let is_due = is_pending(self.store, self.log) && Instant::now() >= self.next_report;
        if is_due {
            self.next_report = Instant::now() + REPORT_INTERVAL;
        }
        is_due
    }
}

/// Returns when a requested shutdown may proceed.
pub(super) async fn finish(store: &Store, log: &WalReader, is_recovery: bool, forced_exit: &ForcedExit) {
    let (mut repairs, mut suspension) = (Repairs::new(store, log, is_recovery), None);
    while !repairs.poll() {
        if repairs.should_report() {
            suspension.get_or_insert_with(|| forced_exit.suspend());
            systemd::extend_timeout(3 * REPORT_INTERVAL);
            tracing::error!(
                "postponing the shutdown until a corrupt file is repaired, which needs free space and may need a quorum. If you send \
                 SIGKILL, or move this member's files to another volume, it needs a quorum of intact members or a restore, so run \
                 `quoratectl snapshot save` first"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Stops serving, and repairs the files of a moved directory through their pinned paths. Returns whether the member serves again because
/// the directory is back. Only then can it finish a repair that needs a quorum.
pub(super) async fn finish_or_resume(store: &Store, log: &WalReader, directory: &Directory) -> bool {
    let mut repairs = None;
    if upkeep::locate(directory).await == Location::Deleted {
        return false;
    }
    store.health().set_moved(true);
    loop {
        // A removal that is in progress looks like a move, and its files must not be repaired.
        tokio::time::sleep(upkeep::INTERVAL).await;
        match upkeep::locate(directory).await {
            Location::InPlace => break,
            Location::Deleted => return false,
            Location::Moved => {}
        }
        let repairs = repairs.get_or_insert_with(|| Repairs::new(store, log, false));
        if repairs.poll() {
            return false;
        }
        if repairs.should_report() {
            tracing::error!(
                "a directory of this member was moved before its corrupt file was repaired. Move it back: until then this member \
                 serves no snapshot, and cannot finish a repair that needs a quorum. Also free some space if the disk is full. Send \
                 SIGKILL only if you no longer need that data"
            );
        }
    }
    tracing::info!("this member's directories are back in place; serving again");
    store.health().set_moved(false);
    true
}

/// Finishes the part of a pending repair that needs neither Raft nor the WAL, for a member that has lost one of them. The next start then
/// has a valid MANIFEST, and needs no segment whose entries are applied.
pub(super) async fn flush_database(store: &Store, log: &WalReader, forced_exit: &ForcedExit) {
    let (mut repairs, _suspension) =
        (Repairs::new(store, log, false), is_pending(store, log).then(|| forced_exit.suspend()));
    while is_pending(store, log) {
        store.health().set_moved(true);
        let backend = store.backend();
        let lacks_space = wait::on_thread(move || {
            !datadir::is_database_deleted(backend.path())
                && match backend.flush_or_fail() {
                    Ok(()) => backend.restore_manifest().is_err_and(|error| is_no_space(&error.to_string())),
                    Err(error) => is_no_space(&error.reason),
                }
        });
        if !lacks_space.await {
            return;
        }
        if repairs.should_report() {
            systemd::extend_timeout(3 * REPORT_INTERVAL);
            tracing::error!(
                "this member has stopped serving, but must flush its database to repair a corrupt file; free some space"
            );
        }
        tokio::time::sleep(upkeep::INTERVAL).await;
    }
}

/// Ignores SIGHUP during a repair. At other times it terminates the process, as in etcd, unless `nohup` has started it.
pub(super) async fn handle_hangups(store: Store, log: WalReader) {
    // SAFETY: these dispositions run no code, and the previous handler is never called.
    let set_disposition = |disposition| unsafe { signal::signal(SIGHUP, disposition) };
    if matches!(set_disposition(SigHandler::SigIgn), Ok(SigHandler::SigIgn)) {
        return;
    }
    let Ok(mut hangups) = unix::signal(SignalKind::hangup()) else { return };
    while hangups.recv().await.is_some() {
        if is_pending(&store, &log) {
            tracing::warn!("ignoring SIGHUP until a corrupt file is repaired");
        } else if let Err(error) = set_disposition(SigHandler::SigDfl).and_then(|_| signal::raise(SIGHUP)) {
            tracing::warn!(%error, "cannot exit on SIGHUP");
        }
    }
}

/// Finds corruption since the last scrub in the MANIFEST, and in the segments that the next start may need.
fn verify(store: &Store, log: &WalReader) -> Result<(), VerifyError> {
    let backend = store.backend();
    let flushed = backend.durable_applied().map_or(0, |(index, _)| index);
    let segments = log.verify_from(flushed, Verifier { direct: true, throttle: &|_| true });
    scrub::restore_manifest(store, &backend).and(segments)
}

/// A quarantined member flushes nothing, so it cannot finish these repairs.
fn is_pending(store: &Store, log: &WalReader) -> bool {
    !store.serving_state().corruption_detected
        && (log.corrupt_segment().is_some() || store.backend().background_errors().has_corrupt_manifest())
}
