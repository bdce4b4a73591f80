//! The flags of `gateway start` and `grpc-proxy start`, which are etcd's.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Parser, Subcommand};
use quorate_dns::Resolver;

use super::Error;
use crate::config::value::go_duration;
use crate::config::{RegistryEndpoint, Url};
use crate::net::endpoints::Target;

#[derive(Debug, Parser)]
#[command(name = "quorate", args_override_self = true)]
pub(super) enum Command {
    /// Forwards TCP connections to the members of a cluster.
    #[command(subcommand)]
    Gateway(Start<Gateway>),
    /// Forwards gRPC calls to a cluster, and coalesces watches and lease renewals.
    #[command(subcommand)]
    GrpcProxy(Start<GrpcProxy>),
}

#[derive(Debug, Subcommand)]
pub(super) enum Start<T: Args> {
    /// Runs until SIGTERM or SIGINT.
    #[command(mut_args = accept_go_booleans)]
    Start(Box<T>),
}

/// Go's flags also accept `--flag=true` and `--flag=false`.
fn accept_go_booleans(flag: clap::Arg) -> clap::Arg {
    match flag.get_action() {
        ArgAction::SetTrue => flag
            .num_args(0..=1)
            .require_equals(true)
            .value_name("BOOL")
            .value_parser(clap::builder::BoolishValueParser::new()),
        _ => flag,
    }
}

/// Rewrites what etcd's flags accept and clap does not: a flag before `start`, an empty value for the default, and a URL without a host.
pub(super) fn normalize(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let is_unset = |argument: &String| {
        argument.starts_with("--")
            && argument.find('=') == Some(argument.len() - 1)
            && !["--advertise-client-url=", "--endpoints="].contains(&argument.as_str())
    };
    let mut arguments: Vec<String> = arguments
        .filter(|argument| !is_unset(argument))
        .map(|argument| argument.replace("://:", "://0.0.0.0:"))
        .collect();
    if let Some(start) = arguments.iter().position(|argument| argument == "start").filter(|start| *start > 1) {
        arguments[1..=start].rotate_right(1);
    }
    arguments
}

/// A limit for which 0 means none.
fn limit(text: &str) -> Result<u32, std::num::ParseIntError> {
    text.parse().map(|limit| if limit == 0 { u32::MAX } else { limit })
}

/// A size for which 0 means the default of etcd's client.
fn size<const DEFAULT: usize>(text: &str) -> Result<usize, std::num::ParseIntError> {
    text.parse().map(|bytes| if bytes == 0 { DEFAULT } else { bytes })
}

fn duration(text: &str) -> Result<Duration, String> {
    go_duration(text).map_err(|error| error.to_string())
}

/// Where a proxy listens, and how it finds its cluster.
#[derive(Debug, Args)]
pub(super) struct Addresses {
    /// The address for clients.
    #[arg(long, default_value = "127.0.0.1:23790")]
    pub listen_addr: String,
    /// The client endpoints of the members, comma-separated.
    #[arg(long, default_value = "127.0.0.1:2379", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// A domain whose SRV records replace --endpoints.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub discovery_srv: String,
    /// Suffix X, for records such as _etcd-client-ssl-X._tcp.
    #[arg(long, default_value = "", hide_default_value = true)]
    discovery_srv_name: String,
    /// Also use the SRV records of endpoints without TLS.
    #[arg(long)]
    insecure_discovery: bool,
}

#[derive(Debug, Args)]
pub(super) struct Gateway {
    #[command(flatten)]
    pub addresses: Addresses,
    /// How long an endpoint that has failed is tried only after the others.
    #[arg(long, default_value = "1m", value_parser = duration)]
    pub retry_delay: Duration,
    /// Use only the discovered TLS endpoints whose certificates these CAs have issued.
    #[arg(long)]
    pub trusted_ca_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(super) struct GrpcProxy {
    #[command(flatten)]
    pub addresses: Addresses,
    /// How often the endpoints are replaced with the members' client URLs; 0 for never.
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub endpoints_auto_sync_interval: Duration,
    /// A second URL for the health and metrics pages.
    #[arg(long)]
    pub metrics_addr: Option<Url>,
    /// The address that MemberList returns to clients.
    #[arg(long, default_value = "127.0.0.1:23790")]
    pub advertise_client_url: String,
    /// Register this proxy under this prefix. MemberList then returns all registered proxies.
    #[arg(long, requires = "resolver_ttl")]
    pub resolver_prefix: Option<String>,
    /// The TTL of the registration, in seconds.
    #[arg(long, requires = "resolver_prefix", value_parser = clap::value_parser!(i64).range(1..))]
    pub resolver_ttl: Option<i64>,
    /// A prefix that is added to all keys of clients.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub namespace: String,
    /// The directory for the certificate of --auto-tls.
    #[arg(long, default_value = "default.proxy")]
    pub data_dir: PathBuf,
    /// The largest request that is forwarded, in bytes.
    #[arg(long, default_value_t = 3 << 19, value_parser = size::<{ 2 << 20 }>)]
    pub max_send_bytes: usize,
    /// The largest response that the proxy decodes, in bytes.
    #[arg(long, default_value_t = i32::MAX as usize, value_parser = size::<{ i32::MAX as usize }>)]
    pub max_recv_bytes: usize,
    /// The most streams on a client's connection.
    #[arg(long, default_value_t = u32::MAX, value_parser = limit)]
    pub max_concurrent_streams: u32,
    /// How long a client may be idle before it is pinged; 0 for never.
    #[arg(long, default_value = "2h", value_parser = duration)]
    pub grpc_keepalive_interval: Duration,
    /// How long a client may take to respond to a ping.
    #[arg(long, default_value = "20s", value_parser = duration)]
    pub grpc_keepalive_timeout: Duration,
    /// How often a member is pinged; 0 means 10s.
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub dial_keepalive_time: Duration,
    /// How long a member may take to respond to a ping.
    #[arg(long, default_value = "20s", value_parser = duration)]
    pub dial_keepalive_timeout: Duration,
    /// The client certificate for the members. It must not have a common name.
    #[arg(long, requires = "key")]
    pub cert: Option<PathBuf>,
    /// The private key of --cert.
    #[arg(long, requires = "cert")]
    pub key: Option<PathBuf>,
    /// The CAs of the members' certificates.
    #[arg(long)]
    pub cacert: Option<PathBuf>,
    /// Do not verify the members' certificates.
    #[arg(long)]
    pub insecure_skip_tls_verify: bool,
    /// The server certificate for clients.
    #[arg(long, requires = "key_file")]
    pub cert_file: Option<PathBuf>,
    /// The private key of --cert-file.
    #[arg(long, requires = "cert_file")]
    pub key_file: Option<PathBuf>,
    /// Require client certificates that these CAs have issued.
    #[arg(long, requires = "cert_file")]
    pub trusted_ca_file: Option<PathBuf>,
    /// The revoked client certificates.
    #[arg(long, requires = "trusted_ca_file")]
    pub client_crl_file: Option<PathBuf>,
    /// Serve TLS with a self-signed certificate, unless --cert-file is set.
    #[arg(long)]
    pub auto_tls: bool,
    /// The validity of that certificate, in years.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub self_signed_cert_validity: u32,
    /// The TLS 1.2 cipher suites for clients, comma-separated.
    #[arg(long, value_delimiter = ',')]
    pub listen_cipher_suites: Vec<String>,
    /// The oldest TLS version for clients.
    #[arg(long, default_value = "TLS1.2", value_parser = ["TLS1.2", "TLS1.3"])]
    pub tls_min_version: String,
    /// The newest TLS version for clients.
    #[arg(long, default_value = "TLS1.3", value_parser = ["TLS1.2", "TLS1.3"])]
    pub tls_max_version: String,
    /// Never return an older revision than in an earlier response. Disables the cache.
    #[arg(long)]
    pub experimental_serializable_ordering: bool,
    /// Log the method and status of each call.
    #[arg(long)]
    pub experimental_enable_grpc_logging: bool,
    /// Log at the debug level.
    #[arg(long)]
    pub debug: bool,
    /// Has no effect: clients may ping at any rate.
    #[arg(long, value_parser = duration)]
    pub grpc_keepalive_min_time: Option<Duration>,
    /// Has no effect: the health of the member in use is always checked.
    #[arg(long)]
    pub permit_without_stream: bool,
    /// Has no effect: there is no Go profiler.
    #[arg(long)]
    pub enable_pprof: bool,
}

/// Empty if the name does not resolve now.
async fn addresses(host_port: (&str, u16)) -> Vec<SocketAddr> {
    tokio::net::lookup_host(host_port).await.into_iter().flatten().collect()
}

impl Addresses {
    pub fn listen_url(&self, scheme: &str) -> Result<Url, Error> {
        let host = if self.listen_addr.starts_with(':') { "0.0.0.0" } else { "" };
        let url = format!("{scheme}://{host}{}", self.listen_addr).parse();
        url.map_err(|_| Error::Address { flag: "--listen-addr", text: self.listen_addr.clone() })
    }

    /// The members. `is_secure` says whether an endpoint without a scheme uses TLS.
    pub async fn targets(&self, is_secure: bool) -> Result<Vec<Target>, Error> {
        if !self.discovery_srv.is_empty() {
            return self.discover().await;
        }
        let url = self.listen_url("http")?;
        let own = addresses(url.host_port().unwrap_or_default()).await;
        let mut targets = Vec::new();
        for text in self.endpoints.iter().filter(|text| !text.is_empty()) {
            let endpoint = RegistryEndpoint::parse(text, is_secure)
                .ok_or_else(|| Error::Address { flag: "--endpoints", text: text.clone() })?;
            let is_own = |address: &SocketAddr| {
                own.iter().any(|own| {
                    own == address
                        || (own.port() == address.port() && own.ip().is_unspecified() && address.ip().is_loopback())
                })
            };
            if addresses((&endpoint.host, endpoint.port)).await.iter().any(is_own) {
                return Err(Error::Loop(self.listen_addr.clone()));
            }
            targets.push(endpoint.into());
        }
        if targets.is_empty() { Err(Error::Address { flag: "--endpoints", text: String::new() }) } else { Ok(targets) }
    }

    async fn discover(&self) -> Result<Vec<Target>, Error> {
        let (resolver, mut targets, mut reason) = (Resolver::of_this_machine(), Vec::new(), String::new());
        let dash = if self.discovery_srv_name.is_empty() { "" } else { "-" };
        for (service, is_tls) in [("etcd-client-ssl", true), ("etcd-client", false)] {
            match resolver.services(&format!("{service}{dash}{}", self.discovery_srv_name), &self.discovery_srv).await {
                Ok(_) if !is_tls && !self.insecure_discovery => {
                    reason.push_str("; those without TLS need --insecure-discovery")
                }
                Ok(records) => targets.extend(records.into_iter().map(|record| Target {
                    endpoint: RegistryEndpoint {
                        host: record.target.trim_end_matches('.').to_owned(),
                        port: record.port,
                        is_tls,
                    },
                    priority: record.priority,
                    weight: record.weight,
                })),
                Err(error) => reason = format!("{reason}; {error}"),
            }
        }
        if targets.is_empty() {
            Err(Error::NoRecords { domain: self.discovery_srv.clone(), reason })
        } else {
            Ok(targets)
        }
    }
}
