//! The command line of `quorate-local`.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};
use quorate_e2e::image::Pack;
use quorate_e2e::kubernetes::{Store, cache_dir};

/// A real Kubernetes on this machine, with Quorate as the API server's store.
///
/// Everything runs in dedicated network namespaces, cgroups and one directory; `down` leaves nothing behind. Needs root
/// and the binaries that `make setup` puts into the cache.
#[derive(Debug, Parser)]
#[command(name = "quorate-local", version)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
    /// Directory for all state of the cluster.
    #[arg(long, global = true, value_name = "DIR", env = "QUORATE_LOCAL_DIR", default_value_os_t = default_dir())]
    pub state_dir: PathBuf,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a cluster and wait until it is ready (first removes a dead one in the same directory).
    Up(Up),
    /// Stop the cluster and remove all its state, even after a crash.
    Down,
    /// Show what is running; exits with 1 unless the cluster is ready.
    Status,
    /// Print the path of the admin's kubeconfig.
    Kubeconfig,
    /// Run kubectl in the cluster's network as the cluster admin.
    Kubectl {
        /// Arguments of kubectl.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Disconnect a node from the network: its pods keep running but are unreachable.
    Partition(OneNode),
    /// Reconnect a partitioned node.
    Heal(OneNode),
    /// Power off a node: all its processes are killed, and its disk is kept.
    Kill(OneNode),
    /// Power a killed node on again.
    Restart(OneNode),
    /// Load image archives (docker or OCI) onto every node.
    Load {
        #[arg(required = true, value_name = "ARCHIVE")]
        archives: Vec<PathBuf>,
    },
    /// Forward a local loopback port to an address in the cluster, until interrupted.
    Forward {
        /// A Service (NAME[.NAMESPACE]:PORT) or an address of a pod, a Service or a node (10.96.0.10:53).
        target: String,
        /// Port on 127.0.0.1; 0 picks a free one.
        #[arg(long, default_value_t = 0)]
        port: u16,
    },
    /// Start a cluster, run the operator in it, apply config/samples/quoratecluster.yaml and show a put, a get and a watch.
    Demo(Demo),
    /// Pack a directory into an image archive, as scripts/image.sh does with quorate-image.
    Pack(Pack),
    /// Run the cluster in the foreground; `up` starts this in the background.
    #[command(hide = true)]
    Supervise(Up),
}

#[derive(Debug, clap::Args)]
pub struct OneNode {
    /// Number of the node: 2 for node2.
    pub node: u32,
}

#[derive(Debug, Clone, clap::Args)]
pub struct Up {
    /// Number of nodes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=5))]
    pub nodes: u32,
    /// Storage backend of the API server.
    #[arg(long, value_enum, default_value_t = StoreName::Quorate)]
    pub store: StoreName,
    /// Port of the API server on 127.0.0.1; 0 picks a free one.
    #[arg(long, default_value_t = 0)]
    pub port: u16,
}

#[derive(Debug, clap::Args)]
pub struct Demo {
    #[command(flatten)]
    pub up: Up,
    /// Directory with quorate.tar and quorate-operator.tar, as written by scripts/image.sh.
    #[arg(long, value_name = "DIR", default_value_os_t = cache_dir().join("images"))]
    pub images: PathBuf,
    /// Directory with crds/ and config/.
    #[arg(long, value_name = "DIR", default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/.."))]
    pub sources: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum StoreName {
    /// The `quorate` of this build.
    Quorate,
    /// etcd, to compare with.
    Etcd,
}

impl From<StoreName> for Store {
    fn from(name: StoreName) -> Self {
        match name {
            StoreName::Quorate => Self::Quorate,
            StoreName::Etcd => Self::Etcd,
        }
    }
}

pub fn default_dir() -> PathBuf {
    cache_dir().join("local")
}
