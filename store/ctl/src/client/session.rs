//! A session: a lease that is kept alive for as long as its holder runs. Locks and elections are attached to one.

use std::convert::Infallible;

use quorate_api::Error as Api;
use quorate_api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use tokio::task::JoinHandle;
use tonic::Status;

use super::{Client, Options, keep_alive, repeat_read};

/// If a session is dropped without [`Session::close`], its keys remain until the lease expires.
pub struct Session {
    client: Client,
    lease: i64,
    renewals: JoinHandle<()>,
}

impl Session {
    /// Grants a lease of `ttl` seconds and renews it.
    pub async fn open(client: &Client, options: &Options, ttl: i64) -> Result<Session, Status> {
        let lease = client.lease().lease_grant(LeaseGrantRequest { ttl, id: 0 }).await?.into_inner().id;
        let renewals = tokio::spawn({
            let (client, options) = (client.clone(), options.clone());
            async move {
                let Ok(()) = keep_alive(&options, &client, lease, |_| Ok::<(), Infallible>(())).await;
            }
        });
        Ok(Session { client: client.clone(), lease, renewals })
    }

    pub fn lease(&self) -> i64 {
        self.lease
    }

    /// Returns when the lease is gone; immediately if it already is.
    pub async fn expired(&mut self) {
        // A finished task can be awaited only once.
        if !self.renewals.is_finished() {
            let _ = (&mut self.renewals).await;
        }
    }

    /// Revokes the lease, and with it deletes its keys.
    pub async fn close(self) -> Result<(), Status> {
        self.renewals.abort();
        let request = LeaseRevokeRequest { id: self.lease };
        // Revoking is idempotent, so it is safe to retry.
        match repeat_read(async || self.client.lease().lease_revoke(request).await).await {
            Err(status) if status.message() != Api::LeaseNotFound.message() => Err(status),
            _ => Ok(()),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.renewals.abort();
    }
}
