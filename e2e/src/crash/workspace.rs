//! The directory of one run. It is removed at the end of the run, or at the start of the next one if the run was killed. The servers end with
//! the run (`Process`). Their namespaces end with the last process in them, and the mounts and loop devices with the namespaces.

use std::ffi::OsStr;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_harness::Identity;

use super::Error;
use super::disk::thaw_abandoned;

/// Start of the names of everything that a run creates outside of its namespaces.
const PREFIX: &str = "quorate-crash";

/// Number of runs that this process has started, so that parallel tests have different directories.
static RUNS: AtomicU32 = AtomicU32::new(0);

/// A directory `quorate-crash-PID-STARTED-N` (of the harness) below the system's temporary directory.
pub struct Workspace {
    path: PathBuf,
    host: IpAddr,
}

impl Workspace {
    pub fn create() -> Result<Workspace, Error> {
        sweep();
        let (pid, number) = (std::process::id(), RUNS.fetch_add(1, Ordering::Relaxed));
        let path = std::env::temp_dir().join(Identity::own().name(PREFIX, number));
        fs::create_dir(&path).map_err(Error::io("create", &path))?;
        let [.., high, low] = pid.to_be_bytes();
        let [.., last] = number.to_be_bytes();
        // The address is from 127.128.0.0/9, which nothing else here uses. So all its ports are free for this run.
        let host = IpAddr::from(Ipv4Addr::new(127, 128 | high, low, last.wrapping_add(1).max(1)));
        Ok(Workspace { path, host })
    }

    /// A loopback address that no other run uses at the same time.
    pub fn host(&self) -> IpAddr {
        self.host
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// The files that dead runs left in a directory: every entry whose name starts with the name of a workspace whose process is gone.
pub(crate) fn abandoned(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let of_the_dead = |name: &OsStr| {
        let owner = name.to_str().and_then(|name| Identity::owner(name, PREFIX));
        owner.is_some_and(|owner| !owner.is_alive())
    };
    entries.filter(move |entry| of_the_dead(&entry.file_name())).map(|entry| entry.path())
}

/// Removes the directories of dead runs. Their servers are gone, except one that waits for a stalled disk.
fn sweep() {
    for dir in abandoned(&std::env::temp_dir()) {
        thaw_abandoned(&dir);
        // If a directory cannot be removed now, the next run tries again.
        let _ = fs::remove_dir_all(&dir);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_with_a_dead_owner_is_abandoned() {
        let dir = tempfile::tempdir().unwrap();
        let own = Identity::own();
        let dead = Identity { started: own.started + 1, ..own };
        for name in [own.name(PREFIX, 0), dead.name(PREFIX, 0), dead.name("somebody-else", 0), format!("{PREFIX}-x")] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        let left: Vec<PathBuf> = abandoned(dir.path()).collect();
        assert_eq!(left, [dir.path().join(dead.name(PREFIX, 0))]);
    }
}
