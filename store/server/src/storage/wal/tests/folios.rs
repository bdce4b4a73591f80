//! Tests that small groups are not written into large folios of the page cache.

use super::*;

/// With syncs, because only clean pages leave the cache.
const FOLIOS: Options = Options { segment_bytes: 4 << 20, keep_bytes: 0, fsync: true, ..SMALL };

/// Appends a group of 2.5 MiB.
fn append_large(wal: &mut Wal) {
    let first = wal.reader().last_index() + 1;
    append(wal, first - 1, &(first..first + 40).map(|index| entry(index, 1, 64 << 10)).collect::<Vec<_>>());
}

/// Can fail only on kernels and file systems with large folios.
fn assert_small_groups_dirty_few_pages(wal: &mut Wal) {
    // Folios grow with the distance from where a read or a write began, so the groups cover 1 MiB.
    const GROUPS: u64 = 64;
    let dirtied = || {
        let io = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse::<u64>().unwrap()
    };
    let before = dirtied();
    for _ in 0..GROUPS {
        let next = wal.reader().last_index() + 1;
        append(wal, next - 1, &[entry(next, 1, 16 << 10)]);
    }
    let each = (dirtied() - before) / GROUPS;
    // Pages may have 64 KiB.
    assert!(each <= 128 << 10, "{each} bytes for each group");
}

#[test]
fn a_small_group_dirties_few_pages_after_a_start_and_after_a_follower_has_read_the_log() {
    let directory = TempDir::new().unwrap();
    append_large(&mut Wal::open(directory.path(), FOLIOS, 0).unwrap().0);
    // The folio size after a scan depends on the disk's readahead. Rewriting the files produces large folios on any
    // disk.
    for entry in std::fs::read_dir(directory.path()).unwrap() {
        let path = entry.unwrap().path();
        std::fs::write(&path, std::fs::read(&path).unwrap()).unwrap();
        std::fs::File::open(&path).unwrap().sync_all().unwrap();
    }
    let (mut wal, log_state) = Wal::open(directory.path(), FOLIOS, 0).unwrap();
    for index in 1..=log_state.last_index {
        wal.reader().entries(index, index + 1, u64::MAX).unwrap();
    }
    assert_small_groups_dirty_few_pages(&mut wal);
}

#[test]
fn a_small_group_dirties_few_pages_of_a_recycled_segment_that_held_large_ones() {
    let directory = TempDir::new().unwrap();
    let (mut wal, _) = Wal::open(directory.path(), FOLIOS, 0).unwrap();
    let inode = |wal: &Wal| wal.current.file.metadata().unwrap().ino();
    let first = inode(&wal);
    append_large(&mut wal);
    append_large(&mut wal);
    let last = wal.reader().last_index();
    wal.spares.settle();
    wal.cut(last, last).unwrap().delete().unwrap();
    // The other spare files come first.
    for _ in 0..=SPARES {
        fill(&mut wal, 1);
        wal.release(wal.reader().last_index()).unwrap();
    }
    assert_eq!(inode(&wal), first);
    assert_small_groups_dirty_few_pages(&mut wal);
}
