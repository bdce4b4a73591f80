//! Postpones a shutdown until a corrupt MANIFEST or WAL segment is replaced, because only this process still has their content. The member
//! keeps serving, so that an administrator can free some space or save a snapshot.

use std::time::{Duration, Instant};

use quorate_core::integrity::RepairPolicy;

use super::forced_exit::ForcedExit;
use crate::maintenance::scrub;
use crate::state::store::Store;
use crate::storage::wal::WalReader;
use crate::sys::systemd;

/// How long a member waits if the others can repair or replace it: half of the time until the exit is forced.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Has no timeout if the quorum needs this member, or if it exits to become the only member (`is_recovery`).
pub(super) async fn finish(store: &Store, log: &WalReader, is_recovery: bool, forced_exit: &ForcedExit) {
    if is_recovery || !RepairPolicy::has_quorum_without(store.identity().member_id, &store.membership()) {
        wait_indefinitely(store, log, forced_exit).await;
    } else if is_pending(store, log) {
        tracing::warn!("waiting for the repair of a corrupt file before shutdown");
        let deadline = Instant::now() + TIMEOUT;
        while is_pending(store, log) {
            if Instant::now() >= deadline {
                return tracing::error!("stopping with a corrupt file; the next start needs the other members");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

async fn wait_indefinitely(store: &Store, log: &WalReader, forced_exit: &ForcedExit) {
    // The check after the final flush comes too late to wait for free space.
    let verification = tokio::task::spawn_blocking({
        let store = store.clone();
        move || scrub::restore_manifest(&store, &store.backend())
    });
    let (mut suspension, mut next_report) = (None, Instant::now());
    while !verification.is_finished() || is_pending(store, log) {
        if is_pending(store, log) && Instant::now() >= next_report {
            suspension.get_or_insert_with(|| forced_exit.suspend());
            next_report = Instant::now() + REPORT_INTERVAL;
            systemd::extend_timeout(3 * REPORT_INTERVAL);
            tracing::error!(
                "postponing the shutdown until a corrupt file is repaired, because this member could not start again. The repair needs \
                 free space, and for a WAL segment a quorum. To stop anyway, run `quoratectl snapshot save` and then send SIGKILL"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A quarantined member flushes nothing, so it cannot finish these repairs.
fn is_pending(store: &Store, log: &WalReader) -> bool {
    !store.serving_state().corruption_detected
        && (log.corrupt_segment().is_some() || store.backend().background_errors().has_corrupt_manifest())
}
