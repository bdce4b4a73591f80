//! One endpoint of `--standby-source`, which may belong to any cluster of the replication group, and what was last found there.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_api::admin::ClusterInfo;
use tokio::time::Instant;

use super::session::{CONNECT_TIMEOUT, Error, Session};
use crate::config::{RegistryEndpoint, RegistryUser};
use crate::net::endpoints::Current;
use crate::net::remote::Dialer;
use crate::net::tls;

/// Something at an endpoint that needs an administrator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Warning {
    #[error("this cluster and cluster {0:x} both accept writes: stop or rejoin one of them")]
    Conflict(u64),
    #[error(
        "the former source {0:x} still runs, and only an alarm fences it: stop it, because it serves stale reads and renews leases"
    )]
    Running(u64),
    #[error(
        "the former source {0:x} still runs, and has changes after revision {1} that this cluster lacks: save them with `etcdctl snapshot save` \
         for `quoratectl standby export show --after={1}`, and then stop it"
    )]
    Ahead(u64, i64),
    #[error(
        "another standby has fenced the former source {0:x} too, and may accept writes: add it to --standby-source, or make sure that it is stopped"
    )]
    OtherFence(u64),
    #[error("{0}. Until then, this cluster can neither fence nor follow that one")]
    Denied(Error),
}

#[derive(Default)]
pub(super) struct Findings {
    cluster_id: Option<u64>,
    /// The fence that has started the peer's current epoch.
    pub epoch_id: Option<u64>,
    pub warning: Option<Warning>,
    /// Since when the peer reports a newer epoch, for which this cluster has not fenced itself yet.
    pub newer_since: Option<Instant>,
}

pub(super) struct Peer {
    pub endpoint: RegistryEndpoint,
    session: Current<Session>,
    findings: Mutex<Findings>,
}

impl Peer {
    pub fn new(endpoint: RegistryEndpoint) -> Peer {
        Peer { endpoint, session: Current::default(), findings: Mutex::default() }
    }

    pub fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn cluster_id(&self) -> Option<u64> {
        self.findings().cluster_id
    }

    pub fn abandon(&self) {
        self.session.abandon_if(|_| true);
    }

    /// Describes the cluster at this endpoint. A session whose process or token has expired is replaced.
    pub async fn contact(
        &self,
        dialer: impl Fn() -> Result<Dialer, tls::Error>,
        user: Option<&RegistryUser>,
    ) -> Result<(ClusterInfo, Arc<Session>), Error> {
        if let Some(session) = self.session.get() {
            match session.cluster_info().await {
                Err(error) if error.ends_session() => self.abandon(),
                info => return Ok((info?, session)),
            }
        }
        let open = async {
            let dialer = dialer().map_err(|error| Error::Unreachable(error.to_string()))?;
            Session::open(&dialer, &self.endpoint, user).await
        };
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, self.session.get_or_open(Box::pin(open), |_| {})).await;
        let session = opened.map_err(|_| Error::Unreachable("no response".to_owned()))??;
        self.findings().cluster_id = Some(session.cluster_id);
        Ok((session.cluster_info().await?, session))
    }
}
