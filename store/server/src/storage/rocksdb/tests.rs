//! Tests the database against an ordered map as a model, and its state after crashes.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::backend::{Cursor, View};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tempfile::TempDir;

use super::*;

const SMALL: Options = Options { memory_bytes: 16 << 20, compaction_threads: 1, write_bytes_per_second: 1 << 30 };

fn applied(index: Index, term: Term) -> Bytes {
    AppliedIndex { index, term }.encode()
}

pub(super) fn open(directory: &TempDir) -> Backend {
    Backend::open(&directory.path().join("db"), SMALL).unwrap()
}

/// A batch as the state machine makes it: rows, and the applied row in every family.
pub(super) fn batch(index: Index, rows: &[(Family, &str, &str)]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for (family, key, value) in rows {
        batch.put(*family, Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()));
    }
    Family::ALL.iter().for_each(|family| batch.put(*family, APPLIED_KEY, applied(index, 1)));
    batch
}

/// The state that a crash would leave now: a copy of the files, without the memtables. There must be no concurrent
/// writes.
pub(super) fn crash_image(backend: &Backend) -> TempDir {
    backend.database.rocks.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
    let image = TempDir::new().unwrap();
    let target = image.path().join("db");
    std::fs::create_dir(&target).unwrap();
    for entry in std::fs::read_dir(backend.path()).unwrap() {
        let entry = entry.unwrap();
        if entry.file_name() != "LOCK" {
            std::fs::copy(entry.path(), target.join(entry.file_name())).unwrap();
        }
    }
    image
}

#[test]
fn a_column_family_with_a_backlog_has_a_higher_l0_trigger_until_it_has_caught_up() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    let database = &backend.database;
    let unmerged_after = |index: Index, behind_bytes| {
        backend.write(&batch(index, &[(Family::Values, "k", "v")])).unwrap();
        database.schedule_compactions(&database.rocks.live_files().unwrap(), behind_bytes);
        backend.begin_flush().unwrap();
        database.rocks.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        database.unmerged_files()
    };
    let behind: Vec<u64> = (1..=6).map(|index| unmerged_after(index, 1)).collect();
    assert_eq!(behind, [1, 2, 3, 4, 5, 6]);
    assert!(unmerged_after(7, l0_trigger::BASE_BYTES) <= 1);
}

/// Startup reads the whole MANIFEST, and a snapshot copies it.
#[test]
fn the_manifest_is_rotated_instead_of_growing_with_every_flush() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    // The MANIFEST contains the first and the last key of each file.
    let long_key = "k".repeat(256 << 10);
    let list_after_flush = |index| {
        backend.write(&batch(index, &[(Family::Values, long_key.as_str(), "v")])).unwrap();
        backend.flush().unwrap();
        std::fs::read_to_string(backend.path().join("CURRENT")).unwrap()
    };
    let first = list_after_flush(1);
    assert!((2..20).any(|index| list_after_flush(index) != first));
}

#[test]
fn after_a_crash_all_column_families_are_at_the_last_flush() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    assert_eq!(backend.durable_applied().unwrap(), (0, 0));
    backend.write(&batch(5, &[(Family::Keys, "a", "1"), (Family::Log, "b", "1")])).unwrap();
    assert_eq!(backend.durable_applied().unwrap(), (0, 0), "nothing was flushed");
    assert!(backend.unflushed_bytes() > 0);
    backend.flush().unwrap();
    assert_eq!(backend.durable_applied().unwrap(), (5, 1));
    assert_eq!(backend.unflushed_bytes(), 0);
    backend.write(&batch(6, &[(Family::Keys, "a", "2"), (Family::Lease, "c", "1")])).unwrap();
    assert_eq!(backend.durable_applied().unwrap(), (5, 1));

    let image = crash_image(&backend);
    let reopened = open(&image);
    assert_eq!(reopened.durable_applied().unwrap(), (5, 1));
    let live = reopened.live();
    assert_eq!(live.get(Family::Keys, b"a").unwrap().as_deref(), Some(&b"1"[..]));
    assert_eq!(live.get(Family::Lease, b"c").unwrap(), None);
    for family in Family::ALL {
        assert_eq!(live.get(family, APPLIED_KEY).unwrap(), Some(applied(5, 1)), "{}", family.name());
    }
}

#[test]
fn each_database_has_its_own_recent_values() {
    // The same revision of a key, as when a snapshot replaces wrong data.
    const ROW_KEY: &str = "key\0\u{1}at-revision-";
    let (wrong, right) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (before, after) = (open(&wrong), open(&right));
    before.write(&batch(1, &[(Family::Values, ROW_KEY, "wrong")])).unwrap();
    after.write(&batch(1, &[(Family::Values, ROW_KEY, "right")])).unwrap();
    for backend in [&before, &after] {
        backend.look(|rows| rows.get(Family::Values, ROW_KEY.as_bytes())).unwrap();
    }
    let recent = |view: &dyn View| view.recent_value(ROW_KEY.as_bytes());
    assert_eq!(recent(&before.snapshot()).as_deref(), Some(&b"wrong"[..]));
    assert_eq!(recent(&after.snapshot()).as_deref(), Some(&b"right"[..]));
    assert_eq!(after.look(|rows| recent(rows)).as_deref(), Some(&b"right"[..]));
    assert_eq!(recent(&after.snapshot().past_the_cache()), None, "it reads what is on the disk");
}

#[test]
fn flushes_during_writes_leave_the_column_families_at_the_same_index() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for index in 1..=2000 {
                backend.write(&batch(index, &[(Family::Values, "k", "v")])).unwrap();
            }
        });
        while !writer.is_finished() {
            backend.flush().unwrap();
        }
    });
    let durable = backend.durable_applied().unwrap();
    // Opening asserts that the families agree.
    let image = crash_image(&backend);
    assert_eq!(open(&image).durable_applied().unwrap(), durable);
}

#[test]
fn a_flush_finishes_while_writes_arrive_faster_than_they_are_flushed() {
    let directory = TempDir::new().unwrap();
    let options = Options { write_bytes_per_second: 16 << 20, ..SMALL };
    let backend = Backend::open(&directory.path().join("db"), options).unwrap();
    let is_flushed = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut noise = ChaCha8Rng::seed_from_u64(1);
            let mut value = vec![0; 64 << 10];
            for index in 1.. {
                noise.fill_bytes(&mut value);
                let mut batch = batch(index, &[]);
                batch.put(Family::Values, index.to_be_bytes().to_vec(), value.clone());
                backend.write(&batch).unwrap();
                if is_flushed.load(Ordering::Relaxed) {
                    break;
                }
            }
        });
        while backend.backlog().memory < 0.9 {
            std::thread::yield_now();
        }
        backend.flush().unwrap();
        is_flushed.store(true, Ordering::Relaxed);
    });
    assert!(backend.durable_applied().unwrap().0 > 0);
}

#[test]
fn a_short_read_sees_the_same_rows_as_a_new_snapshot() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    let write = |index: Index| {
        let value = index.to_string();
        backend.write(&batch(index, &[(Family::Keys, "a", value.as_str())])).unwrap();
    };
    let look = || {
        let seen = backend.look(|rows| rows.get(Family::Keys, b"a").unwrap());
        assert_eq!(seen, backend.snapshot().get(Family::Keys, b"a").unwrap());
        seen.unwrap()
    };
    write(1);
    assert_eq!(look(), "1");
    write(2);
    assert_eq!(look(), "2");
    assert!(backend.begin_parts());
    write(3);
    assert_eq!(look(), "2", "half written");
    backend.end_parts();
    assert_eq!(look(), "3");
}

#[test]
fn a_snapshot_sees_neither_later_writes_nor_later_deletes_and_outlives_the_backend() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    backend.write(&batch(1, &[(Family::Keys, "a", "1"), (Family::Keys, "b", "1")])).unwrap();
    let snapshot = backend.snapshot();
    let mut change = batch(2, &[(Family::Keys, "a", "2"), (Family::Keys, "c", "2")]);
    change.delete(Family::Keys, &b"b"[..]);
    backend.write(&change).unwrap();
    backend.flush().unwrap();
    backend.compact(Family::Keys).unwrap();
    assert_eq!(backend.live().get(Family::Keys, b"b").unwrap(), None);
    assert_eq!(backend.metrics().snapshots, 1);
    drop(backend);
    let rows = std::thread::spawn(move || rows(&snapshot, Family::Keys, b"a", None)).join().unwrap();
    assert_eq!(rows, [(b"a".to_vec(), b"1".to_vec()), (b"b".to_vec(), b"1".to_vec())]);
    // The database was closed with the snapshot: it can be opened again.
    assert_eq!(open(&directory).live().get(Family::Keys, b"a").unwrap().as_deref(), Some(&b"2"[..]));
}

#[test]
fn reads_between_two_writes_share_a_snapshot_and_never_miss_a_write() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    backend.write(&batch(1, &[(Family::Keys, "a", "1")])).unwrap();
    let first = [backend.snapshot(), backend.snapshot()];
    assert_eq!(backend.metrics().snapshots, 1);
    let value = |view: &Snapshot| view.get(Family::Keys, b"a").unwrap();
    let written = AtomicU64::new(1);
    std::thread::scope(|scope| {
        let (backend, written) = (&backend, &written);
        for _ in 0..2 {
            scope.spawn(move || {
                let mut seen = 0;
                while seen < 300 {
                    let before = written.load(Ordering::SeqCst);
                    let found = value(&backend.snapshot()).unwrap();
                    let found = std::str::from_utf8(&found).unwrap().parse::<u64>().unwrap();
                    assert!(found >= before && found >= seen, "{found} after {before}, and after {seen} was shown");
                    seen = found;
                }
            });
        }
        for number in 2..=300 {
            backend.write(&batch(number, &[(Family::Keys, "a", &number.to_string())])).unwrap();
            written.store(number, Ordering::SeqCst);
        }
    });
    assert!(first.iter().all(|view| value(view).as_deref() == Some(&b"1"[..])));
    drop(first);
    backend.write(&batch(301, &[])).unwrap();
    assert_eq!(backend.metrics().snapshots, 0, "an old one that nobody reads would keep old rows");
}

pub(super) fn rows(view: &dyn View, family: Family, lower: &[u8], upper: Option<&[u8]>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut cursor = view.cursor(family, lower, upper).unwrap();
    let mut rows = Vec::new();
    while let Some(row) = cursor.next().unwrap() {
        rows.push((row.key.to_vec(), row.value.to_vec()));
    }
    rows
}

#[test]
fn a_later_write_of_a_batch_wins() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    let mut change = batch(1, &[(Family::Meta, "a", "1"), (Family::Meta, "a", "2"), (Family::Meta, "b", "1")]);
    change.delete(Family::Meta, &b"b"[..]);
    backend.write(&change).unwrap();
    assert_eq!(rows(&backend.live(), Family::Meta, b"a", None), [(b"a".to_vec(), b"2".to_vec())]);
}

#[test]
fn keys_are_the_same_from_memory_as_from_the_database() {
    /// Twice as many keys of this length as the cache holds.
    const KEYS: u32 = 8_192;
    let key_of = |number: u32| (number % KEYS).to_be_bytes().repeat(40);
    for seed in 0..3 {
        let directory = TempDir::new().unwrap();
        let backend = open(&directory);
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut from_memory = 0;
        for index in 1..=200 {
            let mut change = batch(index, &[]);
            for _ in 0..100 {
                let key = key_of(random.next_u32());
                match random.next_u32() % 4 {
                    0 => change.delete(Family::Keys, key),
                    _ => change.put(Family::Keys, key, random.next_u32().to_be_bytes().to_vec()),
                }
            }
            backend.write(&change).unwrap();
            // A snapshot reads the database itself.
            let (live, snapshot) = (backend.live(), backend.snapshot());
            for _ in 0..100 {
                let key = key_of(random.next_u32());
                let (found, stored) =
                    (live.get(Family::Keys, &key).unwrap(), snapshot.get(Family::Keys, &key).unwrap());
                assert_eq!(found, stored, "seed {seed}, batch {index}, key {key:?}");
                from_memory += u32::from(backend.database.written.get(&key).is_some());
            }
        }
        assert!(from_memory > 1_000, "only {from_memory} rows were in memory");
    }
}

#[test]
fn a_checkpoint_is_an_independent_database_at_the_index_it_was_taken() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    backend.write(&batch(7, &[(Family::Values, "a", "1")])).unwrap();
    let path = directory.path().join("checkpoint");
    backend.checkpoint(&path).unwrap();
    backend.write(&batch(8, &[(Family::Values, "a", "2")])).unwrap();
    let copy = Backend::open(&path, SMALL).unwrap();
    assert_eq!(copy.durable_applied().unwrap(), (7, 1));
    assert_eq!(copy.live().get(Family::Values, b"a").unwrap().as_deref(), Some(&b"1"[..]));
    assert!(backend.checkpoint(&path).is_err(), "the directory exists");
}

#[test]
fn deleted_rows_in_memory_are_flushed_when_a_cursor_has_passed_many() {
    const ROWS: u32 = 50_000;
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    let (mut puts, mut deletes) = (batch(1, &[]), batch(2, &[]));
    for row in 0..ROWS {
        puts.put(Family::Keys, row.to_be_bytes().to_vec(), &b"1"[..]);
        deletes.delete(Family::Keys, row.to_be_bytes().to_vec());
    }
    backend.write(&puts).unwrap();
    backend.write(&deletes).unwrap();
    assert!(backend.live().cursor(Family::Keys, b"\0", None).unwrap().next().unwrap().is_none());
    // One write sees what the cursor noted, and the next one has it flushed.
    backend.write(&batch(3, &[])).unwrap();
    backend.write(&batch(4, &[])).unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    while backend.durable_applied().unwrap() < (2, 1) {
        assert!(Instant::now() < deadline, "nothing is flushed");
        std::thread::yield_now();
    }
    assert!(backend.live().cursor(Family::Keys, b"\0", None).unwrap().next().unwrap().is_none());
}

#[test]
fn compaction_gives_the_space_of_deleted_rows_back() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut fill = batch(1, &[]);
    let mut clear = batch(2, &[]);
    for number in 0..2000u32 {
        let mut value = vec![0; 500];
        random.fill_bytes(&mut value);
        fill.put(Family::Values, number.to_be_bytes().to_vec(), value);
        clear.delete(Family::Values, number.to_be_bytes().to_vec());
    }
    backend.write(&fill).unwrap();
    backend.flush().unwrap();
    let full = backend.metrics().live_file_bytes;
    backend.write(&clear).unwrap();
    backend.flush().unwrap();
    backend.compact(Family::Values).unwrap();
    let empty = backend.metrics().live_file_bytes;
    assert!(empty < full / 2, "{full} bytes before, {empty} after");
}

#[test]
fn a_compaction_in_pieces_leaves_nothing_of_deleted_rows() {
    const ROWS: u32 = 4_000;
    const PARTS: u32 = 4;
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    let rocks = &backend.database.rocks;
    // Small sizes produce many files on several levels, with rows and their tombstones on both sides of every boundary.
    let small = [
        ("target_file_size_base", "16384"),
        ("max_bytes_for_level_base", "65536"),
        ("max_bytes_for_level_multiplier", "4"),
        ("max_compaction_bytes", "65536"),
    ];
    rocks.set_options_cf(backend.database.family(Family::Values), &small).unwrap();
    let key = |number: u32| number.to_be_bytes().to_vec();
    let is_kept = |number: &u32| number.is_multiple_of(100);
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut index = 0;
    for deletes in [false, true] {
        for part in 0..PARTS {
            index += 1;
            let mut batch = batch(index, &[]);
            for number in (part..ROWS).step_by(PARTS as usize) {
                if !deletes {
                    let mut value = vec![0; 200];
                    random.fill_bytes(&mut value);
                    batch.put(Family::Values, key(number), value);
                } else if !is_kept(&number) {
                    batch.delete(Family::Values, key(number));
                }
            }
            backend.write(&batch).unwrap();
            backend.flush().unwrap();
        }
    }
    backend.compact(Family::Values).unwrap();
    let files = rocks.live_files().unwrap().into_iter();
    let files = files.filter(|file| file.column_family_name == Family::Values.name());
    let left = files.fold((0, 0), |(rows, deletes), file| (rows + file.num_entries, deletes + file.num_deletions));
    assert_eq!(left, (u64::from(ROWS / 100) + 1, 0), "the applied row is one more");
    let found = rows(&backend.live(), Family::Values, b"\0", None).into_iter().map(|(key, _)| key);
    assert!(found.eq((0..ROWS).filter(is_kept).map(key)));
}

#[test]
fn the_flush_and_compaction_backlogs_are_reported() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    let waits = || {
        let Metrics { unflushed_bytes, unmerged_files, .. } = backend.metrics();
        (unflushed_bytes > 0, unmerged_files)
    };
    for index in 1..=2 {
        backend.write(&batch(index, &[(Family::Values, "a", "1")])).unwrap();
        assert_eq!(waits(), (true, index - 1));
        backend.flush().unwrap();
        assert_eq!(waits(), (false, index));
    }
    Family::ALL.into_iter().for_each(|family| backend.compact(family).unwrap());
    assert_eq!(waits(), (false, 0));
}

#[test]
fn column_families_at_different_indexes_are_rejected() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    backend.write(&batch(5, &[])).unwrap();
    let mut torn = WriteBatch::default();
    torn.put(Family::Meta, APPLIED_KEY, applied(6, 1));
    backend.write(&torn).unwrap();
    backend.flush().unwrap();
    drop(backend);
    let error = Backend::open(&directory.path().join("db"), SMALL).err().expect("meta is ahead").to_string();
    assert!(error.contains("keys at 5 of term 1") && error.contains("meta at 6 of term 1"), "{error}");
}

#[test]
fn an_unknown_column_family_is_rejected_before_it_is_touched() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("db");
    let mut options = rocksdb::Options::default();
    options.create_if_missing(true);
    let mut rocks = DB::open(&options, &path).unwrap();
    rocks.create_cf("future", &options).unwrap();
    drop(rocks);
    let error = Backend::open(&path, SMALL).err().expect("the family is unknown");
    assert!(matches!(&error, OpenError::UnknownFamily { family, .. } if family == "future"), "{error}");
}

#[test]
fn one_process_opens_a_database_once() {
    let directory = TempDir::new().unwrap();
    let _backend = open(&directory);
    assert!(matches!(Backend::open(&directory.path().join("db"), SMALL), Err(OpenError::Locked { .. })));
}

/// One step of a cursor.
#[derive(Debug, Clone)]
enum Step {
    Seek(Vec<u8>),
    SeekBack(Vec<u8>),
    Next,
    Back,
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(vec![0u8, 1, b'a', b'b', 0xff]), 1..4)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![key().prop_map(Step::Seek), key().prop_map(Step::SeekBack), Just(Step::Next), Just(Step::Back)]
}

/// The rows between the bounds and a position among them: `2 * i + 1` is row i, and even numbers are between rows.
struct Model {
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    position: Option<usize>,
}

impl Model {
    fn step(&mut self, step: &Step) -> Option<&(Vec<u8>, Vec<u8>)> {
        let count = self.rows.len();
        let row = match step {
            Step::Seek(key) => self.rows.iter().position(|(at, _)| at >= key),
            Step::SeekBack(key) => self.rows.iter().rposition(|(at, _)| at <= key),
            // An unmoved cursor is before the first row for `next` and after the last row for `back`.
            Step::Next => Some(self.position.map_or(0, |position| position.div_ceil(2))),
            Step::Back => self.position.map_or(count, |position| position / 2).checked_sub(1),
        };
        let row = row.filter(|row| *row < count);
        self.position = Some(match (row, step) {
            (Some(row), _) => 2 * row + 1,
            (None, Step::Seek(_) | Step::Next) => 2 * count,
            (None, Step::SeekBack(_) | Step::Back) => 0,
        });
        row.map(|row| &self.rows[row])
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn cursors_walk_like_those_of_an_ordered_map(
        puts in prop::collection::vec((key(), any::<bool>()), 0..60),
        walks in prop::collection::vec((key(), prop::option::of(key()), prop::collection::vec(step(), 1..20)), 1..20),
        flush_at in 0usize..60,
    ) {
        let directory = TempDir::new().unwrap();
        let backend = open(&directory);
        let mut map = BTreeMap::new();
        for (number, (key, is_delete)) in puts.into_iter().enumerate() {
            let mut change = WriteBatch::default();
            if is_delete && number % 3 == 0 {
                change.delete(Family::Values, key.clone());
                map.remove(&key);
            } else {
                let value = number.to_be_bytes().to_vec();
                change.put(Family::Values, key.clone(), value.clone());
                map.insert(key, value);
            }
            backend.write(&change).unwrap();
            if number == flush_at {
                backend.flush().unwrap();
            }
        }
        let (live, snapshot) = (backend.live(), backend.snapshot());
        for (lower, upper, steps) in walks {
            let inside = |key: &Vec<u8>| *key >= lower && upper.as_ref().is_none_or(|upper| key < upper);
            let rows: Vec<_> = map.iter().filter(|(key, _)| inside(key)).map(|(k, v)| (k.clone(), v.clone())).collect();
            let mut model = Model { rows, position: None };
            let mut cursors = [
                live.cursor(Family::Values, &lower, upper.as_deref()).unwrap(),
                snapshot.cursor(Family::Values, &lower, upper.as_deref()).unwrap(),
            ];
            for step in &steps {
                let expected = model.step(step).cloned();
                for cursor in &mut cursors {
                    let found = take(cursor.as_mut(), step);
                    prop_assert_eq!(&found, &expected, "{:?} in {:?}..{:?}", step, lower, upper);
                }
            }
        }
    }
}

fn take(cursor: &mut dyn Cursor, step: &Step) -> Option<(Vec<u8>, Vec<u8>)> {
    let row = match step {
        Step::Seek(key) => cursor.seek(key),
        Step::SeekBack(key) => cursor.seek_back(key),
        Step::Next => cursor.next(),
        Step::Back => cursor.back(),
    };
    row.unwrap().map(|row| (row.key.to_vec(), row.value.to_vec()))
}

#[test]
fn the_error_for_a_failing_disk_does_not_advise_a_rebuild() {
    for (reason, remedy) in [
        ("IO error: While fsync: a directory: Input/output error", "check the disk"),
        ("IO error: Read-only file system: While open a file for appending: /db/000044.dbtmp", "mount it again"),
    ] {
        let error = OpenError::of(Path::new("/db"), reason.to_owned());
        let text = error.to_string();
        assert!(text.contains(reason) && text.contains(remedy) && !text.contains("rebuild"), "{text}");
        assert!(!error.is_permanent());
    }
}

#[test]
fn the_error_for_a_locked_database_does_not_advise_a_rebuild() {
    let reason = "IO error: While lock file: /db/LOCK: Resource temporarily unavailable";
    let error = OpenError::of(Path::new("/db"), reason.to_owned());
    assert!(matches!(&error, OpenError::Locked { .. }) && !error.is_permanent());
    assert!(!error.to_string().contains("rebuild"), "{error}");
}
