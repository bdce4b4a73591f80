//! A client for etcd's API, also used by other crates: one gRPC channel over several endpoints, TLS from PEM files, and
//! authentication by password or token. The generated clients come from [`Client::kv`] and its siblings.
//!
//! The channel uses one endpoint at a time. When that connection breaks, the next request reconnects, trying every
//! endpoint once, starting after the broken one. Requests are never retried here: only the caller knows whether that is
//! safe.

pub mod connector;
pub mod discovery;
pub mod events;
pub(crate) mod failover;
pub mod http;
mod keep_alive;
pub(crate) mod members;
mod preface;
pub mod queue;
mod retry;
pub mod session;
pub mod tls;
mod tls_stream;
mod token;
pub(crate) mod tunnel;

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use tonic::Status;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

use quorate_api::admin::admin_client::AdminClient;
use quorate_api::admin::backup_client::BackupClient;
use quorate_api::admin::history_client::HistoryClient;
use quorate_api::admin::migration_client::MigrationClient;
use quorate_api::admin::recovery_client::RecoveryClient;
use quorate_api::admin::standby_client::StandbyClient;
use quorate_api::admin::usage_client::UsageClient;
use quorate_api::error::innermost;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::health::health_client::HealthClient;
use quorate_api::v3electionpb::election_client::ElectionClient;
use quorate_api::v3lockpb::lock_client::LockClient;

pub use crate::compat::in_client::*;
pub use keep_alive::keep_alive;
pub(crate) use retry::log_in_again;
pub use retry::{call_any, is_transient, read_any, reconnect, repeat_read};
pub use tls_stream::CUT_OFF;
pub use token::Token;

/// The default send limit of etcd's client.
const REQUEST_BYTES_MAX_DEFAULT: usize = 2 * 1024 * 1024;
/// Delay before all endpoints are tried again, after every one has failed.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// Connection settings for a cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// `host:port`, `http[s]://host:port` or `unix[s]://path`; without a scheme TLS is used if `tls` is set.
    pub endpoints: Vec<String>,
    pub tls: Option<tls::Options>,
    /// Timeout for TCP, TLS and the first response of one endpoint.
    pub dial_timeout: Duration,
    /// Idle time after which the connection is probed; zero = never.
    pub keepalive_time: Duration,
    /// How long to wait for the response to a probe before closing the connection.
    pub keepalive_timeout: Duration,
    /// 0 = 2 MiB.
    pub request_bytes_max: usize,
    /// 0 = no limit.
    pub response_bytes_max: usize,
    pub credentials: Option<Credentials>,
}

/// The credentials with which the client authenticates.
#[derive(Debug, Clone)]
pub enum Credentials {
    Password { user: String, password: String },
    Token(String),
}

impl Options {
    /// For a connection that transfers the database. On a slow link the response to a ping waits behind megabytes of data.
    pub(crate) fn for_transfer(self) -> Options {
        Options { keepalive_timeout: self.keepalive_timeout.saturating_mul(10), ..self }
    }

    /// etcdctl's defaults for the given endpoints, without TLS.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Options {
        Options {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tls: None,
            dial_timeout: Duration::from_secs(2),
            keepalive_time: Duration::from_secs(2),
            keepalive_timeout: Duration::from_secs(6),
            request_bytes_max: 0,
            response_bytes_max: 0,
            credentials: None,
        }
    }
}

/// Errors from creating a client.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("etcdclient: no available endpoints")]
    NoEndpoints,
    #[error("endpoint {endpoint:?} is not host:port, http://host:port, https://host:port, unix://path or unixs://path")]
    Endpoint { endpoint: String },
    #[error("endpoint {endpoint:?} needs TLS: pass --cacert, or --insecure-skip-tls-verify for tests")]
    TlsMissing { endpoint: String },
    #[error(transparent)]
    Tls(#[from] tls::Error),
    #[error(transparent)]
    Discovery(#[from] discovery::Error),
    /// No endpoint accepted the connection. The text has the reason for each endpoint.
    #[error("cannot connect to {0}")]
    Connect(String),
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    #[error("{}", .0.message())]
    Authenticate(Status),
    #[error("the token is not valid in a header: it must be visible ASCII")]
    Token,
}

impl Error {
    /// etcdctl's exit code: 2 if the client cannot be created, 128 for invalid input.
    pub fn exit_code(&self) -> u8 {
        match self {
            Error::NoEndpoints | Error::Authenticate(_) => 2,
            Error::Endpoint { .. } | Error::TlsMissing { .. } | Error::Tls(_) | Error::Token => 128,
            Error::Discovery(_) | Error::Connect(_) | Error::DeadlineExceeded => 1,
        }
    }
}

/// The transport of the generated clients.
pub type Service = InterceptedService<Channel, Token>;

/// A connection to a cluster; cheap to clone, all clones share the channel.
#[derive(Debug, Clone)]
pub struct Client {
    service: Service,
    current_endpoint: connector::CurrentEndpoint,
    request_bytes_max: usize,
    response_bytes_max: usize,
}

macro_rules! clients {
    ($($(#[$doc:meta])* $name:ident, $client:ident;)*) => {
        impl Client {
            $($(#[$doc])* pub fn $name(&self) -> $client<Service> {
                $client::new(self.service.clone())
                    .max_encoding_message_size(self.request_bytes_max)
                    .max_decoding_message_size(self.response_bytes_max)
            })*
        }
    };
}

clients! {
    kv, KvClient;
    watch, WatchClient;
    lease, LeaseClient;
    cluster, ClusterClient;
    maintenance, MaintenanceClient;
    auth, AuthClient;
    lock, LockClient;
    election, ElectionClient;
    health, HealthClient;
    migration, MigrationClient;
    recovery, RecoveryClient;
    standby, StandbyClient;
    backup, BackupClient;
    history, HistoryClient;
    usage, UsageClient;
    /// Members serve this only on the admin address.
    admin, AdminClient;
}

impl Client {
    /// Connects to the first endpoint that responds, trying each once, and authenticates. If that member may be
    /// partitioned, it authenticates at the next one.
    pub async fn connect(options: &Options) -> Result<Client, Error> {
        Ok(Client::connect_with(options, None).await?.0)
    }

    /// Like `connect`, but uses the token of an earlier login if there is one. Also returns the token.
    async fn connect_with(options: &Options, earlier: Option<Token>) -> Result<(Client, Token), Error> {
        let connector = connector::Connector::new(options, b"h2")?;
        let current_endpoint = connector.current_endpoint();
        let mut endpoint = connector.endpoint()?;
        if !options.keepalive_time.is_zero() {
            endpoint = endpoint
                .http2_keep_alive_interval(options.keepalive_time)
                .keep_alive_timeout(options.keepalive_timeout)
                .keep_alive_while_idle(true);
        }
        let mut others = 1..options.endpoints.len();
        let (channel, token) = loop {
            // The connector continues after the endpoint that responded last.
            let connecting = endpoint.connect_with_connector(connector.clone().service());
            let channel = connecting.await.map_err(|error| Error::Connect(innermost(&error)))?;
            let token = match (&earlier, &options.credentials) {
                (Some(token), _) => Ok(token.clone()),
                (None, Some(credentials)) => Token::new(credentials, &channel).await,
                (None, None) => Ok(Token::default()),
            };
            match token {
                Err(Error::Authenticate(status)) if retry::may_be_cut_off(&status) && others.next().is_some() => {}
                token => break (channel, token?),
            }
        };
        let or = |bytes: usize, default| if bytes == 0 { default } else { bytes };
        let client = Client {
            service: InterceptedService::new(channel, token.clone()),
            current_endpoint,
            request_bytes_max: or(options.request_bytes_max, REQUEST_BYTES_MAX_DEFAULT),
            response_bytes_max: or(options.response_bytes_max, usize::MAX),
        };
        Ok((client, token))
    }

    /// The endpoint that responded last: its index in the options, and its display name.
    pub fn endpoint(&self) -> (usize, &str) {
        self.current_endpoint.endpoint()
    }

    /// The names of all endpoints, as [`Client::endpoint`] reports them.
    pub(crate) fn endpoint_names(&self) -> impl Iterator<Item = &str> {
        self.current_endpoint.names()
    }

    /// Connects, retrying all endpoints until `deadline`. `failed` is called after each unsuccessful pass.
    pub async fn connect_until(
        options: &Options,
        deadline: Instant,
        mut failed: impl FnMut(&str),
    ) -> Result<Client, Error> {
        loop {
            match tokio::time::timeout_at(deadline, Client::connect(options)).await {
                Err(_) => return Err(Error::DeadlineExceeded),
                Ok(Err(Error::Connect(reason))) => failed(&reason),
                Ok(done) => return done,
            }
            if tokio::time::timeout_at(deadline, tokio::time::sleep(RECONNECT_PAUSE)).await.is_err() {
                return Err(Error::DeadlineExceeded);
            }
        }
    }
}

/// The range end for all keys with this prefix. If there is none, it returns a single zero byte, which means unbounded.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(last) => {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end.into()
        }
        None => Bytes::from_static(&[0]),
    }
}
