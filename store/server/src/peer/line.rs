//! One connection on which frames travel: in both directions when both members speak protocol 4, else only from the one that opened it,
//! and back come the times of its pings.
//!
//! Reading never waits for writing. If it did, two members that both send much would wait for each other.

use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use quorate_core::log::Index;
use quorate_core::membership::Word;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::MissedTickBehavior;

use super::handshake::{PROTOCOL_BOTH_WAYS, PROTOCOL_REACHABLE};
use super::queue::Queued;
use super::route::Lane;
use super::{Frame, Peers, Stream};

/// How often the round trip is measured.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Frames are gathered into one write up to this many bytes.
const WRITE_BYTES_MAX: usize = 1 << 20;
/// So long the connection that takes over waits for the peer to have taken what the one before brought. A peer that is slower may take
/// forwarded proposals in another order, and drops those that come late: their clients time out, as when a connection breaks.
const SETTLE_MAX: Duration = Duration::from_secs(1);

/// A connection lets the others on its thread run when it has read or written so much. That is two of its largest writes, for which a
/// heartbeat may have to wait.
const SLICE_BYTES: usize = 2 << 20;
/// What a frame or a write counts for at least: many small ones take long, too.
const SPENT_BYTES_MIN: usize = 1 << 10;

/// Counts what a connection has read or written, so that it does not keep the thread.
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

/// What the reader of a connection and its writers share.
pub(super) struct Line {
    writer: Mutex<WriteHalf<Stream>>,
    /// The highest that both sides speak.
    protocol: u16,
    began: Instant,
    /// The peer's newest ping, to be answered when `pinged` says so.
    owed: AtomicU64,
    pinged: Notify,
    /// The newest ping that the peer has answered.
    answered: watch::Sender<u64>,
}

impl Line {
    pub fn new(writer: WriteHalf<Stream>, protocol: u16) -> Line {
        Line {
            writer: Mutex::new(writer),
            protocol,
            began: Instant::now(),
            owed: AtomicU64::new(0),
            pinged: Notify::new(),
            answered: watch::Sender::new(0),
        }
    }

    pub fn is_both_ways(&self) -> bool {
        self.protocol >= PROTOCOL_BOTH_WAYS
    }

    /// Nanoseconds since the connection stands.
    pub fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(0)
    }

    /// The peer pinged: `answer_pings` answers.
    pub fn ping_came(&self, sent: u64) {
        self.owed.store(sent, Ordering::Release);
        self.pinged.notify_one();
    }

    /// The peer answered a ping; returns how long that took.
    pub fn pong_came(&self, sent: u64) -> Duration {
        self.answered.send_replace(sent);
        Duration::from_nanos(self.now().saturating_sub(sent))
    }

    async fn write(&self, buffer: &mut BytesMut) -> io::Result<()> {
        let mut writer = self.writer.lock().await;
        writer.write_all_buf(buffer).await?;
        writer.flush().await
    }

    /// Answers pings until the connection breaks.
    pub async fn answer_pings(&self) -> io::Error {
        let mut buffer = BytesMut::with_capacity(16);
        loop {
            self.pinged.notified().await;
            let sent = self.owed.load(Ordering::Acquire);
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

    /// A frame, and before it for how long it is waited for, if the peer understands that.
    fn put(&self, buffer: &mut BytesMut, queued: &Queued) {
        if let Some(for_ms) = queued.patience().filter(|_| self.is_both_ways()) {
            put(buffer, &Frame::Patience { sent: self.now(), for_ms });
        }
        put(buffer, &queued.frame);
    }

    /// Sends what waits for the peer whenever it is this connection's turn; returns when the peer is reached no more and all is written.
    ///
    /// # Errors
    /// The connection broke.
    pub async fn send(&self, lane: &Lane, peers: &Peers) -> io::Result<()> {
        let (id, links) = (lane.id(), peers.links());
        let mut buffer = BytesMut::with_capacity(64 << 10);
        // Index of the configuration by which the peer was told where this member is reached.
        let mut told = None;
        let mut slice = Slice::default();
        let mut ping = tokio::time::interval(PING_INTERVAL);
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let Some(mut frames) = lane.turn().await else { return Ok(()) };
            let turn_ends = lane.turn_ends();
            tokio::pin!(turn_ends);
            loop {
                tokio::select! {
                    () = &mut turn_ends => break,
                    frame = frames.recv() => {
                        let Some(queued) = frame else { return Ok(()) };
                        self.put(&mut buffer, &queued);
                        while buffer.len() < WRITE_BYTES_MAX {
                            let Ok(queued) = frames.try_recv() else { break };
                            self.put(&mut buffer, &queued);
                        }
                    }
                    _ = ping.tick() => {
                        put(&mut buffer, &Frame::Ping { sent: self.now() });
                        if self.protocol >= PROTOCOL_REACHABLE {
                            told = put_reachable(&mut buffer, peers, told);
                        }
                    }
                }
                let bytes = buffer.len();
                self.write(&mut buffer).await?;
                links.update_known(id, |link| link.sent_bytes += bytes as u64);
                slice.spend(bytes).await;
            }
            self.settle().await?;
        }
    }

    /// Waits until the peer has taken everything that was written, or `SETTLE_MAX`.
    async fn settle(&self) -> io::Result<()> {
        let (mut answered, sent) = (self.answered.subscribe(), self.now());
        let mut buffer = BytesMut::with_capacity(16);
        put(&mut buffer, &Frame::Ping { sent });
        self.write(&mut buffer).await?;
        let _ = tokio::time::timeout(SETTLE_MAX, answered.wait_for(|answered| *answered >= sent)).await;
        Ok(())
    }

    /// Says that nothing more comes, and waits for the reader to see the other side's end: closing with something unread would reset the
    /// connection, and take with it what the peer has not read.
    ///
    /// # Errors
    /// The connection broke.
    pub async fn hang_up(&self) -> io::Result<()> {
        self.writer.lock().await.shutdown().await?;
        pending().await
    }
}

/// Says where this member is reached, unless it was `told` by this configuration. Returns the index of the configuration that the peer
/// knows it by now.
fn put_reachable(buffer: &mut BytesMut, peers: &Peers, told: Option<Index>) -> Option<Index> {
    let local = peers.local();
    let Some(word) = Word::new(local.member_id, &local.membership.load(), told) else { return told };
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
    async fn a_connection_lets_others_run_after_many_small_frames_as_after_few_large_ones() {
        for (bytes, expected) in [(1 << 20, 2), (20, 2_048)] {
            let (mut slice, mut frames) = (Slice::default(), 1);
            while futures::poll!(std::pin::pin!(slice.spend(bytes))).is_ready() {
                frames += 1;
            }
            assert_eq!(frames, expected);
        }
    }
}
