//! Configuration errors, with etcd's messages where etcd has them, and with etcd's exit codes.

use super::url::{self, Url};
use super::value;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("selfSignedCertValidity is invalid,it should be greater than 0")]
    SelfSignedValidity,
    #[error("bad flag syntax: {0}")]
    Syntax(String),
    #[error("flag provided but not defined: -{name}{hint}")]
    Unknown { name: String, hint: String },
    #[error("flag needs an argument: -{0}")]
    NeedsArgument(&'static str),
    #[error("invalid value {text:?} for flag -{name}: {source}")]
    Invalid { name: &'static str, text: String, source: value::Error },
    #[error("invalid boolean value {text:?} for -{name}: parse error")]
    InvalidBool { name: &'static str, text: String },
    #[error("{0:?} is not a valid flag")]
    Positional(String),
    /// Not returned: the commands exist.
    #[error("Quorate has no command {0}: connect clients directly to the members' endpoints")]
    NoProxy(String),
    #[error("invalid value {text:?} for {variable}: {source}")]
    InvalidVariable { variable: String, text: String, source: value::Error },
    #[error(
        "conflicting environment variable {variable:?} is shadowed by corresponding command-line flag (either unset environment variable or disable flag)"
    )]
    Shadowed { variable: String },
    #[error("environment variables {0:?} and {1:?} are both set: unset one of them")]
    VariablesConflict(String, String),
    #[error("environment variable {0:?} is not valid UTF-8: correct its value")]
    VariableNoText(String),
    /// Not returned: every gate is accepted.
    #[error("feature gate {name} is not supported: {reason}; leave it at its default ({default})")]
    GateRefused { name: &'static str, reason: &'static str, default: bool },
    #[error("--config-file: {path}: {reason}")]
    File { path: String, reason: String },
    #[error("--config-file: invalid value {text:?} for {key}: {source}")]
    InvalidKey { key: String, text: String, source: value::Error },
    #[error("--config-file: {key} is not supported: leave it out")]
    UnsupportedKey { key: String },
    #[error(
        "--config-file: unknown key {key:?} in a security section, where a typing error could admit any client: correct or remove it"
    )]
    UnknownSecurityKey { key: String },
    #[error(
        "--config-file: a name in {key} is empty, or has a comma or surrounding spaces: allow certificates by another name"
    )]
    AllowedName { key: String },
    #[error("{0}")]
    Bind(#[from] url::Error),
    #[error(
        "--advertise-client-urls \"{url}\" must be in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\" ({source})"
    )]
    AdvertiseClient { url: Url, source: url::Error },
    #[error("--initial-advertise-peer-urls \"{url}\" must be \"host:port\" ({source})")]
    AdvertisePeer { url: Url, source: url::Error },
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    AdvertiseClientRequired,
    #[error("invalid --auth-token {text:?}: {reason}")]
    AuthToken { text: String, reason: String },
    #[error("--cors={0:?} is not a valid origin: use the form https://example.org, or * for any")]
    Origin(String),
    #[error("--{0} must not be empty")]
    Empty(&'static str),
    #[error("--{name} must be >0 (set to {millis}ms)")]
    ZeroInterval { name: &'static str, millis: u64 },
    #[error("--compact-hash-check-time must be >0 (set to 0s)")]
    ZeroCheckTime,
    #[error("--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]")]
    ElectionTooShort { election: u64, heartbeat: u64 },
    #[error("--election-timeout[{0}ms] is too long, and should be set less than 50000ms")]
    ElectionTooLong(u64),
    #[error("--{name} is given but --{missing} is not: set both")]
    Pair { name: &'static str, missing: &'static str },
    #[error("--{name} is given but --{missing} is not: set it, or leave --{name} out")]
    Requires { name: &'static str, missing: &'static str },
    #[error("--{0} and --{1} are mutually exclusive: remove one")]
    Exclusive(&'static str, &'static str),
    #[error("TLS key/cert (--{cert}, --{key}) must be provided for {plane} url {url} with HTTPS scheme")]
    TlsFilesMissing { plane: &'static str, url: Url, cert: &'static str, key: &'static str },
    #[error(
        "no CAs are available to verify the members at {0}: set --peer-trusted-ca-file, or install the system CA \
         certificates"
    )]
    PeerCaMissing(Url),
    #[error("cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {0}")]
    ClientAndHttp(Url),
    #[error("--{0} mixes http and https: use the same scheme for all its URLs")]
    MixedSchemes(&'static str),
    #[error(
        "--listen-admin-urls needs either TLS (https with --admin-cert-file, --admin-key-file and --admin-trusted-ca-file) or --admin-token-file"
    )]
    AdminUnprotected,
    #[error("--initial-cluster-state=await takes its members from the operator: leave --initial-cluster out")]
    AwaitWithCluster,
    #[error("--initial-cluster-state=await waits for the operator: set --listen-admin-urls")]
    AwaitWithoutAdmin,
    #[error("error setting up initial cluster: {0}")]
    InitialCluster(url::Error),
    #[error("error setting up initial cluster: empty URL given for {0:?}")]
    InitialClusterEmptyUrl(String),
    #[error(
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\""
    )]
    TwoBootstraps,
    #[error("both --discovery-token and --discovery-endpoints must be set")]
    DiscoveryHalf,
    /// Not returned: the flag applies to `--discovery`.
    #[error("v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"")]
    DiscoveryFallback,
    #[error("--discovery-endpoints={0} has no host and port: write it as http://host:port")]
    DiscoveryEndpoint(String),
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NameNotInCluster(String),
    #[error("--initial-cluster has {name}={cluster} but missing from --initial-advertise-peer-urls={advertised}")]
    AdvertisedDiffers { name: String, cluster: String, advertised: String },
    #[error("undefined auto-compaction-mode")]
    CompactionModeEmpty,
    #[error("unknown auto-compaction-mode {0:?}")]
    CompactionMode(String),
    #[error("error parsing CompactionRetention: {0}")]
    CompactionRetention(value::DurationError),
    #[error("initial cluster {cluster} has duplicate url: {first} and {second} both have {url}")]
    DuplicateUrl { cluster: String, first: String, second: String, url: Url },
    #[error("unknown log format: {0}, supported values json, console")]
    LogFormat(String),
    #[error("unknown logger option {0:?}")]
    Logger(String),
    #[error("multi logoutput for \"default\" is not supported yet")]
    LogOutputs,
    #[error("--log-outputs requires a single file path when --enable-log-rotation is set")]
    LogRotationOutputs,
    #[error("improperly formatted log rotation config: {0}")]
    LogRotation(String),
    #[error("unknown cipher suite {name:?}; supported suites are {known}")]
    CipherSuite { name: String, known: String },
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    CipherSuitesTls13,
    #[error("min version ({min}) is greater than max version ({max})")]
    TlsVersions { min: &'static str, max: &'static str },
    /// The text is not shown, because it may have a password.
    #[error("--discovery is not a valid URL: write it as http://host:port/v2/keys/TOKEN, without a user name")]
    DiscoveryUrl,
    #[error("--standby-source={0} has no host and port: write it as http://host:port or https://host:port")]
    StandbyEndpoint(String),
}

impl Error {
    /// As in etcd: 2 for a command-line syntax error, which also prints the usage, and 1 otherwise.
    pub fn exit_code(&self) -> i32 {
        if self.shows_usage() { 2 } else { 1 }
    }

    /// Whether etcd prints its usage after the error instead of logging it.
    pub fn shows_usage(&self) -> bool {
        matches!(
            self,
            Error::Syntax(_)
                | Error::Unknown { .. }
                | Error::NeedsArgument(_)
                | Error::Invalid { .. }
                | Error::InvalidBool { .. }
        )
    }
}
