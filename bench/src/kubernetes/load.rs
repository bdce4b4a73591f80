//! The requests to the API server: the nodes and pods that exist at the start, and the churn and reads of the window.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::api::Api;
use crate::arguments::Kubernetes;
use crate::error::Result;
use crate::objects::{node, node_name, pod, pod_name};
use crate::tasks::all_well;
use crate::window::{histogram, nanoseconds};
use crate::workload::Source;

pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(super) const NODES: &str = "/api/v1/nodes";
/// Concurrent requests while the objects are created.
const CREATORS: u64 = 16;
const SEED: u64 = 1;

/// Creates the nodes, and the pods on them in rotation.
pub(super) async fn populate(api: &Api, arguments: &Kubernetes) -> Result<()> {
    // kube-controller-manager would create it.
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}});
    api.create("/api/v1/namespaces/default/serviceaccounts", &account).await?;
    let nodes = arguments.nodes;
    create_all(api, NODES, nodes, node).await?;
    create_all(api, PODS, arguments.pods, move |number, source| pod(number, number % nodes, source)).await
}

async fn create_all(
    api: &Api,
    collection: &'static str,
    count: u64,
    object: impl Fn(u64, &mut Source) -> Value + Copy + 'static,
) -> Result<()> {
    let (source, mut creators) = (Source::new(SEED), JoinSet::new());
    for creator in 0..CREATORS {
        let (api, mut source) = (api.clone(), source.fork(creator));
        creators.spawn_local(async move {
            for number in (creator..count).step_by(CREATORS as usize) {
                api.create(collection, &object(number, &mut source)).await?;
            }
            Ok(())
        });
    }
    all_well(creators).await
}

/// The latencies of one kind of request, from their scheduled times, and the number of failures.
pub(super) struct Latencies {
    pub succeeded: RefCell<Histogram<u64>>,
    pub failed: Cell<u64>,
}

impl Latencies {
    fn new() -> Rc<Self> {
        Rc::new(Self { succeeded: RefCell::new(histogram()), failed: Cell::new(0) })
    }

    async fn time<T>(self: Rc<Self>, due: Instant, request: impl Future<Output = Result<T>>) -> Result<()> {
        match request.await {
            Ok(_) => self.succeeded.borrow_mut().saturating_record(nanoseconds(due.elapsed())),
            Err(error) => {
                if self.failed.replace(self.failed.get() + 1) == 0 {
                    eprintln!("{error}");
                }
            }
        }
        Ok(())
    }
}

/// Replaces the oldest pods in an open loop. Each replacement is one create, one delete, one get of a node, and one list
/// of a node's pods, evenly spaced. Returns the latencies of the writes and of the reads.
pub(super) async fn churn(api: &Api, arguments: &Kubernetes) -> Result<[Rc<Latencies>; 2]> {
    const KINDS: u64 = 4;
    let &Kubernetes { nodes, pods, churn, seconds, .. } = arguments;
    let (writes, reads) = (Latencies::new(), Latencies::new());
    let (mut source, mut requests, began) = (Source::new(SEED), JoinSet::new(), Instant::now());
    for step in 0..seconds * churn * KINDS {
        let due = began + Duration::from_nanos(step * 1_000_000_000 / (churn * KINDS));
        tokio::time::sleep_until(due.into()).await;
        let (api, oldest, node) = (api.clone(), step / KINDS, node_name(source.below(nodes)));
        match step % KINDS {
            0 => {
                let pod = pod(pods + oldest, oldest % nodes, &mut source);
                requests.spawn_local(writes.clone().time(due, async move { api.create(PODS, &pod).await }))
            }
            1 => {
                requests.spawn_local(reads.clone().time(due, async move { api.get(&format!("{NODES}/{node}")).await }))
            }
            2 => {
                let path = format!("{PODS}/{}", pod_name(oldest));
                requests.spawn_local(writes.clone().time(due, async move { api.delete(&path).await }))
            }
            _ => {
                let path = format!("{PODS}?fieldSelector=spec.nodeName%3D{node}");
                requests.spawn_local(reads.clone().time(due, async move { api.get(&path).await }))
            }
        };
    }
    all_well(requests).await?;
    Ok([writes, reads])
}
