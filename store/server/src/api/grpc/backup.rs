//! The service `quorate.v1.Backup`, which sends the state and the change log for backups.

use std::pin::Pin;

use futures::Stream;
use quorate_api::admin::{ChangeBatch, ReadChangesRequest, ReadStateRequest, StateBlock, backup_server};
use quorate_core::changes::ChangeLog;
use quorate_core::{command, feature};
use tonic::{Request, Response, Status};

use super::request::accept;
use crate::etcd::snapshot::{ChangeStreams, States};
use crate::state::call::Call;
use crate::state::store::Store;
use crate::sys::clock::unix_millis;

/// The Backup service.
pub struct Backup {
    store: Store,
    states: States,
    changes: ChangeStreams,
}

impl Backup {
    pub fn new(store: Store) -> Backup {
        Backup { store, states: States::default(), changes: ChangeStreams::default() }
    }

    /// A timeline starts with its first entry, and an idle cluster may not have had one yet.
    async fn start_timeline(&self, call: &Call) -> Result<(), Status> {
        let store = &self.store;
        if store.status().feature_level < feature::CHANGE_LOG {
            return Ok(());
        }
        let log =
            ChangeLog::load(&store.reader(call).served_view()?).map_err(|error| store.health().client_error(error))?;
        if log.current().is_none() {
            store.writer(call).propose_own(command::Request::CommitTime { unix_ms: unix_millis() }).await?;
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl backup_server::Backup for Backup {
    type ReadStateStream = Pin<Box<dyn Stream<Item = Result<StateBlock, Status>> + Send>>;
    type ReadChangesStream = Pin<Box<dyn Stream<Item = Result<ChangeBatch, Status>> + Send>>;

    async fn read_state(&self, request: Request<ReadStateRequest>) -> Result<Response<Self::ReadStateStream>, Status> {
        let (call, request) = accept(request);
        // The state contains everything that was acknowledged by this time.
        let time_ms = unix_millis();
        // The state of a member that lost its connection hours ago must not become a new backup.
        self.store.reader(&call).linearizable().await?;
        self.start_timeline(&call).await?;
        Ok(Response::new(Box::pin(self.states.start(&self.store, &call, request, time_ms)?)))
    }

    async fn read_changes(
        &self,
        request: Request<ReadChangesRequest>,
    ) -> Result<Response<Self::ReadChangesStream>, Status> {
        let (call, request) = accept(request);
        let after = request.after;
        let after = after
            .ok_or_else(|| Status::invalid_argument("etcdserver: `after` is required: ReadState returns a position"))?;
        let user = self.store.permissions(&call).caller().await?.user;
        // A member that lags must not report the position as unknown.
        self.store.reader(&call).linearizable().await?;
        Ok(Response::new(Box::pin(self.changes.send(&self.store, user, &after)?)))
    }
}
