//! A file in the cluster's directory that tells other processes which harness runs the cluster, and its phase. A lock
//! next to it shows whether that is still true, because the kernel releases it when the harness dies.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::path::Path;
use std::time::Duration;

use nix::fcntl::{Flock, FlockArg};
use quorate_harness::Identity;
use serde::{Deserialize, Serialize};

use super::error::{Error, Result, io};
use super::layout::Layout;
use super::store::Store;
use super::wait::Deadline;

/// Time limit for the release of a dead harness's lock. The threads of a killed process normally end within milliseconds.
const LET_GO_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub harness: Identity,
    pub nodes: u32,
    pub store: Store,
    pub phase: Phase,
    /// Process that holds the control plane's network namespace; 0 until it exists.
    pub lan_holder: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    Starting,
    Ready,
    Failed(String),
}

impl State {
    /// Reads the file. `None` if the directory has no cluster, or if a dead harness wrote the file only partly.
    pub fn read(layout: &Layout) -> Option<Self> {
        serde_json::from_slice(&fs::read(layout.state()).ok()?).ok()
    }

    pub fn write(&self, layout: &Layout) -> Result<()> {
        let text = serde_json::to_vec_pretty(self).expect("numbers and strings have a JSON form");
        let (path, part) = (layout.state(), layout.state().with_extension("part"));
        fs::write(&part, text).map_err(io("write", &part))?;
        fs::rename(&part, &path).map_err(io("write", path))
    }
}

/// The lock of a cluster's directory. Only its holder may run the cluster. The kernel releases it when the process
/// exits.
#[derive(Debug)]
pub struct Lock(#[allow(dead_code, reason = "held, never read")] Flock<File>);

impl Lock {
    pub fn take(layout: &Layout) -> Result<Self> {
        let path = layout.lock();
        let file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(&path);
        let file = file.map_err(io("open the lock", &path))?;
        let mut lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, _)| busy(layout, &path))?;
        let mut write = || {
            lock.set_len(0)?;
            write!(&mut *lock, "{}", std::process::id())
        };
        write().map_err(io("write the lock", &path))?;
        Ok(Self(lock))
    }

    /// Takes the lock of a harness that is known to be dead. This may have to wait, because the kernel releases the
    /// lock only when the last thread of that process has exited.
    pub fn take_from_dead(layout: &Layout) -> Result<Self> {
        let deadline = Deadline::after(LET_GO_LIMIT, "the end of the lock", layout);
        loop {
            match Self::take(layout) {
                Err(busy @ Error::Busy { .. }) => deadline.pause().map_err(|_| busy)?,
                taken => return taken,
            }
        }
    }
}

fn busy(layout: &Layout, path: &Path) -> Error {
    let mut pid = String::new();
    let read = File::open(path).and_then(|mut file| file.read_to_string(&mut pid));
    if read.is_err() || pid.is_empty() {
        pid = "of another user".into();
    }
    Error::Busy { root: layout.root().into(), pid }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_whose_holder_is_still_exiting_is_awaited() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::prepare(dir.path()).unwrap();
        let held = Lock::take(&layout).unwrap();
        assert!(matches!(Lock::take(&layout), Err(Error::Busy { .. })));
        std::thread::scope(|scope| {
            let taken = scope.spawn(|| Lock::take_from_dead(&layout));
            drop(held);
            taken.join().unwrap().unwrap();
        });
    }
}
