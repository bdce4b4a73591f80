//! Fetches old entries for followers. Only the very end of the log is sent from memory. Older entries are read by
//! another thread (`Effect::ReadLog`), so that ticks, proposals and other followers never wait for the read.
//!
//! Raft asks for entries while it builds a message. If they are not in memory, they are requested once and raft sends
//! nothing. When they arrive, they are sent to every follower that needs them next.

use std::collections::BTreeMap;

use raft::{StateRole, StorageError};

use super::store::LogReadError;
use super::{Raft, Replica, Role, Window};
use crate::log::{Entry, Index, MemberId, Term};

/// Maximum number of pending ranges. A follower needs one at a time, and possibly another after a lost connection.
pub const LOG_READS_MAX: usize = 16;
/// Maximum bytes per range; less than the message limit, because leader and follower block other work while they
/// process a range.
const PIECE_BYTES_MAX: u64 = 128 << 10;
/// Maximum appends in flight to a follower that is far behind. The queue to each peer is bounded; appends that do not
/// fit are dropped and would have to be read again.
const MESSAGES_IN_FLIGHT_BEHIND: usize = 128;

/// A range of the log that a leader needs for a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRange {
    /// The leader's term at the time of the request. In another term the entries may have been replaced.
    pub term: Term,
    pub low: Index,
    /// Exclusive.
    pub high: Index,
    /// Same as in `LogReader::entries`.
    pub bytes_max: u64,
}

/// The requested ranges, by their first index.
#[derive(Debug, Default)]
pub(super) struct Fetches {
    pieces: BTreeMap<Index, Piece>,
}

#[derive(Debug)]
enum Piece {
    /// Not requested from the log yet.
    Wanted {
        high: Index,
        bytes_max: u64,
    },
    Asked,
    Read(Vec<Entry>),
    /// The log cannot return these entries. Most storage errors would make raft stop the member, but `Compacted` makes
    /// it send a snapshot, which contains the entries whatever is wrong with the log.
    Lost,
}

impl Fetches {
    /// The entries `low..high`, if they have been read.
    ///
    /// # Errors
    /// They are not read yet, or the log has lost them.
    pub fn get(&mut self, low: Index, high: Index, bytes_max: u64) -> Result<Vec<Entry>, StorageError> {
        match self.pieces.get(&low) {
            Some(Piece::Read(entries)) => Ok(entries.iter().take_while(|entry| entry.index < high).cloned().collect()),
            Some(Piece::Lost) => Err(StorageError::Compacted),
            Some(Piece::Wanted { .. } | Piece::Asked) => Err(StorageError::LogTemporarilyUnavailable),
            None => {
                // At the limit, raft asks again when it next hears from the follower.
                if self.pieces.len() < LOG_READS_MAX {
                    self.pieces.insert(low, Piece::Wanted { high, bytes_max: bytes_max.min(PIECE_BYTES_MAX) });
                }
                Err(StorageError::LogTemporarilyUnavailable)
            }
        }
    }

    fn take_wanted(&mut self, term: Term) -> Vec<LogRange> {
        let mut taken = Vec::new();
        for (low, piece) in &mut self.pieces {
            if let Piece::Wanted { high, bytes_max } = *piece {
                taken.push(LogRange { term, low: *low, high, bytes_max });
                *piece = Piece::Asked;
            }
        }
        taken
    }
}

impl Replica {
    /// Takes the ranges to read from the log. Each must be completed by exactly one call of `log_read`.
    pub fn take_wanted_log_reads(&mut self) -> Vec<LogRange> {
        let term = self.term();
        self.node.mut_store().fetches_mut().take_wanted(term)
    }

    /// Sends entries that were read to the followers. After an error raft sends a snapshot instead.
    pub fn log_read(&mut self, range: LogRange, read: Result<Vec<Entry>, LogReadError>) {
        let LogRange { term, low, .. } = range;
        // Within one term a leader only appends. In another term the entries may have been replaced while they were read.
        if self.role() == Role::Leader && self.term() == term {
            self.node.mut_store().fetches_mut().pieces.insert(low, read.map_or(Piece::Lost, Piece::Read));
            let this = self.id();
            let continues = |(id, progress): &(&u64, &raft::Progress)| **id != this && progress.next_idx == low;
            let followers: Vec<MemberId> = self.node.raft.prs().iter().filter(continues).map(|(id, _)| *id).collect();
            let messages = self.window.messages_behind();
            for id in followers {
                self.node.raft.adjust_max_inflight_msgs(id, messages);
                self.node.raft.send_append(id);
                // Request the next range while this one is being sent.
                self.node.raft.send_append(id);
            }
        }
        self.node.mut_store().fetches_mut().pieces.remove(&low);
    }
}

impl Window {
    fn messages_behind(&self) -> usize {
        self.messages_max.min(MESSAGES_IN_FLIGHT_BEHIND)
    }

    /// Limits the messages in flight to followers that are far behind, and lifts the limit for those that have caught up.
    pub(super) fn adjust(&self, raft: &mut Raft) {
        if raft.state != StateRole::Leader {
            return;
        }
        let (this, store) = (raft.id, &raft.raft_log.store);
        let (behind, usual) = (self.messages_behind(), self.messages_max);
        let others = raft.prs().iter().filter(|(id, _)| **id != this);
        let windows: Vec<(MemberId, usize)> = others
            .map(|(id, progress)| match progress.matched + 1 < store.sent_at_once_from() {
                true => (*id, behind),
                false => (*id, usual),
            })
            .collect();
        for (id, messages) in windows {
            raft.adjust_max_inflight_msgs(id, messages);
        }
    }
}
