//! The proxies, which keep no data and forward to a cluster of Quorate or etcd (`docs/proxies.md`): `gateway` forwards TCP connections,
//! `http` is the proxy of the v2 API, and `grpc` that of the v3 API.

mod arguments;
mod gateway;
mod grpc;
mod http;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

pub use http::{is_requested as is_http_proxy, run as run_http_proxy};

use crate::api::listen::{self, HEADER_TIMEOUT, HTTP1_IDLE_TIMEOUT, Server, Settings};
use crate::config::{self, Keepalive, Log, LogFormat, LogLevel, LogOutput};
use crate::member::discovery::Error as DiscoveryError;
use crate::net::tls;
use crate::storage::datadir;
use crate::sys::systemd;
use crate::telemetry::logging;
use crate::telemetry::metrics::Metrics;
use arguments::{Command, Start};

/// The first arguments that select a proxy.
pub const COMMANDS: [&str; 2] = ["gateway", "grpc-proxy"];

/// How long requests may continue after a signal. Watches would continue indefinitely.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// Why a proxy cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Config(#[from] config::Error),
    #[error(transparent)]
    Tls(#[from] tls::Error),
    #[error(transparent)]
    Listen(#[from] listen::Error),
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error("discovery failed: {0}")]
    Discovery(#[from] DiscoveryError),
    #[error("{flag}={text} has no host and port: write it as host:port")]
    Address { flag: &'static str, text: String },
    #[error("--endpoints includes this proxy's own address {0}: list the members instead")]
    Loop(String),
    #[error("the SRV records of {domain} name no usable endpoint{reason}")]
    NoRecords { domain: String, reason: String },
    #[error(
        "--cert has the common name {0:?}, so every client would have the permissions of that user: use a certificate without one"
    )]
    CommonName(String),
    #[error("a proxy needs the members of its cluster: set --initial-cluster, --discovery or --discovery-srv")]
    NoMembers,
    #[error("{what}: {source}")]
    Io { what: String, source: std::io::Error },
}

impl Error {
    fn io(what: impl ToString) -> impl FnOnce(std::io::Error) -> Error {
        move |source| Error::Io { what: what.to_string(), source }
    }
}

/// Runs one of [`COMMANDS`] until a signal. `arguments` start with its name.
pub fn command(arguments: impl Iterator<Item = String>) -> ExitCode {
    let command = Command::parse_from(std::iter::once("quorate".to_owned()).chain(arguments::normalize(arguments)));
    let is_debug = matches!(&command, Command::GrpcProxy(Start::Start(arguments)) if arguments.debug);
    let level = if is_debug { LogLevel::Debug } else { LogLevel::Info };
    let Ok(log) =
        logging::install(&Log { level, format: LogFormat::Json, outputs: vec![LogOutput::Stderr], rotation: None })
    else {
        return ExitCode::FAILURE;
    };
    let run = async {
        match command {
            Command::Gateway(Start::Start(arguments)) => gateway::run(*arguments).await,
            Command::GrpcProxy(Start::Start(arguments)) => grpc::run(*arguments).await,
        }
    };
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(Error::io("cannot start the runtime"));
    match runtime.and_then(|runtime| runtime.block_on(run)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log.fatal("the proxy failed", &error);
            ExitCode::FAILURE
        }
    }
}

/// Runs `work` until it fails, or SIGTERM or SIGINT arrives.
async fn until_signal(work: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    let listen = |kind| signal(kind).map_err(Error::io("cannot wait for signals"));
    let (mut terminate, mut interrupt) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
    tokio::select! {
        ended = work => return ended,
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    tracing::info!("received signal; shutting down");
    systemd::stops();
    Ok(())
}

fn server(keepalive: Keepalive, streams_max: u32) -> Server {
    let settings =
        Settings { keepalive, streams_max, header_timeout: HEADER_TIMEOUT, rest_timeout: HTTP1_IDLE_TIMEOUT };
    // A proxy serves its own registry instead of this one.
    Server::new(settings, Arc::new(Metrics::new(false)))
}
