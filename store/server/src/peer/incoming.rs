//! Accepts and verifies peer connections on a port or a Unix socket. Frames for a peer that cannot be dialled are sent
//! over the connection that the peer opened.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use prost::Message;
use quorate_api::admin;
use quorate_core::log::MemberId;
use quorate_core::membership::{Member, Membership, Path};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio_rustls::TlsAcceptor;

use super::handshake::{self, Acceptance, Channel, FEATURE_LEVEL, Hello, Refusal};
use super::line::Line;
use super::receive::{self, Sender};
use super::socket::Socket;
use super::timeline::{self, Report};
use super::{Hangup, IncomingSnapshot, Peers, Phase, Stream, removed_etcd, tcp_keepalive};
use crate::net::socket;
use crate::net::socket::SocketFile;
use crate::net::tls::Plane;
use crate::sys::rate_limit::RateLimit;

/// Timeout for TLS and the peer handshake together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A listener for peer connections.
pub enum PeerListener {
    Port(TcpListener),
    File(SocketFile),
}

pub(super) enum Caller {
    Tcp(TcpStream),
    File(UnixStream),
}

impl Caller {
    /// The stream, and for TCP a handle to change its options.
    pub(super) fn into_stream(self) -> io::Result<(Stream, Option<OwnedFd>)> {
        Ok(match self {
            Caller::Tcp(tcp) => {
                tcp.set_nodelay(true)?;
                tcp_keepalive::guard(&tcp, Channel::Frames)?;
                let socket = tcp.as_fd().try_clone_to_owned()?;
                (Box::new(Socket::new(tcp)), Some(socket))
            }
            Caller::File(file) => (Box::new(Socket::new(file)), None),
        })
    }
}

impl PeerListener {
    /// Accepts a connection, and returns it with the remote address.
    async fn accept(&self) -> io::Result<(Caller, String)> {
        Ok(match self {
            PeerListener::Port(listener) => {
                let (tcp, remote) = listener.accept().await?;
                (Caller::Tcp(tcp), socket::canonical(remote).to_string())
            }
            PeerListener::File(file) => (Caller::File(file.accept().await?), "unix".to_owned()),
        })
    }
}

/// Accepts peers on one listener until it is dropped. `tls` says whether the listener's URL is https.
pub async fn serve(door: PeerListener, tls: bool, peers: Peers) {
    accept_all(door, move |caller| connection(caller, tls, peers.clone())).await;
}

/// Runs `handle` in a new task for each connection, and logs its errors.
pub(super) async fn accept_all<F>(listener: PeerListener, handle: impl Fn(Caller) -> F)
where
    F: Future<Output = Result<(), handshake::Error>> + Send + 'static,
{
    // Rate-limit the log, because a rejected peer keeps reconnecting.
    let failing = Arc::new(Mutex::new(RateLimit::default()));
    loop {
        let (caller, remote) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of file descriptors. Wait for connections to close.
                tracing::warn!(%error, "cannot accept a peer's connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let (handled, failing) = (handle(caller), failing.clone());
        tokio::spawn(async move {
            let Err(error) = handled.await else { return };
            let mut failing = failing.lock().unwrap_or_else(PoisonError::into_inner);
            if failing.allows(&error.to_string(), Instant::now()) {
                tracing::warn!(%remote, %error, "an incoming peer connection failed");
            }
        });
    }
}

/// Returns the stream, and whether the caller speaks HTTP, as etcd does.
pub(super) async fn detect_http(stream: Stream) -> io::Result<(Stream, bool)> {
    // All later reads bypass a buffer of one byte.
    let mut buffered = BufReader::with_capacity(1, stream);
    // GET, POST or PUT. The handshake starts with another letter.
    let is_http = matches!(buffered.fill_buf().await?, b"G" | b"P");
    Ok((Box::new(buffered), is_http))
}

async fn connection(caller: Caller, tls: bool, peers: Peers) -> Result<(), handshake::Error> {
    let ((stream, socket), local) = (caller.into_stream()?, peers.local());
    let accepted = with_handshake_timeout(async {
        let stream = accept_tls(stream, local.tls.as_ref().filter(|_| tls), local.member_id).await?;
        let (mut stream, is_http) = detect_http(stream).await?;
        if is_http {
            if peers.etcd_transport().is_some() {
                return Ok((stream, None));
            }
            removed_etcd::reject(stream, local).await;
            return Err(handshake::OTHER_PROTOCOL);
        }
        let hello = accept_handshake(&mut stream, &peers).await?;
        Ok((stream, Some(hello)))
    });
    let (stream, hello) = accepted.await?;
    let Some(hello) = hello else {
        if let Some(transport) = peers.etcd_transport() {
            transport.serve(stream).await;
        }
        return Ok(());
    };
    if let Some(socket) = socket {
        tcp_keepalive::guard(&socket, hello.channel)?;
    }
    if hello.channel != Channel::Discover {
        let verified = timeline::await_verified(local, hello.from).await;
        verified.map_err(|mismatch| handshake::Error::Refused(mismatch.to_string()))?;
    }
    match hello.channel {
        Channel::Discover if peers.is_mixed() => Ok(()),
        Channel::Discover => send_configuration(stream, local.cluster_id, &local.membership.load_full()).await,
        Channel::Frames => {
            let from = hello.from;
            peers.0.is_dialed.send_replace(true);
            let ended = peers.carry(exchange_frames(stream, hello, peers.clone())).await;
            if ended.is_err() {
                peers.local().metrics.peers.not_received(from);
            }
            ended
        }
        Channel::Snapshot => {
            let _ = peers.requests().snapshots.send(IncomingSnapshot { from: hello.from, stream }).await;
            Ok(())
        }
        Channel::FetchSnapshot => {
            peers.fetched(hello.from, stream);
            Ok(())
        }
    }
}

/// Receives the peer's frames, and sends queued frames to it while this member has no outgoing connection to it.
async fn exchange_frames(stream: Stream, hello: Hello, peers: Peers) -> Result<(), handshake::Error> {
    let peers = &peers;
    let (mut reader, writer) = tokio::io::split(stream);
    let line = Line::new(writer, hello.protocol_max.min(peers.local().protocol_max));
    peers.links().update(hello.from, |link| {
        (link.feature_level, link.protocol) = (hello.feature_level, hello.protocol_max);
    });
    let from = Sender { id: hello.from, boot: hello.boot, disk_id: hello.disk_id.clone() };
    let _hangup = Hangup { peers, id: hello.from };
    tokio::select! {
        ended = receive::frames(&mut reader, from, &line, peers) => ended,
        error = line.respond_to_pings() => Err(error.into()),
        error = send_back(&line, hello.from, peers), if line.is_both_ways() => Err(error.into()),
    }
}

/// Sends until the connection breaks. The peer may join and leave the configuration during that time.
async fn send_back(line: &Line, to: MemberId, peers: &Peers) -> io::Error {
    let mut changes = peers.changes();
    loop {
        changes.mark_unchanged();
        match peers.route(to) {
            Some(route) => {
                if let Err(error) = line.send(&route.open(Path::Accepted), peers).await {
                    return error;
                }
            }
            // The sender lives as long as `peers` does.
            None => {
                let _ = changes.changed().await;
            }
        }
    }
}

/// Sends the cluster id and the members to a newly added member.
pub(super) async fn send_configuration(
    mut stream: Stream,
    cluster_id: u64,
    membership: &Membership,
) -> Result<(), handshake::Error> {
    // Include disk ids that are not applied here yet, because a member that starts with an empty data directory must
    // learn of them.
    let with_disk =
        |member: &Member| admin::Member { disk_id: membership.disk_id(member.id).to_owned(), ..member.to_message() };
    let configuration = admin::Configuration {
        cluster_id,
        index: membership.index(),
        members: membership.members().map(with_disk).collect(),
        ..Default::default()
    };
    let data = configuration.encode_to_vec();
    stream.write_u32(u32::try_from(data.len()).map_err(|_| handshake::Error::Malformed("too many members"))?).await?;
    stream.write_all(&data).await?;
    stream.flush().await?;
    Ok(())
}

pub(super) async fn with_handshake_timeout<T>(
    work: impl Future<Output = Result<T, handshake::Error>>,
) -> Result<T, handshake::Error> {
    tokio::time::timeout(HANDSHAKE_TIMEOUT, work).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// Accepts TLS for the member `this`, if `tls` is set.
pub(super) async fn accept_tls(
    stream: Stream,
    tls: Option<&Plane>,
    this: MemberId,
) -> Result<Stream, handshake::Error> {
    let Some(plane) = tls else { return Ok(stream) };
    let accepted = TlsAcceptor::from(plane.server.clone()).accept(stream).await;
    Ok(Box::new(accepted.map_err(|error| handshake::Error::of_tls(error, this))?))
}

async fn accept_handshake(stream: &mut Stream, peers: &Peers) -> Result<Hello, handshake::Error> {
    let (hello, local) = (handshake::receive(stream).await?, peers.local());
    let level = u32::try_from(local.feature_level.load(Ordering::Relaxed)).unwrap_or(u32::MAX);
    let mut decision = hello.check(local.cluster_id, local.member_id, level, &local.membership.load());
    if decision.is_ok() && peers.is_mixed() {
        if !peers.proves_finalized(&hello.disk_id) || hello.channel == Channel::Discover {
            decision = Err(Refusal::Mixed);
        } else {
            peers.advance(Phase::Dialed);
            peers.until_phase(Phase::Finalized).await;
        }
    }
    if decision.is_ok()
        && hello.channel != handshake::Channel::Discover
        && local.membership.load().get(hello.from).is_none()
    {
        local.inbox.push(super::inbox::Input::UnknownPeer(hello.from));
    }
    let acceptance = Acceptance {
        protocol: local.protocol_max,
        boot: local.boot,
        feature_level: FEATURE_LEVEL,
        disk_id: local.disk_id.clone(),
        report: Report::of(local),
    };
    handshake::answer(stream, hello.protocol_max, decision.as_ref().map(|()| &acceptance)).await?;
    match decision {
        Ok(()) => Ok(hello),
        // A starting member asks with both protocols, so this is not logged.
        Err(Refusal::Mixed) if hello.channel == Channel::Discover => Ok(hello),
        Err(rejection) => Err(handshake::Error::Refused(rejection.to_string())),
    }
}
