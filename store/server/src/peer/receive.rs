//! Takes the frames that arrive on a connection, whichever side opened it, and hands them to the driver.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_core::log::MemberId;
use quorate_core::membership::Membership;
use quorate_core::node::{Event, Proposal};
use tokio::io::AsyncReadExt;
use tokio::sync::oneshot;

use super::connection::connect;
use super::frame::FRAME_BYTES_MAX;
use super::handshake::{self, Channel, Refusal};
use super::line::{Line, Slice};
use super::transit::Transit;
use super::{Call, Frame, IncomingCall, IncomingSnapshot, Peers, Reply};
use crate::inbox::{Inbox, Offered, Source};

/// While the inbox has no room, a connection offers its frame again this often; TCP holds the peer back meanwhile, and what finds no
/// room there is dropped (`peer/queue`), which raft permits.
const BEHIND_PAUSE: Duration = Duration::from_millis(1);

/// The process that speaks.
#[derive(Debug, Clone)]
pub(super) struct Sender {
    pub id: MemberId,
    pub boot: u64,
    /// Empty when it did not say.
    pub disk_id: String,
}

impl Sender {
    /// Refuses a member whose disk turned out to be another one since it connected: this member may have lagged.
    fn check(&self, membership: &Membership) -> Result<(), handshake::Error> {
        if self.disk_id.is_empty() {
            return Ok(());
        }
        handshake::check_disk(membership, self.id, &self.disk_id)
            .map_err(|refusal| handshake::Error::Refused(refusal.to_string()))
    }
}

/// Reads frames until the peer hangs up (`Ok`) or the connection breaks.
///
/// # Errors
/// The connection's, or what no peer sends.
pub(super) async fn frames(
    reader: &mut (impl AsyncReadExt + Unpin),
    from: Sender,
    line: &Line,
    peers: &Peers,
) -> Result<(), handshake::Error> {
    let inbox = peers.local().inbox.clone();
    let (mut visit, mut slice) = (None, Slice::default());
    let (mut transit, mut patience) = (Transit::default(), None);
    let mut buffer = BytesMut::with_capacity(64 << 10);
    let mut membership = peers.local().membership.load_full();
    // It may be a newer one than the handshake looked at.
    from.check(&membership)?;
    loop {
        let Some(body) = next_frame(reader, &mut buffer).await? else { return Ok(()) };
        let bytes = body.len();
        slice.spend(bytes).await;
        if !Arc::ptr_eq(&membership, &peers.local().membership.load()) {
            membership = peers.local().membership.load_full();
            from.check(&membership)?;
        }
        peers.links().update_known(from.id, |link| link.received_bytes += bytes as u64 + 4);
        let frame = Frame::decode(body.freeze()).map_err(|error| handshake::Error::Refused(error.to_string()))?;
        let event = match frame {
            Frame::Raft(message) if message.from() != from.id => {
                return Err(handshake::Error::Malformed("it sends messages in another member's name"));
            }
            Frame::Raft(message) => Event::Message(message),
            Frame::Patience { sent, for_ms } => {
                patience = Some((transit.late(sent, line.now()), for_ms));
                continue;
            }
            Frame::Forward { sequence, term, mut proposals } => {
                if let Some((late, for_ms)) = patience.take() {
                    let given_back = take_patience(&mut proposals, late, for_ms)?;
                    if !given_back.is_empty() {
                        peers.refuse(from.id, given_back);
                    }
                    if proposals.is_empty() {
                        continue;
                    }
                }
                Event::Forwarded { from: from.id, boot: from.boot, sequence, term, proposals }
            }
            Frame::Refused { proposals } => Event::Refused { proposals },
            Frame::Call { number, call } => {
                answer_call(peers.clone(), from.id, number, call);
                continue;
            }
            Frame::Reply { number, reply } => {
                peers.replied(number, reply);
                continue;
            }
            Frame::Reachable(word) => {
                // The one before ends only now that this one is noted.
                visit = peers.visit(from.id, word).or(visit.take());
                continue;
            }
            Frame::Ping { sent } => {
                if peers.local().membership.load().is_removed(from.id) {
                    // It may not have heard of it; when it calls again, the handshake says so.
                    return Err(handshake::Error::Refused(Refusal::Removed(from.id).to_string()));
                }
                if inbox.is_closed() {
                    return Ok(());
                }
                transit.ping(sent, line.now());
                line.ping_came(sent);
                continue;
            }
            Frame::Pong { sent } => {
                peers.measured(from.id, line.pong_came(sent));
                continue;
            }
            Frame::FetchSnapshot => {
                fetch_snapshot(peers, from.id);
                continue;
            }
        };
        if !deliver(&inbox, event, bytes).await {
            return Ok(());
        }
    }
}

/// Writes down for how long each proposal is still waited for, and returns those that nobody may wait for any more: only the member that
/// sent them knows.
fn take_patience(
    proposals: &mut Vec<Proposal>,
    late: Duration,
    for_ms: Vec<u32>,
) -> Result<Vec<Proposal>, handshake::Error> {
    if for_ms.len() != proposals.len() {
        return Err(handshake::Error::Malformed("it says of other proposals how long they are waited for"));
    }
    let late_ms = u32::try_from(late.as_millis()).unwrap_or(u32::MAX);
    for (proposal, ms) in proposals.iter_mut().zip(for_ms) {
        proposal.patience_ms = (ms < u32::MAX).then(|| ms.saturating_sub(late_ms));
    }
    Ok(proposals.extract_if(.., |proposal| proposal.patience_ms == Some(0)).collect())
}

/// Reads what a peer before protocol 4 sends back, the times of pings, until it hangs up or the connection breaks.
///
/// # Errors
/// The connection's.
pub(super) async fn times(
    reader: &mut (impl AsyncReadExt + Unpin),
    from: MemberId,
    line: &Line,
    peers: &Peers,
) -> Result<(), handshake::Error> {
    loop {
        match reader.read_u64().await {
            Ok(sent) => peers.measured(from, line.pong_came(sent)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Waits until the inbox takes the event; false when the driver has stopped.
async fn deliver(inbox: &Inbox, mut event: Event, bytes: usize) -> bool {
    loop {
        match inbox.offer(Source::Peers, event, bytes) {
            Offered::Taken => return true,
            Offered::Closed => return false,
            Offered::Full(back) => event = back,
        }
        tokio::time::sleep(BEHIND_PAUSE).await;
    }
}

/// Hands the call on, and sends its reply back.
fn answer_call(peers: Peers, from: MemberId, number: u64, call: Call) {
    let (reply, answered) = oneshot::channel();
    if peers.requests().calls.try_send(IncomingCall { from, call, reply }).is_err() {
        let busy = Reply::Failed(quorate_api::Error::RequestTooManyRequests);
        peers.queue(from, Frame::Reply { number, reply: busy });
        return;
    }
    // Not here: thousands of these would come before the connections that have a heartbeat to write.
    peers.0.runtime.clone().spawn(async move {
        if let Ok(reply) = answered.await {
            peers.queue(from, Frame::Reply { number, reply });
        }
    });
}

/// Opens the connection for a snapshot that a peer has and cannot bring. One that waits for others to be received is asked for again.
fn fetch_snapshot(peers: &Peers, from: MemberId) {
    let Ok(place) = peers.requests().snapshots.clone().try_reserve_owned() else { return };
    let (runtime, peers) = (&peers.0.runtime, peers.clone());
    runtime.spawn(async move {
        for url in peers.dialled_urls(from) {
            match connect(peers.local(), from, &url, Channel::FetchSnapshot).await {
                Ok(connected) => {
                    place.send(IncomingSnapshot { from, stream: connected.stream });
                    return;
                }
                Err(error) => {
                    tracing::warn!(remote = format!("{from:x}"), url, %error, "cannot fetch a snapshot from a peer");
                }
            }
        }
    });
}

/// The next frame's body; `None` when the peer hung up between two frames.
async fn next_frame(
    reader: &mut (impl AsyncReadExt + Unpin),
    buffer: &mut BytesMut,
) -> Result<Option<BytesMut>, io::Error> {
    loop {
        if buffer.len() >= 4 {
            let length = u32::from_be_bytes([buffer[0], buffer[1], buffer[2], buffer[3]]) as usize;
            if length > FRAME_BYTES_MAX {
                return Err(io::Error::other(format!("a frame of {length} bytes, at most {FRAME_BYTES_MAX}")));
            }
            if buffer.len() >= 4 + length {
                let mut frame = buffer.split_to(4 + length);
                return Ok(Some(frame.split_off(4)));
            }
            buffer.reserve(4 + length - buffer.len());
        }
        if reader.read_buf(buffer).await? == 0 {
            if buffer.is_empty() {
                return Ok(None);
            }
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
