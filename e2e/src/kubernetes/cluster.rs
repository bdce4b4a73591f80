//! A running cluster: access to it, and the faults that tests can cause.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node as KubeNode;
use kube::{Api, Client};

use super::audit::AuditLog;
use super::cgroup::Cgroup;
use super::cleanup::clean;
use super::error::{Error, Result, kube as kube_error};
use super::layout::{Layout, node_name};
use super::node::{Fabric, Node};
use super::process::{Process, run};
use super::provisioner::Provisioner;
use super::relay::{Dialer, Relay};
use super::state::Lock;
use super::store::{Store, times_ready};
use super::wait::Deadline;
use super::{manifests, network};

/// Time limit for the start of the store. A store of a few megabytes needs less than a second.
const STORE_LIMIT: Duration = Duration::from_secs(180);
/// Time limit for a node to become Ready or NotReady. A node without contact is NotReady after ten seconds; a killed one is Ready a few
/// seconds after its start.
const NODE_LIMIT: Duration = Duration::from_secs(300);

/// A running cluster. It runs until [`Cluster::stop`]. Dropping it also ends the processes, but keeps the directory with the logs.
pub struct Cluster {
    pub(super) fabric: Arc<Fabric>,
    pub(super) cgroup: Cgroup,
    pub(super) store: Store,
    pub(super) client: Client,
    pub(super) dialer: Dialer,
    pub(super) parts: Mutex<Parts>,
    /// The relay to the API server and the provisioner of volumes. They exist as long as the cluster.
    pub(super) services: Option<(Relay, Provisioner)>,
    pub(super) lock: Lock,
    pub(super) stopped: bool,
}

/// The parts that faults change.
#[derive(Debug)]
pub(super) struct Parts {
    /// `None` while it is killed.
    pub store: Option<Process>,
    pub control_plane: Vec<Process>,
    pub nodes: Vec<Node>,
    /// Nodes whose network cable is cut.
    pub cut: Vec<u32>,
}

/// The state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    Running,
    /// Its network cable is cut.
    CutOff,
    Killed,
}

impl std::fmt::Display for NodeState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::CutOff => "cut off",
            Self::Killed => "without power",
        })
    }
}

impl Cluster {
    /// A client of the API server with all permissions.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// The admin's kubeconfig, for processes in this machine's own namespace.
    pub fn kubeconfig(&self) -> PathBuf {
        self.layout().kubeconfig()
    }

    pub fn layout(&self) -> &Layout {
        &self.fabric.layout
    }

    pub fn nodes(&self) -> u32 {
        self.fabric.nodes
    }

    /// The process that keeps the control plane's network namespace.
    pub fn lan_holder(&self) -> u32 {
        self.fabric.lan.holder_id()
    }

    /// The requests of the user given to [`Builder::audited`](super::Builder::audited), from now on.
    pub fn audit_log(&self) -> Result<AuditLog> {
        AuditLog::from_now(self.layout())
    }

    /// Runs `kubectl` as the cluster admin, waits for it, and returns its output.
    pub fn kubectl<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Result<String> {
        let kubectl = self.fabric.tools.program("kubectl")?;
        run(Command::new(kubectl).arg("--kubeconfig").arg(self.kubeconfig()).args(arguments))
    }

    /// Applies YAML documents one at a time with server-side apply.
    pub async fn apply(&self, text: &str) -> Result<()> {
        manifests::apply(&self.client, text).await
    }

    /// Imports an image archive on every running node.
    pub fn import_image(&self, archive: &Path) -> Result<()> {
        let parts = self.parts();
        std::thread::scope(|scope| {
            let running = parts.nodes.iter().filter(|node| node.is_running());
            let imports: Vec<_> = running.map(|node| scope.spawn(move || node.import(archive))).collect();
            imports.into_iter().try_for_each(|import| import.join().expect("an import returns its errors"))
        })
    }

    /// Runs `work` in the control plane's network namespace, from which pods, Services and nodes are reachable. Processes that `work`
    /// starts are in it, too.
    pub fn in_lan<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        self.fabric.lan.enter(work)
    }

    /// Makes connections from this process into the cluster.
    pub fn dialer(&self) -> Dialer {
        self.dialer.clone()
    }

    /// Opens a port on this machine's loopback interface that leads to the address of a pod, a Service or a node. `port` 0 chooses a free
    /// one.
    pub async fn forward(&self, target: std::net::SocketAddr, port: u16) -> Result<Relay> {
        Relay::start(self.dialer(), target, port).await
    }

    /// Kills the API server's store with SIGKILL.
    pub fn kill_store(&self) -> Result<()> {
        match self.parts().store.take() {
            Some(mut store) => store.kill(),
            None => Ok(()),
        }
    }

    /// Starts the store again with its data, and waits until it serves.
    pub fn restart_store(&self) -> Result<()> {
        self.kill_store()?;
        let store = start_store(self.store, &self.fabric, &self.cgroup)?;
        self.parts().store = Some(store);
        Ok(())
    }

    /// Cuts the node's network cable. Its pods continue to run, but cannot be reached.
    pub fn partition(&self, node: u32) -> Result<()> {
        let mut parts = self.parts();
        parts.node(node)?;
        self.in_lan(|| network::set_cable(node, false))?;
        parts.cut.push(node);
        self.route_services(&parts)
    }

    /// Reconnects the node's network cable.
    pub fn heal(&self, node: u32) -> Result<()> {
        let mut parts = self.parts();
        parts.node(node)?;
        self.in_lan(|| network::set_cable(node, true))?;
        parts.cut.retain(|&cut| cut != node);
        self.route_services(&parts)
    }

    /// Cuts the node's power: kills kubelet, containerd and every pod, and with them the mounts and the network of the node.
    pub fn kill_node(&self, node: u32) -> Result<()> {
        let mut parts = self.parts();
        parts.node(node)?.kill()?;
        parts.cut.retain(|&cut| cut != node);
        self.route_services(&parts)
    }

    /// Boots a killed node with the data on its disk.
    pub fn restart_node(&self, node: u32) -> Result<()> {
        let mut parts = self.parts();
        let machine = parts.node(node)?;
        if !machine.is_running() {
            machine.boot(&self.fabric, &[])?;
            machine.join(&self.fabric)?;
        }
        self.route_services(&parts)
    }

    /// The state of every node, by its number.
    pub fn node_states(&self) -> Vec<(u32, NodeState)> {
        let parts = self.parts();
        let state = |node: &Node| match (node.is_running(), parts.cut.contains(&node.number())) {
            (false, _) => NodeState::Killed,
            (true, true) => NodeState::CutOff,
            (true, false) => NodeState::Running,
        };
        parts.nodes.iter().map(|node| (node.number(), state(node))).collect()
    }

    /// Waits until the API server reports the node as Ready, or, if `ready` is false, as not Ready.
    pub async fn await_node(&self, node: u32, ready: bool) -> Result<()> {
        let word = if ready { "Ready" } else { "NotReady" };
        let deadline = Deadline::after(NODE_LIMIT, format!("{} {word}", node_name(node)), self.layout());
        let nodes = Api::<KubeNode>::all(self.client());
        loop {
            let found = nodes.get_opt(&node_name(node)).await.map_err(kube_error("read the node"))?;
            if found.as_ref().is_some_and(is_ready) == ready {
                return Ok(());
            }
            deadline.pause_async().await?;
        }
    }

    /// Returns an error that names the first process that has exited unexpectedly, if any.
    pub fn check_running(&self) -> Result<()> {
        let mut parts = self.parts();
        let Parts { store, control_plane, nodes, cut: _ } = &mut *parts;
        store.iter_mut().chain(control_plane).try_for_each(Process::check_running)?;
        nodes.iter_mut().filter(|node| node.is_running()).try_for_each(Node::check_running)?;
        self.fabric.lan.check_running()
    }

    /// Ends every process and removes the directory.
    pub async fn stop(mut self) -> Result<()> {
        if let Some((relay, provisioner)) = self.services.take() {
            provisioner.stop().await;
            drop(relay);
        }
        self.end_processes()?;
        self.stopped = true;
        clean(self.layout(), &self.lock)?;
        self.layout().remove()
    }

    fn end_processes(&self) -> Result<()> {
        self.cgroup.kill()?;
        let mut parts = self.parts();
        // All processes are dead already. This removes their entries from the process table.
        parts.nodes.iter_mut().try_for_each(Node::kill)?;
        let Parts { store, control_plane, nodes: _, cut: _ } = &mut *parts;
        store.iter_mut().chain(control_plane).try_for_each(Process::kill)?;
        self.fabric.lan.end()?;
        self.cgroup.remove()
    }

    /// Routes Services through the kube-proxy of the first node that can be reached.
    fn route_services(&self, parts: &Parts) -> Result<()> {
        let reachable = parts.nodes.iter().find(|node| node.is_running() && !parts.cut.contains(&node.number()));
        match reachable {
            Some(node) => self.in_lan(|| network::route_services_through(node.number())),
            None => Ok(()),
        }
    }

    /// Sets this route for the first time, after the nodes have booted.
    pub(super) fn route_services_first(&self) -> Result<()> {
        self.route_services(&self.parts())
    }

    fn parts(&self) -> MutexGuard<'_, Parts> {
        self.parts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !self.stopped {
            self.services = None;
            // An error cannot be reported here. The next start in this directory cleans up, and reports why if it cannot.
            let _ = self.end_processes();
        }
    }
}

impl Parts {
    fn node(&mut self, number: u32) -> Result<&mut Node> {
        self.nodes.iter_mut().find(|node| node.number() == number).ok_or(Error::NoSuchNode(number))
    }
}

/// Starts the store in the LAN's namespace and waits until it serves.
pub(super) fn start_store(store: Store, fabric: &Fabric, cgroup: &Cgroup) -> Result<Process> {
    let Fabric { tools, layout, lan, nodes: _ } = fabric;
    let before = times_ready(layout)?;
    let mut process = lan.start(&store.command(tools, layout)?, layout, &cgroup.child("control-plane"))?;
    let deadline = Deadline::after(STORE_LIMIT, "a ready store", layout);
    while times_ready(layout)? == before {
        process.check_running()?;
        deadline.pause()?;
    }
    Ok(process)
}

pub(super) fn is_ready(node: &KubeNode) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
