//! Connections to the client endpoints of another cluster: the discovery cluster, the source of a standby, or the cluster behind a proxy.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tonic::transport::{Channel, Endpoint};

use super::tls;
use crate::config::tls::Pair;
use crate::config::{self, RegistryEndpoint};

/// etcd's metrics take 200 kB, or 2 MB with all histograms.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// Connects to endpoints with one set of TLS files.
#[derive(Clone)]
pub struct Dialer {
    /// `None` if no endpoint uses TLS.
    tls: Option<ClientConfig>,
}

impl Dialer {
    /// Reads the TLS files if any of the endpoints needs them. Without `ca`, the system CAs are used.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn new(
        endpoints: &[RegistryEndpoint],
        certificate: Option<&Pair>,
        ca: Option<&Path>,
        any_certificate: bool,
    ) -> Result<Dialer, tls::Error> {
        if !endpoints.iter().any(|endpoint| endpoint.is_tls) {
            return Ok(Dialer { tls: None });
        }
        let ca = ca.map(Path::to_owned).or_else(config::tls::machines_ca);
        Ok(Dialer { tls: Some(tls::client(certificate, ca.as_deref(), any_certificate)?) })
    }

    /// Connects as a member with this plane does. Without one, TLS endpoints are verified with the system CAs.
    pub fn of(plane: Option<&tls::Plane>) -> Dialer {
        let system = || tls::client(None, config::tls::machines_ca().as_deref(), false).ok();
        Dialer { tls: plane.map(|plane| ClientConfig::clone(&plane.client)).or_else(system) }
    }

    /// Opens a gRPC channel. `keepalive` is the ping interval, or zero for none, and the ping timeout.
    ///
    /// # Errors
    /// The network or TLS failed.
    pub async fn channel(
        &self,
        endpoint: &RegistryEndpoint,
        dial_timeout: Duration,
        keepalive: (Duration, Duration),
    ) -> Result<Channel, tonic::transport::Error> {
        self.open(endpoint, dial_timeout, keepalive, true).await
    }

    /// Like `channel`, but it never reconnects, so all its calls reach one process.
    pub(crate) async fn connection(
        &self,
        endpoint: &RegistryEndpoint,
        dial_timeout: Duration,
        keepalive: (Duration, Duration),
    ) -> Result<Channel, tonic::transport::Error> {
        self.open(endpoint, dial_timeout, keepalive, false).await
    }

    async fn open(
        &self,
        endpoint: &RegistryEndpoint,
        dial_timeout: Duration,
        keepalive: (Duration, Duration),
        reconnects: bool,
    ) -> Result<Channel, tonic::transport::Error> {
        let (dialer, target, has_dialed) = (self.clone(), endpoint.clone(), AtomicBool::new(false));
        let connector = tower::service_fn(move |_: http::Uri| {
            let (dialer, target) = (dialer.clone(), target.clone());
            let may_dial = !has_dialed.swap(true, Ordering::Relaxed) || reconnects;
            async move {
                match may_dial {
                    true => dialer.dial(&target, b"h2").await.map(TokioIo::new),
                    false => Err(io::Error::other("the connection was closed")),
                }
            }
        });
        // The connector handles TLS.
        let channel = Endpoint::from_shared(format!("http://{endpoint}"))?.connect_timeout(dial_timeout);
        let channel = match keepalive {
            (Duration::ZERO, _) => channel,
            (interval, timeout) => channel.http2_keep_alive_interval(interval).keep_alive_timeout(timeout),
        };
        channel.connect_with_connector(connector).await
    }

    /// Opens an HTTP/1.1 connection. The caller sets a timeout.
    pub(super) async fn http1(&self, endpoint: &RegistryEndpoint) -> io::Result<SendRequest<Full<Bytes>>> {
        let stream = TokioIo::new(self.dial(endpoint, b"http/1.1").await?);
        let (sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(sender)
    }

    /// Fetches a page over HTTP/1.1. The caller sets a timeout.
    ///
    /// # Errors
    /// The network or TLS failed, or the status is not 2xx.
    pub async fn get(&self, endpoint: &RegistryEndpoint, path: &str) -> io::Result<String> {
        let mut sender = self.http1(endpoint).await?;
        let request = http::Request::get(path).header(http::header::HOST, endpoint.to_string()).body(Full::default());
        let response = sender.send_request(request.map_err(io::Error::other)?).await.map_err(io::Error::other)?;
        if !response.status().is_success() {
            return Err(io::Error::other(response.status().to_string()));
        }
        let body = Limited::new(response.into_body(), PAGE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        Ok(String::from_utf8_lossy(&body.to_bytes()).into_owned())
    }

    /// Whether a TLS server responds at this endpoint, even if a certificate is rejected. The caller sets a timeout.
    pub async fn speaks_tls(&self, endpoint: &RegistryEndpoint) -> bool {
        match self.dial(endpoint, b"h2").await {
            Ok(stream) => matches!(stream, Either::Right(_)),
            Err(error) => error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()),
        }
    }

    /// Opens a connection, and negotiates this protocol if it uses TLS. The caller sets a timeout.
    ///
    /// # Errors
    /// The network or TLS failed.
    pub async fn dial(
        &self,
        target: &RegistryEndpoint,
        alpn: &[u8],
    ) -> io::Result<Either<TcpStream, TlsStream<TcpStream>>> {
        let tcp = TcpStream::connect((target.host.as_str(), target.port)).await?;
        tcp.set_nodelay(true)?;
        if !target.is_tls {
            return Ok(Either::Left(tcp));
        }
        let mut tls = self.tls.clone().ok_or_else(|| io::Error::other("it uses TLS, but no CA is configured"))?;
        tls.alpn_protocols = vec![alpn.to_vec()];
        let name = ServerName::try_from(target.host.clone()).map_err(io::Error::other)?;
        Ok(Either::Right(TlsConnector::from(Arc::new(tls)).connect(name, tcp).await?))
    }
}
