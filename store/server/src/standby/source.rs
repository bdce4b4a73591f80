//! The connection to a standby's source. It uses one endpoint at a time, and moves to the next when that one fails.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_api::error::innermost;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::config::{RegistryEndpoint, RegistryUser, StandbySource};
use crate::net::endpoints::{Current, Endpoints};
use crate::net::remote::Dialer;
use crate::net::tls;
use crate::state::serving::Rejection;
use crate::state::store::Store;

const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long connecting and logging in may take. Checking a password is slow on purpose.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The ping interval and timeout. etcd closes a connection that pings more often than every 5 s.
const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(5));
/// How often a waiting call or watch checks whether other calls have found its member unresponsive.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why a call to the source failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request had no effect.
    #[error("cannot reach the source: {0}")]
    Unreachable(String),
    /// The request may have had an effect.
    #[error("the source did not respond: {0}")]
    Lost(String),
    #[error(
        "the source denies access ({0}): set --standby-user and --standby-password, or --standby-cert, to a user with the root role"
    )]
    Denied(ApiError),
    #[error("the source does not support this call")]
    Unimplemented,
    /// The request had no effect. The source may be a standby that reports this of its own source.
    #[error("another standby has fenced the source: use the promoted cluster")]
    Superseded,
    #[error("the source returned an error: {0}")]
    Api(ApiError),
}

impl Error {
    pub fn of(status: &Status) -> Error {
        let causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
        if causes.clone().any(|cause| cause.is::<tonic::ConnectError>()) {
            return Error::Unreachable(innermost(status));
        }
        match ApiError::from_message(status.message()) {
            error @ (ApiError::NoLeader | ApiError::NoConnection | ApiError::NotSupportedForLearner) => {
                Error::Unreachable(error.to_string())
            }
            error @ (ApiError::AuthFailed
            | ApiError::UserEmpty
            | ApiError::PermissionDenied
            | ApiError::InvalidAuthToken
            | ApiError::AuthOldRevision) => Error::Denied(error),
            error if error == Rejection::Superseded.into() => Error::Superseded,
            _ if causes.count() > 0 => Error::Lost(innermost(status)),
            error if matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded) => {
                Error::Lost(error.to_string())
            }
            _ if status.code() == Code::Unimplemented => Error::Unimplemented,
            error => Error::Api(error),
        }
    }
}

/// A connection to one member of the source.
#[derive(Debug)]
pub struct Session {
    pub channel: Channel,
    token: Option<MetadataValue<Ascii>>,
    pub cluster_id: u64,
}

impl Session {
    /// A request that a member without a leader rejects, instead of letting it time out.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        request.metadata_mut().insert(quorate_v2::layout::ALL_KEYS, MetadataValue::from_static("true"));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }
}

/// The client for the source.
pub struct Source {
    settings: StandbySource,
    pub(super) store: Store,
    endpoints: Endpoints,
    session: Current<Session>,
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
        let mut retries = self.settings.endpoints.len();
        loop {
            // Both futures are large. Unboxed, every caller up to the leader's task would hold them, and copy them on its stack.
            let session = Box::pin(self.session()).await?;
            let error = match tokio::time::timeout(timeout, Box::pin(call(session.clone()))).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => Error::of(&status),
                Err(_) => Error::Lost(format!("timeout after {} s", timeout.as_secs())),
            };
            if matches!(error, Error::Unreachable(_) | Error::Lost(_) | Error::Denied(_)) {
                self.abandon(&session);
            }
            if retries == 0 || !matches!(error, Error::Unreachable(_) | Error::Denied(_)) {
                return Err(error);
            }
            retries -= 1;
        }
    }

    /// Like `call`, for a request that may take effect twice. It moves to the next endpoint as soon as a probe has failed, instead of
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
        self.call(timeout, abandonable).await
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
        let probes = endpoints.into_iter().map(|endpoint| tokio::time::timeout(CONNECT_TIMEOUT, responds(endpoint)));
        futures::future::join_all(probes).await.contains(&Ok(true))
    }

    /// Whether the source accepts the standby's password, which shows that it has authentication enabled.
    ///
    /// # Errors
    /// No endpoint is usable.
    pub async fn requires_login(&self) -> Result<bool, Error> {
        // A token may predate `auth disable`.
        self.session.abandon_if(|session| session.token.is_some());
        Ok(self.session().await?.token.is_some())
    }

    /// Returns `None` if `work` is still waiting after another call has abandoned its session.
    pub async fn while_current<T>(&self, session: &Arc<Session>, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(SESSION_CHECK_INTERVAL, &mut work).await {
                Err(_) if self.session.get().is_some_and(|current| Arc::ptr_eq(&current, session)) => {}
                result => return result.ok(),
            }
        }
    }

    /// Makes the next call use another endpoint, unless this session was already replaced.
    pub fn abandon(&self, session: &Arc<Session>) {
        self.session.abandon_if(|current| std::ptr::eq(current, &**session));
    }

    pub(super) async fn open(&self, dialer: &Dialer, endpoint: &RegistryEndpoint) -> Result<Session, Error> {
        let channel = dialer.channel(endpoint, DIAL_TIMEOUT, KEEPALIVE).await;
        let mut session = Session {
            channel: channel.map_err(|error| Error::Unreachable(innermost(&error)))?,
            token: None,
            cluster_id: 0,
        };
        if let Some(RegistryUser { name, password }) = &self.settings.user {
            let request = session.request(pb::AuthenticateRequest { name: name.clone(), password: password.clone() });
            session.token = match AuthClient::new(session.channel.clone()).authenticate(request).await {
                Ok(response) => response.into_inner().token.parse().ok(),
                Err(status) if status.message() == ApiError::AuthNotEnabled.message() => None,
                Err(status) => return Err(Error::of(&status)),
            };
        }
        let status =
            MaintenanceClient::new(session.channel.clone()).status(session.request(pb::StatusRequest {})).await;
        let status = status.map_err(|status| Error::of(&status))?.into_inner();
        session.cluster_id = status.header.map_or(0, |header| header.cluster_id);
        match (session.cluster_id, self.expected_cluster_id()) {
            _ if status.is_learner => Err(Error::Unreachable("it is a learner".to_owned())),
            (found, _) if found == self.store.identity().cluster_id => Err(Error::Unreachable(
                "it has this cluster's own ID: correct --standby-source, or bootstrap the standby with another \
                 --initial-cluster-token"
                    .to_owned(),
            )),
            (found, expected) if expected != 0 && found != expected => Err(Error::Unreachable(format!(
                "it belongs to cluster {found:x}, but this standby follows cluster {expected:x}"
            ))),
            _ => Ok(session),
        }
    }
}
