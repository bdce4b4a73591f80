//! A memory limit for one process, as a container has it: the page cache counts too.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::process::read;

const ROOT: &str = "/sys/fs/cgroup";

/// A cgroup with a memory limit. Drop it after its process has exited.
pub(super) struct Cgroup(PathBuf);

impl Cgroup {
    /// Moves the process into a new cgroup. This needs root.
    pub fn limit(pid: u32, bytes: u64) -> Result<Self> {
        let (parent, limit) = layout(&read("/proc/self/cgroup")?);
        let dir = parent.join(format!("quorate-bench-{pid}"));
        fs::create_dir(&dir).map_err(|error| {
            Error::Options(format!(
                "cannot create the cgroup {}: {error}; run as root, or pass --memory-mib 0",
                dir.display()
            ))
        })?;
        let cgroup = Self(dir);
        for (name, value) in [(limit, bytes), ("cgroup.procs", pid.into())] {
            let file = cgroup.0.join(name);
            fs::write(&file, value.to_string()).map_err(Error::file(file))?;
        }
        Ok(cgroup)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // An empty cgroup that is left behind is harmless.
        drop(fs::remove_dir(&self.0));
    }
}

/// The directory in which to create a cgroup, and the name of its limit. cgroup v2 allows no limited children below a
/// cgroup that has processes, so its root is used.
fn layout(own: &str) -> (PathBuf, &'static str) {
    match own.lines().find_map(|line| line.split_once(":memory:/")) {
        Some((_, path)) => (Path::new(ROOT).join("memory").join(path), "memory.limit_in_bytes"),
        None => (ROOT.into(), "memory.max"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_of_cgroups_are_recognized() {
        assert_eq!(
            layout("5:cpu:/a\n4:memory:/b/c\n0::/\n"),
            ("/sys/fs/cgroup/memory/b/c".into(), "memory.limit_in_bytes")
        );
        assert_eq!(layout("0::/user.slice\n"), ("/sys/fs/cgroup".into(), "memory.max"));
    }
}
