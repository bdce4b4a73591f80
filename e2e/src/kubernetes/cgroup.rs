//! The cgroup of a cluster. Every process of the cluster starts in it or below it, also those of pods. So one search finds all of them and
//! can end them, also when their harness is gone.
//!
//! Works with cgroup v2 (one hierarchy) and v1 (one hierarchy for each controller, with the same group in each).

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::error::{Error, Result, io};

const MOUNT: &str = "/sys/fs/cgroup";
/// kubelet needs these controllers in its group. Others stay as the machine has them.
const CONTROLLERS: [&str; 6] = ["cpu", "cpuset", "io", "memory", "pids", "hugetlb"];
/// Time limit for the end of killed processes. They end within milliseconds unless they wait for a disk.
const KILL_LIMIT: Duration = Duration::from_secs(60);
const KILL_POLL: Duration = Duration::from_millis(5);
/// The leaf for the processes of a container's root cgroup. kind and Docker-in-Docker use the same name.
const INIT_GROUP: &str = "init";
/// Processes may fork while they are moved.
const MOVE_PASSES_MAX: usize = 100;
/// Enough for the largest test.
const INOTIFY_INSTANCES_MIN: u32 = 512;

/// The group with the same name in every hierarchy of the machine.
#[derive(Debug, Clone)]
pub struct Cgroup {
    /// Path below each hierarchy, without a leading slash.
    name: String,
    dirs: Vec<PathBuf>,
}

impl Cgroup {
    /// Refers to a group by its name, without creating it.
    pub fn named(name: &str) -> Self {
        let dirs = hierarchies().iter().map(|base| base.join(name)).collect();
        Self { name: name.into(), dirs }
    }

    pub fn child(&self, name: &str) -> Self {
        Self::named(&format!("{}/{name}", self.name))
    }

    /// The name in the form of kubelet's `cgroupRoot`.
    pub fn absolute_name(&self) -> String {
        format!("/{}", self.name)
    }

    /// Creates the group and its parents.
    pub fn create(&self) -> Result<()> {
        for base in hierarchies() {
            vacate_namespace_root(&base)?;
            let mut dir = base;
            for part in Path::new(&self.name) {
                enable_controllers(&dir)?;
                let parent = dir.clone();
                dir.push(part);
                if !dir.exists() {
                    fs::create_dir(&dir).map_err(io("make the cgroup", &dir))?;
                }
                inherit_cpuset(&parent, &dir)?;
            }
        }
        Ok(())
    }

    /// The files into which a process writes 0 to enter the group.
    pub fn entries(&self) -> Vec<PathBuf> {
        self.dirs.iter().map(|dir| dir.join("cgroup.procs")).collect()
    }

    /// The processes in the group and below it.
    pub fn processes(&self) -> Vec<i32> {
        let mut pids: Vec<i32> = self.dirs.iter().flat_map(|dir| processes_below(dir)).collect();
        pids.sort_unstable();
        pids.dedup();
        pids
    }

    /// Ends every process in the group and below it with SIGKILL and waits until they are gone.
    pub fn kill(&self) -> Result<()> {
        let start = Instant::now();
        loop {
            let pids = self.processes();
            if pids.is_empty() {
                return Ok(());
            }
            if start.elapsed() > KILL_LIMIT {
                return Err(Error::Unkillable { pids, limit: KILL_LIMIT });
            }
            for pid in pids.into_iter().filter(|&pid| self.holds(pid)) {
                // An error means that the process has exited on its own.
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
            std::thread::sleep(KILL_POLL);
        }
    }

    /// Deletes the group and its descendants. The processes must be gone.
    pub fn remove(&self) -> Result<()> {
        let start = Instant::now();
        for dir in self.dirs.iter().filter(|dir| dir.exists()) {
            // The kernel frees a group shortly after its last process.
            while let Err(error) = remove_tree(dir) {
                if start.elapsed() > KILL_LIMIT {
                    return Err(io("delete the cgroup", dir)(error));
                }
                std::thread::sleep(KILL_POLL);
            }
        }
        Ok(())
    }

    /// Whether a process is in the group. This is checked again right before the signal, because another process may have got the same ID.
    fn holds(&self, pid: i32) -> bool {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        let ours = |line: &str| {
            line.rsplit(':').next().and_then(|path| path.strip_prefix('/')).is_some_and(|path| {
                path.strip_prefix(self.name.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            })
        };
        groups.lines().any(ours)
    }
}

/// The directory of each hierarchy: the single one of v2, or all of v1 and the empty v2 hierarchy next to them, because
/// runc creates groups there, too.
fn hierarchies() -> Vec<PathBuf> {
    let mount = PathBuf::from(MOUNT);
    if is_v2() {
        return vec![mount];
    }
    let Ok(entries) = fs::read_dir(&mount) else { return Vec::new() };
    let mut dirs: Vec<PathBuf> = entries
        .filter_map(|entry| entry.ok()?.path().canonicalize().ok())
        .filter(|dir| dir.join("cgroup.procs").exists())
        .collect();
    dirs.sort();
    dirs.dedup();
    dirs
}

/// In a container on cgroup v2, moves the processes of the root cgroup into a leaf. Only the host's root may have both processes and
/// controllers for its children, and only that root has no `cgroup.type`.
fn vacate_namespace_root(root: &Path) -> Result<()> {
    if !is_v2() || !root.join("cgroup.type").exists() {
        return Ok(());
    }
    let leaf = root.join(INIT_GROUP);
    for _ in 0..MOVE_PASSES_MAX {
        let pids = fs::read_to_string(root.join("cgroup.procs")).map_err(io("list the processes of", root))?;
        if pids.is_empty() {
            return Ok(());
        }
        fs::create_dir_all(&leaf).map_err(io("the container must be privileged: create the cgroup", &leaf))?;
        for pid in pids.lines() {
            // The process may have exited. The next pass finds those that remain.
            let _ = fs::write(leaf.join("cgroup.procs"), pid);
        }
    }
    Err(io("move all processes out of the cgroup", root)(std::io::ErrorKind::ResourceBusy.into()))
}

/// For cgroup v2 only: enables the available controllers for the group's children. The kubelet reports a missing one.
fn enable_controllers(group: &Path) -> Result<()> {
    if !is_v2() {
        return Ok(());
    }
    let available = fs::read_to_string(group.join("cgroup.controllers")).unwrap_or_default();
    let file = group.join("cgroup.subtree_control");
    for controller in available.split_whitespace().filter(|name| CONTROLLERS.contains(name)) {
        fs::write(&file, format!("+{controller}")).map_err(io("enable a controller in", &file))?;
    }
    Ok(())
}

/// A warning if pods could exhaust root's inotify instances. On cgroup v2, containerd takes two for each pod.
pub(super) fn inotify_warning() -> Option<String> {
    let limit: u32 = fs::read_to_string("/proc/sys/fs/inotify/max_user_instances").ok()?.trim().parse().ok()?;
    (is_v2() && limit < INOTIFY_INSTANCES_MIN).then(|| {
        format!(
            "warning: the limit of {limit} inotify instances allows about {} pods; for more, run `sysctl fs.inotify.max_user_instances={INOTIFY_INSTANCES_MIN}` on the host",
            limit / 3
        )
    })
}

fn is_v2() -> bool {
    Path::new(MOUNT).join("cgroup.controllers").exists()
}

/// For cgroup v1 only: copies the parent's cpuset. A new group has an empty one, and no process can enter it before it is set.
fn inherit_cpuset(parent: &Path, dir: &Path) -> Result<()> {
    if dir.join("cgroup.controllers").exists() {
        return Ok(());
    }
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let target = dir.join(file);
        let Ok(present) = fs::read_to_string(&target) else { continue };
        if present.trim().is_empty() {
            let value = fs::read_to_string(parent.join(file)).map_err(io("read", parent.join(file)))?;
            fs::write(&target, value).map_err(io("write", target))?;
        }
    }
    Ok(())
}

fn processes_below(dir: &Path) -> Vec<i32> {
    let own = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    let own = own.lines().filter_map(|line| line.parse().ok());
    own.chain(children(dir).iter().flat_map(|child| processes_below(child))).collect()
}

fn remove_tree(dir: &Path) -> std::io::Result<()> {
    for child in children(dir) {
        remove_tree(&child)?;
    }
    match fs::remove_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn children(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    entries.filter_map(|entry| Some(entry.ok()?.path())).filter(|path| path.is_dir()).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::{Child, Command};

    use super::*;

    /// Starts a process in the group, or in that of this test if `group` is `None`.
    fn sleeper(group: Option<&Cgroup>) -> Child {
        let child = Command::new("sleep").arg("1000").spawn().unwrap();
        for entry in group.iter().flat_map(|group| group.entries()) {
            fs::write(entry, child.id().to_string()).unwrap();
        }
        child
    }

    #[test]
    fn killing_a_group_kills_its_descendants_and_spares_its_siblings() {
        let group = Cgroup::named(&format!("quorate-test-{}", std::process::id()));
        let (below, beside) = (group.child("node1/system"), group.child("node10"));
        below.create().unwrap();
        beside.create().unwrap();
        let (mut inside, mut neighbour, mut outside) = (sleeper(Some(&below)), sleeper(Some(&beside)), sleeper(None));

        group.child("node1").kill().unwrap();
        assert_eq!(inside.wait().unwrap().signal(), Some(Signal::SIGKILL as i32));
        assert!(neighbour.try_wait().unwrap().is_none(), "node10 is not below node1");
        assert!(outside.try_wait().unwrap().is_none(), "the test's own group is not below node1");

        group.kill().unwrap();
        assert_eq!(neighbour.wait().unwrap().signal(), Some(Signal::SIGKILL as i32));
        group.remove().unwrap();
        assert!(hierarchies().iter().all(|hierarchy| !hierarchy.join(&group.name).exists()));
        outside.kill().unwrap();
        outside.wait().unwrap();
    }
}
