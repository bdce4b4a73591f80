//! Detects that this member's log lacks entries that it has acknowledged. There are two causes. The disk may have
//! corrupted the last synced group of the log; if nothing was written after it, that looks like a torn write
//! (`wal_format`). Or an old copy of the data directory was restored. The member cannot detect this alone, but a leader
//! that received the acknowledgement reports a commit index beyond the end of this log.
//!
//! Raft 0.7 would then panic. With an old copy that has different entries at these indexes, it would even treat those
//! as committed. This module stops the member instead, which then recovers (`log_recovery.rs`) or exits.
//! Before that, the member may have voted for a
//! candidate that also lacks these entries; only the other members' disks protect them (`docs/correctness.md`).
//!
//! If a majority lacks the entries because it was rolled back to old copies, it elects a leader that has different
//! entries at those indexes. On a member that still has them, raft 0.7 checks no entry below the commit index and
//! acknowledges everything up to there. The leader would count that acknowledgement, and clients would read data here
//! that no other member has. Such a member therefore exits too, with instructions for using its data.
//!
//! It detects this in two ways. It compares the terms of the entries that the leader sends. It also includes its commit
//! index in every response: if that is beyond the end of the leader's log, the leader ignores the response and reports
//! this in the next heartbeat. Older versions ignore that report.

use std::collections::BTreeMap;

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::{Raft, Replica};
use crate::log::{Index, MemberId, Term};
use crate::wal_format::REBUILD;

/// A loss of acknowledged entries, which is fatal to this member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// This member lacks entries.
    #[error(
        "the log retains acknowledged entries up to {last} at most, but leader {leader:x} has this member's \
         acknowledgement of entry {acknowledged}: the disk lost synced data, an old copy of the data directory \
         was restored, or another process runs on a copy of it. Stop that process if there is one; otherwise \
         {REBUILD}"
    )]
    Own {
        leader: MemberId,
        /// The last entry that this member has acknowledged to the leader, and that is committed.
        acknowledged: Index,
        last: Index,
    },
    /// The leader lacks entries that this member knows to be committed.
    #[error(
        "leader {leader:x} lacks entry {index} (term {term} or earlier), which this member knows to be \
         committed: a majority of the members lost acknowledged entries, or was rolled back to old copies of \
         their data directories. This member has all entries up to {committed}, so keep a copy of its data \
         directory. To continue with its data, stop the others and start it with --force-new-cluster; to continue \
         with theirs, {REBUILD}"
    )]
    Others {
        leader: MemberId,
        /// A committed entry that is missing or different in the leader's log.
        index: Index,
        /// Its term in this log. If it was truncated, the term of a later entry, which is the same or higher.
        term: Term,
        committed: Index,
    },
}

/// What a leader and its followers have reported about their logs in one term.
#[derive(Debug, Default)]
pub(super) struct LogReports {
    term: Term,
    /// The highest index that this member has acknowledged to the leader, according to the leader's heartbeats.
    acknowledged: Index,
    /// Followers whose commit index is beyond this leader's log, each with this log's last index at the time of the
    /// report.
    ahead: BTreeMap<MemberId, Index>,
    /// The previous process's commit hint, in every term.
    hinted_commit: Index,
}

impl Replica {
    pub(crate) fn set_hinted_commit(&mut self, index: Index) {
        self.log_reports.hinted_commit = index;
    }
}

impl LogReports {
    /// Checks whether a message proves a loss. A heartbeat never carries a commit index beyond what this member has
    /// acknowledged to its leader, and no leader of this or a later term can have made this member drop or replace such
    /// an entry.
    pub(super) fn loss(&mut self, raft: &Raft, message: &Message) -> Option<Loss> {
        if message.term < raft.term {
            return None;
        }
        let forgotten = forgotten(raft, message, raft.raft_log.committed.max(self.hinted_commit));
        if forgotten.is_some() {
            return forgotten;
        }
        if self.term != message.term {
            *self = LogReports { term: message.term, hinted_commit: self.hinted_commit, ..LogReports::default() };
        }
        let last = match message.get_msg_type() {
            MessageType::MsgHeartbeat => {
                self.acknowledged = self.acknowledged.max(message.commit);
                raft.raft_log.last_index()
            }
            MessageType::MsgAppend if differs_at(raft, message.index, message.log_term) => message.index - 1,
            _ => return None,
        };
        let acknowledged = self.acknowledged;
        (acknowledged > last).then_some(Loss::Own { leader: message.from, acknowledged, last })
    }

    /// Whether a follower's response reports a commit index beyond the end of this leader's log. That proves a loss,
    /// because an elected leader has all previously committed entries, and its log never shrinks while it leads. Such a
    /// response must not reach raft, which would count the follower for entries that it never receives.
    pub(super) fn is_ahead(&mut self, raft: &Raft, message: &Message) -> bool {
        let kind = message.get_msg_type();
        let responses = matches!(kind, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse);
        if !responses || raft.state != StateRole::Leader || message.term != raft.term {
            return false;
        }
        let has = if message.reject { message.commit } else { message.commit.max(message.index) };
        let last = raft.raft_log.last_index();
        if has > last && raft.prs().get(message.from).is_some() {
            self.ahead.insert(message.from, last);
        }
        has > last
    }

    /// Reports the end of this log to such followers in the next heartbeat, in a field that raft uses only in other
    /// messages. The field is never set in a cluster without a loss.
    pub(super) fn report_ahead(&mut self, raft: &Raft, messages: &mut [Message]) {
        if self.ahead.is_empty() || self.term != raft.term {
            return;
        }
        for message in messages.iter_mut().filter(|message| message.get_msg_type() == MessageType::MsgHeartbeat) {
            if let Some(last) = self.ahead.remove(&message.to) {
                (message.reject, message.reject_hint) = (true, last);
            }
        }
    }
}

/// Checks whether the leader lacks an entry that is committed here, which is possible only if members lost entries.
/// Logs that agree on one entry agree on all earlier ones, so only the last entry that may be committed here is
/// compared.
fn forgotten(raft: &Raft, message: &Message, committed: Index) -> Option<Loss> {
    // The term is that of the leader's entry; `None` if it has none there.
    let (index, theirs) = match message.get_msg_type() {
        MessageType::MsgAppend if message.index <= committed => {
            let index = committed.min(message.index + message.entries.len() as u64);
            match usize::try_from(index - message.index).ok()? {
                0 => (index, Some(message.log_term)),
                behind => (index, Some(message.entries[behind - 1].term)),
            }
        }
        MessageType::MsgSnapshot if message.get_snapshot().get_metadata().index <= committed => {
            let snapshot = message.get_snapshot().get_metadata();
            (snapshot.index, Some(snapshot.term))
        }
        // See `report_ahead`. This member may itself have been rolled back to an old copy since its report.
        MessageType::MsgHeartbeat if message.reject && message.reject_hint < committed => {
            (message.reject_hint + 1, None)
        }
        _ => return None,
    };
    let (known, term) = known_from(raft, index)?;
    // Terms never decrease within a log, so an entry that was truncated here had no higher term than the next known
    // one. 0 means that the leader no longer knows the term.
    let differs = |theirs: Term| theirs > term || (known == index && theirs != term && theirs > 0);
    theirs.is_none_or(differs).then_some(Loss::Others { leader: message.from, index, term, committed })
}

/// The first committed entry from `index` onwards whose term is known, with that term. The term of the last
/// truncated entry is retained. Raft learns of a truncation slightly later and cannot read the deleted terms until
/// then; in that case this is the last committed entry.
fn known_from(raft: &Raft, index: Index) -> Option<(Index, Term)> {
    let cut = raft.raft_log.first_index() - 1;
    let known = |at: Index| term_at(raft, at).filter(|term| *term > 0).map(|term| (at, term));
    known(index.max(cut)).or_else(|| known(raft.raft_log.committed.max(index)))
}

/// Whether the log has an entry of another term at this index. Committed entries are not checked, because they may
/// already be truncated.
fn differs_at(raft: &Raft, index: Index, term: Term) -> bool {
    index > raft.raft_log.committed
        && index <= raft.raft_log.last_index()
        && term_at(raft, index).is_some_and(|own| own != term)
}

fn term_at(raft: &Raft, index: Index) -> Option<Term> {
    raft.raft_log.term(index).ok()
}

/// Ignores a heartbeat's commit index until the last entry of this log has the leader's term, which proves that
/// both logs agree. The leader relies on acknowledgements that an old copy of the log would not contain. Every
/// leader starts its term with a new entry, whose append carries the same commit index.
pub(super) fn distrust(raft: &Raft, message: &mut Message) {
    let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
    if is_heartbeat && term_at(raft, raft.raft_log.last_index()) != Some(message.term) {
        message.commit = message.commit.min(raft.raft_log.committed);
    }
}
