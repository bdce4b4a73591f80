//! The disk of a member: a plain directory, or a dedicated ext4 file system on which power cuts and disk errors can be
//! simulated.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use super::Error;
use super::command::run;
use super::namespace::Namespace;

/// Size of an image. The file is sparse, so it only takes the space of what is written. There is enough space for the
/// preallocated log segments and the database.
const IMAGE_BYTES: u64 = 2 << 30;

/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: the file system stops immediately and its journal is not flushed.
const WITHOUT_LOG_FLUSH: u32 = 2;

mod ioctl {
    // FS_IOC_SHUTDOWN of the kernel's ext4.h: _IOR('X', 125, __u32).
    nix::ioctl_read!(
        #[doc = "Shuts a file system down."]
        shutdown,
        b'X',
        125,
        u32
    );
    // FIFREEZE and FITHAW of the kernel's fs.h: _IOWR('X', 119, int) and _IOWR('X', 120, int).
    nix::ioctl_readwrite!(
        #[doc = "Holds up every write to a file system."]
        freeze,
        b'X',
        119,
        i32
    );
    nix::ioctl_readwrite!(
        #[doc = "Lets writes continue."]
        thaw,
        b'X',
        120,
        i32
    );
}

/// A member's disk. Invariant: an ext4 disk is always mounted, except during a simulated power cut.
pub enum Disk {
    Folder(PathBuf),
    Ext4 { image: PathBuf, mount: PathBuf, namespace: Arc<Namespace> },
}

impl Disk {
    /// A directory on the machine's own disk.
    pub fn dir(path: PathBuf) -> Result<Disk, Error> {
        fs::create_dir(&path).map_err(Error::io("create", &path))?;
        Ok(Disk::Folder(path))
    }

    /// A new ext4 file system in `path.img`, mounted at `path` inside the namespace.
    pub fn ext4(path: PathBuf, namespace: Arc<Namespace>) -> Result<Disk, Error> {
        let image = path.with_extension("img");
        let file = File::create(&image).map_err(Error::io("create", &image))?;
        file.set_len(IMAGE_BYTES).map_err(Error::io("extend", &image))?;
        // The inode tables are written now. Otherwise a kernel thread would write them later and delay an unmount.
        let options = ["-q", "-F", "-N", "4096", "-J", "size=8", "-E", "lazy_itable_init=0,lazy_journal_init=0"];
        run(Command::new("mkfs.ext4").args(options).arg(&image))?;
        fs::create_dir(&path).map_err(Error::io("create", &path))?;
        run(namespace.command("mount").args(["-o", "loop"]).args([&image, &path]))?;
        Ok(Disk::Ext4 { image, mount: path, namespace })
    }

    /// The path of the disk, as processes started by `command` see it.
    pub fn path(&self) -> &Path {
        match self {
            Disk::Folder(path) | Disk::Ext4 { mount: path, .. } => path,
        }
    }

    /// A command that runs where this disk is mounted.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        match self {
            Disk::Folder(_) => Command::new(program),
            Disk::Ext4 { namespace, .. } => namespace.command(program),
        }
    }

    /// Writes all cached data to the disk. The kernel does the same automatically within half a minute.
    pub fn settle(&self) -> Result<(), Error> {
        let Disk::Ext4 { mount, .. } = self else { return Ok(()) };
        run(self.command("sync").arg("--file-system").arg(mount))
    }

    /// Cuts the power: from now on every write fails, and everything that was not synced is lost. Does nothing for a plain directory.
    pub fn cut_power(&self) -> Result<(), Error> {
        let Disk::Ext4 { mount, namespace, .. } = self else { return Ok(()) };
        let point = File::open(namespace.seen(mount)).map_err(Error::io("open", mount))?;
        let mut how = WITHOUT_LOG_FLUSH;
        // SAFETY: the descriptor is open for the length of the call, and the kernel only reads the u32 behind the pointer.
        unsafe { ioctl::shutdown(point.as_raw_fd(), &mut how) }.map_err(|errno| Error::Io {
            doing: "shut down",
            path: mount.clone(),
            source: errno.into(),
        })?;
        Ok(())
    }

    /// Makes the file system read-only, as ext4 does when its disk reports an error. Everything that was not synced is lost. Does nothing
    /// for a plain directory.
    pub fn turn_read_only(&self) -> Result<(), Error> {
        let Disk::Ext4 { mount, .. } = self else { return Ok(()) };
        run(self.command("mount").args(["-o", "remount,errors=remount-ro"]).arg(mount))?;
        let number = self.device()?.expect("an ext4 disk has a device");
        let device = fs::read_link(format!("/sys/dev/block/{number}")).map_err(Error::io("look at", &number))?;
        let name = device.file_name().expect("a device has a name");
        let trigger = Path::new("/sys/fs/ext4").join(name).join("trigger_fs_error");
        fs::write(&trigger, "a test's").map_err(Error::io("write", &trigger))
    }

    /// Makes every write wait, as on an unresponsive disk. Does nothing for a plain directory.
    pub fn stall(&self) -> Result<(), Error> {
        let Disk::Ext4 { mount, namespace, .. } = self else { return Ok(()) };
        let point = File::open(namespace.seen(mount)).map_err(Error::io("open", mount))?;
        let mut unused = 0;
        // SAFETY: the descriptor is open for the length of the call, which leaves the integer alone.
        unsafe { ioctl::freeze(point.as_raw_fd(), &mut unused) }.map_err(|errno| Error::Io {
            doing: "freeze",
            path: mount.clone(),
            source: errno.into(),
        })?;
        Ok(())
    }

    /// Ends a stall, if there is one.
    pub fn resume(&self) {
        if let Disk::Ext4 { mount, namespace, .. } = self {
            thaw(&namespace.seen(mount));
        }
    }

    /// The block device of the file system as "MAJOR:MINOR"; `None` for a plain directory.
    pub fn device(&self) -> Result<Option<String>, Error> {
        let Disk::Ext4 { mount, namespace, .. } = self else { return Ok(None) };
        let metadata = fs::metadata(namespace.seen(mount)).map_err(Error::io("look at", mount))?;
        let device = metadata.dev();
        Ok(Some(format!("{}:{}", nix::sys::stat::major(device), nix::sys::stat::minor(device))))
    }

    /// Mounts the disk again, in the state that a machine finds after a power cut. No process may have files open on it.
    pub fn restore_power(&self) -> Result<(), Error> {
        let Disk::Ext4 { image, mount, namespace } = self else { return Ok(()) };
        run(namespace.command("umount").arg(mount))?;
        run(namespace.command("mount").args(["-o", "loop"]).args([image, mount]))
    }
}

/// Ends the stalls of disks whose images are in `dir` and whose run was killed. The run's namespaces may be gone, but a stalled file
/// system stays in the kernel with its loop device. Mounting that device again gives access to the same file system.
pub(super) fn thaw_abandoned(dir: &Path) {
    for device in loop_devices(dir) {
        let Ok(namespace) = Namespace::create() else { return };
        // If this fails, the device was freed in the meantime, and nothing is stalled.
        if run(namespace.command("mount").arg(device).arg(dir)).is_ok() {
            thaw(&namespace.seen(dir));
        }
    }
}

/// The loop devices of images in a directory.
fn loop_devices(dir: &Path) -> Vec<PathBuf> {
    let devices = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let image = |device: &Path| fs::read_to_string(device.join("loop/backing_file")).unwrap_or_default();
    let ours = devices.filter(|device| Path::new(&image(&device.path())).starts_with(dir));
    ours.map(|device| Path::new("/dev").join(device.file_name())).collect()
}

/// Ends the stall of the file system at a path, if there is one.
fn thaw(mount: &Path) {
    let Ok(point) = File::open(mount) else { return };
    let mut unused = 0;
    // The call fails if nothing is frozen, which is fine.
    let _ = unsafe { ioctl::thaw(point.as_raw_fd(), &mut unused) };
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::time::{Duration, Instant};

    use super::*;
    use crate::crash::workspace::Workspace;

    #[test]
    fn a_stalled_disk_is_thawed_after_the_namespace_of_its_run_is_gone() {
        let workspace = Workspace::create().unwrap();
        let namespace = Arc::new(Namespace::create().unwrap());
        let disk = Disk::ext4(workspace.path().join("disk"), Arc::clone(&namespace)).unwrap();
        disk.stall().unwrap();
        drop((disk, namespace));
        assert_eq!(loop_devices(workspace.path()).len(), 1, "a file system that stalls stays");
        thaw_abandoned(workspace.path());
        let deadline = Instant::now() + Duration::from_secs(120);
        while !loop_devices(workspace.path()).is_empty() {
            assert!(Instant::now() < deadline, "its loop device is still there");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_power_cut_or_an_error_keeps_what_was_synced_and_loses_the_rest() {
        let workspace = Workspace::create().unwrap();
        let namespace = Arc::new(Namespace::create().unwrap());
        let disk = Disk::ext4(workspace.path().join("disk"), Arc::clone(&namespace)).unwrap();
        let root = namespace.seen(disk.path());
        let (synced, unsynced) = (root.join("synced"), root.join("unsynced"));
        let mut file = File::create(&synced).unwrap();
        file.write_all(b"kept").unwrap();
        file.sync_all().unwrap();
        File::open(&root).unwrap().sync_all().unwrap();
        fs::write(&unsynced, b"lost").unwrap();
        drop(file);

        disk.cut_power().unwrap();
        assert!(fs::write(&synced, b"late").is_err(), "a disk without power takes no write");
        disk.restore_power().unwrap();

        assert_eq!(fs::read(&synced).unwrap(), b"kept");
        assert!(!unsynced.exists(), "what was not synced is gone");
        disk.turn_read_only().unwrap();
        let error = fs::write(&synced, b"late").unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ReadOnlyFilesystem);
        disk.restore_power().unwrap();
        assert_eq!(fs::read(&synced).unwrap(), b"kept");
        fs::write(&synced, b"new").unwrap();

        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        assert!(!mounts.contains(&*disk.path().to_string_lossy()), "nothing is mounted outside the namespace");
    }
}
