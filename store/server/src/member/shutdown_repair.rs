//! Postpones a shutdown until a corrupt MANIFEST or WAL segment is replaced, because only this process still has their content. The member
//! keeps serving, so that an administrator can free some space or save a snapshot.
//!
//! There is no timeout, even with other voters: they may be corrupt too, or be removed before this member starts again.

use std::time::{Duration, Instant};

use nix::sys::signal::{self, SIGHUP, SigHandler};
use quorate_core::integrity::RepairPolicy;
use tokio::signal::unix::{self, SignalKind};

use super::forced_exit::ForcedExit;
use crate::maintenance::scrub;
use crate::state::store::Store;
use crate::storage::verify::{Verifier, VerifyError};
use crate::storage::wal::WalReader;
use crate::sys::systemd;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// `is_recovery` means that this member exits to become the only member.
pub(super) async fn finish(store: &Store, log: &WalReader, is_recovery: bool, forced_exit: &ForcedExit) {
    // Any other member reads no file yet, so that a stalled disk cannot delay its leadership transfer.
    let is_essential =
        is_recovery || !RepairPolicy::has_quorum_without(store.identity().member_id, &store.membership());
    let verification = (is_essential || is_pending(store, log)).then(|| {
        let (store, log) = (store.clone(), log.clone());
        tokio::task::spawn_blocking(move || {
            if let Err(error @ (VerifyError::Corrupt(_) | VerifyError::Failed(_))) = verify(&store, &log) {
                tracing::warn!(%error, "cannot verify this member's files before shutdown");
            }
        })
    });
    let (mut suspension, mut next_report) = (None, Instant::now());
    while verification.as_ref().is_some_and(|task| !task.is_finished()) || is_pending(store, log) {
        if is_pending(store, log) && Instant::now() >= next_report {
            suspension.get_or_insert_with(|| forced_exit.suspend());
            next_report = Instant::now() + REPORT_INTERVAL;
            systemd::extend_timeout(3 * REPORT_INTERVAL);
            tracing::error!(
                "postponing the shutdown until a corrupt file is repaired, which needs free space and may need a quorum. If you send \
                 SIGKILL or move this member's files, it needs a quorum of intact members or a restore, so run `quoratectl snapshot \
                 save` first"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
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
