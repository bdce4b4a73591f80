//! Server configuration: etcd's flags and environment variables, parsed once into validated values. No other module
//! sees a flag.
//!
//! `table` defines the flags, `parse` reads them, and `Config::build` validates their combination.

mod auth;
mod build;
mod compaction;
mod discovery;
mod error;
pub(crate) mod file;
mod flag;
mod gates;
mod help;
mod history;
mod hosts;
mod legacy;
mod origins;
mod parse;
mod planes;
mod proxy;
mod standby;
mod table;
mod timers;
pub mod tls;
pub mod url;
pub mod value;
mod yaml;

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::compactor::Keep;

pub use crate::compat::in_config::*;
pub use auth::{Jwt, SignMethod, Tokens};
pub use build::{check_timers, initial_cluster, reject_duplicate_urls};
pub use discovery::{DiscoveryUrl, DnsCluster, Registry, RegistryEndpoint, RegistryUser};
pub use error::Error;
pub use help::{USAGE, flags_doc, help};
pub use hosts::Hosts;
pub use origins::Origins;
pub use parse::environment;
pub(crate) use planes::protocol_of as tls_protocol;
pub use proxy::Proxy;
pub use standby::StandbySource;
pub use timers::Timers;
pub use url::Url;

use parse::ParsedCommand;

/// What the process is asked to do.
#[derive(Debug)]
pub enum Request {
    Serve(Box<Config>),
    /// Print this on standard output and exit with 0.
    Print(String),
}

/// The complete configuration of a server.
#[derive(Debug, Clone)]
pub struct Config {
    /// Human-readable name; also this member's name in `initial_cluster`.
    pub name: String,
    pub data_dir: PathBuf,
    /// `None`: inside the data directory.
    pub wal_dir: Option<PathBuf>,
    pub listen_peer_urls: Vec<Url>,
    pub listen_client_urls: Vec<Url>,
    /// If not empty, HTTP is served here instead of on `listen_client_urls`.
    pub listen_client_http_urls: Vec<Url>,
    pub listen_metrics_urls: Vec<Url>,
    pub advertise_peer_urls: Vec<Url>,
    pub advertise_client_urls: Vec<Url>,
    pub founding: BootstrapMode,
    pub heartbeat: Duration,
    /// At least five heartbeats, below 50 s.
    pub election: Duration,
    /// Whether the first election after startup may start early.
    pub early_election: bool,
    /// Applied entries that stay in the log for followers. Only whole segments are removed, so usually more stay.
    pub snapshot_catchup_entries: u64,
    /// `None`: no limit.
    pub quota_bytes: Option<u64>,
    /// How much history automatic compaction retains; `None` disables it.
    pub auto_compaction: Option<Keep>,
    pub max_txn_ops: u32,
    pub max_request_bytes: u32,
    /// Limit on the memory held for clients and peers; 0 derives it from the machine's memory.
    pub memory_budget_bytes: usize,
    pub max_concurrent_streams: u32,
    pub max_learners: u32,
    pub pre_vote: bool,
    pub leader_preference: quorate_core::health::Preference,
    pub transfer_from_slow_leader: bool,
    pub strict_reconfig_check: bool,
    /// How long a starting member waits for a quorum before it serves the requests that need none.
    pub wait_cluster_ready: Option<Duration>,
    pub keepalive: Keepalive,
    pub socket_reuse_port: bool,
    /// The CORS origins allowed on the client listeners.
    pub origins: Origins,
    /// The host names accepted in plaintext HTTP requests to the client listeners.
    pub hosts: Hosts,
    /// Whether the JSON gateway is enabled.
    pub gateway: bool,
    /// `None`: the client listeners do not use TLS.
    pub client_tls: Option<tls::Files>,
    pub access: Access,
    /// `None`: peer connections do not use TLS.
    pub peer_tls: Option<tls::Files>,
    /// Peers are dialled from this address; `None`: the system chooses.
    pub peer_local_address: Option<IpAddr>,
    /// `None`: no admin listener.
    pub admin: Option<Admin>,
    pub log: Log,
    /// Locks the process's memory so that it is never swapped out.
    pub memory_lock: bool,
    /// An apply that takes longer is logged.
    pub warning_apply: Duration,
    /// `None`: no traces are sent.
    pub traces: Option<Traces>,
    /// A unary request that takes longer is logged.
    pub warning_unary: Duration,
    /// Whether each gRPC method gets a histogram.
    pub metrics_extensive: bool,
    /// Interval of progress messages to idle watches.
    pub watch_progress_interval: Duration,
    /// Bytes of the log retained for followers; `None`: only `snapshot_catchup_entries` applies.
    pub wal_keep_bytes: Option<u64>,
    /// Rate limit for sending a snapshot to a follower. Missed log entries are sent at a quarter of it. `None`: no
    /// limit.
    pub catch_up_bytes_per_second: Option<u64>,
    /// Whether that limit applies only as far as writes are being delayed. A limit that the user has set always applies.
    pub catch_up_adapts: bool,
    /// Pause between two scrub passes; `None` disables the scrub.
    pub scrub_interval: Option<Duration>,
    pub self_repair: bool,
    /// Whether the member may enter a cluster in which etcd runs.
    pub(crate) mixed_cluster: bool,
    /// How long a swap waits for the members that do not respond.
    pub(crate) swap_wait: Duration,
    /// `None`: compacted history is swept immediately.
    pub history_retention: Option<HistoryRetention>,
    /// Distinguishes an age of 0 from a missing flag, which leaves the replicated retention unchanged.
    pub has_history_retention_flag: bool,
    pub audit_log: Option<AuditLog>,
    /// Whether the cluster enables new features as soon as all members support them. Otherwise they must be enabled
    /// explicitly.
    pub raise_feature_level: bool,
    /// Whether clients are served only after `Admin.ServeClients`.
    pub await_users: bool,
    /// An empty data directory is bound only after all other members of `--initial-cluster` have responded.
    pub(crate) wait_for_all_members: bool,
    /// The command line of `quoratectl` with which a member that has lost its data replaces itself; empty if it does not.
    pub replace_lost_member: Vec<String>,
    /// How often the leader checks whether a downgrade has finished; `None`: never.
    pub downgrade_check: Option<Duration>,
    /// etcd's two recurring hash checks. With either, the leader of a mixed cluster raises the alarm of an etcd member that differs.
    pub(crate) corrupt_check: Option<Duration>,
    pub(crate) compact_hash_check: bool,
    /// Skips log syncs, so a power failure loses data.
    pub unsafe_no_fsync: bool,
    /// Starts as the only member of the cluster, removing all others.
    pub force_new_cluster: bool,
    pub(crate) allow_split_brain: bool,
    pub skip_recovery_verification: bool,
    /// Whether etcd's data directory is converted even if its v2 store has keys.
    pub drop_v2_data: bool,
    /// Whether the v2 API is served.
    pub enable_v2: bool,
    pub proxy: Proxy,
    /// The cluster that this one follows while it is a standby.
    pub standby: Option<StandbySource>,
    /// etcd's feature gates.
    pub gates: Vec<Gate>,
    /// Logged once logging is initialized.
    pub warnings: Vec<Warning>,
    /// The environment variables that were used.
    pub variables: Vec<String>,
}

impl Config {
    /// Whether this process is managed by an operator, which bootstraps the cluster, admits and removes members, and
    /// queries their state.
    pub fn is_for_operator(&self) -> bool {
        matches!(self.founding, BootstrapMode::Await) && self.admin.is_some()
    }
}

/// A feature gate of etcd, as metrics show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gate {
    pub name: &'static str,
    /// ALPHA or BETA.
    pub stage: &'static str,
    pub is_on: bool,
}

/// Authentication settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    pub tokens: Tokens,
    /// Whether the common name of a client certificate identifies the user.
    pub certificates: bool,
    /// Doubles the work of a hash with each step; 4 to 31.
    pub bcrypt_cost: u32,
}

/// How a server with an empty data directory enters a cluster. Ignored on later starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapMode {
    /// Bootstrap a cluster of these members.
    New { members: Vec<InitialMember>, token: String },
    /// Join the cluster of these members, to which this one was added.
    Existing { members: Vec<InitialMember>, token: String },
    /// Bootstrap a cluster of the members that register at a discovery cluster under the same token.
    Register(Box<Registry>),
    /// Bootstrap a cluster of the members that register at a discovery URL.
    Url(DiscoveryUrl),
    /// Bootstrap or join the cluster of the members listed in DNS.
    Dns(DnsCluster),
    /// Wait for `Admin.Found` or `Admin.Admit`.
    Await,
}

/// A member of `--initial-cluster`; sorted by name, URLs sorted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMember {
    pub name: String,
    pub peer_urls: Vec<Url>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keepalive {
    /// Idle time after which a client is pinged; `None`: never.
    pub interval: Option<Duration>,
    /// Time to wait for the ping response before the connection is closed.
    pub timeout: Duration,
}

/// The operator's listener.
#[derive(Debug, Clone)]
pub struct Admin {
    pub urls: Vec<Url>,
    pub access: AdminAccess,
    /// The owner of this pod. `None`: not configured, so a data directory never waits for adoption.
    pub owner: Option<Owner>,
}

/// The custom resource that a member belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    pub uid: String,
    /// "namespace/name".
    pub name: String,
}

#[derive(Debug, Clone)]
pub enum AdminAccess {
    /// Accepts only client certificates issued by this CA.
    MutualTls(tls::Files),
    /// Accepts only this token. `tls` is set if the URLs are https.
    Token { file: PathBuf, tls: Option<tls::Files> },
}

impl AdminAccess {
    /// The listener's TLS settings, if it uses TLS.
    pub fn tls(&self) -> Option<&tls::Files> {
        match self {
            AdminAccess::MutualTls(files) => Some(files),
            AdminAccess::Token { tls, .. } => tls.as_ref(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Log {
    pub level: LogLevel,
    pub format: LogFormat,
    /// Never empty.
    pub outputs: Vec<LogOutput>,
    /// Rotation of the log file among the outputs; `None` disables it.
    pub rotation: Option<Rotation>,
}

/// When a log file is rotated, and how rotated files are retained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rotation {
    pub bytes_max: u64,
    pub days_max: Option<u32>,
    pub backups_max: Option<usize>,
    pub local_time: bool,
    pub compress: bool,
}

/// The limits of the compacted history that a member keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryRetention {
    pub age: Duration,
    /// `None`: as much as the quota.
    pub bytes_max: Option<u64>,
}

/// Where the audit log is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuditLog {
    Stdout,
    Stderr,
    File { path: PathBuf, rotation: Rotation },
}

/// Where trace spans are exported (OTLP over gRPC), and under which service name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Traces {
    /// `host:port`.
    pub address: String,
    pub service_name: String,
    /// Omitted if empty.
    pub instance_id: String,
    /// Sampling rate for calls whose client sends no sampling decision.
    pub sampled_per_million: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
    Panic,
    Fatal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    Json,
    Console,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogOutput {
    Stderr,
    Stdout,
    /// The systemd journal.
    Journal,
    File(PathBuf),
}

/// Case-insensitive, as in zap.
impl std::str::FromStr for LogLevel {
    type Err = UnknownLevel;

    fn from_str(text: &str) -> Result<Self, UnknownLevel> {
        Ok(match text.to_ascii_lowercase().as_str() {
            "debug" => LogLevel::Debug,
            "info" => LogLevel::Info,
            "warn" | "warning" => LogLevel::Warn,
            "error" => LogLevel::Error,
            "dpanic" | "panic" => LogLevel::Panic,
            "fatal" => LogLevel::Fatal,
            _ => return Err(UnknownLevel(text.to_owned())),
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unrecognized level: {0:?}; levels are debug, info, warn, error, panic and fatal")]
pub struct UnknownLevel(pub String);

/// A questionable setting that does not prevent the server from starting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// v2 clients never compact the history.
    V2WithoutCompaction,
    UnknownVariable {
        variable: String,
    },
    /// An unknown key in the config file. etcd ignores it too.
    UnknownKey {
        key: String,
    },
    /// Flags and variables that are set in addition to `--config-file`. As in etcd, they are ignored.
    BesideFile {
        names: Vec<String>,
    },
    Inert {
        name: String,
        reason: &'static str,
    },
    /// The flag is set, but another mechanism provides what it does in etcd.
    Replaced {
        name: String,
        by: &'static str,
    },
    /// TLS files were given but a URL does not use them.
    TlsUnused {
        plane: &'static str,
        url: Url,
    },
    /// The flags require client certificates, but this address does not use TLS.
    CallersUnverified {
        plane: &'static str,
        flag: &'static str,
        url: Url,
    },
    /// Some requested cipher suites are insecure. The others are used.
    CipherSuites {
        left_out: String,
    },
    /// Peer certificates are verified against the system CAs, because no CA was configured.
    MachinesCa {
        path: PathBuf,
        callers: tls::Callers,
    },
    PeerSocketFile {
        url: Url,
    },
    /// Both certificate files and self-signed certificates were configured.
    SelfSignedIgnored {
        plane: &'static str,
    },
    DefaultName,
    LargeRequests {
        bytes: u32,
    },
    NoFsync,
    /// The flag has the name that it had in an earlier etcd.
    Renamed {
        name: &'static str,
        successor: &'static str,
        /// Whether the successor is set too, which takes precedence.
        is_overridden: bool,
    },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::UnknownVariable { variable } => write!(f, "unrecognized environment variable {variable}"),
            Warning::UnknownKey { key } => write!(f, "--config-file: unknown key {key} is ignored"),
            Warning::BesideFile { names } => {
                write!(f, "--config-file is set, so these are ignored: {}; move them into the file", names.join(", "))
            }
            Warning::Inert { name, reason } => write!(f, "--{name} does nothing: {reason}"),
            Warning::Replaced { name, by } => {
                write!(f, "--{name} is accepted for etcd compatibility and has no effect: {by}")
            }
            Warning::Renamed { name, successor, is_overridden } => {
                let effect = if *is_overridden { "is overridden by" } else { "now sets" };
                write!(f, "--{name} is deprecated and {effect} --{successor}; use only the latter")
            }
            Warning::TlsUnused { plane, url } => {
                write!(
                    f,
                    "scheme of {plane} url {url} is http or unix while key and cert files are present; ignoring key and cert files"
                )
            }
            Warning::CallersUnverified { plane, flag, url } => write!(
                f,
                "scheme of {plane} url {url} is http or unix while --{flag} is enabled; ignoring it for this \
                 URL, which accepts connections without a certificate"
            ),
            Warning::CipherSuites { left_out } => {
                write!(f, "--cipher-suites: {left_out} ignored for lack of forward secrecy or authenticated encryption")
            }
            Warning::MachinesCa { path, callers } => {
                let path = path.display();
                match callers {
                    tls::Callers::Anyone => write!(
                        f,
                        "--peer-trusted-ca-file is not set: any connection to the peer listener is accepted as a \
                         member; only outgoing connections are verified, against the system CAs ({path})"
                    ),
                    tls::Callers::WithCertificate => write!(
                        f,
                        "--peer-trusted-ca-file is not set: a certificate from any system CA ({path}) is \
                         accepted as a member's"
                    ),
                }
            }
            Warning::PeerSocketFile { url } => {
                write!(f, "--initial-advertise-peer-urls={url}: members on other machines cannot reach a socket file")
            }
            Warning::SelfSignedIgnored { plane } => write!(f, "ignoring {plane} auto TLS since certs given"),
            Warning::V2WithoutCompaction => f.write_str(
                "v2 writes are kept in the history until it is compacted; set --auto-compaction-retention, unless a v3 client compacts it",
            ),
            Warning::DefaultName => f.write_str("this member has the default name; set --name to distinguish members"),
            Warning::LargeRequests { bytes } => {
                write!(f, "--max-request-bytes is {bytes}: requests above 10 MiB delay all subsequent requests")
            }
            Warning::NoFsync => f.write_str("--unsafe-no-fsync is set: a power failure loses acknowledged writes"),
        }
    }
}

/// Reads the process's arguments (without its name) and environment.
///
/// # Errors
/// The configuration is invalid. The message is meant for the user; see [`Error::exit_code`].
pub fn read(
    arguments: impl IntoIterator<Item = String>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Request, Error> {
    Ok(match parse::parse(arguments, environment)? {
        ParsedCommand::Serve(values) => Request::Serve(Box::new(Config::build(values)?)),
        ParsedCommand::Help => Request::Print(help()),
        ParsedCommand::Version => Request::Print(crate::version::text()),
        ParsedCommand::FlagsDoc => Request::Print(flags_doc()),
    })
}

#[cfg(test)]
mod tests;
