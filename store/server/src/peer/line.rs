//! One peer connection that carries frames. It is bidirectional if both members support protocol 4. Otherwise only the
//! dialling member sends frames, and the acceptor echoes its ping timestamps.
//!
//! Reading never waits for writing. Otherwise two members that both send a lot would deadlock.

use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use quorate_core::log::Index;
use quorate_core::membership::PeerAnnouncement;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::MissedTickBehavior;

use super::handshake::{PROTOCOL_BOTH_WAYS, PROTOCOL_HEALTH, PROTOCOL_REACHABLE, PROTOCOL_TRACE};
use super::queue::Queued;
use super::route::Lane;
use super::{Frame, Peers, Stream};
use crate::telemetry::link::Appends;

/// How often the round trip is measured.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Frames are batched into one write up to this many bytes.
const WRITE_BYTES_MAX: usize = 1 << 20;
/// On a switch between connections, how long to wait for the peer to handle what the previous connection carried. A
/// slower peer may receive forwarded proposals out of order, and drops the late ones. Their clients time out, as when a
/// connection breaks.
const SETTLE_MAX: Duration = Duration::from_secs(1);

/// A connection yields to other tasks on its thread after reading or writing this much. That is two of its largest
/// writes, for which a heartbeat may have to wait.
const SLICE_BYTES: usize = 2 << 20;
/// The minimum cost of a frame or write, because many small ones also take time.
const SPENT_BYTES_MIN: usize = 1 << 10;

/// Counts the bytes that a connection has read or written, so that it does not monopolize the thread.
#[derive(Default)]
pub(super) struct Slice {
    bytes: usize,
}

impl Slice {
    pub async fn spend(&mut self, bytes: usize) {
        self.bytes += bytes.max(SPENT_BYTES_MIN);
        if self.bytes >= SLICE_BYTES {
            self.bytes = 0;
            tokio::task::yield_now().await;
        }
    }
}

/// The state shared by a connection's reader and writers.
pub(super) struct Line {
    writer: Mutex<WriteHalf<Stream>>,
    /// The highest protocol version that both sides support.
    protocol: u16,
    established: Instant,
    /// The peer's latest ping, which is answered when `pinged` is notified.
    pending_ping: AtomicU64,
    pinged: Notify,
    /// The latest ping that the peer has answered.
    last_pong: watch::Sender<u64>,
}

impl Line {
    pub fn new(writer: WriteHalf<Stream>, protocol: u16) -> Line {
        Line {
            writer: Mutex::new(writer),
            protocol,
            established: Instant::now(),
            pending_ping: AtomicU64::new(0),
            pinged: Notify::new(),
            last_pong: watch::Sender::new(0),
        }
    }

    pub fn is_both_ways(&self) -> bool {
        self.protocol >= PROTOCOL_BOTH_WAYS
    }

    /// Nanoseconds since the connection was established.
    pub fn now(&self) -> u64 {
        u64::try_from(self.established.elapsed().as_nanos()).unwrap_or(0)
    }

    /// Records a ping from the peer, for `answer_pings` to respond to.
    pub fn ping_came(&self, sent: u64) {
        self.pending_ping.store(sent, Ordering::Release);
        self.pinged.notify_one();
    }

    /// Records a pong, and returns the round-trip time.
    pub fn pong_came(&self, sent: u64) -> Duration {
        self.last_pong.send_replace(sent);
        Duration::from_nanos(self.now().saturating_sub(sent))
    }

    async fn write(&self, buffer: &mut BytesMut) -> io::Result<()> {
        let mut writer = self.writer.lock().await;
        writer.write_all_buf(buffer).await?;
        writer.flush().await
    }

    /// Answers pings until the connection breaks.
    pub async fn respond_to_pings(&self) -> io::Error {
        let mut buffer = BytesMut::with_capacity(16);
        loop {
            self.pinged.notified().await;
            let sent = self.pending_ping.load(Ordering::Acquire);
            if self.is_both_ways() {
                put(&mut buffer, &Frame::Pong { sent });
            } else {
                buffer.put_u64(sent);
            }
            if let Err(error) = self.write(&mut buffer).await {
                return error;
            }
        }
    }

    /// Appends a frame, preceded by its client timeouts if the peer supports them.
    fn put(&self, buffer: &mut BytesMut, queued: &Queued) {
        match queued.frame {
            Frame::Trace { .. } if self.protocol < PROTOCOL_TRACE => return,
            Frame::Health(_) if self.protocol < PROTOCOL_HEALTH => return,
            _ => {}
        }
        if let Some(for_ms) = queued.timeouts_ms().filter(|_| self.is_both_ways()) {
            put(buffer, &Frame::Patience { sent: self.now(), for_ms });
        }
        put(buffer, &queued.frame);
    }

    /// Sends the peer's queued frames whenever this connection is the active one. Returns when the peer has been
    /// dropped and the queue is empty.
    ///
    /// # Errors
    /// The connection broke.
    pub async fn send(&self, lane: &Lane, peers: &Peers) -> io::Result<()> {
        let (id, links) = (lane.id(), peers.links());
        let mut buffer = BytesMut::with_capacity(64 << 10);
        // The configuration index at which this member last announced its URLs to the peer.
        let mut announced = None;
        let mut slice = Slice::default();
        let mut ping = tokio::time::interval(PING_INTERVAL);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let Some(mut frames) = lane.turn().await else { return Ok(()) };
            let turn_ends = lane.turn_ends();
            tokio::pin!(turn_ends);
            loop {
                let (mut messages, mut appends) = (1, Appends::default());
                tokio::select! {
                    () = &mut turn_ends => break,
                    frame = frames.recv() => {
                        let Some(queued) = frame else { return Ok(()) };
                        self.put(&mut buffer, &queued);
                        appends += queued.frame.appends();
                        while buffer.len() < WRITE_BYTES_MAX {
                            let Ok(queued) = frames.try_recv() else { break };
                            self.put(&mut buffer, &queued);
                            messages += 1;
                            appends += queued.frame.appends();
                        }
                    }
                    _ = ping.tick() => {
                        put(&mut buffer, &Frame::Ping { sent: self.now() });
                        if self.protocol >= PROTOCOL_REACHABLE {
                            announced = put_reachable(&mut buffer, peers, announced);
                        }
                    }
                }
                let bytes = buffer.len();
                self.write(&mut buffer).await?;
                links.update_known(id, |link| {
                    link.sent_bytes += bytes as u64;
                    link.sent_messages += messages;
                    link.sent_appends += appends;
                });
                slice.spend(bytes).await;
            }
            self.settle().await?;
        }
    }

    /// Waits until the peer has handled everything that was written, for at most `SETTLE_MAX`.
    async fn settle(&self) -> io::Result<()> {
        let (mut last_pong, sent) = (self.last_pong.subscribe(), self.now());
        let mut buffer = BytesMut::with_capacity(16);
        put(&mut buffer, &Frame::Ping { sent });
        self.write(&mut buffer).await?;
        let _ = tokio::time::timeout(SETTLE_MAX, last_pong.wait_for(|last_pong| *last_pong >= sent)).await;
        Ok(())
    }

    /// Shuts down the write side, and waits for the reader to see EOF. Closing with unread data would reset the
    /// connection and discard what the peer has not read yet.
    ///
    /// # Errors
    /// The connection broke.
    pub async fn hang_up(&self) -> io::Result<()> {
        // The lock is kept, because the response to a late ping would fail and close the connection.
        let mut writer = self.writer.lock().await;
        writer.shutdown().await?;
        pending().await
    }
}

/// Announces this member's URLs, unless they were already `announced` for this configuration. Returns the configuration
/// index of the latest announcement.
fn put_reachable(buffer: &mut BytesMut, peers: &Peers, announced: Option<Index>) -> Option<Index> {
    let local = peers.local();
    let Some(word) = PeerAnnouncement::new(local.member_id, &local.membership.load(), announced) else {
        return announced;
    };
    let index = word.index;
    put(buffer, &Frame::Reachable(word));
    Some(index)
}

fn put(buffer: &mut BytesMut, frame: &Frame) {
    let at = buffer.len();
    buffer.put_u32(0);
    frame.encode(buffer);
    let length = u32::try_from(buffer.len() - at - 4).expect("frames are bounded far below 4 GiB");
    buffer[at..at + 4].copy_from_slice(&length.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_yields_after_many_small_frames_or_a_few_large_ones() {
        for (bytes, expected) in [(1 << 20, 2), (20, 2_048)] {
            let (mut slice, mut frames) = (Slice::default(), 1);
            while futures::poll!(std::pin::pin!(slice.spend(bytes))).is_ready() {
                frames += 1;
            }
            assert_eq!(frames, expected);
        }
    }
}
