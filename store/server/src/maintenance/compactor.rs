//! Automatic history compaction, as configured by `--auto-compaction-mode` and `--auto-compaction-retention`.
//! `quorate_core::compactor` decides when to compact.

use std::time::{Duration, Instant};

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_core::command::Request;
use quorate_core::compactor::{Compactor, Keep};

use crate::state::call::Call;
use crate::state::store::Store;
use crate::sys::clock::millis;

/// Polls until the server stops. Runs one compaction at a time; its sweep is throttled.
pub async fn run(store: Store, keep: Keep) {
    let began = Instant::now();
    let now_ms = || millis(began.elapsed());
    let mut compactor = Compactor::new(keep, now_ms());
    loop {
        let status = store.status();
        // A standby follows the compactions of its source.
        let compacts = status.is_leader() && !store.standby().is_standby();
        if let Some(revision) = compactor.look(now_ms(), status.revision, compacts) {
            let compaction = pb::CompactionRequest { revision, physical: false };
            match store.writer(Call::internal()).propose_own(Request::Compact(compaction)).await {
                Ok(_) => {
                    tracing::info!(revision, "automatic compaction completed");
                    compactor.compacted(now_ms(), revision);
                }
                // The history is already compacted up to this revision.
                Err(ApiError::Compacted) => compactor.compacted(now_ms(), revision),
                Err(error) => tracing::warn!(revision, %error, "automatic compaction failed; will retry"),
            }
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(compactor.pause_ms())) => {}
            () = store.lessor().stopped() => return,
        }
    }
}
