//! Sends and serves RPCs between members (`peer::Call`). Most of them can be served only by the leader.

use futures::TryStreamExt;
use quorate_api::Error as ApiError;
use quorate_core::log::MemberId;
use tokio::sync::mpsc;

use super::Store;
use crate::peer::{self, IncomingCall, Reply};
use crate::state::call::Call;
use crate::state::lease::TimeToLive;

impl Store {
    /// Serves incoming calls, each in a separate task.
    pub(crate) async fn serve_peer_calls(self, mut calls: mpsc::Receiver<IncomingCall>) {
        while let Some(IncomingCall { from, call, reply }) = calls.recv().await {
            let store = self.clone();
            tokio::spawn(async move {
                let response = serve_peer_call(&store, from, call).await;
                // The connection may have closed by now.
                let _ = reply.send(response.unwrap_or_else(Reply::Failed));
            });
        }
    }

    /// Calls the leader over the peer transport. The call is aborted when the leader changes: a dead leader never
    /// responds, and its successor can be called long before the timeout.
    ///
    /// # Errors
    /// There is no leader, the connection broke, the leader changed, or the call timed out.
    pub async fn call_leader(&self, call: peer::Call) -> Result<Reply, ApiError> {
        let (leader, term) = {
            let status = self.0.status.load();
            (status.leader, status.term)
        };
        if leader == 0 {
            return Err(ApiError::NoLeader);
        }
        tokio::select! {
            reply = self.0.peers.call(leader, call, self.request_timeout()) => reply,
            _ = self.health().until(|now| (now.leader, now.term) != (leader, term)) => {
                Err(ApiError::TimeoutDueToConnectionLost)
            }
        }
    }
}

async fn serve_peer_call(store: &Store, from: MemberId, call: peer::Call) -> Result<Reply, ApiError> {
    let unreadable = |error: std::io::Error| ApiError::Unmapped(error.to_string());
    Ok(match call {
        peer::Call::KeepAlive { id } => {
            Reply::KeepAlive { ttl_seconds: store.lessor().keep_alive_here(store, id).await? }
        }
        peer::Call::TimeToLive { id, keys } => {
            let found = store.lessor().time_to_live_here(store, id, keys).await?;
            let TimeToLive { ttl_seconds, granted_seconds, keys } = found;
            Reply::TimeToLive { ttl_seconds, granted_seconds, keys }
        }
        peer::Call::IsCaughtUp { .. } if !store.is_leader() => return Err(ApiError::NotLeader),
        peer::Call::IsCaughtUp { member } => {
            Reply::CaughtUp(store.cluster(Call::internal()).is_caught_up(member).await?)
        }
        peer::Call::Integrity => Reply::Integrity(store.health().report_hashes().await?),
        peer::Call::Outvoted(point) => {
            store.health().report_outvoted(point);
            Reply::Integrity(store.health().hashes())
        }
        peer::Call::DiskRoom => Reply::DiskRoom(store.health().disk_space_report(from).await),
        peer::Call::ListExports => Reply::Exports(store.exports().sizes().await.map_err(unreadable)?),
        peer::Call::ReadExport { name, offset } => {
            let mut chunks = Box::pin(store.exports().read(&name, offset).await.map_err(unreadable)?);
            Reply::ExportChunk(chunks.try_next().await.map_err(unreadable)?.unwrap_or_default())
        }
    })
}
