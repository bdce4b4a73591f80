//! Opens connections for the channel, trying the endpoints one at a time until one responds.

pub use super::tunnel::{Duplex, Stream};
pub use crate::compat::in_client_connector::*;

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tonic::transport::Endpoint;

use super::tls_stream::Secured;
use super::{Error, Options, preface, tls, tunnel};

/// The host name for a server on a Unix socket.
const LOCALHOST: &str = "localhost";

/// One endpoint, parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target {
    host: String,
    /// `host:port` as given.
    authority: String,
    /// The path of the Unix socket, if the server listens on one.
    file: Option<String>,
    tls: bool,
}

/// A connection that is being opened.
type Connecting = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

/// Holds the endpoints, and tracks which one to try next.
#[derive(Clone)]
pub struct Connector {
    targets: Arc<[Target]>,
    /// Index of the endpoint that responded last. The next attempt starts after it.
    last: Arc<AtomicUsize>,
    tls: Option<TlsConnector>,
    /// Whether to wait for the server's HTTP/2 preface before using a connection. This needs HTTP/2 and another
    /// endpoint to fail over to.
    awaits_preface: bool,
    dial_timeout: Duration,
}

/// A handle that reports which endpoint a channel is connected to.
#[derive(Debug, Clone)]
pub struct CurrentEndpoint {
    targets: Arc<[Target]>,
    last: Arc<AtomicUsize>,
}

impl CurrentEndpoint {
    /// The index and the name of the endpoint that responded last.
    pub fn endpoint(&self) -> (usize, &str) {
        let last = self.last.load(Ordering::Relaxed);
        (last, self.targets[last].name())
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.targets.iter().map(Target::name)
    }
}

impl Connector {
    /// Parses the endpoints and reads the TLS files. `protocol` is the ALPN name of the application protocol.
    pub fn new(options: &Options, protocol: &[u8]) -> Result<Connector, Error> {
        let targets = options
            .endpoints
            .iter()
            .map(|endpoint| Target::parse(endpoint, options.tls.is_some()))
            .collect::<Result<Arc<[Target]>, Error>>()?;
        if targets.is_empty() {
            return Err(Error::NoEndpoints);
        }
        if let (None, Some(target)) = (&options.tls, targets.iter().find(|target| target.tls)) {
            return Err(Error::TlsMissing { endpoint: target.name().to_owned() });
        }
        let tls = match &options.tls {
            Some(tls) => {
                let mut config = tls::config(tls)?;
                config.alpn_protocols = vec![protocol.to_vec()];
                Some(TlsConnector::from(Arc::new(config)))
            }
            None => None,
        };
        // Start at the last index, so that the first attempt uses endpoint 0.
        let last = Arc::new(AtomicUsize::new(targets.len() - 1));
        let awaits_preface = protocol == b"h2" && targets.len() > 1;
        Ok(Connector { targets, last, tls, awaits_preface, dial_timeout: options.dial_timeout })
    }

    /// The endpoint that tonic names in requests: always the first one, whichever one is connected.
    pub fn endpoint(&self) -> Result<Endpoint, Error> {
        let Target { authority, tls, .. } = &self.targets[0];
        let error = |_| Error::Endpoint { endpoint: authority.clone() };
        let uri = |scheme| format!("{scheme}://{authority}").parse::<Uri>().map_err(error);
        // The connector handles TLS. tonic would reject an https address without its own TLS configuration.
        Ok(Endpoint::from(uri("http")?).origin(uri(if *tls { "https" } else { "http" })?))
    }

    /// A handle to the current endpoint that stays valid after the connector is moved into a channel.
    pub fn current_endpoint(&self) -> CurrentEndpoint {
        CurrentEndpoint { targets: self.targets.clone(), last: self.last.clone() }
    }

    /// The connector as the service that tonic requires.
    pub fn service(
        self,
    ) -> impl tower::Service<Uri, Response = TokioIo<Stream>, Error = io::Error, Future = Connecting> + Send + 'static
    {
        tower::service_fn(move |_| -> Connecting {
            let connector = self.clone();
            Box::pin(async move { connector.connect().await.map(TokioIo::new) })
        })
    }

    /// Connects to the first endpoint that responds, starting after the last one used.
    pub async fn connect(&self) -> io::Result<Stream> {
        let first = self.last.load(Ordering::Relaxed) + 1;
        let mut reasons = Vec::new();
        for index in (0..self.targets.len()).map(|offset| (first + offset) % self.targets.len()) {
            let target = &self.targets[index];
            let attempt = tokio::time::timeout(self.dial_timeout, self.dial(target)).await;
            match attempt.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut))) {
                Ok(stream) => {
                    self.last.store(index, Ordering::Relaxed);
                    return Ok(stream);
                }
                Err(error) => reasons.push(format!("{} ({error})", target.name())),
            }
        }
        Err(io::Error::other(reasons.join(", ")))
    }

    async fn dial(&self, target: &Target) -> io::Result<Stream> {
        let stream = self.open(target).await?;
        if self.awaits_preface { preface::exchange(stream).await } else { Ok(stream) }
    }

    async fn open(&self, target: &Target) -> io::Result<Stream> {
        let plain: Stream = match (&target.file, tunnel::open(&target.authority)) {
            (Some(file), _) => Box::new(UnixStream::connect(file).await?),
            (None, Some(opening)) => opening.await?,
            (None, None) => {
                let tcp = TcpStream::connect(&target.authority).await?;
                tcp.set_nodelay(true)?;
                Box::new(tcp)
            }
        };
        match &self.tls {
            Some(tls) if target.tls => {
                // A DNS name may have a trailing dot; names in certificates do not.
                let name = target.host.strip_suffix('.').unwrap_or(&target.host).to_owned();
                let name = ServerName::try_from(name).map_err(io::Error::other)?;
                let secured = tls.connect(name, plain).await;
                let secured = secured.map_err(|error| io::Error::other(quorate_tls::reason(&error)))?;
                Ok(Box::new(Secured(secured)))
            }
            _ => Ok(plain),
        }
    }
}

impl Target {
    /// Spaces around an endpoint are ignored, because users write `a, b`. The path of a URL is ignored too, as in
    /// etcd's client.
    fn parse(endpoint: &str, tls_by_default: bool) -> Result<Target, Error> {
        let error = || Error::Endpoint { endpoint: endpoint.to_owned() };
        let text = endpoint.trim().trim_matches('"');
        let is_path =
            |(scheme, rest): &(&str, &str)| ["unix", "unixs"].contains(scheme) && rest.parse::<u16>().is_err();
        let (scheme, authority) = match text.split_once("://").or_else(|| text.split_once(':').filter(is_path)) {
            Some((scheme, rest)) => (scheme.to_ascii_lowercase(), rest),
            None => (String::new(), text),
        };
        let tls = match scheme.as_str() {
            "" => tls_by_default,
            "http" | "unix" => false,
            "https" | "unixs" => true,
            _ => return Err(error()),
        };
        if scheme.starts_with("unix") {
            let file = Some(authority.to_owned()).filter(|file| !file.is_empty()).ok_or_else(error)?;
            return Ok(Target { host: LOCALHOST.to_owned(), authority: LOCALHOST.to_owned(), file: Some(file), tls });
        }
        let authority = match authority.split_once('/') {
            Some((authority, _)) if !scheme.is_empty() => authority,
            _ => authority,
        };
        let authority = if authority.starts_with(':') && !authority.starts_with("::") {
            format!("{LOCALHOST}{authority}")
        } else {
            authority.to_owned()
        };
        let (host, port) = authority.rsplit_once(':').ok_or_else(error)?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() || port.parse::<u16>().is_err() {
            return Err(error());
        }
        Ok(Target { host: host.to_owned(), authority, file: None, tls })
    }

    /// The endpoint's display name.
    fn name(&self) -> &str {
        self.file.as_ref().unwrap_or(&self.authority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_parse_with_and_without_scheme() {
        for (endpoint, by_default, authority, host, tls) in [
            ("127.0.0.1:2379", false, "127.0.0.1:2379", "127.0.0.1", false),
            ("127.0.0.1:2379", true, "127.0.0.1:2379", "127.0.0.1", true),
            ("http://localhost:1/", true, "localhost:1", "localhost", false),
            (" https://a.b:2 ", false, "a.b:2", "a.b", true),
            ("HTTP://a.b:2/path", true, "a.b:2", "a.b", false),
            ("\":2379\"", false, "localhost:2379", "localhost", false),
            ("[::1]:2379", false, "[::1]:2379", "::1", false),
        ] {
            let expected = Target { host: host.into(), authority: authority.into(), file: None, tls };
            assert_eq!(Target::parse(endpoint, by_default).unwrap(), expected);
        }
        assert_eq!(Target::parse("unix:/run/a", false).unwrap().name(), "/run/a");
        for endpoint in ["127.0.0.1", "ftp://a:1", ":", "a:x", "", "a:70000", "a:1/path", "unix://"] {
            assert!(matches!(Target::parse(endpoint, false), Err(Error::Endpoint { .. })), "{endpoint:?}");
        }
    }

    #[test]
    fn https_without_tls_files_is_rejected_before_anything_is_sent() {
        let options = Options::new(["a:1", "https://b:2"]);
        assert!(matches!(Connector::new(&options, b"h2"), Err(Error::TlsMissing { endpoint }) if endpoint == "b:2"));
        assert!(matches!(Connector::new(&Options::new([""; 0]), b"h2"), Err(Error::NoEndpoints)));
    }

    #[tokio::test]
    async fn a_socket_file_is_an_endpoint() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("socket");
        let _listener = tokio::net::UnixListener::bind(&file).unwrap();
        let connector = Connector::new(&Options::new([format!("unix://{}", file.display())]), b"h2").unwrap();
        assert!(connector.connect().await.is_ok());
        assert_eq!(connector.endpoint().unwrap().uri().authority().unwrap(), "localhost");
        std::fs::remove_file(&file).unwrap();
        let error = connector.connect().await.err().unwrap().to_string();
        assert!(error.starts_with(&file.display().to_string()), "{error}");
    }

    #[tokio::test]
    async fn an_endpoint_that_accepts_connections_but_does_not_respond_is_skipped() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let absent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoints = [&silent, &absent, &good].map(|listener| listener.local_addr().unwrap().to_string());
        // The good endpoint must also respond within this time.
        let options = Options { dial_timeout: Duration::from_secs(3), ..Options::new(endpoints) };
        let connector = Connector::new(&options, b"h2").unwrap();
        let serves = async {
            let (mut stream, _) = good.accept().await.unwrap();
            assert!(stream.read(&mut [0; 64]).await.unwrap() > 0);
            stream.write_all(b"settings").await.unwrap();
            stream
        };
        let hangs_up = async { drop(absent.accept().await.unwrap()) };
        let (connected, _served, ()) = tokio::join!(connector.connect(), serves, hangs_up);
        assert!(connected.is_ok());
        assert_eq!(connector.current_endpoint().endpoint().0, 2);
    }

    #[tokio::test]
    async fn a_dead_endpoint_is_skipped_and_the_good_one_found() {
        // Bound but not listening, so connections are refused and no other process gets the port.
        let dead = tokio::net::TcpSocket::new_v4().unwrap();
        dead.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let dead_address = dead.local_addr().unwrap().to_string();
        let good = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options = Options::new([dead_address.clone(), good.local_addr().unwrap().to_string()]);
        let connector = Connector::new(&options, b"http/1.1").unwrap();
        assert!(connector.connect().await.is_ok());
        assert_eq!(connector.current_endpoint().endpoint(), (1, options.endpoints[1].as_str()));

        drop(good);
        let error = connector.connect().await.err().unwrap().to_string();
        assert!(error.contains(&dead_address) && error.contains("refused"), "{error}");
    }
}
