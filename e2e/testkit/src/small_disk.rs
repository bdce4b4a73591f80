//! A file system of a given size that a test can fill and free. It is a tmpfs in a private mount namespace of the
//! calling thread, so it disappears however the test ends. Needs root.

use std::fs::File;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statvfs::statvfs;

const TRIES_MAX: usize = 100;

/// Moves this thread, and the threads and processes that it starts from now on, to a private mount namespace.
pub fn isolate_mounts() {
    unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace needs root");
    let nothing = None::<&str>;
    mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_PRIVATE, nothing).expect("root can make mounts private");
}

pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Mounts the disk. It is visible only to this thread, and to the threads and processes that it starts from now on.
    pub fn mount(path: &Path, mebibytes: u64) -> SmallDisk {
        isolate_mounts();
        std::fs::create_dir_all(path).expect("the mount point can be created");
        let size = format!("size={mebibytes}m");
        mount(Some("quorate-test"), path, Some("tmpfs"), MsFlags::empty(), Some(size.as_str()))
            .expect("root can mount a tmpfs");
        SmallDisk { path: path.to_owned() }
    }

    pub fn free_bytes(&self) -> u64 {
        let statistics = statvfs(&self.path).expect("the disk is mounted");
        statistics.blocks_available() * statistics.fragment_size()
    }

    /// Allocates all but `left` bytes.
    pub fn fill(&self, left: u64) {
        let file = File::create(self.ballast()).expect("the disk has a free inode");
        let take = |_| {
            let bytes = self.free_bytes().saturating_sub(left).max(1);
            fallocate(
                &file,
                FallocateFlags::empty(),
                0,
                i64::try_from(bytes).expect("a small disk is below 2^63 bytes"),
            )
        };
        // The member may write meanwhile, which leaves less free space than was requested.
        (0..TRIES_MAX)
            .map(take)
            .find(|taken| *taken != Err(Errno::ENOSPC))
            .expect("the member does not take the space every time")
            .expect("a tmpfs supports fallocate");
    }

    pub fn free(&self) {
        std::fs::remove_file(self.ballast()).expect("the disk was filled");
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }
}
