//! `quorate gateway`: forwards each TCP connection to a member, without reading it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use super::{Error, arguments, until_signal};
use crate::api::listen;
use crate::config::RegistryEndpoint;
use crate::net::endpoints::{Endpoints, Target};
use crate::net::remote::Dialer;
use crate::net::socket::bind_port;
use crate::sys::{rate_limit, systemd};

/// Short enough that a client with etcdctl's timeout of 5 s still reaches the next member.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// When file descriptors are exhausted, an immediate retry would fail again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn run(arguments: arguments::Gateway) -> Result<(), Error> {
    let endpoints = Arc::new(Endpoints::new(trusted_targets(&arguments).await?, arguments.retry_delay));
    let url = arguments.addresses.listen_url("http")?;
    let listener = bind_port(&url, false).await.map_err(|source| listen::Error::Bind { url, source, remedy: "" })?;
    until_signal(async {
        let listed: Vec<String> = endpoints.all().iter().map(ToString::to_string).collect();
        tracing::info!(endpoints = listed.join(","), "ready to proxy client requests");
        systemd::serves();
        loop {
            match listener.accept().await {
                Ok((client, _)) => _ = tokio::spawn(forward(client, endpoints.clone())),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    })
    .await
}

/// DNS is not trusted, so a CA restricts the endpoints that it names.
async fn trusted_targets(arguments: &arguments::Gateway) -> Result<Vec<Target>, Error> {
    let (targets, domain) = (arguments.addresses.targets(false).await?, &arguments.addresses.discovery_srv);
    let Some(ca) = arguments.trusted_ca_file.as_deref().filter(|_| !domain.is_empty()) else { return Ok(targets) };
    let (mut trusted, mut reason) = (Vec::new(), String::new());
    for target in targets {
        let dialer = Dialer::new(std::slice::from_ref(&target.endpoint), None, Some(ca), false)?;
        match tokio::time::timeout(DIAL_TIMEOUT, dialer.dial(&target.endpoint, b"h2"))
            .await
            .map_err(io::Error::from)
            .flatten()
        {
            Ok(_) => trusted.push(target),
            Err(error) => {
                tracing::warn!(endpoint = %target.endpoint, %error, "ignoring a discovered endpoint");
                reason = format!("{reason}; {}: {error}", target.endpoint);
            }
        }
    }
    if trusted.is_empty() { Err(Error::NoRecords { domain: domain.clone(), reason }) } else { Ok(trusted) }
}

async fn forward(mut client: TcpStream, endpoints: Arc<Endpoints>) {
    let dial = async |endpoint: RegistryEndpoint| {
        let member =
            tokio::time::timeout(DIAL_TIMEOUT, TcpStream::connect((endpoint.host.as_str(), endpoint.port))).await??;
        Ok::<TcpStream, io::Error>(member)
    };
    match endpoints.first(dial).await {
        Ok(mut member) => {
            for stream in [&client, &member] {
                // Without keepalive, a connection whose other end has vanished would stay open indefinitely.
                let _ = nix::sys::socket::setsockopt(stream, nix::sys::socket::sockopt::KeepAlive, &true);
                let _ = stream.set_nodelay(true);
            }
            if let Err(error) = tokio::io::copy_bidirectional(&mut client, &mut member).await {
                tracing::debug!(%error, "connection ended");
            }
        }
        Err(error) if rate_limit::allows_client("", "no member") => {
            tracing::warn!(%error, "no member accepts connections")
        }
        Err(_) => {}
    }
}
