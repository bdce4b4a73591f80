//! Tests flushes while RocksDB has stopped writes because a column family has too many L0 files.

use tempfile::TempDir;

use super::tests::{batch, open};
use super::*;

fn limit_level0(backend: &Backend, files: i32) {
    let (family, files) = (backend.database.family(Family::Values), files.to_string());
    backend.database.rocks.set_options_cf(family, &[("level0_stop_writes_trigger", &files)]).unwrap();
}

#[test]
fn a_flush_waits_for_the_end_of_a_write_stop_and_does_not_fail() {
    let directory = TempDir::new().unwrap();
    let backend = open(&directory);
    backend.write(&batch(1, &[])).unwrap();
    backend.flush().unwrap();
    backend.write(&batch(2, &[])).unwrap();
    limit_level0(&backend, 1);
    assert!(!backend.try_write(&batch(3, &[])).unwrap(), "writes are stopped");
    assert!(!backend.try_begin_flush().unwrap(), "RocksDB rejects the flush");

    // A stalled writer calls this every second.
    backend.begin_flush().unwrap();
    let end_the_stop = || {
        limit_level0(&backend, LEVEL0_FILES_MAX);
        Ok(false)
    };
    backend.flush_unless(end_the_stop).unwrap();
    assert_eq!(backend.durable_applied().unwrap(), (2, 1));
}
