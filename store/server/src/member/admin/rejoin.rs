//! Runs `Admin.StartRejoin` in the background, because an export takes longer than the operator waits for a response.

use std::sync::{MutexGuard, PoisonError};

use quorate_api::admin::{RejoinAttempt, StartRejoinRequest};
use tonic::Status;

use super::AdminService;
use crate::standby::managed;
use crate::state::call::Call;

impl AdminService {
    pub(super) fn last_rejoin(&self) -> MutexGuard<'_, Option<RejoinAttempt>> {
        self.rejoin.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn begin_rejoin(&self, request: StartRejoinRequest) -> Result<(), Status> {
        let (primary, service) = (self.primary()?, self.clone());
        let term = primary.store().reader(Call::internal()).confirm_leadership().await?;
        let mut last = self.last_rejoin();
        if last.as_ref().is_some_and(|last| last.running || last.id == request.id) {
            return Ok(());
        }
        *last = Some(RejoinAttempt { id: request.id.clone(), running: true, failure: String::new() });
        tokio::spawn(async move {
            let ended = tokio::select! {
                biased;
                // The operator repeats the request with the next leader.
                () = primary.store().wait_status(|status| !status.is_leader() || status.term != term) => None,
                result = managed::rejoin(&primary, term, &request) => Some(result),
            };
            let failure = ended.map(|result| result.err().map(|error| error.to_string()).unwrap_or_default());
            *service.last_rejoin() = failure.map(|failure| RejoinAttempt { id: request.id, running: false, failure });
        });
        Ok(())
    }
}
