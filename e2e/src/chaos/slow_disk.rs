//! Limits the writes of one process to one block device, with the io controller of cgroup v2 or the blkio controller of v1. Also limits
//! its CPU time.

use std::fs;
use std::path::{Path, PathBuf};

use crate::crash::Error;
use crate::crash::workspace::abandoned;
use crate::kubernetes::Cgroup;

const V1_ROOT: &str = "/sys/fs/cgroup/blkio";
const V1_LIMIT: &str = "blkio.throttle.write_iops_device";
const V1_CPU_ROOT: &str = "/sys/fs/cgroup/cpu";
const V1_CPU_LIMIT: &str = "cpu.cfs_quota_us";
const V2_ROOT: &str = "/sys/fs/cgroup";

fn has_io_controller() -> bool {
    has_controller("io")
}

fn has_controller(wanted: &str) -> bool {
    let controllers = fs::read_to_string(Path::new(V2_ROOT).join("cgroup.controllers")).unwrap_or_default();
    controllers.split_whitespace().any(|name| name == wanted)
}

/// The cgroup of one member. It is removed when this value is dropped, after the process has exited.
#[derive(Debug)]
pub struct SlowDisk {
    dir: PathBuf,
}

impl SlowDisk {
    pub fn supported() -> bool {
        has_io_controller() || Path::new(V1_ROOT).join(V1_LIMIT).is_file()
    }

    pub(super) fn supports_cpu_limit() -> bool {
        let has_v1 = SlowDisk::supported() && Path::new(V1_CPU_ROOT).join(V1_CPU_LIMIT).is_file();
        if has_io_controller() { has_controller("cpu") } else { has_v1 }
    }

    /// With v1, the CPU controller has a separate hierarchy.
    fn v1_cpu_dir(&self) -> PathBuf {
        Path::new(V1_CPU_ROOT).join(self.dir.file_name().unwrap_or_default())
    }

    /// Sets or removes the CPU quota of the group's process.
    pub(super) fn limit_cpu(&self, process: u32, millicores: Option<u32>) -> Result<(), Error> {
        let write = |path: PathBuf, text: String| fs::write(&path, text).map_err(Error::io("write", path));
        // The period is 100 ms.
        let quota_us =
            |unlimited: &str| millicores.map_or(unlimited.to_owned(), |millicores| (millicores * 100).to_string());
        if has_io_controller() {
            return write(self.dir.join("cpu.max"), quota_us("max"));
        }
        let dir = self.v1_cpu_dir();
        fs::create_dir_all(&dir).map_err(Error::io("create", &dir))?;
        write(dir.join("cgroup.procs"), process.to_string())?;
        write(dir.join(V1_CPU_LIMIT), quota_us("-1"))
    }

    /// Creates the group of a member. Its name has the name of the run's workspace and that of the member.
    pub fn create(workspace: &str, name: &str) -> Result<SlowDisk, Error> {
        let root = Path::new(if has_io_controller() { V2_ROOT } else { V1_ROOT });
        for group in abandoned(root).chain(abandoned(Path::new(V1_CPU_ROOT))) {
            // A group that still has a process cannot be removed. The next run tries again.
            let _ = fs::remove_dir(group);
        }
        let name = format!("{workspace}-{name}");
        let dir = root.join(&name);
        let created = match has_io_controller() {
            true => Cgroup::named(&name).create().map_err(std::io::Error::other),
            false => fs::create_dir(&dir),
        };
        created.map_err(Error::io("create", &dir))?;
        Ok(SlowDisk { dir })
    }

    /// Puts a process into the group, with all its threads and the processes that it starts later.
    pub fn enter(&self, process: u32) -> Result<(), Error> {
        let path = self.dir.join("cgroup.procs");
        fs::write(&path, process.to_string()).map_err(Error::io("write", path))
    }

    /// Limits the writes per second to the device; 0 removes the limit.
    pub fn limit(&self, device: &str, writes_per_second: u32) -> Result<(), Error> {
        let (file, limit) = match (has_io_controller(), writes_per_second) {
            (true, 0) => ("io.max", "wiops=max".to_owned()),
            (true, _) => ("io.max", format!("wiops={writes_per_second}")),
            (false, _) => (V1_LIMIT, writes_per_second.to_string()),
        };
        let path = self.dir.join(file);
        fs::write(&path, format!("{device} {limit}")).map_err(Error::io("write", path))
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // The group stays while it has a process. A later run removes it.
        let _ = fs::remove_dir(&self.dir);
        let _ = fs::remove_dir(self.v1_cpu_dir());
    }
}
