//! Handles a full disk. The member transfers leadership and continues to serve reads. While a majority has free space
//! without this member (`others`), the cluster continues without it; otherwise this member raises the NOSPACE alarm. It
//! resumes automatically when space is freed.
//!
//! The WAL reports a full disk while it still has two preallocated segments; the database reports it when a flush or a
//! compaction fails. Both retry automatically. On a failing disk the process exits instead.

mod others;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_core::full_disk::{self, DISARM_RETRY, OwnAlarm};
use quorate_core::log::Index;
use quorate_core::node::Event;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::{Fatal, Loop};
use crate::peer::inbox::LogShortage;
use crate::state::call::Call;
use crate::state::store::DiskFull;
use crate::storage::datadir::Directory;
use crate::storage::rocksdb::{self, BackgroundError};
use crate::sys::pinned_dir::UserPath;
use crate::sys::volume::Volume;
use others::Others;

/// Time between two flushes while a WAL write is waiting for free space.
const FLUSH_AGAIN: Duration = Duration::from_secs(5);
/// Time between two flushes while the WAL still has some space. This state may last, and many small flushes cause much
/// compaction work.
const FLUSH_AHEAD: Duration = Duration::from_secs(30);
/// A full database volume stays full until it has this much free space.
const RESUME_BYTES: u64 = 1 << 20;
const BLOCKS_REPAIR: &str =
    "the self-repair of a corrupt file needs free space, so free some before you stop this member";

/// The state of a full disk. `log` and `database` say why either of them cannot grow.
#[derive(Debug, Default)]
pub(super) struct Full {
    log: Option<LogShortage>,
    database: Option<String>,
    others: Others,
    /// The effect of this state on clients and on the cluster, as last published.
    meaning: Option<DiskFull>,
    /// Committed entries are waiting for free space on this disk.
    is_stuck: bool,
    /// A task that finishes when the member has caught up after being left behind. Until then clients are still sent to
    /// other members, because they would wait in vain here.
    catching_up: Option<JoinHandle<()>>,
    /// No majority has free space, and this member still stores entries. The value last reported to the node.
    may_lead: bool,
    /// This member raised its NOSPACE alarm because of its disk, so it also disarms it. A marker file in the data
    /// directory (`mark`) preserves this across restarts.
    raised: bool,
    mark: Arc<Mark>,
    disarm_proposed: Option<Instant>,
    /// When the database was last flushed to free WAL space.
    flushed: Option<Instant>,
    /// The first commit index that this process learned from the leader.
    heard: Option<Index>,
}

/// The marker file that records that the alarm was raised for a full disk. A task writes it, so that the driver does
/// not wait for the disk.
#[derive(Debug, Default)]
struct Mark {
    /// Twice the number of changes, plus 1 while the file should exist.
    wanted: AtomicU64,
    /// The value of `wanted` at the last write attempt.
    written: AtomicU64,
    /// One task at a time writes the file. Each writes the newest wanted state, so the last one is right.
    writer: Mutex<()>,
}

impl Mark {
    fn want(self: &Arc<Mark>, marked: bool, directory: &Directory, runtime: &Handle) {
        let changes = self.wanted.load(Ordering::Acquire) / 2 + 1;
        self.wanted.store(changes * 2 + u64::from(marked), Ordering::Release);
        let (mark, directory) = (self.clone(), directory.clone());
        runtime.spawn_blocking(move || {
            let _one = mark.writer.lock().unwrap_or_else(PoisonError::into_inner);
            let wanted = mark.wanted.load(Ordering::Acquire);
            // An empty file needs no block, so it can usually be created on a full disk.
            if let Err(error) = directory.mark_full(wanted % 2 == 1) {
                tracing::warn!(%error, "cannot record why the NOSPACE alarm is raised; if this process exits now, disarm the alarm \
                    manually");
            }
            mark.written.store(wanted, Ordering::Release);
        });
    }

    fn is_written(&self) -> bool {
        self.wanted.load(Ordering::Acquire) == self.written.load(Ordering::Acquire)
    }
}

impl Full {
    /// The state after a start, from the file in the data directory.
    pub fn open(directory: &Directory) -> Full {
        Full { raised: directory.is_marked_full(), ..Full::default() }
    }

    pub fn catches_up(&self) -> bool {
        self.catching_up.is_some()
    }

    fn reason(&self) -> Option<&String> {
        self.log.as_ref().map(|log| &log.reason).or(self.database.as_ref())
    }
}

impl Loop {
    pub(super) fn log_full(&mut self, shortage: Option<LogShortage>) {
        let was_full = self.full.reason().is_some();
        self.full.log = shortage;
        self.disk_changed(was_full);
        self.evaluate_disk();
    }

    /// Called at every tick. Checks the database, asks the other voters whether they have free space, and raises or
    /// disarms the alarm.
    pub(super) fn watch_disk(&mut self) -> Result<(), Fatal> {
        let was_full = self.full.reason().is_some();
        self.full.database = self.database_shortage()?;
        self.disk_changed(was_full);
        self.driver.log.yield_space(self.full.database.is_some());
        self.flush_for_log();
        if self.driver.troubles.needs_flush() {
            self.events.push(Event::Flush);
        }
        let needs_alarm = self.needs_alarm();
        self.evaluate_disk();
        let may_lead = full_disk::may_lead(self.full.may_lead, self.full.is_stuck, needs_alarm);
        if std::mem::replace(&mut self.full.may_lead, may_lead) != may_lead {
            self.events.push(Event::MayLead { may_lead });
        }
        if self.full.catching_up.take_if(|task| task.is_finished()).is_some() {
            tracing::info!("this member has caught up with the others and serves all requests again");
            self.changes += 1;
        }
        match needs_alarm {
            Some(true) => {
                self.claim_alarm(true);
                if self.full.mark.is_written() && self.own_alarm().should_raise() {
                    self.store.health().raise_no_space();
                }
            }
            Some(false) if self.full.raised => self.disarm_alarm(),
            Some(false) | None => {}
        }
        Ok(())
    }

    /// Why the database cannot grow; `None` while it can.
    fn database_shortage(&self) -> Result<Option<String>, Fatal> {
        match self.driver.troubles.current() {
            // RocksDB does not retry the compaction of a defragmentation, so its silence proves no free space.
            None => Ok(self.full.database.clone().filter(|_| {
                matches!(
                    Volume::of(self.store.backend().path()),
                    Ok(Volume { size_bytes: 1.., free_bytes: ..RESUME_BYTES })
                )
            })),
            Some(BackgroundError::Full(reason)) => Ok(Some(format!("the database cannot write: {reason}"))),
            // The repair replaces this database. Until then the member serves no data and compacts nothing.
            Some(BackgroundError::Corrupt(reason)) => {
                self.store.health().report_corruption(&reason);
                Ok(None)
            }
            Some(BackgroundError::Failed(reason)) => {
                let remedy = rocksdb::remedy(&reason);
                // RocksDB does not name the file when the sync of a directory fails.
                let database = self.store.backend();
                let path = database.path().user_path();
                Err(Fatal::Told(format!("the database in {path} cannot write: {reason}; {remedy}")))
            }
        }
    }

    /// Whether the disk is full and no majority has free space without this member. Queries the other voters; `None`
    /// until the result is known.
    fn needs_alarm(&mut self) -> Option<bool> {
        if self.full.reason().is_none() {
            return Some(false);
        }
        if !full_disk::may_poll(&self.driver.node.status()) {
            self.full.others = Others::default();
            return None;
        }
        // Only after this member's own state is published: when two disks are full at the same time, at least one of the members must learn of
        // the other.
        if self.store.status_ref().disk_full.is_some() {
            self.full.others.ask(self.store.clone());
        }
        self.others_continue().map(|go_on| !go_on)
    }

    /// Flushes the database when the WAL lacks space. Only flushed entries can be deleted from the WAL, and the next
    /// regular flush may be minutes away.
    fn flush_for_log(&mut self) {
        let Some(log) = &self.full.log else { return };
        let pause = if log.is_held { FLUSH_AGAIN } else { FLUSH_AHEAD };
        let is_due = self.full.flushed.is_none_or(|at| at.elapsed() >= pause);
        if is_due && (log.is_held || self.others_continue().is_some()) {
            self.full.flushed = Some(Instant::now());
            self.events.push(Event::Flush);
        }
    }

    /// Whether a majority can store writes without this member. `None` until the other voters have responded.
    fn others_continue(&self) -> Option<bool> {
        let store = &self.store;
        let (membership, this) = (store.membership(), store.identity().member_id);
        // etcd cannot be asked, but it exits on a full disk.
        if store.peers().is_mixed() {
            let others = membership.voter_ids().filter(|id| *id != this).count();
            return Some(others == membership.voters() || others > membership.voters() / 2);
        }
        self.full.others.go_on(&membership, this)
    }

    fn own_alarm(&self) -> OwnAlarm {
        let store = &self.store;
        // Read first, so that an alarm that is applied concurrently shows in at least one of the two.
        let is_in_flight = store.health().is_no_space_pending();
        let is_applied = store.status_ref().alarms.lacks_space(store.identity().member_id);
        OwnAlarm { is_stuck: self.full.is_stuck, is_applied, is_reported: self.full.others.know_alarm(), is_in_flight }
    }

    /// Derives the effect of the disk's state on clients, other members and the node, and notifies the node when it
    /// changes.
    fn evaluate_disk(&mut self) {
        let Full { log, database, .. } = &self.full;
        let is_held = log.as_ref().is_some_and(|log| log.is_held);
        let status = self.driver.node.status();
        // A member that awaits a repair flushes nothing, so only its snapshot can clear a failed flush.
        let is_stalled =
            database.is_some() && !self.store.serving_state().rebuilding && self.store.backend().is_stuck();
        let is_stuck = full_disk::is_stuck(is_held, is_stalled, &status);
        let was_left = self.full.meaning.as_ref().is_some_and(|full| full.left_behind);
        let meaning = self.full.reason().map(|reason| {
            let blocks_repair = self.driver.log.has_corrupt_segment() || self.driver.troubles.has_corrupt_manifest();
            let go_on = self.others_continue();
            DiskFull {
                reason: if blocks_repair { format!("{reason}; {BLOCKS_REPAIR}") } else { reason.clone() },
                is_log: log.is_some(),
                refuses_growth: full_disk::rejects_growth(is_stuck, database.is_some(), go_on),
                sends_away: go_on != Some(false),
                is_stuck,
                left_behind: full_disk::is_left_behind(was_left, is_stuck, go_on),
            }
        });
        self.full.is_stuck = is_stuck;
        if meaning == self.full.meaning {
            return;
        }
        self.changes += 1;
        let left_behind = meaning.as_ref().is_some_and(|full| full.left_behind);
        self.full.meaning = meaning;
        if left_behind && !was_left {
            tracing::error!(
                "the other members have free space and continue without this member until its disk has free space too"
            );
        }
        if was_left && !left_behind {
            let store = self.store.clone();
            let task = self.store.runtime().spawn(async move { store.reader(Call::internal()).until_current().await });
            if let Some(earlier) = self.full.catching_up.replace(task) {
                earlier.abort();
            }
        }
        if left_behind != was_left {
            self.events.push(Event::LeftBehind { left_behind });
        }
    }

    /// Records whether the alarm was raised for this disk.
    fn claim_alarm(&mut self, raised: bool) {
        if self.full.raised == raised {
            return;
        }
        if raised {
            let others = self.full.others.describe(self.store.identity().member_id);
            tracing::error!(
                others,
                "no majority has free space without this member: raising NOSPACE, so that all members reject writes"
            );
        }
        self.full.raised = raised;
        self.full.mark.want(raised, &self.driver.directory, self.store.runtime());
    }

    fn disk_changed(&mut self, was_full: bool) {
        let reason = self.full.reason();
        if was_full == reason.is_some() {
            return;
        }
        self.store.metrics().disk.full.set(i64::from(reason.is_some()));
        match reason {
            Some(reason) => {
                tracing::error!(
                    reason,
                    "the disk is full; free space or grow the volume, and this member resumes automatically"
                );
                self.events.push(Event::DiskFull);
            }
            None => {
                tracing::info!("the disk has free space again");
                (self.full.others, self.full.may_lead) = (Others::default(), false);
                self.events.push(Event::DiskBack);
            }
        }
    }

    /// The published state; `None` while the disk is not full.
    pub(super) fn disk_full(&self) -> Option<DiskFull> {
        self.full.meaning.clone()
    }

    /// Whether all entries are applied in which the previous process may have raised the alarm. Clients may be served long before that,
    /// because a member that can store nothing does not wait for the others.
    fn has_replayed(&mut self) -> bool {
        let store = self.store.clone();
        let applied = store.status().applied;
        if self.full.heard.is_none() && store.health().has_read_index() {
            self.full.heard = Some(applied + store.health().known_lag());
        }
        // A proposal of the previous process may still have been on its way to the leader when that process ended.
        self.began.elapsed() >= store.request_timeout() && self.full.heard.is_some_and(|heard| applied >= heard)
    }

    /// Disarms an alarm that was raised for this disk, once the disk has free space or the others continue without it.
    /// (In etcd an administrator disarms every alarm.)
    fn disarm_alarm(&mut self) {
        let has_replayed = self.has_replayed();
        let store = &self.store;
        if store.serving_state().joining {
            return;
        }
        let size = store.status_ref().db_size_in_use;
        if !self.own_alarm().should_disarm(size, store.limits().quota_bytes) {
            if has_replayed {
                self.claim_alarm(false);
            }
            return;
        }
        if self.full.disarm_proposed.is_some_and(|at| at.elapsed() < DISARM_RETRY) {
            return;
        }
        self.full.disarm_proposed = Some(Instant::now());
        store.health().disarm_no_space();
    }
}
