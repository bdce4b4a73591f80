//! Connects to a peer URL: over TCP or a Unix socket, with TLS for https and unixs, followed by the handshake.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use http::HeaderMap;
use prost::Message;
use quorate_api::admin;
use quorate_core::log::MemberId;
use quorate_core::membership::Member;
use quorate_etcd::formats::MemberJson;
use quorate_etcd::release::Versions;
use quorate_etcd::transport;
use rustls_pki_types::ServerName;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;

use super::handshake::{
    self, Acceptance, Channel, FEATURE_LEVEL, Hello, PROTOCOL_BOTH_WAYS, PROTOCOL_MAX, PROTOCOL_MIN, Refusal,
};
use super::socket::Socket;
use super::timeline::{self, Mismatch, Report};
use super::{Local, tcp_connect, tcp_keepalive};
use crate::config;
use crate::net::tls::Plane;

/// TCP connect timeout. A lost SYN is retransmitted after 1 s, and again 2 s later.
pub(super) const TCP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long connecting, TLS and the handshake may take together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A configuration of a few members is a kilobyte.
const CONFIGURATION_BYTES_MAX: u32 = 1 << 20;

/// Either a plain or a TLS stream.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}
pub type Stream = Box<dyn Duplex>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("peer URL {0} is not http://host:port, https://host:port, unix://path or unixs://path")]
    Url(String),
    #[error(
        "peer URL {0} requires TLS; start this member with --peer-cert-file, --peer-key-file and \
         --peer-trusted-ca-file, or with --peer-auto-tls if the other members use it"
    )]
    NoTls(String),
    #[error("no response within {} s", TCP_TIMEOUT.as_secs())]
    Unanswered,
    #[error("not connected after {} s", CONNECT_TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("TLS: {}", quorate_tls::reason(.0))]
    Tls(io::Error),
    #[error(transparent)]
    Handshake(#[from] handshake::Error),
    /// The process at that URL has a different disk id than the member in the configuration.
    #[error("the peer is rejected: {0}")]
    Disk(Refusal),
    #[error(transparent)]
    Timeline(#[from] Mismatch),
}

impl Error {
    /// Advice for an administrator when member `to` cannot be dialled, unless the error message already includes it.
    pub fn remedy(&self, to: MemberId) -> Option<String> {
        let update = |scheme: &str| format!("quoratectl member update {to:x} --peer-urls={scheme}://HOST:PORT");
        match self {
            Error::Io(_) | Error::Unanswered | Error::Timeout => Some(format!(
                "start the peer (with Quorate, if it runs etcd), or update its URL if it has moved: {}",
                update("http[s]")
            )),
            Error::Url(_) => Some(format!("correct the URL: {}", update("http[s]"))),
            // With TLS 1.3, the other side checks our certificate only after the handshake has ended here.
            Error::Tls(error) | Error::Handshake(handshake::Error::Io(error))
                if matches!(quorate_tls::of_tls(error), Some(rustls::Error::AlertReceived(_))) =>
            {
                Some("the peer rejects this member's certificate; see the peer's log for the reason".to_owned())
            }
            Error::Tls(error) if matches!(quorate_tls::of_tls(error), Some(rustls::Error::InvalidCertificate(_))) => {
                let needed = "the peer needs a certificate for the host in its URL, signed by a CA in this member's \
                    --peer-trusted-ca-file";
                Some(needed.to_owned())
            }
            Error::Tls(_) => Some(format!(
                "if the peer listens without TLS, update its URL: {}; if it listens with TLS, check its \
                 certificate against this member's --peer-trusted-ca-file",
                update("http")
            )),
            Error::Handshake(handshake::Error::Malformed(_) | handshake::Error::Io(_)) => Some(format!(
                "if the peer runs etcd, start Quorate in its place. If it listens with TLS, update its URL: {}",
                update("https")
            )),
            Error::Disk(_) => Some(format!(
                "{to:x} runs on another data directory than before. If it is the only one, stop it, run `quoratectl \
                 member remove {to:x}` and `quoratectl member add`, and start it with an empty --data-dir and \
                 --initial-cluster-state=existing. If most members do, this member's data directory is from before the \
                 cluster was bootstrapped again, and may be the only copy of that data: do not wipe it unless that was \
                 intended. To return to that data, save a snapshot of the others, whose writes are discarded, stop all \
                 members, and start this one with --force-new-cluster"
            )),
            // In this case and the next, the peer is usually healthy. If it is not, its own log says what to do.
            Error::Handshake(handshake::Error::Disk(_)) => Some(format!(
                "{to:x} knows this member with another data directory. If most members do, this member was wiped or replaced: start it on \
                 its original directory, or remove this member from the cluster and add it again. If only {to:x} does, check its log"
            )),
            Error::Handshake(handshake::Error::Removed(_)) => Some(format!(
                "{to:x} reports that this member was removed. If `quoratectl member list` on the other members confirms that, wipe this \
                 member, run `quoratectl member add`, and start it with --initial-cluster-state=existing. If only {to:x} reports it, check \
                 whether {to:x} was started with --force-new-cluster or on an old data directory"
            )),
            Error::Handshake(handshake::Error::Cluster(_)) => Some(
                "one of the two members was first started with a different --initial-cluster or \
                 --initial-cluster-token, or without --initial-cluster-state=existing, or was restored from a \
                 different snapshot or to a different revision, and its data directory records that. If it has \
                 never served clients, move its --data-dir away and correct its flags, or restore it exactly like \
                 the others"
                    .to_owned(),
            ),
            Error::NoTls(_) | Error::Handshake(_) | Error::Timeline(_) => None,
        }
    }
}

/// An open connection.
pub struct Connected {
    pub stream: Stream,
    pub acceptance: Acceptance,
}

/// Connects to `url` of member `to`.
///
/// # Errors
/// The URL is invalid, the network or TLS failed, or the peer rejected the connection.
pub async fn connect(local: &Local, to: MemberId, url: &str, channel: Channel) -> Result<Connected, Error> {
    let hello = Hello {
        channel,
        protocol_min: PROTOCOL_MIN,
        protocol_max: local.protocol_max,
        feature_level: FEATURE_LEVEL,
        cluster_id: local.cluster_id,
        from: local.member_id,
        to,
        boot: local.boot,
        disk_id: local.disk_id.clone(),
    };
    let opened = with_timeout(open(local.tls.as_ref(), local.address, url, &hello)).await;
    if let Err(Error::Handshake(handshake::Error::Removed(_))) = opened {
        // A cluster that was bootstrapped again must not make the last data directory of the earlier one unusable. A rejection
        // has no disk id, so it takes a second connection, which a member of a mixed cluster rejects.
        match query(local.tls.as_ref(), local.address, url).await {
            Ok((_, acceptance)) => check_disk(local, to, &acceptance)?,
            Err(Error::Handshake(handshake::Error::Refused(_))) => {}
            Err(error) => return Err(error),
        }
    }
    let connected = opened?;
    check_disk(local, to, &connected.acceptance)?;
    timeline::check(local, (to, &connected.acceptance.disk_id), connected.acceptance.report.as_ref())?;
    Ok(connected)
}

fn check_disk(local: &Local, peer: MemberId, acceptance: &Acceptance) -> Result<(), Error> {
    if acceptance.protocol < PROTOCOL_BOTH_WAYS {
        return Ok(());
    }
    handshake::check_disk(&local.membership.load(), peer, &acceptance.disk_id).map_err(Error::Disk)
}

/// Fetches the configuration from the member at `url`. Used by a member that so far knows only addresses.
///
/// # Errors
/// The URL is invalid, the network or TLS failed, or the other side is not a peer.
pub async fn discover(tls: Option<&Plane>, from: Option<IpAddr>, url: &str) -> Result<admin::Configuration, Error> {
    Ok(describe(tls, from, url).await?.0)
}

/// Like [`discover`], with the report of a member that comes from etcd.
pub(crate) async fn describe(
    tls: Option<&Plane>,
    from: Option<IpAddr>,
    url: &str,
) -> Result<(admin::Configuration, Option<Report>), Error> {
    let (configuration, acceptance) = query(tls, from, url).await?;
    Ok((configuration, acceptance.report))
}

async fn query(
    tls: Option<&Plane>,
    from: Option<IpAddr>,
    url: &str,
) -> Result<(admin::Configuration, Acceptance), Error> {
    let hello = Hello {
        channel: Channel::Discover,
        protocol_min: PROTOCOL_MIN,
        protocol_max: PROTOCOL_MAX,
        feature_level: FEATURE_LEVEL,
        cluster_id: 0,
        from: 0,
        to: 0,
        boot: 0,
        disk_id: String::new(),
    };
    with_timeout(async {
        let Connected { mut stream, acceptance } = open(tls, from, url, &hello).await?;
        let length = stream.read_u32().await.map_err(handshake::Error::Io)?;
        if length > CONFIGURATION_BYTES_MAX {
            return Err(handshake::Error::Malformed("its configuration is too long").into());
        }
        let mut data = vec![0; length as usize];
        stream.read_exact(&mut data).await.map_err(handshake::Error::Io)?;
        let configuration = admin::Configuration::decode(data.as_slice())
            .map_err(|_| handshake::Error::Malformed("its configuration cannot be decoded"))?;
        Ok((configuration, acceptance))
    })
    .await
}

/// Opens a connection for etcd's peer protocol, which has its own timeouts.
pub(crate) async fn open_http(tls: Option<&Plane>, from: Option<IpAddr>, url: &str) -> Result<Stream, Error> {
    with_timeout(open_stream(tls, from, url, Channel::Snapshot)).await
}

/// `None` unless a member serves this JSON document over etcd's peer protocol, which it does even without a quorum.
async fn fetch<T: DeserializeOwned>(
    tls: Option<&Plane>,
    from: Option<IpAddr>,
    url: &str,
    path: &str,
) -> Option<(T, HeaderMap)> {
    let fetched = async { transport::fetch(open_http(tls, from, url).await.ok()?, path).await.ok() };
    let (head, content) = tokio::time::timeout(CONNECT_TIMEOUT, fetched).await.ok()??.into_parts();
    Some((serde_json::from_slice(&content).ok()?, head.headers))
}

/// The versions of the member at a peer URL; `None` unless it runs etcd, or belongs to a mixed cluster.
pub(crate) async fn etcd_versions(tls: Option<&Plane>, from: Option<IpAddr>, url: &str) -> Option<Versions> {
    Some(fetch(tls, from, url, "/version").await?.0)
}

/// Like [`discover`], for such a member. etcd's configuration has no index.
pub(crate) async fn etcd_configuration(
    tls: Option<&Plane>,
    from: Option<IpAddr>,
    url: &str,
) -> Option<admin::Configuration> {
    let (members, headers): (Vec<MemberJson>, _) = fetch(tls, from, url, "/members").await?;
    let members = members.into_iter().map(|member| Member::from(member).to_message()).collect();
    Some(admin::Configuration { cluster_id: transport::cluster_id(&headers)?, members, ..Default::default() })
}

async fn with_timeout<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(CONNECT_TIMEOUT, work).await.unwrap_or(Err(Error::Timeout))
}

async fn open(tls: Option<&Plane>, from: Option<IpAddr>, url: &str, hello: &Hello) -> Result<Connected, Error> {
    let mut stream = open_stream(tls, from, url, hello.channel).await?;
    let acceptance = handshake::call(&mut stream, hello).await?;
    Ok(Connected { stream, acceptance })
}

/// Connects to a peer URL, with TLS if its scheme requires it.
async fn open_stream(tls: Option<&Plane>, from: Option<IpAddr>, url: &str, channel: Channel) -> Result<Stream, Error> {
    let Dialled { stream, name, is_secure } = dial(url, from, channel).await?;
    Ok(match (is_secure, tls) {
        (false, _) => stream,
        (true, Some(plane)) => {
            let name = ServerName::try_from(name).map_err(|_| Error::Url(url.to_owned()))?;
            let secured = TlsConnector::from(plane.client.clone()).connect(name, stream).await;
            Box::new(secured.map_err(Error::Tls)?)
        }
        (true, None) => return Err(Error::NoTls(url.to_owned())),
    })
}

/// A connection before the TLS handshake.
struct Dialled {
    stream: Stream,
    /// The name that the peer's certificate must match.
    name: String,
    /// Whether the URL requires TLS.
    is_secure: bool,
}

/// Where a peer URL points.
pub(super) enum Endpoint {
    Unix { path: PathBuf, is_secure: bool },
    Tcp { host: String, port: u16, is_secure: bool },
}

impl Endpoint {
    pub(super) fn parse(url: &str) -> Option<Endpoint> {
        if let Ok(url) = url.parse::<config::Url>()
            && let Some(path) = url.socket_file()
        {
            return Some(Endpoint::Unix { path, is_secure: url.is_tls() });
        }
        let url = url::Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
        let host = url.host_str()?.trim_matches(['[', ']']).to_owned();
        Some(Endpoint::Tcp { host, port: url.port_or_known_default()?, is_secure: url.scheme() == "https" })
    }
}

async fn dial(url: &str, from: Option<IpAddr>, channel: Channel) -> Result<Dialled, Error> {
    let (host, port, is_secure) = match Endpoint::parse(url).ok_or_else(|| Error::Url(url.to_owned()))? {
        Endpoint::Tcp { host, port, is_secure } => (host, port, is_secure),
        Endpoint::Unix { path, is_secure } => {
            let stream: Stream = Box::new(Socket::new(UnixStream::connect(path).await?));
            return Ok(Dialled { stream, name: "localhost".to_owned(), is_secure });
        }
    };
    let addresses = tcp_connect::resolve(&host, port, None, tcp_connect::LOOKUP_TIMEOUT).await?;
    let connecting = tcp_connect::connect(addresses, from);
    let tcp = tokio::time::timeout(TCP_TIMEOUT, connecting).await.map_err(|_| Error::Unanswered)??;
    tcp.set_nodelay(true)?;
    tcp_keepalive::guard(&tcp, channel)?;
    let stream: Stream = Box::new(Socket::new(tcp));
    Ok(Dialled { stream, name: host, is_secure })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_certificate_error_is_not_mistaken_for_a_peer_without_tls() {
        let advice_for =
            |error: rustls::Error| Error::Tls(io::Error::new(io::ErrorKind::InvalidData, error)).remedy(1).unwrap();
        let rejected = advice_for(rustls::CertificateError::UnknownIssuer.into());
        assert!(rejected.contains("--peer-trusted-ca-file") && !rejected.contains("without TLS"), "{rejected}");
        let rejected = advice_for(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateUnknown));
        assert!(rejected.contains("rejects this member's certificate"), "{rejected}");
        let other = advice_for(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType));
        assert!(other.contains("if the peer listens without TLS"), "{other}");
    }

    #[test]
    fn a_member_that_is_rejected_does_not_advise_removing_the_peer() {
        for rejection in [handshake::Error::Removed(String::new()), handshake::Error::Disk(String::new())] {
            let advice = Error::Handshake(rejection).remedy(0xab).unwrap();
            assert!(advice.contains("this member") && !advice.contains("remove ab"), "{advice}");
        }
    }

    #[tokio::test]
    async fn a_peer_is_dialled_from_the_address_that_was_chosen() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let from: IpAddr = "127.0.0.2".parse().unwrap();
        let dialled = dial(&url, Some(from), Channel::Frames).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip(), from);
        assert_eq!((dialled.name.as_str(), dialled.is_secure), ("127.0.0.1", false));
    }

    #[tokio::test]
    async fn the_url_scheme_selects_tls_case_insensitively() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for (scheme, is_secure) in [("http", false), ("HTTP", false), ("https", true), ("HTTPS", true)] {
            let dialled = dial(&format!("{scheme}://{address}"), None, Channel::Frames).await.unwrap();
            assert_eq!(dialled.is_secure, is_secure, "{scheme}");
        }
    }
}
