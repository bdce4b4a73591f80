//! Makes entries, terms and votes durable in raft's order, and holds back the messages that must wait for that.
//!
//! A snapshot is durable as soon as its marker is in the log. From then on this member acknowledges it and accepts the
//! entries after it. The database is replaced later; until then no entry is applied.

use std::collections::VecDeque;

use super::{Effect, Node};
use crate::log::Index;
use crate::replica::{DatabaseState, Message, Persist};

/// What must be withheld from peers until a `Persist` is durable, in addition to the messages that acknowledge it.
/// Stricter variants sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Withheld {
    /// All messages, because the `Persist` contains a new term.
    Everything,
    /// The commit of entries from this index onwards, because they include a membership change or a snapshot that may
    /// contain one.
    CommitFrom(Index),
}

/// One `Persist` that is not durable yet. Invariant: numbers increase from front to back.
#[derive(Debug)]
struct Waiting {
    number: u64,
    durable: bool,
    /// The tick at which it was issued.
    since: u64,
    /// The size of its entries.
    bytes: usize,
    last_index: Option<Index>,
    withheld: Option<Withheld>,
    change_committed: bool,
    messages: Vec<Message>,
}

#[derive(Debug, Default)]
pub(super) struct Order {
    waiting: VecDeque<Waiting>,
    /// Snapshots that have not replaced the database yet, by the number of their `Persist`, oldest first.
    installing: VecDeque<(u64, Index)>,
    /// The tick at which the log last completed a sync.
    progress: u64,
}

impl Order {
    /// The number of persists that are issued but not yet durable.
    pub fn outstanding(&self) -> usize {
        self.waiting.iter().filter(|waiting| !waiting.durable).count()
    }

    /// The same, without those whose entries are committed up to this index, because other members have synced them.
    pub fn outstanding_above(&self, commit: Index) -> usize {
        let is_needed = |waiting: &&Waiting| !waiting.durable && waiting.last_index.is_none_or(|last| last > commit);
        self.waiting.iter().filter(is_needed).count()
    }

    /// Bytes of the outstanding entries.
    pub fn outstanding_bytes(&self) -> usize {
        self.waiting.iter().filter(|waiting| !waiting.durable).map(|waiting| waiting.bytes).sum()
    }

    pub fn disk_responded(&mut self, tick: u64) {
        self.progress = tick;
    }

    /// The tick since which the disk has been working on the oldest outstanding persist, excluding time spent on
    /// earlier ones.
    pub fn waits_since(&self) -> Option<u64> {
        let oldest = self.waiting.iter().find(|waiting| !waiting.durable);
        oldest.map(|waiting| waiting.since.max(self.progress))
    }

    /// The strictest restriction among the waiting persists.
    fn withheld(&self) -> Option<Withheld> {
        self.waiting.iter().filter_map(|waiting| waiting.withheld).min()
    }

    /// Whether the commit of a membership change is not durable yet.
    pub fn change_commits(&self) -> bool {
        self.waiting.iter().any(|waiting| waiting.change_committed)
    }
}

impl Node {
    /// Separates the messages that are sent immediately from those that wait for the disk.
    ///
    /// Raft allows a leader to send appends while its own disk is still writing, with one exception: the leader's term
    /// must be durable first. A sole voter becomes leader in the same step that raises its term, and could send appends
    /// to a learner before that term is durable. After a crash, two different entries could then have the same index
    /// and term. All messages therefore wait while a new term is being synced.
    ///
    /// The commit of a membership change is not announced before it is durable, and neither is a snapshot, which may
    /// contain one. A removed voter leaves when it learns of the commit, so the remaining voters must not lose that
    /// commit in a power failure. Heartbeats, entries and heartbeat responses are still sent, with an older commit
    /// index; otherwise a slow disk would make followers lose their leader, or the leader its majority.
    ///
    /// A follower's messages wait for all earlier persists, unless they promise nothing (`promises_nothing`). Without
    /// that exception, slow disks would cost a leader its majority and delay reads.
    pub(super) fn take_persist(&mut self, messages: Vec<Message>, persist: Persist, effects: &mut Vec<Effect>) {
        let Persist {
            number,
            hard_state,
            entries,
            snapshot,
            database,
            messages_after,
            must_sync,
            term_moved,
            change_committed,
        } = persist;
        let change_from = if snapshot.is_some() { Some(self.apply.applied() + 1) } else { change_committed };
        let withheld = if term_moved { Some(Withheld::Everything) } else { change_from.map(Withheld::CommitFrom) };
        let messages_after = match withheld.into_iter().chain(self.persists.withheld()).min() {
            None => {
                let (now, after): (Vec<_>, Vec<_>) = messages_after.into_iter().partition(Message::promises_nothing);
                effects.extend(messages.into_iter().chain(now).map(Effect::Send));
                after
            }
            Some(Withheld::CommitFrom(index)) => hide_commit(index, messages, messages_after, effects),
            Some(Withheld::Everything) => messages_after.into_iter().chain(messages).collect(),
        };
        assert!(
            self.persists.waiting.back().is_none_or(|last| last.number < number),
            "persist {number} is not the next"
        );
        self.persists.waiting.push_back(Waiting {
            number,
            // A new commit index alone needs no sync, because it is recovered through the log after a restart.
            durable: !must_sync,
            since: self.ticks,
            bytes: entries.iter().map(|entry| entry.data.len()).sum(),
            last_index: entries.last().map(|entry| entry.index),
            withheld,
            change_committed: change_committed.is_some(),
            messages: messages_after,
        });
        if must_sync {
            self.health.note_log(false, true);
        }
        if let Some(meta) = snapshot.as_ref().or(database.as_ref()) {
            self.persists.installing.push_back((number, meta.index));
            self.in_flight.hide_until(meta.term, meta.index);
            self.replica.set_installing(true);
        }
        if let Some(meta) = &snapshot {
            self.apply.go_on_behind(meta.index);
        }
        if let Some(snapshot) = database {
            self.apply.skip_to(snapshot.index);
            effects.push(Effect::ReplaceDatabase { number, hard_state, entries, snapshot });
        } else if must_sync {
            effects.push(Effect::Persist { number, hard_state, entries, snapshot });
        }
        self.release_durable(effects);
    }

    pub(super) fn persisted(&mut self, number: u64, effects: &mut Vec<Effect>) {
        self.persists.disk_responded(self.ticks);
        for waiting in self.persists.waiting.iter_mut().take_while(|waiting| waiting.number <= number) {
            waiting.durable = true;
        }
        self.health.note_log(true, self.persists.waits_since().is_some());
        self.release_durable(effects);
    }

    /// The snapshot of this `Persist` has replaced the database.
    pub(super) fn installed(&mut self, number: u64) {
        let installed = self.persists.installing.pop_front();
        let (oldest, index) = installed.expect("a snapshot must be reported exactly once");
        assert_eq!(oldest, number, "snapshots must be installed in order");
        assert!(
            self.persists.waiting.front().is_none_or(|waiting| waiting.number > number),
            "a snapshot is durable before it is installed"
        );
        self.apply.restart_at(index);
        self.flush.replaced();
        self.replica.set_halted(false);
        self.replica.set_database_state(DatabaseState::Intact);
        self.replica.set_installing(!self.persists.installing.is_empty());
        self.replica.applied(index);
    }

    /// Sends the messages whose entries are now durable, and notifies raft.
    fn release_durable(&mut self, effects: &mut Vec<Effect>) {
        while self.persists.waiting.front().is_some_and(|waiting| waiting.durable) {
            let Some(Waiting { number, withheld, messages, .. }) = self.persists.waiting.pop_front() else { break };
            effects.extend(messages.into_iter().map(Effect::Send));
            self.replica.persisted(number);
            if matches!(withheld, Some(Withheld::CommitFrom(_))) {
                self.replica.resend_commit();
            }
        }
    }
}

/// Sends the messages that are valid without the commit of entries from `index` onwards, and returns those that must
/// wait.
fn hide_commit(
    index: Index,
    messages: Vec<Message>,
    mut messages_after: Vec<Message>,
    effects: &mut Vec<Effect>,
) -> Vec<Message> {
    messages_after.retain(|message| {
        if !message.promises_nothing() {
            return true;
        }
        effects.push(Effect::Send(message.clone().without_commit_from(index)));
        // The leader may be waiting for this commit index, so the full message is also sent once it is durable.
        message.announces_commit_of(index)
    });
    for message in messages {
        if message.goes_without_commit() {
            effects.push(Effect::Send(message.without_commit_from(index)));
        } else {
            messages_after.push(message);
        }
    }
    messages_after
}
