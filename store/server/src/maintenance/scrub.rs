//! The scrub: slowly and repeatedly rereads all data of this member to verify it. One task verifies files, which finds what the disk
//! has changed. A slower one verifies rows (`quorate_core::mvcc::scrub`), which finds what was wrong before it was written.
//!
//! A snapshot is held only for one step, never for a whole pass, so rows that are compacted during a pass can be freed.

use std::time::Duration;

use quorate_core::mvcc::{Revision, Scrub, ScrubLimits, scrub};

use crate::peer::due;
use crate::state::store::Store;
use crate::storage::datadir::Directory;
use crate::storage::rocksdb::{Backend, is_no_space};
use crate::storage::verify::{Verifier, VerifyError};
use crate::storage::wal::WalReader;

/// An eighth of a small cloud volume's throughput.
const FILE_BYTES_PER_SECOND: u64 = 16 << 20;
/// Pause after a pass that lacked the space to replace a metadata file.
const NO_SPACE_RETRY: Duration = Duration::from_secs(10);
/// Pause between attempts to replace a corrupt MANIFEST on a full disk. Each one renews the background error.
const MANIFEST_RETRY: Duration = Duration::from_secs(1);
/// The limits of one step. It occupies a core for a millisecond or two, because every lookup may decompress a block.
const STEP: ScrubLimits = ScrubLimits { versions: 32, bytes: 128 << 10 };
/// Pause between two steps, which limits the rate to 4 MiB and a thousand versions a second.
const STEP_PAUSE: Duration = Duration::from_millis(32);

/// The pause after a step. A large value can exceed the step's limit many times, and lengthens the pause as much.
fn pause_after(step: &Scrub) -> Duration {
    STEP_PAUSE.mul_f64((step.bytes as f64 / STEP.bytes as f64).max(1.0))
}

/// A scan of all data. It stops at the revision that was current when it started. Otherwise clients that write faster
/// than it reads would keep it from ever returning to the old data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pass {
    next: Revision,
    last: i64,
}

impl Pass {
    /// The rest of the pass after this step; `None` if the pass is complete.
    fn after(self, step: &Scrub) -> Option<Pass> {
        let next = step.next.filter(|next| next.main <= self.last)?;
        Some(Pass { next, ..self })
    }
}

/// Scrubs until the server stops, pausing for `rest` between two passes. The first pass starts immediately.
pub async fn run(store: Store, rest: Duration) {
    let mut unfinished: Option<Pass> = None;
    while !store.is_stopping() {
        let pass = unfinished.unwrap_or_else(|| Pass { next: Revision::default(), last: store.status().revision });
        // Corrupt data stays corrupt until the member is rebuilt.
        let step = if store.serving_state().quarantined { None } else { step(&store, pass.next).await };
        unfinished = step.and_then(|step| pass.after(&step));
        let metrics = &store.metrics().disk;
        if let Some(step) = step {
            metrics.scrubbed_versions.inc_by(step.versions as u64);
            metrics.scrubbed_bytes.inc_by(step.bytes as u64);
            metrics.scrub_passes.inc_by(u64::from(unfinished.is_none()));
        }
        tokio::time::sleep(unfinished.and(step).map_or(rest, |step| pause_after(&step))).await;
    }
}

/// `None` if the step failed or found corruption.
async fn step(store: &Store, from: Revision) -> Option<Scrub> {
    let view = store.backend().snapshot().past_the_cache();
    let stepped = tokio::task::spawn_blocking(move || scrub(&view, from, STEP)).await.ok()?;
    stepped.inspect_err(|error| _ = store.health().report_read_error(error)).ok()
}

/// Like `run`, for the files.
pub(crate) async fn run_on_files(store: Store, directory: Directory, log: WalReader, rest: Duration) {
    while !store.is_stopping() {
        let (store, directory, log) = (store.clone(), directory.clone(), log.clone());
        if let Ok(Err(VerifyError::Failed(error))) =
            tokio::task::spawn_blocking(move || verify_files(&store, &directory, &log)).await
        {
            tracing::warn!(error, "the scrub cannot verify all files");
            if is_no_space(&error) {
                tokio::time::sleep(rest.min(NO_SPACE_RETRY)).await;
                continue;
            }
        }
        tokio::time::sleep(rest).await;
    }
}

fn verify_files(store: &Store, directory: &Directory, log: &WalReader) -> Result<(), VerifyError> {
    let (backend, metrics) = (store.backend(), &store.metrics().disk);
    let throttle = |bytes| {
        std::thread::sleep(due(bytes, FILE_BYTES_PER_SECOND));
        !store.is_stopping() && !backend.is_replaced()
    };
    let verifier = Verifier { direct: true, throttle: &throttle };
    let metadata = directory.scrub_metadata().map(|restored| metrics.corrupt_files.inc_by(restored));
    let log = log.verify(verifier);
    if !store.serving_state().corruption_detected {
        match verify_database(store, &backend, verifier) {
            // If the whole directory was moved, the process is about to exit.
            Err(VerifyError::Corrupt(reason)) if directory.check_in_place().is_ok() => {
                store.health().report_corruption_of(backend.path(), &reason)
            }
            verified => metrics.corrupt_files.inc_by(u64::from(verified?)),
        }
    }
    log.and(metadata.map_err(|error| VerifyError::Failed(error.to_string())))
        .inspect(|()| metrics.file_scrub_passes.inc())
}

fn verify_database(store: &Store, backend: &Backend, verifier: Verifier<'_>) -> Result<bool, VerifyError> {
    match backend.verify(verifier) {
        Err(error) if backend.background_errors().has_corrupt_manifest() => {
            tracing::error!(%error, "free some space before you stop this member");
            Ok(restore_manifest(store, backend)? | backend.verify(verifier)?)
        }
        verified => verified,
    }
}

/// Like `Backend::restore_manifest`, but waits for free space as long as the member uses this database.
pub(crate) fn restore_manifest(store: &Store, backend: &Backend) -> Result<bool, VerifyError> {
    while !store.is_stopping() && !backend.is_replaced() && !store.serving_state().corruption_detected {
        match backend.restore_manifest() {
            Err(_) if backend.background_errors().has_corrupt_manifest() => std::thread::sleep(MANIFEST_RETRY),
            restored => return restored,
        }
    }
    Err(VerifyError::Canceled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_values_do_not_raise_the_read_rate() {
        let pause = |bytes| pause_after(&Scrub { next: None, versions: 1, bytes }).as_millis();
        assert_eq!([pause(100), pause(4 << 20)], [32, 1_024]);
    }

    #[test]
    fn a_pass_stops_at_its_starting_revision_regardless_of_later_writes() {
        let pass = Pass { next: Revision::default(), last: 7 };
        let step = |main| Scrub { next: Some(Revision { main, sub: 1 }), versions: 256, bytes: 1 };
        let next = Revision { main: 7, sub: 1 };
        assert_eq!(pass.after(&step(7)), Some(Pass { next, last: 7 }));
        assert_eq!(pass.after(&step(8)), None, "what was written since is read by the next pass");
        assert_eq!(pass.after(&Scrub { next: None, ..step(7) }), None);
    }
}
