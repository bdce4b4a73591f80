//! The connection to a standby's source. It uses one endpoint at a time, and moves to the next when that one fails.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::{Code, Response, Status};

use super::history::check_session;
use super::peer::Peer;
use super::session::{CONNECT_TIMEOUT, DIAL_TIMEOUT, Error, KEEPALIVE, Session, within};
use crate::config::{RegistryEndpoint, StandbySource};
use crate::net::endpoints::{Current, Endpoints};
use crate::net::remote::Dialer;
use crate::net::tls;
use crate::state::store::Store;

/// How often a waiting call or watch checks whether other calls have found its member unresponsive.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(super) const OWN_ID: &str = "it has this cluster's own ID: correct --standby-source, or bootstrap the standby with another --initial-cluster-token";

/// The client for the source.
pub struct Source {
    settings: StandbySource,
    pub(super) store: Store,
    endpoints: Endpoints,
    session: Current<Session>,
    /// One for each endpoint, to whichever cluster it belongs.
    pub(super) peers: Vec<Peer>,
    pub(super) repairing_alarm: tokio::sync::Mutex<()>,
    /// The client URLs that the source's members advertised when they were last listed.
    pub(super) advertised: Mutex<Vec<RegistryEndpoint>>,
}

impl Source {
    pub fn new(settings: &StandbySource, store: Store) -> Source {
        Source {
            settings: settings.clone(),
            store,
            endpoints: Endpoints::new(settings.endpoints.clone(), Duration::ZERO),
            session: Current::default(),
            peers: settings.endpoints.iter().cloned().map(Peer::new).collect(),
            repairing_alarm: Default::default(),
            advertised: Mutex::default(),
        }
    }

    pub fn settings(&self) -> &StandbySource {
        &self.settings
    }

    /// Reads the TLS files again, because they may have been renewed.
    ///
    /// # Errors
    /// The TLS files cannot be used.
    pub fn dialer(settings: &StandbySource) -> Result<Dialer, tls::Error> {
        let StandbySource { endpoints, certificate, trusted_ca, .. } = settings;
        Dialer::new(endpoints, certificate.as_ref(), trusted_ca.as_deref(), false)
    }

    /// The id that the source must have; 0 for any.
    fn expected_cluster_id(&self) -> u64 {
        let role = self.store.standby().role();
        if role.is_standby() { role.state.source_cluster_id } else { 0 }
    }

    /// Makes a call. It is repeated on other endpoints, or after a new login, only if it had no effect.
    ///
    /// # Errors
    /// No endpoint accepts the call, it failed, or it took longer than `timeout`.
    pub async fn call<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        timeout: Duration,
        call: impl Fn(Arc<Session>) -> F,
    ) -> Result<T, Error> {
        self.with_session(|session| within(timeout, call(session))).await
    }

    /// Like `call`, for work that sets its own timeouts.
    pub(super) async fn with_session<T, F: Future<Output = Result<T, Error>>>(
        &self,
        work: impl Fn(Arc<Session>) -> F,
    ) -> Result<T, Error> {
        let mut retries = self.settings.endpoints.len();
        loop {
            // Both futures are large. Unboxed, every caller up to the leader's task would hold them, and copy them on its stack.
            let session = Box::pin(self.session()).await?;
            let error = match Box::pin(work(session.clone())).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if error.ends_session() {
                self.abandon(&session);
            }
            if retries == 0 || !matches!(error, Error::Unreachable(_) | Error::Denied(_)) {
                return Err(error);
            }
            retries -= 1;
        }
    }

    /// Like `call`, for a request whose result counts only if the source still has the standby's history.
    pub(super) async fn call_checked<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        timeout: Duration,
        call: impl Fn(Arc<Session>) -> F,
    ) -> Result<T, Error> {
        let call = &call;
        self.with_session(|session| async move {
            let checked = self.while_current(&session, check_session(&self.store, &session)).await;
            checked.ok_or_else(|| Error::Unreachable("no response".to_owned()))??;
            within(timeout, call(session)).await
        })
        .await
    }

    /// Like `call_checked`, for a request that may take effect twice. It moves to the next endpoint as soon as a probe has failed, instead of
    /// waiting for its own timeout.
    ///
    /// # Errors
    /// As for `call`.
    pub async fn call_idempotent<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        timeout: Duration,
        call: impl Fn(Arc<Session>) -> F,
    ) -> Result<T, Error> {
        let abandonable = |session: Arc<Session>| {
            let response = Box::pin(call(session.clone()));
            async move {
                let response = self.while_current(&session, response).await;
                response.unwrap_or_else(|| Err(Status::unavailable(ApiError::NoConnection.message())))
            }
        };
        self.call_checked(timeout, abandonable).await
    }

    /// The current session, which is opened if there is none.
    ///
    /// # Errors
    /// No endpoint is usable.
    pub async fn session(&self) -> Result<Arc<Session>, Error> {
        let expected = self.expected_cluster_id();
        self.session.abandon_if(|session| expected != 0 && expected != session.cluster_id);
        self.session.get_or_open(self.connect(), |_| {}).await
    }

    async fn connect(&self) -> Result<Session, Error> {
        let dialer = &Source::dialer(self.settings()).map_err(|error| Error::Unreachable(error.to_string()))?;
        let open = |endpoint: RegistryEndpoint| async move {
            match tokio::time::timeout(CONNECT_TIMEOUT, self.open(dialer, &endpoint)).await {
                Ok(opened @ (Ok(_) | Err(Error::Denied(_)))) => Ok(opened),
                Ok(Err(Error::Unreachable(reason) | Error::Lost(reason))) => Err(reason),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err("no response".to_owned()),
            }
        };
        self.endpoints.first(open).await.map_err(|error| Error::Unreachable(error.to_string()))?
    }

    /// False if another cluster than the source was last found at this endpoint.
    pub(super) fn may_be_source(&self, endpoint: &RegistryEndpoint) -> bool {
        let found = self.peers.iter().find(|peer| peer.endpoint == *endpoint).and_then(Peer::cluster_id);
        found.is_none_or(|found| found == self.expected_cluster_id())
    }

    /// Whether any known member of the source responds, even without a quorum. That includes members which the flag does not list.
    pub async fn any_member_responds(&self) -> bool {
        // Without the configured TLS files, a handshake still shows whether a server is there.
        let fallback = |_| Dialer::new(&self.settings.endpoints, None, None, true);
        let Ok(dialer) = Source::dialer(self.settings()).or_else(fallback) else { return false };
        let responds = async |endpoint: RegistryEndpoint| {
            let status = match dialer.channel(&endpoint, DIAL_TIMEOUT, KEEPALIVE).await {
                Ok(channel) => Some(MaintenanceClient::new(channel).status(pb::StatusRequest {}).await),
                Err(_) => None,
            };
            match status {
                Some(Ok(status)) => {
                    status.get_ref().header.is_some_and(|header| header.cluster_id == self.expected_cluster_id())
                }
                // A login needs a quorum, so the member's cluster is unknown.
                Some(Err(status)) if std::error::Error::source(&status).is_none() => {
                    status.code() != Code::Unimplemented
                }
                // One side may have rejected the other's certificate.
                _ => dialer.speaks_tls(&endpoint).await,
            }
        };
        let mut endpoints = self.advertised.lock().unwrap_or_else(PoisonError::into_inner).clone();
        endpoints.extend_from_slice(&self.settings.endpoints);
        endpoints.retain(|endpoint| self.may_be_source(endpoint));
        let probes = endpoints.into_iter().map(|endpoint| tokio::time::timeout(CONNECT_TIMEOUT, responds(endpoint)));
        futures::future::join_all(probes).await.contains(&Ok(true))
    }

    /// Whether the source accepts the standby's password, which shows that it has authentication enabled.
    ///
    /// # Errors
    /// No endpoint is usable.
    pub async fn requires_login(&self) -> Result<bool, Error> {
        // A token may be from before `auth disable`.
        self.session.abandon_if(|session| session.token.is_some());
        Ok(self.session().await?.token.is_some())
    }

    /// Returns `None` if `work` is still waiting after another call has abandoned its session.
    pub async fn while_current<T>(&self, session: &Arc<Session>, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(SESSION_CHECK_INTERVAL, &mut work).await {
                Err(_) if self.is_current(session) => {}
                result => return result.ok(),
            }
        }
    }

    pub(super) fn is_current(&self, session: &Arc<Session>) -> bool {
        self.session.get().is_some_and(|current| Arc::ptr_eq(&current, session))
    }

    /// Makes the next call use another endpoint, unless this session was already replaced.
    pub fn abandon(&self, session: &Arc<Session>) {
        self.session.abandon_if(|current| std::ptr::eq(current, &**session));
    }

    pub(super) async fn open(&self, dialer: &Dialer, endpoint: &RegistryEndpoint) -> Result<Session, Error> {
        let session = Session::open(dialer, endpoint, self.settings.user.as_ref()).await?;
        match (session.cluster_id, self.expected_cluster_id()) {
            (found, _) if found == self.store.identity().cluster_id => Err(Error::Unreachable(OWN_ID.to_owned())),
            (found, expected) if expected != 0 && found != expected => Err(Error::Unreachable(format!(
                "it belongs to cluster {found:x}, but this standby follows cluster {expected:x} (this is normal for another standby; only if it is a restore of that cluster, promote the standby with --force, or run `quoratectl standby rejoin`)"
            ))),
            _ => Ok(session),
        }
    }
}
