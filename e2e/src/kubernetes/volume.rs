//! A local volume: a file of the claimed size on the node's disk, with an ext4 file system that the node mounts. A pod that writes more
//! than the claimed size gets the error of a full disk.
//!
//! Invariant: a file is never mounted twice at a time. The mounts are in the node's own namespace and end with it. Then the kernel frees
//! the loop device, so nothing is left.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_harness::Identity;

use super::error::{Error, Result, io};
use super::layout::{Layout, node_name};
use super::namespace::Inside;
use super::node_files::{VOLUMES, volumes};
use super::process::run;
use super::wait::Deadline;

/// Time limit for the release of a loop device. The kernel normally needs milliseconds after the end of its last user.
const FREE_LIMIT: Duration = Duration::from_secs(120);
/// The smallest size. In a smaller volume, ext4 and its journal would take most of the space.
pub const BYTES_MIN: u64 = 8 << 20;

/// A volume of a node, identified by its name.
#[derive(Debug, Clone)]
pub struct Volume<'a> {
    layout: &'a Layout,
    node: u32,
    name: &'a str,
}

impl<'a> Volume<'a> {
    pub fn new(layout: &'a Layout, node: u32, name: &'a str) -> Self {
        Self { layout, node, name }
    }

    /// The path of its file on this machine.
    pub fn file(&self) -> PathBuf {
        volumes(self.layout, self.node).join(format!("{}.img", self.name))
    }

    pub fn exists(&self) -> bool {
        self.file().exists()
    }

    /// Creates and mounts it. Repeating this is safe.
    pub fn make(&self, bytes: u64) -> Result<()> {
        let file = self.file();
        if !file.exists() {
            // The file has another name until it is complete, so that a crash leaves no partial volume.
            let part = file.with_extension("part");
            File::create(&part).and_then(|file| file.set_len(bytes)).map_err(io("make the volume", &part))?;
            let options = ["-q", "-F", "-m", "0", "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1"];
            run(Command::new("mkfs.ext4").args(options).arg(&part))?;
            fs::rename(&part, &file).map_err(io("make the volume", &file))?;
        }
        let dir = self.dir();
        fs::create_dir_all(&dir).map_err(io("create the directory", dir))?;
        let holder = self.holder()?;
        if self.device(&holder)?.is_some() {
            return Ok(());
        }
        let (image, path) = (format!("{}.img", path(self.name)), path(self.name));
        let deadline = Deadline::after(FREE_LIMIT, format!("a free {}", file.display()), self.layout);
        Inside::machine_of(holder.pid).enter(|| mount(&image, &path, &deadline))
    }

    /// Expands it. This works while it is mounted if the kernel allows it (it requires CAP_SYS_RESOURCE, which containers lack). Otherwise
    /// it works only when no pod uses the volume, and is an error until then. Repeating this is safe.
    pub fn grow(&self, bytes: u64) -> Result<()> {
        let path = self.file();
        let file = File::options().write(true).open(&path).map_err(io("open the volume", &path))?;
        let present = file.metadata().map_err(io("look at the volume", &path))?.len();
        if present < bytes {
            file.set_len(bytes).map_err(io("grow the volume", &path))?;
        }
        let holder = self.holder()?;
        let device = self.device(&holder)?;
        let path = self::path(self.name);
        let deadline = Deadline::after(FREE_LIMIT, format!("a free {path}"), self.layout);
        Inside::machine_of(holder.pid).enter(|| {
            let image = format!("{path}.img");
            if let Some(device) = device {
                run(Command::new("losetup").arg("--set-capacity").arg(&device))?;
                if run(Command::new("resize2fs").arg(&device)).is_ok() {
                    return Ok(());
                }
                run(Command::new("umount").arg(&path))?;
            }
            await_free(&image, &deadline)?;
            run(Command::new("e2fsck").args(["-f", "-p"]).arg(&image))?;
            run(Command::new("resize2fs").arg(&image))?;
            mount(&image, &path, &deadline)
        })
    }

    /// Unmounts and deletes it. It is an error if a pod uses it. Repeating this is safe.
    pub fn delete(&self) -> Result<()> {
        // A node that is switched off has no mounts.
        if let Ok(holder) = self.holder()
            && self.device(&holder)?.is_some()
        {
            let path = self::path(self.name);
            Inside::machine_of(holder.pid).enter(|| run(Command::new("umount").arg(path)).map(drop))?;
        }
        let dir = self.dir();
        for removed in [fs::remove_dir(&dir), fs::remove_file(self.file())] {
            match removed {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(io("delete the volume", dir)(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn dir(&self) -> PathBuf {
        volumes(self.layout, self.node).join(self.name)
    }

    /// The process that keeps the node's namespaces.
    fn holder(&self) -> Result<Identity> {
        let file = self.layout.pid_file(&format!("{}-holder", node_name(self.node)));
        Identity::read(&file).filter(Identity::is_alive).ok_or(Error::NodeDown(self.node))
    }

    /// Its loop device, if it is mounted.
    fn device(&self, holder: &Identity) -> Result<Option<String>> {
        let file = format!("/proc/{}/mountinfo", holder.pid);
        let mounts = fs::read_to_string(&file).map_err(io("read", file))?;
        let path = self::path(self.name);
        // ID PARENT MAJOR:MINOR ROOT PATH OPTIONS ... - TYPE DEVICE OPTIONS
        let mounted = mounts.lines().find(|line| line.split(' ').nth(4) == Some(path.as_str()));
        Ok(mounted.and_then(|line| line.split_once(" - ")?.1.split(' ').nth(1)).map(str::to_owned))
    }
}

/// The path of a mounted volume on the node, for pods.
pub fn path(name: &str) -> String {
    format!("{VOLUMES}/{name}")
}

/// Mounts all volumes on a node's disk when the node boots. It runs in the node's namespaces.
pub fn mount_all(layout: &Layout) -> Result<()> {
    let entries = fs::read_dir(VOLUMES).map_err(io("list", VOLUMES))?;
    for image in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        if image.extension().is_some_and(|extension| extension == "img") {
            let deadline = Deadline::after(FREE_LIMIT, format!("a free {}", image.display()), layout);
            mount(&image.to_string_lossy(), &image.with_extension("").to_string_lossy(), &deadline)?;
        }
    }
    Ok(())
}

/// Mounts a volume. First waits until an earlier mount has ended, because two mounts of one file would destroy its data.
fn mount(image: &str, path: &str, deadline: &Deadline) -> Result<()> {
    await_free(image, deadline)?;
    run(Command::new("mount").args(["-t", "ext4", "-o", "loop,nosuid,nodev"]).args([image, path]))?;
    // Pods may run as any user, so the volume is world-writable. kubelet sets the group if a pod asks for one.
    use std::os::unix::fs::PermissionsExt as _;
    fs::set_permissions(Path::new(path), fs::Permissions::from_mode(0o777)).map_err(io("open up the volume", path))
}

fn await_free(image: &str, deadline: &Deadline) -> Result<()> {
    while !run(Command::new("losetup").arg("--associated").arg(image))?.trim().is_empty() {
        deadline.pause()?;
    }
    Ok(())
}

/// The number of bytes of a quantity, in the forms that the API server stores. `None` if it is invalid or no whole number of bytes.
pub fn bytes(quantity: &str) -> Option<u64> {
    const SUFFIXES: [(&str, u64); 11] = [
        ("Ki", 1 << 10),
        ("Mi", 1 << 20),
        ("Gi", 1 << 30),
        ("Ti", 1 << 40),
        ("Pi", 1 << 50),
        ("k", 1_000),
        ("M", 1_000_000),
        ("G", 1_000_000_000),
        ("T", 1_000_000_000_000),
        ("P", 1_000_000_000_000_000),
        ("", 1),
    ];
    let (number, factor) =
        SUFFIXES.iter().find_map(|(suffix, factor)| Some((quantity.strip_suffix(suffix)?, *factor)))?;
    number.parse::<u64>().ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_bytes() {
        for (text, expected) in [
            ("1Gi", Some(1 << 30)),
            ("64Mi", Some(64 << 20)),
            ("10G", Some(10_000_000_000)),
            ("4096", Some(4096)),
            ("100m", None),
            ("1.5Gi", None),
            ("99999999Pi", None),
            ("lots", None),
        ] {
            assert_eq!(bytes(text), expected, "{text}");
        }
    }
}
