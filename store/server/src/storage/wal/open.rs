//! Opens the log: finds and scans the segments, drops a torn tail, and prepares the log for further writes.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use quorate_core::log::{Entry, HardState, Index, Term};
use quorate_core::wal_format::{
    self as format, Group, LogIndex, Scan, Scanned, SegmentName, SegmentStart, SnapshotMarker, TornTail,
};

use super::directory::{create, list};
use super::obsolete::Pending;
use super::reader::{Contents, Shared};
use super::segment::{self, SegmentFile};
use super::set_aside;
use super::spares::Spares;
use super::{Error, Options, Synced, Wal};
use crate::storage::verify::{Checksum, is_unreadable};

/// What a scan found, with the checksum of each segment. `None` if there is no segment.
type Found = Option<(Scanned, Vec<Checksum>)>;

/// The state of a log when it was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogState {
    pub hard_state: HardState,
    /// `last_index + 1` when the log is empty.
    pub first_index: Index,
    /// 0 in a new log.
    pub last_index: Index,
    /// The highest commit index in any remaining group.
    pub commit: Index,
    /// The previous process may have responded to clients up to this index; at least `commit`. No client may be served
    /// before it is applied.
    pub hinted_commit: Index,
    /// Number of the last group; 0 in a new log.
    pub last_group: u64,
    /// The newest snapshot marker. It must be compared with the database's pointer file.
    pub marker: Option<SnapshotMarker>,
    /// The unacknowledged group that was dropped. It is already erased and logged.
    pub torn: Option<TornTail>,
}

/// The database that a log must reach.
#[derive(Clone, Copy)]
pub(super) struct Database {
    pub durable_applied: Index,
    /// Otherwise the log may start after it.
    pub is_usable: bool,
}

pub(super) fn open(directory: &Path, options: Options, database: Database) -> Result<(Wal, LogState), Error> {
    create(directory)?;
    let listing = list(directory)?;
    let (scanned, dropped) = scan_needed(directory, &listing.segments, options, database)?;
    for path in dropped.iter().map(|name| directory.join(name.to_string())).chain(listing.unfinished) {
        std::fs::remove_file(&path).map_err(Error::io("removal", &path))?;
    }
    let directory_handle = File::open(directory).map_err(Error::io("opening", directory))?;
    let begun = listing.segments.last().map_or(0, |newest| newest.seq);
    let spares = Spares::open(directory, options, begun, listing.spares)?;
    let Some((scanned, checksums)) = scanned else {
        let wal = begin_log(directory, directory_handle, options, spares, (0, 0))?;
        return Ok((wal, LogState::nothing()));
    };
    let segments = open_segments(directory, &scanned, checksums)?;
    let current = Arc::clone(segments.back().expect("a scan has read at least one segment"));
    if let Some(torn) = &scanned.torn {
        tracing::warn!(
            file = %torn.file, offset = torn.offset, bad_offset = torn.bad_offset, group = torn.group, reason = %torn.fault,
            "dropped the torn tail of the WAL: an incomplete last group"
        );
        // If it stayed, its records could later be mistaken for those of another group.
        current.erase(torn.offset)?;
    }
    if options.fsync {
        settle(&current, &scanned)?;
        directory_handle.sync_all().map_err(Error::io("sync", directory))?;
    }
    // Not before `settle`: the last group may exist only in the page cache.
    segment::forget_all(&current.file);
    let (mut wal, log_state) = assemble(directory, directory_handle, options, spares, current, segments, scanned);
    wal.reversible = set_aside::reversible_file(directory)?;
    Ok((wal, log_state))
}

/// Sets the segments of a corrupt log aside, and starts a log after the entry with this index and term. The member must already be marked
/// as recovering. Can be repeated after a crash.
pub(crate) fn restart(directory: &Path, options: Options, (index, term): (Index, Term)) -> Result<(), Error> {
    let synced = Synced::read(directory, options.identity).filter(|synced| synced.term >= term);
    set_aside::move_segments(directory)?;
    let listing = list(directory)?;
    let handle = File::open(directory).map_err(Error::io("opening", directory))?;
    let mut wal =
        begin_log(directory, handle, options, Spares::open(directory, options, 0, listing.spares)?, (index, term))?;
    let (term, vote) = synced.map_or((term, 0), |synced| (synced.term, synced.vote));
    wal.append(Group::after((0, index), Some(HardState { term, vote, commit: index }), &[], None)).map(drop)
}

/// Makes the last group durable before anything relies on it. If the process was killed between the write and the sync,
/// the group may be only in the page cache. After a failed sync, the kernel may consider these pages clean, so the
/// group is written again. All earlier groups are durable, because each was synced before the next was written.
fn settle(current: &SegmentFile, scanned: &Scanned) -> Result<(), Error> {
    let bytes = usize::try_from(scanned.tail.offset - scanned.last_group).expect("a group fits into memory");
    let mut group = vec![0; bytes];
    let read = current.file.read_exact_at(&mut group, scanned.last_group);
    read.map_err(Error::io("reading", &current.path))?;
    current.write(&group, scanned.last_group)?;
    current.sync()
}

fn assemble(
    directory: &Path,
    directory_handle: File,
    options: Options,
    spares: Spares,
    current: Arc<SegmentFile>,
    segments: VecDeque<Arc<SegmentFile>>,
    scanned: Scanned,
) -> (Wal, LogState) {
    let Scanned { hard_state, commit, hint, marker, torn, index, segments: _, tail, last_group: _ } = scanned;
    let log_state = LogState {
        hard_state,
        first_index: index.first(),
        last_index: index.last(),
        commit,
        hinted_commit: hint,
        last_group: tail.group,
        marker,
        torn,
    };
    let wal = Wal {
        directory: directory.to_owned(),
        directory_handle: Arc::new(directory_handle),
        options,
        current,
        tail,
        hard_state,
        commit,
        // The old hint is not carried over, so the first new hint is always written. The old one may have been erased
        // together with a torn group.
        hint: commit,
        shared: Arc::new(Shared::new(Contents { index, segments, discarded_below: 0, corrupt: 0, purged: 0 })),
        spares,
        pending: Pending::default(),
        released: 0,
        failed: None,
        synced: None,
        reversible: None,
        buffer: Vec::new(),
        locations: Vec::new(),
    };
    (wal, log_state)
}

impl LogState {
    fn nothing() -> LogState {
        LogState {
            hard_state: HardState::default(),
            first_index: 1,
            last_index: 0,
            commit: 0,
            hinted_commit: 0,
            last_group: 0,
            marker: None,
            torn: None,
        }
    }
}

/// Creates the first segment of a new log, which continues after the entry with this index and term.
fn begin_log(
    directory: &Path,
    directory_handle: File,
    options: Options,
    mut spares: Spares,
    (index, term): (Index, Term),
) -> Result<Wal, Error> {
    let start = SegmentStart {
        name: SegmentName { seq: 1, base: index + 1 },
        id: segment::random_id(),
        identity: options.identity,
        previous_term: term,
        hard_state: HardState::default(),
        commit: 0,
        hint: 0,
    };
    let mut buffer = Vec::new();
    let spare = spares.take(0)?;
    let from = spare.path.clone();
    let (file, tail) = segment::begin(directory, spare, &start, None, &mut buffer)?;
    file.sync()?;
    segment::name(&file, &from)?;
    directory_handle.sync_all().map_err(Error::io("sync", directory))?;
    spares.top_up();
    let current = Arc::new(file);
    let contents = Contents {
        index: LogIndex::new(index + 1, term),
        segments: VecDeque::from([Arc::clone(&current)]),
        discarded_below: 0,
        corrupt: 0,
        purged: 0,
    };
    Ok(Wal {
        directory: directory.to_owned(),
        directory_handle: Arc::new(directory_handle),
        options,
        current,
        tail,
        hard_state: HardState::default(),
        commit: 0,
        hint: 0,
        shared: Arc::new(Shared::new(contents)),
        spares,
        pending: Pending::default(),
        released: 0,
        failed: None,
        synced: None,
        reversible: None,
        buffer,
        locations: Vec::new(),
    })
}

/// Scans the log. If the scan fails only because of corruption in segments that the database no longer needs, those are
/// skipped and returned.
fn scan_needed<'a>(
    directory: &Path,
    segments: &'a [SegmentName],
    options: Options,
    database: Database,
) -> Result<(Found, &'a [SegmentName]), Error> {
    let error = match scan(directory, segments, options, database) {
        Ok(scanned) => return Ok((scanned, &segments[..0])),
        Err(error) => error,
    };
    let (dropped, rest) = segments.split_at(format::dispensable_segments(segments, database.durable_applied));
    if dropped.is_empty() || !is_corruption(&error) {
        return Err(error);
    }
    // If this fails too, the corruption is in a part of the log that is needed.
    let Ok(scanned) = scan(directory, rest, options, database) else { return Err(error) };
    let text = error.to_string();
    // Strip the remedy, which applies only to an unusable log.
    let reason = text.rsplit_once("; ").map_or(text.as_str(), |(reason, _)| reason);
    tracing::error!(
        reason,
        segments = dropped.len(),
        "deleting a corrupt part of the log, which the database does not need; check the disk"
    );
    Ok((scanned, dropped))
}

/// Checks that the log continues a database with this applied index, and returns its last group and newest marker. Changes nothing.
pub(crate) fn inspect(
    directory: &Path,
    options: Options,
    durable_applied: Index,
) -> Result<(u64, Option<format::SnapshotMarker>), Error> {
    let database = Database { durable_applied, is_usable: true };
    let (scanned, _) = scan_needed(directory, &list(directory)?.segments, options, database)?;
    Ok(scanned.map_or((0, None), |(scanned, _)| (scanned.tail.group, scanned.marker)))
}

/// The readable entries of the oldest segment, committed or not. Changes nothing.
pub(crate) fn oldest_entries(directory: &Path) -> Vec<Entry> {
    let read = || std::fs::read(directory.join(list(directory).ok()?.segments.first()?.to_string())).ok();
    let mut entries = Vec::new();
    let Ok(()) = format::salvage::<Infallible>(&read().unwrap_or_default().into(), |part| {
        if let format::Salvaged::Entry(entry) = part {
            entries.push(entry);
        }
        Ok(())
    });
    entries
}

/// Whether the content of a file is lost.
pub(crate) fn is_corruption(error: &Error) -> bool {
    match error {
        Error::Io { source, .. } => is_unreadable(source),
        Error::Scan(error) => error.may_be_in_older_segment(),
        _ => false,
    }
}

fn scan(directory: &Path, segments: &[SegmentName], options: Options, database: Database) -> Result<Found, Error> {
    let mut scan = Scan::new(options.identity);
    let (mut bytes, mut checksums) = (Vec::new(), Vec::new());
    for (position, name) in segments.iter().enumerate() {
        let path = directory.join(name.to_string());
        bytes.clear();
        let read = File::open(&path).and_then(|mut file| file.read_to_end(&mut bytes));
        read.map_err(Error::io("reading", &path))?;
        let is_last = position + 1 == segments.len();
        scan.segment(*name, &bytes, is_last)?;
        checksums.push(Checksum::default().append(&bytes[..scan.end_offset()]));
    }
    let finish = if database.is_usable { Scan::finish } else { Scan::finish_without_database };
    Ok(finish(scan, database.durable_applied)?.map(|scanned| (scanned, checksums)))
}

fn open_segments(
    directory: &Path,
    scanned: &Scanned,
    checksums: Vec<Checksum>,
) -> Result<VecDeque<Arc<SegmentFile>>, Error> {
    let open = |(scanned, checksum): (&format::ScannedSegment, Checksum)| {
        let path = directory.join(scanned.name.to_string());
        let file = segment::open(&path).map_err(Error::io("opening", &path))?;
        let bytes = file.metadata().map_err(Error::io("inspection", &path))?.len();
        Ok(Arc::new(SegmentFile { name: scanned.name, id: scanned.id, path, file, bytes, checksum: checksum.into() }))
    };
    scanned.segments.iter().zip(checksums).map(open).collect()
}
