//! Sends and serves RPCs between members (`peer::Call`). Most of them can be served only by the leader.

use quorate_api::Error as ApiError;
use quorate_core::log::MemberId;
use tokio::sync::mpsc;

use super::Store;
use crate::peer::{Call, IncomingCall, Reply};
use crate::state::lease::TimeToLive;

impl Store {
    /// Serves incoming calls, each in a separate task.
    pub async fn answer_calls(self, mut calls: mpsc::Receiver<IncomingCall>) {
        while let Some(IncomingCall { from, call, reply }) = calls.recv().await {
            let store = self.clone();
            tokio::spawn(async move {
                let answer = store.answer_call(from, call).await;
                // The connection may have closed by now.
                let _ = reply.send(answer.unwrap_or_else(Reply::Failed));
            });
        }
    }

    async fn answer_call(&self, from: MemberId, call: Call) -> Result<Reply, ApiError> {
        Ok(match call {
            Call::KeepAlive { id } => Reply::KeepAlive { ttl_seconds: self.lessor().keep_alive_here(self, id).await? },
            Call::TimeToLive { id, keys } => {
                let found = self.lessor().time_to_live_here(self, id, keys).await?;
                let TimeToLive { ttl_seconds, granted_seconds, keys } = found;
                Reply::TimeToLive { ttl_seconds, granted_seconds, keys }
            }
            Call::IsCaughtUp { .. } if !self.is_leader() => return Err(ApiError::NotLeader),
            Call::IsCaughtUp { member } => Reply::CaughtUp(self.is_caught_up(member).await?),
            Call::Integrity => Reply::Integrity(self.inspect().await?.integrity),
            Call::DiskRoom => Reply::DiskRoom(self.disk_room(from).await),
        })
    }

    /// Calls the leader over the peer transport. The call is aborted when the leader changes: a dead leader never
    /// responds, and its successor can be called long before the timeout.
    ///
    /// # Errors
    /// There is no leader, the connection broke, the leader changed, or the call timed out.
    pub async fn call_leader(&self, call: Call) -> Result<Reply, ApiError> {
        let (leader, term) = {
            let status = self.0.status.load();
            (status.leader, status.term)
        };
        if leader == 0 {
            return Err(ApiError::NoLeader);
        }
        tokio::select! {
            reply = self.0.peers.call(leader, call, self.request_timeout()) => reply,
            () = self.until_standing(|now| (now.leader, now.term) != (leader, term)) => {
                Err(ApiError::TimeoutDueToConnectionLost)
            }
        }
    }
}
