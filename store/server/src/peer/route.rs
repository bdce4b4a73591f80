//! Selects the connection that sends a peer's queued frames. There may be two, one opened by each side. Only one is
//! used at a time (`core/membership/reach.rs` decides which), because forwarded proposals must arrive in order.

use std::sync::Arc;
use std::time::Instant;

use quorate_core::log::MemberId;
use quorate_core::membership::{Path, PeerConnections};
use quorate_core::node::Event;
use tokio::sync::{Mutex, MutexGuard, mpsc, watch};

use super::queue::Queued;
use super::{Frame, Links, Local};
use crate::peer::inbox::Input;

pub(super) struct Route {
    id: MemberId,
    local: Arc<Local>,
    links: Arc<Links>,
    /// Locked by the active connection.
    frames: Mutex<mpsc::Receiver<Queued>>,
    connections: watch::Sender<Connections>,
}

/// The open connections to a peer, each identified by a number.
#[derive(Debug, Default)]
struct Connections {
    last: u64,
    dialled: Option<u64>,
    /// Newest last. A peer that reconnects has lost its previous connection.
    accepted: Vec<u64>,
    /// The peer has been dropped: queued frames are still written, but nothing is reported.
    left: bool,
}

impl Connections {
    fn path(&self) -> Option<Path> {
        PeerConnections { dialled: self.dialled.is_some(), accepted: !self.accepted.is_empty() }.path()
    }

    fn in_use(&self) -> Option<u64> {
        match self.path()? {
            Path::Dialled => self.dialled,
            Path::Accepted => self.accepted.last().copied(),
        }
    }
}

impl Route {
    pub fn new(id: MemberId, local: Arc<Local>, links: Arc<Links>, frames: mpsc::Receiver<Queued>) -> Route {
        Route { id, local, links, frames: Mutex::new(frames), connections: watch::Sender::default() }
    }

    /// Registers an open connection until the returned `Lane` is dropped.
    pub fn open(self: &Arc<Self>, path: Path) -> Lane {
        let mut number = 0;
        self.connections.send_modify(|connections| {
            if connections.in_use().is_none() {
                self.links.update_known(self.id, |link| link.connected_since = Some(Instant::now()));
            }
            connections.last += 1;
            number = connections.last;
            match path {
                Path::Dialled => connections.dialled = Some(number),
                Path::Accepted => connections.accepted.push(number),
            }
        });
        Lane { route: self.clone(), number }
    }

    /// Which side opened the active connection, if there is one.
    pub fn path(&self) -> Option<Path> {
        self.connections.borrow().path()
    }

    /// Waits until no connection is open.
    pub async fn disconnected(&self) {
        // The sender lives as long as `self`.
        let _ = self.connections.subscribe().wait_for(|connections| connections.path().is_none()).await;
    }

    pub fn leave(&self) {
        self.connections.send_modify(|connections| connections.left = true);
    }

    pub fn has_left(&self) -> bool {
        self.connections.borrow().left
    }

    /// Waits until the peer has been dropped.
    pub async fn left(&self) {
        // The sender lives as long as `self`.
        let _ = self.connections.subscribe().wait_for(|connections| connections.left).await;
    }

    /// Discards the frames that were queued while there was no connection. They are stale, and raft retransmits.
    /// Forwarded proposals were not sent, so they are returned.
    pub fn drop_waiting(&self) {
        // If the queue is locked, a connection is active.
        let Ok(mut frames) = self.frames.try_lock() else { return };
        if self.path().is_some() {
            return;
        }
        let (id, inbox) = (self.id, &self.local.inbox);
        let (mut raft, mut dropped) = (false, 0);
        while let Ok(queued) = frames.try_recv() {
            dropped += 1;
            match queued.frame {
                Frame::Forward { proposals, .. } => {
                    inbox.push(Input::Event(Event::Refused { proposals }));
                }
                Frame::Raft(message) => {
                    raft = true;
                    if message.snapshot().is_some() {
                        inbox.push(Input::Event(Event::SnapshotSent { id, installed: false }));
                    }
                }
                _ => {}
            }
        }
        if dropped > 0 {
            self.local.metrics.peers.not_sent(id, dropped);
        }
        if raft {
            inbox.push(Input::Event(Event::Unreachable { id }));
        }
    }
}

/// One connection of a route.
pub(super) struct Lane {
    route: Arc<Route>,
    number: u64,
}

impl Lane {
    pub fn id(&self) -> MemberId {
        self.route.id
    }

    fn is_in_use(&self) -> bool {
        self.route.connections.borrow().in_use() == Some(self.number)
    }

    /// Waits until this connection is the active one and the previous one has released the queue. Returns `None` if the
    /// peer has been dropped and another connection drains the queue.
    pub async fn turn(&self) -> Option<MutexGuard<'_, mpsc::Receiver<Queued>>> {
        loop {
            let mut connections = self.route.connections.subscribe();
            // The sender lives as long as `self`.
            let _ =
                connections.wait_for(|connections| connections.left || connections.in_use() == Some(self.number)).await;
            if self.is_in_use() {
                let frames = self.route.frames.lock().await;
                if self.is_in_use() {
                    return Some(frames);
                }
            } else if self.route.has_left() {
                return None;
            }
        }
    }

    /// Waits until another connection becomes the active one.
    pub async fn turn_ends(&self) {
        let _ =
            self.route.connections.subscribe().wait_for(|connections| connections.in_use() != Some(self.number)).await;
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        let Route { id, local, links, connections, .. } = &*self.route;
        let (mut was_in_use, mut left) = (false, false);
        connections.send_modify(|connections| {
            (was_in_use, left) = (connections.in_use() == Some(self.number), connections.left);
            connections.dialled = connections.dialled.filter(|number| *number != self.number);
            connections.accepted.retain(|number| *number != self.number);
            // The link entry of a dropped peer may already belong to a new route.
            if connections.in_use().is_none() && !left {
                links.update_known(*id, |link| link.connected_since = None);
                local.metrics.peers.disconnected(local.member_id, *id);
            }
        });
        if was_in_use && !left {
            // Frames in flight may have been lost.
            local.inbox.push(Input::Event(Event::Unreachable { id: *id }));
        }
    }
}
