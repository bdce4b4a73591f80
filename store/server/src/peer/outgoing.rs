//! Keeps an outgoing connection to a peer for as long as `Reach` lists it, even while the peer's incoming connection is
//! in use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::feature;
use quorate_core::log::MemberId;
use quorate_core::membership::Path;
use quorate_core::node::Event;
use tokio::sync::watch;

use super::connection::{self, Connected, connect};
use super::handshake::{self, Channel, PROTOCOL_BOTH_WAYS};
use super::inbox::Input;
use super::line::Line;
use super::receive::{self, Sender};
use super::route::Route;
use super::{Hangup, Peers, tcp_connect};
use crate::sys::rate_limit::RateLimit;

/// Delay between connection attempts.
const RETRY_MS: u64 = 100;
const RETRY: Duration = Duration::from_millis(RETRY_MS);
/// The same delay while the peer's incoming connection is in use.
const RETRY_REACHED: Duration = Duration::from_secs(1);
/// The delays before the attempts that follow the loss of a connection. A process that is being killed closes its connections and its
/// listener one at a time, so the first attempts may not tell.
pub(super) const PROBE_DELAYS_MS: [u64; 6] = [0, 2, 5, 10, 25, 50];
/// How long queued frames are still sent to a peer that left the configuration. A removed leader stops once the
/// remaining members confirm that they know of its removal; without this delay they would apply the removal and drop
/// that confirmation. The driver keeps running equally long after the removal.
const LINGER: Duration = Duration::from_secs(1);

/// Runs until the peer is dropped, and then until its queued frames are written.
pub(super) async fn run(peers: Peers, id: MemberId, urls: watch::Receiver<Vec<String>>, route: Arc<Route>) {
    tokio::select! {
        () = keep_connected(&peers, id, &urls, &route) => {}
        () = async { route.left().await; tokio::time::sleep(LINGER).await } => {}
    }
}

async fn keep_connected(peers: &Peers, id: MemberId, urls: &watch::Receiver<Vec<String>>, route: &Arc<Route>) {
    let mut failing = RateLimit::default();
    // The delays of the remaining attempts to find out whether the peer's process is gone. They use the URL that has worked.
    let (mut probes, mut is_probing) = ([].iter(), false);
    // The attempt that last succeeded, until its probes are conclusive.
    let (mut attempt, mut last_good) = (0, None);
    loop {
        let Some(url) = at(&urls.borrow(), attempt) else { return };
        let remote = format!("{id:x}");
        // A peer that starts during this attempt may refuse it and then dial in, although its URL works.
        let was_reached = route.path().is_some();
        match connect(peers.local(), id, &url, Channel::Frames).await {
            Ok(connected) => {
                (failing, last_good) = (RateLimit::default(), Some(attempt));
                peers.local().note_disk_rejection(id, None);
                peers.local().note_removal(id, false);
                // etcd's text, which the entrypoint of Bitnami's image waits for.
                tracing::info!(
                    remote,
                    name = peers.name(id),
                    url,
                    "established TCP streaming connection with remote peer"
                );
                let connected_at = Instant::now();
                let ended = peers.carry(exchange_frames(connected, peers.clone(), id, route.clone())).await;
                if route.has_left() {
                    return;
                }
                peers.local().metrics.peers.not_sent(id, 1);
                let error =
                    ended.err().map_or_else(|| "the peer closed the connection".to_owned(), |error| error.to_string());
                tracing::warn!(remote, name = peers.name(id), url, error, "lost connection to peer");
                // A peer that accepts connections only to close them is not dialled in a tight loop.
                probes = if connected_at.elapsed() >= RETRY { PROBE_DELAYS_MS.iter() } else { [RETRY_MS].iter() };
            }
            Err(error) => {
                if is_probing && is_refused(&error) && route.path().is_none() && !route.has_left() {
                    peers.local().inbox.push(Input::Event(Event::PeerDown { id }));
                    (probes, last_good) = ([].iter(), None);
                }
                note_verdict(peers, id, &error);
                if failing.allows(&error.to_string(), Instant::now()) {
                    let (name, help) = (peers.name(id), error.remedy(id));
                    let effect = if route.path().is_some() {
                        "using the connection that the peer opened"
                    } else {
                        "the peer is unreachable"
                    };
                    tracing::warn!(remote, name, url, %error, help, effect, "cannot connect to peer");
                    if let connection::Error::Handshake(handshake::Error::Cluster(_)) = error {
                        // etcd's line, which the entrypoint of Bitnami's image waits for.
                        tracing::warn!(
                            remote,
                            error = "cluster ID mismatch",
                            "request sent was ignored by remote peer"
                        );
                    }
                }
                route.drop_waiting();
                if route.has_left() {
                    return;
                }
            }
        }
        if probes.len() == 0 {
            // Probes prove nothing while the peer's own connection is open, so they are repeated when that closes too.
            last_good = last_good.filter(|_| was_reached);
            let retry = if was_reached && route.path().is_some() { RETRY_REACHED } else { RETRY };
            tokio::select! {
                biased;
                () = route.disconnected(), if last_good.is_some() => {
                    (attempt, probes) = (last_good.unwrap_or(attempt), PROBE_DELAYS_MS.iter());
                }
                () = tokio::time::sleep(retry) => attempt += 1,
            }
        }
        is_probing = probes.len() > 0;
        if let Some(delay_ms) = probes.next() {
            tokio::time::sleep(Duration::from_millis(*delay_ms)).await;
        }
    }
}

/// Whether the peer's host reports that nothing listens at its address. A timeout says nothing about the process.
fn is_refused(error: &connection::Error) -> bool {
    matches!(error, connection::Error::Io(error) if tcp_connect::is_peer_down(error))
}

/// Picks the URLs round-robin.
fn at(urls: &[String], attempt: usize) -> Option<String> {
    urls.get(attempt.checked_rem(urls.len())?).cloned()
}

/// Records a peer's rejection of this member. The rejection holds until that peer accepts a connection.
fn note_verdict(peers: &Peers, id: MemberId, error: &connection::Error) {
    match error {
        connection::Error::Handshake(handshake::Error::Removed(_)) => {
            peers.local().note_removal(id, true);
        }
        connection::Error::Handshake(handshake::Error::Disk(text)) => {
            peers.local().note_disk_rejection(id, Some(text));
        }
        _ => {}
    }
}

/// Sends queued frames to the peer and receives its frames, until the connection closes.
async fn exchange_frames(
    Connected { stream, acceptance }: Connected,
    peers: Peers,
    id: MemberId,
    route: Arc<Route>,
) -> Result<(), handshake::Error> {
    let peers = &peers;
    let (mut reader, writer) = tokio::io::split(stream);
    let line = Line::new(writer, acceptance.protocol.min(peers.local().protocol_max));
    peers.links().update_known(id, |link| {
        if acceptance.protocol >= PROTOCOL_BOTH_WAYS {
            (link.feature_level, link.protocol) = (acceptance.feature_level, acceptance.protocol);
        } else {
            // An older peer reports its versions only when it dials. Until then, do not assume the newer version that
            // it may have run before.
            link.feature_level = link.feature_level.min(feature::JOINT_CHANGES);
            link.protocol = link.protocol.min(acceptance.protocol);
        }
    });
    let _hangup = Hangup { peers, id };
    let lane = route.open(Path::Dialled);
    let from = Sender { id, boot: acceptance.boot, disk_id: acceptance.disk_id };
    let receive = async {
        let ended = if line.is_both_ways() {
            receive::frames(&mut reader, from, &line, peers).await
        } else {
            receive::times(&mut reader, id, &line, peers).await
        };
        if route.has_left() {
            // A removed peer's ping is rejected. Closing now would discard the frames that it has not read yet. `LINGER` bounds this.
            tokio::io::copy(&mut reader, &mut tokio::io::sink()).await?;
        }
        ended
    };
    let send = async {
        line.send(&lane, peers).await?;
        // The peer has been dropped, and all frames are written.
        line.hang_up().await
    };
    tokio::select! {
        ended = receive => ended,
        error = line.respond_to_pings() => Err(error.into()),
        ended = send => ended.map_err(Into::into),
    }
}
