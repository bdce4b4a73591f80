//! Detects RocksDB background errors by parsing its log. Failed flushes and compactions are retried every second.
//!
//! With RocksDB's paranoid checks enabled, a full disk would make the database read-only until it is reopened, because
//! the crate has no way to resume it. They are disabled, so a failed job is only reported and retried. `missing_file`
//! replaces the checks that they add when a database is opened. Checksums are verified on every read either way.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rocksdb::{DB, InfoLogger, LogLevel};

use crate::sys::fd_limit;
use crate::sys::pinned_dir::with_user_paths;
use crate::sys::volume::MADE_READ_ONLY;

/// How RocksDB 11 starts its report of a failed job. `storage/rocksdb/tests.rs` fails if another version words it differently.
const REPORTS: [&str; 2] = [FLUSH_REPORT, "Waiting after background compaction error"];
const FLUSH_REPORT: &str = "Waiting after background flush error";
/// A failing compaction is reported every second, so no report for this long means that it has succeeded.
const SILENCE: Duration = Duration::from_secs(3);

/// The cause of a background error. The texts are RocksDB's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackgroundError {
    /// The disk is full or file descriptors are exhausted. No data is lost, and the jobs resume automatically.
    Full(String),
    /// Data on disk is corrupt.
    Corrupt(String),
    /// The disk is failing.
    Failed(String),
}

/// The most recent background error; shared with RocksDB's logger.
#[derive(Debug, Clone, Default)]
pub struct BackgroundErrors {
    reported: Arc<Mutex<Reported>>,
    /// The number of RocksDB's messages about a full disk since the last flush. It writes two a second, which would hide the member's own
    /// messages, so only the first is logged.
    full_lines: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct Reported {
    last: Option<(Instant, BackgroundError)>,
    /// RocksDB does not retry a flush, so its lack of space lasts until another one succeeds.
    failed_flush: Option<BackgroundError>,
    has_corrupt_manifest: bool,
}

impl BackgroundErrors {
    fn reported(&self) -> MutexGuard<'_, Reported> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current background error, if any.
    pub fn current(&self) -> Option<BackgroundError> {
        self.at(Instant::now())
    }

    fn at(&self, now: Instant) -> Option<BackgroundError> {
        let Reported { last, failed_flush, .. } = &*self.reported();
        let recent = last.as_ref().filter(|(at, _)| now < *at + SILENCE).map(|(_, error)| error);
        recent.or(failed_flush.as_ref()).cloned()
    }

    /// Whether only `Backend::flush` can clear the current error.
    pub(crate) fn needs_flush(&self) -> bool {
        self.reported().failed_flush.is_some()
    }

    /// Whether the MANIFEST is corrupt, and may still be replaced.
    pub(crate) fn has_corrupt_manifest(&self) -> bool {
        self.reported().has_corrupt_manifest
    }

    pub(super) fn note_corrupt_manifest(&self) {
        self.reported().has_corrupt_manifest = true;
    }

    /// Records the end of an attempt to replace it, with a `failure` that can be retried. A lack of space makes the WAL free its spare segments.
    pub(super) fn note_manifest(&self, failure: Option<&str>) {
        let mut reported = self.reported();
        reported.has_corrupt_manifest &= failure.is_some();
        if let Some(reason) = failure.filter(|reason| reported.has_corrupt_manifest && is_no_space(reason)) {
            reported.last = Some((Instant::now(), BackgroundError::Full(reason.to_owned())));
        }
    }

    /// Clears a disk-full error after a successful flush, without waiting for `SILENCE`.
    pub(super) fn flushed(&self) {
        let mut reported = self.reported();
        reported.last.take_if(|(_, error)| matches!(error, BackgroundError::Full(_)));
        reported.failed_flush = None;
        drop(reported);
        let left_out = self.full_lines.swap(0, Ordering::Relaxed).saturating_sub(1);
        if left_out > 0 {
            tracing::info!(target: "rocksdb", left_out, "flushes succeed again; repeated disk-full messages were suppressed");
        }
    }

    /// Whether a message is logged, or only counted.
    fn is_logged(&self, message: &str) -> bool {
        // RocksDB logs this for each column family, about options that only writes need.
        if message.contains("for read only DB") {
            return false;
        }
        !is_no_space(message) || self.full_lines.fetch_add(1, Ordering::Relaxed) == 0
    }

    fn note(&self, message: &str) {
        let Some(error) = read(message) else { return };
        let mut reported = self.reported();
        if message.contains(FLUSH_REPORT) && matches!(error, BackgroundError::Full(_)) {
            reported.failed_flush = Some(error.clone());
        }
        reported.last = Some((Instant::now(), error));
    }

    /// A logger that forwards RocksDB's messages to the member's log and records background errors.
    pub(super) fn logger(&self) -> InfoLogger {
        let errors = self.clone();
        InfoLogger::new_callback_logger(LogLevel::Warn, move |level, message| {
            let message = &with_user_paths(message);
            errors.note(message);
            if errors.is_logged(message) {
                log(level, message);
            }
        })
    }
}

fn read(message: &str) -> Option<BackgroundError> {
    let at = REPORTS.iter().find_map(|report| message.find(report))?;
    let text = message[at..].split_once(": ").map_or(&message[at..], |(_, text)| text);
    let text = text.split(", Accumulated").next().unwrap_or(text).trim().to_owned();
    Some(match () {
        () if is_no_space(&text) => BackgroundError::Full(text),
        () if text.contains("Too many open files") => BackgroundError::Full(format!("{text}; {}", fd_limit::REMEDY)),
        () if is_corruption(&text) => BackgroundError::Corrupt(text),
        () => BackgroundError::Failed(text),
    })
}

/// Whether RocksDB reports a full disk or an exceeded disk quota.
pub fn is_no_space(text: &str) -> bool {
    ["No space left on device", "Disk quota exceeded"].iter().any(|cause| text.contains(cause))
}

/// Whether RocksDB reports a disk failure, in which case the database itself may be intact.
pub(super) fn is_failing_disk(text: &str) -> bool {
    is_read_only(text) || text.contains("Input/output error")
}

/// Whether RocksDB reports a read-only file system.
fn is_read_only(text: &str) -> bool {
    text.contains("Read-only file system")
}

/// What to do when the database cannot write for this reason.
pub fn remedy(reason: &str) -> &'static str {
    if is_read_only(reason) { MADE_READ_ONLY } else { "check the disk, then start again" }
}

/// Whether RocksDB reports that the database is already open, in another process or in this one.
pub(super) fn is_locked(text: &str) -> bool {
    text.contains("LOCK: Resource temporarily unavailable") || text.contains("lock hold by current process")
}

/// Whether RocksDB reports that a required file is missing.
pub(super) fn is_missing(text: &str) -> bool {
    text.contains("No such file or directory")
}

/// Whether RocksDB reports corruption, or a file that is missing or that the disk cannot read.
pub fn is_corruption(text: &str) -> bool {
    let reads =
        ["While pread", "While reading file", "for random read"].iter().any(|operation| text.contains(operation));
    let is_lost =
        ["Input/output error", "Structure needs cleaning", "Bad message"].iter().any(|cause| text.contains(cause));
    text.contains("Corruption") || (reads && (is_lost || is_missing(text)))
}

/// Describes a live file of the database that is missing or has the wrong size, if there is one.
pub(super) fn missing_file(rocks: &DB, directory: &Path) -> Result<Option<String>, rocksdb::Error> {
    let live = || {
        let files = rocks.live_files()?.into_iter();
        Ok(files.map(|file| (file.name.trim_start_matches('/').to_owned(), file.size as u64)).collect())
    };
    missing(live, |name| Ok(std::fs::metadata(directory.join(name))?.len()))
}

/// `live` lists the live files with their expected sizes, and `size` returns a file's actual size. Compactions start as
/// soon as a database is open and delete files that are no longer live. So a file counts as missing only if it is still
/// live after the failed check.
fn missing<E>(
    live: impl Fn() -> Result<Vec<(String, u64)>, E>,
    size: impl Fn(&str) -> io::Result<u64>,
) -> Result<Option<String>, E> {
    let wrong = |(name, expected): (String, u64)| match size(&name) {
        Ok(found) if found == expected => None,
        Ok(found) => Some((name.clone(), format!("file {name} has {found} bytes instead of {expected}"))),
        Err(error) => Some((name.clone(), format!("file {name}: {error}"))),
    };
    let suspects: Vec<(String, String)> = live()?.into_iter().filter_map(wrong).collect();
    if suspects.is_empty() {
        return Ok(None);
    }
    let still: BTreeSet<String> = live()?.into_iter().map(|(name, _)| name).collect();
    Ok(suspects.into_iter().find(|(name, _)| still.contains(name)).map(|(_, reason)| reason))
}

fn log(level: LogLevel, message: &str) {
    match level {
        LogLevel::Error | LogLevel::Fatal => tracing::error!(target: "rocksdb", "{}", message.trim_end()),
        LogLevel::Warn => tracing::warn!(target: "rocksdb", "{}", message.trim_end()),
        // Headers are RocksDB's thousand lines of options.
        LogLevel::Debug | LogLevel::Info | LogLevel::Header => {
            tracing::debug!(target: "rocksdb", "{}", message.trim_end());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::convert::Infallible;

    use super::*;

    /// The result for file 1 with this size, which is live at the first check and, if `still_live`, at the second.
    fn reason_for(size: Option<u64>, still_live: bool) -> Option<String> {
        let looks = Cell::new(0);
        let live = || {
            let is_live = looks.replace(looks.get() + 1) == 0 || still_live;
            let files = [("1.sst", 10), ("2.sst", 20)].into_iter().filter(|(name, _)| is_live || *name != "1.sst");
            Ok::<_, Infallible>(files.map(|(name, size)| (name.to_owned(), size)).collect())
        };
        let found = |name: &str| match name {
            "1.sst" => size.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound)),
            _ => Ok(20),
        };
        missing(live, found).unwrap()
    }

    #[test]
    fn a_file_is_missing_if_it_is_still_live_after_it_was_not_found() {
        assert_eq!(reason_for(Some(10), true), None);
        assert!(reason_for(None, true).is_some_and(|reason| reason.starts_with("file 1.sst: ")));
        assert_eq!(reason_for(Some(9), true).as_deref(), Some("file 1.sst has 9 bytes instead of 10"));
    }

    #[test]
    fn a_file_replaced_by_a_concurrent_compaction_is_not_missing() {
        assert_eq!(reason_for(None, false), None);
    }

    #[test]
    fn a_full_disk_is_logged_once_until_something_is_flushed_and_everything_else_each_time() {
        let errors = BackgroundErrors::default();
        let (full, failed) = ("IO error: No space left on device: /d/1.sst", "IO error: Input/output error: /d/1.sst");
        for _ in 0..2 {
            assert_eq!(
                [full, full, failed, full, failed].map(|line| errors.is_logged(line)),
                [true, false, true, false, true]
            );
            errors.flushed();
        }
    }

    #[test]
    fn a_flush_lacks_space_until_another_succeeds_and_a_compaction_until_its_reports_stop() {
        for report in REPORTS {
            let errors = BackgroundErrors::default();
            errors.note(&format!("{report}: IO error: No space left on device"));
            assert_eq!(errors.at(Instant::now() + SILENCE).is_some(), report == FLUSH_REPORT);
            assert_eq!(errors.needs_flush(), report == FLUSH_REPORT);
            errors.flushed();
            assert_eq!(errors.current(), None);
        }
    }

    #[test]
    fn background_errors_are_classified_by_cause() {
        let flush = "[JOB 7] Waiting after background flush error: IO error: No space left on device: While appending to file: \
                     /d/000012.sst: No space left on device, Accumulated background error counts: 3";
        let Some(BackgroundError::Full(text)) = read(flush) else { panic!("{:?}", read(flush)) };
        assert!(text.starts_with("IO error: No space") && text.ends_with("No space left on device"), "{text}");
        let compaction = "Waiting after background compaction error: Corruption: block checksum mismatch: stored = 1, computed = 2, \
                          Accumulated background error counts: 1";
        assert!(matches!(read(compaction), Some(BackgroundError::Corrupt(_))));
        let failed = "[JOB 7] Waiting after background flush error: IO error: Input/output error: While fsync: /d/1.sst, \
                      Accumulated background error counts: 1";
        assert!(matches!(read(failed), Some(BackgroundError::Failed(_))));
        let read_only = "Waiting after background flush error: IO error: Read-only file system: While open a file for appending: \
                         /d/000012.sst: Read-only file system, Accumulated background error counts: 1";
        let Some(BackgroundError::Failed(text)) = read(read_only) else { panic!("{:?}", read(read_only)) };
        assert_eq!(remedy(&text), MADE_READ_ONLY);
        let no_file = "Waiting after background flush error: IO error: While open a file for appending: /d/000012.sst: \
                       Too many open files, Accumulated background error counts: 1";
        assert!(matches!(read(no_file), Some(BackgroundError::Full(text)) if text.ends_with(fd_limit::REMEDY)));
        assert_eq!(read("[db/db_impl.cc:1] Shutdown complete"), None);
    }
}
