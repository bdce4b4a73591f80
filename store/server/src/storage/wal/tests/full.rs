//! Tests the log on volumes that are small or full.

use super::*;

/// Runs `test` on a volume of `bytes`, in a thread with its own mount namespace. Nothing of the volume is left afterwards.
fn on_a_small_volume(bytes: u64, test: impl FnOnce(&Path) + Send) {
    use nix::mount::{MsFlags, mount};
    let directory = TempDir::new().unwrap();
    let path = directory.path();
    std::thread::scope(|scope| {
        let body = || {
            quorate_testkit::isolate_mounts();
            let options = format!("size={bytes}");
            mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some(options.as_str())).unwrap();
            test(path);
        };
        scope.spawn(body).join().unwrap();
    });
}

#[test]
fn a_full_disk_is_reported_while_writes_still_succeed_and_loses_no_data() {
    on_a_small_volume(256 << 10, |volume| {
        let path = volume.join("wal");
        let options = Options { segment_bytes: 64 << 10, ..SMALL };
        let (mut wal, _) = Wal::open(&path, options, 0).unwrap();
        wal.spares.settle();
        wal.check_space().unwrap();
        let ballast = volume.join("ballast");
        std::fs::write(&ballast, vec![1; 50 << 10]).unwrap();
        while wal.tail.seq == 1 {
            fill(&mut wal, 1);
        }
        wal.spares.settle();
        assert!(wal.check_space().unwrap_err().is_no_space());
        let rejected = loop {
            let next = wal.reader().last_index() + 1;
            let entries = [entry(next, 1, 200)];
            let group = Group {
                number: wal.last_group() + 1,
                commit: next - 1,
                hard_state: None,
                entries: &entries,
                marker: None,
            };
            if let Err(error) = wal.append(group) {
                break error;
            }
        };
        assert!(rejected.is_no_space(), "{rejected}");
        assert_eq!(wal.tail.seq, 3, "both spares were written first");
        let last = wal.reader().last_index();
        std::fs::remove_file(&ballast).unwrap();
        fill(&mut wal, 5);
        assert_eq!(wal.reader().last_index(), last + 5);
        drop(wal);
        let (_, log_state) = Wal::open(&path, options, last).unwrap();
        assert_eq!((log_state.last_index, log_state.torn), (last + 5, None));
    });
}

#[test]
fn spares_leave_space_for_the_database_and_are_freed_when_it_runs_out() {
    on_a_small_volume(512 << 10, |volume| {
        let options = Options { segment_bytes: 64 << 10, leave_bytes: 128 << 10, ..SMALL };
        let (mut wal, _) = Wal::open(&volume.join("wal"), options, 0).unwrap();
        wal.spares.settle();
        wal.check_space().unwrap();
        wal.yield_space(true).unwrap();
        assert!(wal.check_space().unwrap_err().is_no_space());
        wal.spares.settle();
        assert_eq!(wal.spares.ready(), 1, "one is kept for what frees space");
        wal.yield_space(false).unwrap();
        assert!(wal.check_space().is_err(), "it only asks for the other one");
        wal.spares.settle();
        wal.check_space().unwrap();

        std::fs::write(volume.join("ballast"), vec![1; 200 << 10]).unwrap();
        while wal.tail.seq == 1 {
            fill(&mut wal, 1);
        }
        wal.spares.settle();
        assert!(wal.check_space().unwrap_err().is_no_space(), "there is room for a segment, but not beside a flush");
    });
}

#[test]
fn a_log_on_a_dedicated_volume_continues_while_the_database_lacks_space() {
    let directory = TempDir::new().unwrap();
    let (mut wal, _) = open(&directory, 0).unwrap();
    wal.spares.settle();
    wal.yield_space(true).unwrap();
    assert_eq!(wal.spares.ready(), SPARES);
    while wal.tail.seq <= 2 * SPARES as u64 {
        fill(&mut wal, 1);
        wal.yield_space(true).unwrap();
    }
    assert!(wal.shortage().is_none());
}

#[test]
fn a_log_is_sized_by_its_volume() {
    on_a_small_volume(200 << 20, |volume| {
        let sized = Options::new([7; 16]).on_volume(&volume.join("wal"), volume);
        assert_eq!((sized.segment_bytes, sized.leave_bytes), (8 << 20, 25 << 20));
        let alone = Options::new([7; 16]).on_volume(&volume.join("wal"), Path::new("/proc"));
        assert_eq!(alone.leave_bytes, 0, "the database has a volume of its own");
    });
}
