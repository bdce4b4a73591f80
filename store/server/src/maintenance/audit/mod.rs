//! The audit log (`--audit-log`): one JSON line for each key change, never with a value.
//!
//! It reads the history instead of the write path, so a slow or full disk delays no request. It holds the sweep back briefly until it has read
//! a change, and after a restart it continues behind the file's last line.

mod line;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::admin::{ChangeId, LogRequest};
use quorate_core::changes::ChangeLog;
use quorate_core::history::{self, PageLimits, Readable};
use quorate_core::mvcc::Position;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::AuditLog;
use crate::state::call::Call;
use crate::state::serving::Operation;
use crate::state::store::Store;
use crate::telemetry::logging::LogFile;
use line::Tail;

/// Changes are collected for this long, so that a busy member writes large batches.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The log releases the sweep when it has been behind for this long, because physical compactions and purges wait for the sweep.
const HOLD_MAX: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const PAGE: PageLimits = PageLimits { rows: 4_096, items: 4_096, bytes: 1 << 20 };
/// How much of a file's end is searched for its last line. The second size covers the longest key.
const TAIL_BYTES: [u64; 2] = [64 << 10, 16 << 20];

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    History(#[from] history::Error),
    #[error(transparent)]
    Store(#[from] quorate_api::Error),
}

enum Output {
    Stdout,
    Stderr,
    File(LogFile),
}

/// The open audit log.
pub(crate) struct Audit {
    store: Store,
    settings: AuditLog,
    /// `None` after a failure.
    output: Option<Output>,
    /// The first change that has not been written.
    next: ChangeId,
    /// The commit time in the last line of the file when it was opened.
    last_time_ms: Option<i64>,
    /// `resets` when the last page was written.
    resets: u32,
}

/// How often a rejoin has deleted the data, after which the revisions start again.
fn resets(store: &Store) -> u32 {
    quorate_core::standby::group(&store.standby().role().state).resets
}

/// Removes an incomplete line from the end of a file, and returns the position after its last line.
fn repair_tail(path: &Path, cluster: u64) -> io::Result<Option<Tail>> {
    // Opening a pipe for reading would take lines from its reader.
    let Some(length) = path.metadata().ok().filter(std::fs::Metadata::is_file).map(|file| file.len()) else {
        return Ok(None);
    };
    let file = File::options().read(true).write(true).open(path)?;
    for bytes in TAIL_BYTES.map(|bytes| bytes.min(length)) {
        let mut tail = vec![0; bytes as usize];
        file.read_exact_at(&mut tail, length - bytes)?;
        let complete = tail.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let next = line::resume_after(&tail[..complete], cluster);
        if next.is_some() || bytes == length {
            // Anything else is not from this log, and stays.
            if tail[complete..].starts_with(b"{") {
                file.set_len(length - bytes + complete as u64)?;
            }
            return Ok(next);
        }
    }
    Ok(None)
}

/// Releases the sweep, and reports the first of consecutive failures.
fn fail(store: &Store, has_failed: &mut bool, error: &dyn Display) {
    store.retention().set_audited(None);
    store.metrics().mvcc.audit_failing.set(1);
    if !std::mem::replace(has_failed, true) {
        tracing::error!(%error, "cannot write the audit log; it will lack the changes that leave the history until then");
    }
}

impl Audit {
    /// Opens the log before anything is applied. A new log starts after the current revision.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn open(store: &Store, settings: AuditLog) -> io::Result<Audit> {
        let next = ChangeId { revision: store.status().revision + 1, index: 0 };
        let mut audit =
            Audit { store: store.clone(), settings, output: None, next, last_time_ms: None, resets: resets(store) };
        audit.reopen()?;
        Ok(audit)
    }

    fn reopen(&mut self) -> io::Result<()> {
        let AuditLog::File { path, rotation } = &self.settings else {
            self.output = Some(if self.settings == AuditLog::Stdout { Output::Stdout } else { Output::Stderr });
            return Ok(());
        };
        let tail = repair_tail(path, self.store.identity().cluster_id)?;
        let file = LogFile::open(path, Some(rotation.clone()))?;
        (self.next, self.last_time_ms) = tail.map_or((self.next, None), |tail| (tail.next, tail.time_ms));
        self.output = Some(Output::File(file));
        Ok(())
    }

    /// Writes changes as they are applied. When `stop` is cancelled, it writes the remaining ones and returns.
    pub async fn run(mut self, stop: CancellationToken) {
        let store = self.store.clone();
        stop.run_until_cancelled(self.rewind_to_fork()).await;
        let (metrics, mut has_failed, mut hold_until) = (&store.metrics().mvcc, false, Instant::now() + HOLD_MAX);
        loop {
            let is_last = stop.is_cancelled();
            let mut writing = tokio::task::spawn_blocking(move || (self.write_page(), self));
            let finished = match timeout(HOLD_MAX, &mut writing).await {
                Ok(finished) => finished,
                Err(_) => {
                    fail(&store, &mut has_failed, &"the write is blocked");
                    writing.await
                }
            };
            let Ok((written, audit)) = finished else { return };
            self = audit;
            match &written {
                Ok(has_more) => {
                    let holds = !has_more || Instant::now() < hold_until;
                    store.retention().set_audited(holds.then_some(self.next.revision - 1));
                    metrics.audited_revision.set(self.next.revision - 1);
                    metrics.audit_failing.set(0);
                    if std::mem::take(&mut has_failed) {
                        tracing::info!("the audit log is written again");
                    }
                    if *has_more {
                        continue;
                    }
                }
                Err(error) => {
                    self.output = None;
                    fail(&store, &mut has_failed, error);
                }
            }
            if is_last {
                return;
            }
            let (next, seen) = (self.next.revision, self.resets);
            stop.run_until_cancelled(async {
                store.wait_status(|status| has_failed || status.revision >= next || resets(&store) != seen).await;
                tokio::time::sleep(if has_failed { RETRY_INTERVAL } else { BATCH_DELAY }).await;
            })
            .await;
            hold_until = Instant::now() + HOLD_MAX;
        }
    }

    /// After a restore or a quorum recovery, the cluster reuses revisions that the file already has. The log then continues with the first
    /// revision that was committed after the file's last change.
    async fn rewind_to_fork(&mut self) {
        self.store.health().until(|state| !state.incomplete).await;
        let (store, opened_at) = (&self.store, self.store.status().revision);
        let last = self.next.revision - i64::from(self.next.index == 0);
        if last > opened_at {
            // Usually the WAL is still being replayed.
            store.retention().set_audited(Some(opened_at));
            store.reader(Call::internal()).until_current().await;
        }
        let Ok(view) = store.reader(Call::internal()).view() else { return };
        let readable =
            Position::load(&view).map(|sweep| Readable { oldest: sweep.target.max(1), newest: view.state.revision });
        let at_time = self
            .last_time_ms
            .zip(readable.ok())
            .and_then(|(time, readable)| history::revision_at(&view, readable, time).ok()?);
        let shared = at_time.or((last > view.state.revision).then_some(opened_at));
        if let Some(shared) = shared.filter(|shared| *shared < last) {
            tracing::warn!(
                revision = shared + 1,
                "the cluster's history differs from the audit log, which repeats revisions from here"
            );
            self.next = ChangeId { revision: shared + 1, index: 0 };
        }
    }

    /// Returns whether more changes are waiting.
    fn write_page(&mut self) -> Result<bool, Error> {
        if self.output.is_none() || matches!(&self.settings, AuditLog::File { path, .. } if !path.exists()) {
            self.reopen()?;
        }
        let resets = resets(&self.store);
        let (view, cluster) = (self.store.reader(Call::internal()).served_view()?, self.store.identity().cluster_id);
        if resets != self.resets {
            let Some(start) = ChangeLog::load(&view)
                .map_err(history::Error::from)?
                .current()
                .and_then(|(timeline, _)| timeline.start)
            else {
                return Ok(false);
            };
            // After a crash, the WAL may replay a reset that the file has already passed.
            if self.last_time_ms.is_none_or(|last| last < start.time_ms) {
                self.next = ChangeId { revision: 2, index: 0 };
            }
            self.resets = resets;
        }
        let (oldest, newest) =
            (Position::load(&view).map_err(history::Error::from)?.target.max(1), view.state.revision);
        let (mut text, mut next) = (Vec::new(), self.next);
        // The copy of a standby's source has holes, which are known only when it is complete.
        if next.revision > newest || self.store.serving_state().check(Operation::AdmitCopy).is_err() {
            return Ok(false);
        }
        // The sweep keeps all changes of its target revision, so a log that ends inside that revision has no gap.
        if next.revision < oldest {
            line::append_gap(cluster, next.revision, oldest, &mut text);
            next = ChangeId { revision: oldest + 1, index: 0 };
        }
        let all = Bytes::from_static(&[0]);
        let request = LogRequest { key: all.clone(), range_end: all, start: Some(next), ..LogRequest::default() };
        // The snapshot bypasses the memory budget, because a page is small and the log must not stall under load.
        let page = history::log(&*view, Readable { oldest: (oldest - 1).max(1), newest }, &request, PAGE)?;
        drop(view);
        page.changes.into_iter().for_each(|change| line::append_change(cluster, change, &mut text));
        match &mut self.output {
            Some(Output::File(file)) if !text.is_empty() => file.write(&text)?,
            Some(Output::Stdout) => io::stdout().lock().write_all(&text)?,
            Some(Output::Stderr) => io::stderr().lock().write_all(&text)?,
            _ => {}
        }
        self.next = page.next.unwrap_or(ChangeId { revision: newest + 1, index: 0 });
        Ok(page.next.is_some())
    }
}
