//! Reads the frames that arrive on a peer connection, whichever side opened it, and delivers them to the driver.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_core::log::MemberId;
use quorate_core::membership::Membership;
use quorate_core::node::{Event, Proposal};
use quorate_trace::TraceContext;
use tokio::io::AsyncReadExt;
use tokio::sync::oneshot;

use super::connection::connect;
use super::frame::FRAME_BYTES_MAX;
use super::handshake::{self, Channel, Refusal};
use super::line::{Line, Slice};
use super::transit::Transit;
use super::{Call, Frame, IncomingCall, IncomingSnapshot, Peers, Reply};
use crate::peer::inbox::{Inbox, Offered, Source};

/// Retry interval for a frame while the inbox is full. During that time TCP applies backpressure to the peer, which
/// drops frames that overflow its queue (`peer/queue`), as raft permits.
const INBOX_RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// The peer process that sends the frames.
#[derive(Debug, Clone)]
pub(super) struct Sender {
    pub id: MemberId,
    pub boot: u64,
    /// Empty if the peer did not send one.
    pub disk_id: String,
}

impl Sender {
    /// Rejects a peer whose disk id turns out not to match after it connected, because this member's configuration may
    /// have lagged.
    fn check(&self, membership: &Membership) -> Result<(), handshake::Error> {
        if self.disk_id.is_empty() {
            return Ok(());
        }
        handshake::check_disk(membership, self.id, &self.disk_id)
            .map_err(|rejection| handshake::Error::Refused(rejection.to_string()))
    }
}

/// Reads frames until the peer closes the connection (`Ok`) or it breaks.
///
/// # Errors
/// The connection failed, or the peer violated the protocol.
pub(super) async fn frames(
    reader: &mut (impl AsyncReadExt + Unpin),
    from: Sender,
    line: &Line,
    peers: &Peers,
) -> Result<(), handshake::Error> {
    let inbox = peers.local().inbox.clone();
    let (mut visit, mut slice) = (None, Slice::default());
    let (mut transit, mut timeouts) = (Transit::default(), None);
    let mut buffer = BytesMut::with_capacity(64 << 10);
    let mut membership = peers.local().membership.load_full();
    // The configuration may have changed since the handshake.
    from.check(&membership)?;
    loop {
        let Some(body) = next_frame(reader, &mut buffer).await? else { return Ok(()) };
        let bytes = body.len();
        slice.spend(bytes).await;
        if !Arc::ptr_eq(&membership, &peers.local().membership.load()) {
            membership = peers.local().membership.load_full();
            from.check(&membership)?;
        }
        let frame = Frame::decode(body.freeze()).map_err(|error| handshake::Error::Refused(error.to_string()))?;
        peers.links().update_known(from.id, |link| {
            link.received_bytes += bytes as u64 + 4;
            link.received_appends += frame.appends();
        });
        let event = match frame {
            Frame::Raft(message) if message.from() != from.id => {
                return Err(handshake::Error::Malformed("it sent a raft message with another member's id"));
            }
            Frame::Raft(message) => Event::Message(message),
            Frame::Health(report) => Event::Health { from: from.id, report },
            Frame::Patience { sent, for_ms } => {
                timeouts = Some((transit.late(sent, line.now()), for_ms));
                continue;
            }
            Frame::Forward { sequence, term, mut proposals } => {
                if let Some((late, for_ms)) = timeouts.take() {
                    let given_back = apply_timeouts(&mut proposals, late, for_ms)?;
                    if !given_back.is_empty() {
                        peers.reject(from.id, given_back);
                    }
                    if proposals.is_empty() {
                        continue;
                    }
                }
                Event::Forwarded { from: from.id, boot: from.boot, sequence, term, proposals }
            }
            Frame::Refused { proposals } => Event::Refused { proposals },
            Frame::Call { number, call } => {
                serve_call(peers.clone(), from.id, number, call);
                continue;
            }
            Frame::Reply { number, reply } => {
                peers.replied(number, reply);
                continue;
            }
            Frame::Reachable(word) => {
                // Drop the previous visit only after the new one is registered.
                visit = peers.visit(from.id, word).or(visit.take());
                continue;
            }
            Frame::Ping { sent } => {
                if peers.local().membership.load().is_removed(from.id) {
                    // The peer may not know of its removal. The handshake reports it when the peer reconnects.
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
            Frame::Trace { id, traceparent } => {
                if let Some(traces) = peers.0.traces.get()
                    && let Some(parent) = TraceContext::parse(&traceparent)
                {
                    traces.announced(id, parent);
                }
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

/// Sets each proposal's remaining timeout, and removes and returns those that appear to have expired. Only the member
/// that sent them knows for certain.
fn apply_timeouts(
    proposals: &mut Vec<Proposal>,
    late: Duration,
    for_ms: Vec<u32>,
) -> Result<Vec<Proposal>, handshake::Error> {
    if for_ms.len() != proposals.len() {
        return Err(handshake::Error::Malformed("its number of timeouts does not match its number of proposals"));
    }
    let late_ms = u32::try_from(late.as_millis()).unwrap_or(u32::MAX);
    for (proposal, ms) in proposals.iter_mut().zip(for_ms) {
        proposal.patience_ms = (ms < u32::MAX).then(|| ms.saturating_sub(late_ms));
    }
    Ok(proposals.extract_if(.., |proposal| proposal.patience_ms == Some(0)).collect())
}

/// Reads the ping timestamps that a peer before protocol 4 echoes, until it closes the connection or the connection
/// breaks.
///
/// # Errors
/// The connection failed.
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

/// Waits until the inbox accepts the event. Returns false if the driver has stopped.
pub(crate) async fn deliver(inbox: &Inbox, mut event: Event, bytes: usize) -> bool {
    loop {
        match inbox.offer(Source::Peers, event, bytes) {
            Offered::Taken => return true,
            Offered::Closed => return false,
            Offered::Full(back) => event = back,
        }
        tokio::time::sleep(INBOX_RETRY_INTERVAL).await;
    }
}

/// Dispatches a call and sends its reply back.
fn serve_call(peers: Peers, from: MemberId, number: u64, call: Call) {
    let (reply, responded) = oneshot::channel();
    if peers.requests().calls.try_send(IncomingCall { from, call, reply }).is_err() {
        let busy = Reply::Failed(quorate_api::Error::RequestTooManyRequests);
        peers.queue(from, Frame::Reply { number, reply: busy });
        return;
    }
    // Use the main runtime: in this one, thousands of these tasks would delay connections that have a heartbeat to
    // write.
    peers.0.runtime.clone().spawn(async move {
        if let Ok(reply) = responded.await {
            peers.queue(from, Frame::Reply { number, reply });
        }
    });
}

/// Opens the connection for a snapshot from a peer that cannot dial this member. If the snapshot queue is full, the
/// request is ignored and the peer asks again.
fn fetch_snapshot(peers: &Peers, from: MemberId) {
    let Ok(permit) = peers.requests().snapshots.clone().try_reserve_owned() else { return };
    let (runtime, peers) = (&peers.0.runtime, peers.clone());
    runtime.spawn(async move {
        for url in peers.dialled_urls(from) {
            match connect(peers.local(), from, &url, Channel::FetchSnapshot).await {
                Ok(connected) => {
                    permit.send(IncomingSnapshot { from, stream: connected.stream });
                    return;
                }
                Err(error) => {
                    tracing::warn!(remote = format!("{from:x}"), url, %error, "cannot fetch a snapshot from a peer");
                }
            }
        }
    });
}

/// Reads the next frame's body. Returns `None` if the peer closed the connection between two frames.
async fn next_frame(
    reader: &mut (impl AsyncReadExt + Unpin),
    buffer: &mut BytesMut,
) -> Result<Option<BytesMut>, io::Error> {
    loop {
        if buffer.len() >= 4 {
            let length = u32::from_be_bytes([buffer[0], buffer[1], buffer[2], buffer[3]]) as usize;
            if length > FRAME_BYTES_MAX {
                return Err(io::Error::other(format!(
                    "frame of {length} bytes exceeds the limit of {FRAME_BYTES_MAX}"
                )));
            }
            if buffer.len() >= 4 + length {
                let mut frame = buffer.split_to(4 + length);
                return Ok(Some(frame.split_off(4)));
            }
            buffer.reserve(4 + length - buffer.len());
        }
        let read = match reader.read_buf(buffer).await {
            // Peers close TLS connections without close_notify. The frame lengths reveal a truncation.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
            read => read?,
        };
        if read == 0 {
            if buffer.is_empty() {
                return Ok(None);
            }
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}
