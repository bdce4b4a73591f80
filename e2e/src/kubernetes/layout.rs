//! The locations of everything that belongs to one cluster: its directory, its name in the cgroup tree and its
//! addresses.
//!
//! All clusters use the same addresses, because each has its own network namespaces.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::error::{Error, Result, io};

/// The largest number of nodes in a cluster. The addresses below have one digit for the node.
pub const NODES_MAX: u32 = 5;

/// The address of the control plane on the cluster's LAN. It is also the gateway of the nodes.
pub const LAN_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 1);
/// Port of the API server on [`LAN_ADDRESS`].
pub const API_PORT: u16 = 6443;
pub const SERVICE_SUBNET: &str = "10.96.0.0/16";
/// First address of the services: `kubernetes.default`.
pub const API_SERVICE_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);
pub const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);
pub const POD_SUBNETS: &str = "10.244.0.0/16";
pub const CLUSTER_DOMAIN: &str = "cluster.local";

/// This file marks the directory of a cluster. Nothing is ever deleted in a directory without it.
const MARKER: &str = "quorate-local.cluster";
/// The names of everything that a cluster writes into its directory. `remove` deletes only these.
const ENTRIES: [&str; 8] = ["pki", "log", "run", "store", "nodes", "kubeconfig", "cluster.json", "control.sock"];

/// The directory of one cluster.
#[derive(Debug, Clone)]
pub struct Layout {
    root: PathBuf,
    id: String,
}

impl Layout {
    /// Creates the directory if it does not exist. Returns an error if it has files that no cluster wrote.
    pub fn prepare(root: &Path) -> Result<Self> {
        fs::create_dir_all(root).map_err(io("create the directory", root))?;
        let layout = Self::open(root)?;
        let marker = layout.root.join(MARKER);
        if !marker.exists() {
            if let Some(entry) = fs::read_dir(&layout.root).map_err(io("list", &layout.root))?.next() {
                let entry = entry.map_err(io("list", &layout.root))?.file_name().to_string_lossy().into_owned();
                return Err(Error::FolderNotOurs { root: layout.root, entry });
            }
            fs::write(&marker, "").map_err(io("write", &marker))?;
        }
        layout.create_dirs()?;
        Ok(layout)
    }

    /// The layout of an existing directory, with or without a cluster. Writes nothing.
    pub fn open(root: &Path) -> Result<Self> {
        let root = root.canonicalize().map_err(io("find the directory", root))?;
        let digest = Sha256::digest(root.as_os_str().as_encoded_bytes());
        let id = format!("quorate-{}", &hex::encode(digest)[..8]);
        Ok(Self { root, id })
    }

    /// Whether this directory was made by [`Layout::prepare`].
    pub fn is_ours(&self) -> bool {
        self.root.join(MARKER).exists()
    }

    pub fn create_dirs(&self) -> Result<()> {
        for dir in ["pki", "log", "run", "store", "nodes"] {
            let dir = self.root.join(dir);
            fs::create_dir_all(&dir).map_err(io("create the directory", &dir))?;
        }
        Ok(())
    }

    /// Deletes the files that clusters wrote here, except the marker, the lock and the output of the supervisor. The directory also stays.
    pub fn clear(&self) -> Result<()> {
        for entry in ENTRIES {
            let path = self.root.join(entry);
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            match removed {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(io("delete", path)(error)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes all files of clusters, and also the directory, unless it has other files.
    pub fn remove(&self) -> Result<()> {
        self.clear()?;
        for file in [self.progress(), self.lock(), self.root.join(MARKER)] {
            match fs::remove_file(&file) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(io("delete", file)(error)),
                _ => {}
            }
        }
        // This fails if the directory has other files. They stay.
        let _ = fs::remove_dir(&self.root);
        Ok(())
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Name of the cluster in the cgroup tree. It differs for each directory.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn pki(&self, file: &str) -> PathBuf {
        self.root.join("pki").join(file)
    }

    pub fn logs(&self) -> PathBuf {
        self.root.join("log")
    }

    pub fn log(&self, name: &str) -> PathBuf {
        self.logs().join(format!("{name}.log"))
    }

    pub fn pid_file(&self, name: &str) -> PathBuf {
        self.root.join("run").join(format!("{name}.pid"))
    }

    pub fn store_data(&self) -> PathBuf {
        self.root.join("store")
    }

    /// The admin's kubeconfig for processes in this machine's own network namespace. It uses the relay.
    pub fn kubeconfig(&self) -> PathBuf {
        self.root.join("kubeconfig")
    }

    /// The file that `status` reads; see [`super::state::State`].
    pub fn state(&self) -> PathBuf {
        self.root.join("cluster.json")
    }

    /// The output of a supervisor.
    pub fn progress(&self) -> PathBuf {
        self.root.join("progress.log")
    }

    /// The socket on which a supervisor receives requests for faults.
    pub fn control(&self) -> PathBuf {
        self.root.join("control.sock")
    }

    /// The lock file. The harness holds the lock as long as it runs the cluster.
    pub fn lock(&self) -> PathBuf {
        self.root.join("lock")
    }

    /// The directory that is the disk of node `node`. The node sees it as `/var/lib`.
    pub fn node_disk(&self, node: u32) -> PathBuf {
        self.root.join("nodes").join(node.to_string())
    }
}

pub fn node_name(node: u32) -> String {
    format!("node{node}")
}

pub fn node_address(node: u32) -> Ipv4Addr {
    assert!((1..=NODES_MAX).contains(&node), "nodes count from 1 to {NODES_MAX}");
    let [a, b, c, _] = LAN_ADDRESS.octets();
    Ipv4Addr::new(a, b, c, 10 + u8::try_from(node).expect("at most NODES_MAX"))
}

pub fn pod_subnet(node: u32) -> String {
    format!("10.244.{node}.0/24")
}

pub fn api_address() -> SocketAddr {
    (LAN_ADDRESS, API_PORT).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_unrelated_files_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("thesis.tex"), "").unwrap();
        let rejected = Layout::prepare(dir.path());
        assert!(matches!(rejected, Err(Error::FolderNotOurs { entry, .. }) if entry == "thesis.tex"));
    }

    #[test]
    fn removing_a_cluster_spares_unrelated_files_next_to_it() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::prepare(dir.path()).unwrap();
        fs::write(layout.pki("ca.key"), "").unwrap();
        fs::write(dir.path().join("thesis.tex"), "").unwrap();
        layout.remove().unwrap();
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["thesis.tex"]);
    }

    #[test]
    fn removing_a_cluster_removes_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("cluster");
        Layout::prepare(&root).unwrap().remove().unwrap();
        assert!(!root.exists());
    }
}
