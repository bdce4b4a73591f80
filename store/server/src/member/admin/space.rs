//! The operator's calls that free disk space: defragmentation, compaction, and disarming NOSPACE.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use quorate_api::Error as ApiError;
use quorate_api::admin;
use quorate_api::etcdserverpb as pb;
use quorate_core::alarms;
use quorate_core::command::Request as Command;
use tonic::Status;

use super::AdminService;
use crate::state::call::Call;
use crate::state::store::Store;

/// The defragmentations that the operator has started.
#[derive(Debug, Default)]
pub(super) struct Defragmentations(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    is_running: bool,
    /// When the last one ended, and why it failed, if it did.
    last: Option<(Instant, String)>,
}

impl Defragmentations {
    /// The defragmentation state, including defragmentations that other clients have started.
    pub(super) fn state(&self, store: &Store) -> admin::Defragmentation {
        let known = self.known();
        let last = known.last.as_ref().map(|(ended, failure)| admin::EndedDefragmentation {
            seconds_ago: ended.elapsed().as_secs(),
            failure: failure.clone(),
        });
        admin::Defragmentation { running: known.is_running || store.is_defragmenting(), last }
    }

    /// Marks a defragmentation as running. Returns false if one is already running.
    fn begin(&self) -> bool {
        !std::mem::replace(&mut self.known().is_running, true)
    }

    fn end(&self, result: Result<(), ApiError>) {
        let failure = result.err().map(|error| error.to_string()).unwrap_or_default();
        *self.known() = Known { is_running: false, last: Some((Instant::now(), failure)) };
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AdminService {
    /// Starts a defragmentation and returns, because it may outlast the call's deadline.
    pub(super) fn begin_defragmentation(&self) -> Result<(), Status> {
        let store = self.store()?;
        if let Some(full) = store.status().disk_full.as_ref() {
            let message = format!("not enough free space to rewrite the database: {}", full.reason);
            return Err(Status::failed_precondition(message));
        }
        if store.is_defragmenting() || !self.defragmentations.begin() {
            return Ok(());
        }
        let begun: Arc<Defragmentations> = self.defragmentations.clone();
        tokio::spawn(async move { begun.end(store.defragment().await) });
        Ok(())
    }

    pub(super) async fn compact_to(&self, call: &Call, revision: i64) -> Result<(), Status> {
        let compaction = pb::CompactionRequest { revision, physical: false };
        match self.store()?.writer(call).propose_own(Command::Compact(compaction)).await {
            // The revision is already compacted.
            Ok(_) | Err(ApiError::Compacted) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn disarm_no_space(&self, call: &Call, member_id: u64) -> Result<(), Status> {
        let disarm = alarms::request(pb::AlarmType::Nospace, member_id, false);
        self.store()?.writer(call).propose_own(Command::Alarm(disarm)).await?;
        Ok(())
    }
}
