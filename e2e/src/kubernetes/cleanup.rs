//! Removes a cluster. It needs only the cluster's directory, so it works for the harness that made the cluster, after this harness was killed,
//! and from another process. It first ends the processes, which also ends their namespaces and mounts; then it deletes cgroups and files.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::cgroup::Cgroup;
use super::error::{Error, Result, system};
use super::layout::Layout;
use super::state::{Lock, State};
use super::wait::Deadline;

/// Time limit for a harness that was asked to stop. It needs a few seconds to end its processes and delete its files.
const STOP_LIMIT: Duration = Duration::from_secs(180);

/// Ends the remaining processes of this directory's cluster and deletes its files, if there are any. The caller must hold the lock, which
/// proves that no harness uses the directory.
pub fn clean(layout: &Layout, _lock: &Lock) -> Result<()> {
    let cgroup = Cgroup::named(layout.id());
    cgroup.kill()?;
    cgroup.remove()?;
    layout.clear()
}

/// Stops the cluster of a directory, whichever process runs it, and removes everything. Returns whether there was one.
pub fn down(root: &Path) -> Result<bool> {
    if !root.exists() {
        return Ok(false);
    }
    let layout = Layout::open(root)?;
    if !layout.is_ours() {
        return Ok(false);
    }
    if !nix::unistd::geteuid().is_root() {
        return Err(Error::NotRoot);
    }
    let lock = match Lock::take(&layout) {
        Ok(lock) => lock,
        Err(busy) => {
            stop_harness(&layout).unwrap_or(Err(busy))?;
            if !root.exists() {
                return Ok(true);
            }
            Lock::take_from_dead(&layout)?
        }
    };
    clean(&layout, &lock)?;
    layout.remove()?;
    Ok(true)
}

/// Asks the harness to stop and waits until it has exited; `None` if it is unknown.
fn stop_harness(layout: &Layout) -> Option<Result<()>> {
    let harness = State::read(layout)?.harness;
    Some((|| {
        if harness.is_alive() {
            let pid = Pid::from_raw(i32::try_from(harness.pid).expect("the kernel's process ids are positive i32"));
            kill(pid, Signal::SIGTERM).map_err(system("stop the harness"))?;
        }
        let deadline = Deadline::after(STOP_LIMIT, format!("the end of the harness (process {})", harness.pid), layout);
        while harness.is_alive() {
            deadline.pause()?;
        }
        Ok(())
    })())
}
