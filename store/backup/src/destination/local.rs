//! Checks that a destination directory is still the one that was opened. After its volume is unmounted, the path leads
//! to a different directory below the mount point, and writing an object there would create all missing parents.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::OnceLock;

use super::Error;

/// The directory of a destination that is not a bucket.
#[derive(Debug)]
pub(super) struct Local {
    pub dir: PathBuf,
    /// A subdirectory that is never deleted while the destination is in use.
    known: OnceLock<PathBuf>,
}

impl Local {
    pub fn new(dir: PathBuf) -> Local {
        Local { dir, known: OnceLock::new() }
    }

    /// Requires this subdirectory to exist from now on. Only the first call has an effect.
    pub fn expect(&self, below: &str) {
        self.known.get_or_init(|| self.dir.join(below));
    }

    /// # Errors
    /// `Gone`. Other problems with the directory surface when it is used.
    pub async fn check(&self) -> Result<(), Error> {
        let dir = self.known.get().unwrap_or(&self.dir);
        match tokio::fs::metadata(dir).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::Gone { folder: dir.clone() }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::time::Duration;

    use bytes::Bytes;

    use crate::destination::{Access, Destination, Error};

    #[tokio::test]
    async fn nothing_is_written_below_the_mount_point_of_an_unmounted_volume() {
        let root = tempfile::tempdir().unwrap();
        let timeout = Duration::from_secs(1);
        let access =
            Access { environment: BTreeMap::new(), instance_credentials: false, patience: timeout, tell: |_| {} };
        for (number, below) in ["", "main"].into_iter().enumerate() {
            let name = |what: &str| root.path().join(format!("{what}{number}"));
            let (volume, unmounted) = (name("volume"), name("unmounted"));
            fs::create_dir_all(volume.join(below)).unwrap();
            let destination = Destination::open(&format!("file://{}", volume.join(below).display()), &access).unwrap();
            destination.put("cluster/disks/a", Vec::new()).await.unwrap();
            destination.expect("cluster/disks");
            let mut upload = destination.upload("cluster/etcd/a.db").await.unwrap();
            upload.write(Bytes::from_static(b"half")).await.unwrap();
            fs::rename(&volume, &unmounted).unwrap();
            fs::create_dir(&volume).unwrap();
            for failed in [
                destination.put("cluster/log/a", Vec::new()).await,
                destination.delete("cluster/disks/a").await,
                destination.get("cluster/disks/a").await.map(drop),
                destination.list("cluster/log").await.map(drop),
                destination.dirs().await.map(drop),
                destination.upload("cluster/etcd/b.db").await.map(drop),
                upload.finish().await,
            ] {
                assert!(matches!(failed, Err(Error::Gone { .. })), "{below:?}: {failed:?}");
            }
            assert_eq!(fs::read_dir(&volume).unwrap().count(), 0, "{below:?}");
            // Simulate a write that was in flight during the unmount.
            fs::create_dir_all(volume.join(below).join("cluster/log")).unwrap();
            assert!(matches!(destination.put("cluster/log/a", Vec::new()).await, Err(Error::Gone { .. })), "{below:?}");
            fs::remove_dir_all(&volume).unwrap();
            fs::rename(&unmounted, &volume).unwrap();
            destination.put("cluster/log/a", Vec::new()).await.unwrap();
            assert_eq!(destination.list("cluster/log").await.unwrap().len(), 1, "{below:?}");
        }
    }
}
