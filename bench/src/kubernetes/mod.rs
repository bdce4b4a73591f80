//! A large Kubernetes cluster on each store: an unmodified kube-apiserver, and kwok as the kubelet of every node. If the
//! machine is too small for them, their writes are recorded, and several copies are replayed on each store.

mod api;
mod control_plane;
mod load;
mod recording;
mod replay;

use std::path::Path;
use std::time::{Duration, Instant};

use crate::arguments::Kubernetes;
use crate::comparison::Comparison;
use crate::error::{Error, Result};
use crate::grpc::Channel;
use crate::job::newest_revision;
use crate::machine::write_back;
use crate::process::Usage;
use crate::results::{Column, Results};
use crate::server::Kind;
use crate::soak::cluster::Cluster;
use crate::soak::reading::Disk;
use crate::soak::row::milliseconds;
use crate::statistics::{float, mebibytes};
use control_plane::{ControlPlane, LEASE_SECONDS, Programs};
use load::{NODES, PODS};
use recording::Recording;
use replay::Replay;

/// How long kwok may take to start all pods.
const RUNNING_LIMIT: Duration = Duration::from_secs(1_800);
const RUNNING_POLL: Duration = Duration::from_secs(2);
/// The interval between two renewals of a node's lease.
const RENEWAL: Duration = Duration::from_secs(LEASE_SECONDS / 4);

/// Runs the scenario on Quorate and then on etcd, and writes what the arguments ask for.
///
/// # Errors
/// A program is missing or has exited, or the cluster cannot be populated.
pub async fn run(arguments: &Kubernetes) -> Result<()> {
    arguments.output.check()?;
    let (programs, command) = (Programs::find()?, arguments.command());
    let kinds = [Kind::Quorate, if arguments.against.is_some() { Kind::Baseline } else { Kind::Etcd }];
    let Comparison { programs: stores, data, machine, mut versions } = match &arguments.against {
        Some(against) => {
            let stores =
                [Kind::Quorate.program(arguments.servers.quorate.as_ref())?, Kind::Baseline.program(Some(against))?];
            Comparison::of(kinds, stores, arguments.servers.data.clone(), &command)?
        }
        None => Comparison::prepare(&arguments.servers, kinds, &command)?,
    };
    versions.push(programs.version()?);
    let mut results = Results { machine, versions, command, columns: Vec::new() };
    if let Some(copies) = arguments.replay {
        let recording = match arguments.recording.as_deref().filter(|path| path.exists()) {
            Some(path) => Recording::load(path)?,
            None => record(&programs, &stores[0], &data.0.join("recording"), arguments).await?,
        };
        let replay = Replay { recording: &recording, copies, length: Duration::from_secs(arguments.seconds) };
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..arguments.rounds {
            let [first, second] = [0, 1].map(|at| replay.load(kinds[at], &stores[at], &data.0));
            let (first, second) = match arguments.against {
                Some(_) => {
                    let (first, second) = (first.await?, second.await?);
                    tokio::try_join!(replay.measure(first), replay.measure(second))?
                }
                None => (replay.measure(first.await?).await?, replay.measure(second.await?).await?),
            };
            ours.push(first);
            theirs.push(second);
        }
        results.columns.extend([ours, theirs].into_iter().filter_map(Column::median));
        let method = replay_method(arguments, copies.into());
        return results.publish(&arguments.output, "Replayed Kubernetes traffic", &method);
    }
    for (kind, store) in kinds.into_iter().zip(&stores) {
        let dir = data.0.join(kind.name());
        let mut plane = ControlPlane::start(&programs, kind, store, &dir).await?;
        let mut column = Column::new(kind.name());
        populate(&mut plane, arguments, &mut column).await?;
        steady_state(&mut plane, arguments, &dir, &mut column).await?;
        restart(&mut plane, &mut column).await?;
        results.columns.push(column);
    }
    results.publish(&arguments.output, "Kubernetes at scale", &method(arguments))
}

/// Records one window on Quorate.
async fn record(programs: &Programs, quorate: &Path, dir: &Path, arguments: &Kubernetes) -> Result<Recording> {
    let mut plane = ControlPlane::start(programs, Kind::Quorate, quorate, dir).await?;
    populate(&mut plane, arguments, &mut Column::new("recording")).await?;
    tokio::time::sleep(RENEWAL).await;
    let recording = Recording::of(plane.store.members[0].endpoint(), load::churn(&plane.api, arguments)).await?;
    plane.check()?;
    arguments.recording.iter().try_for_each(|path| recording.save(path))?;
    Ok(recording)
}

/// The resources that all members of the store have used.
fn store_usage(store: &Cluster) -> Result<Usage> {
    Usage::of_all(&store.pids())
}

/// Adds the store's costs for a window that ends now, given its usage at the start and the number of writes.
fn store_costs(store: &Cluster, (before, began): (Usage, Instant), writes: u64, column: &mut Column) -> Result<()> {
    let (seconds, after) = (began.elapsed().as_secs_f64(), store_usage(store)?);
    let cpu_us = float(after.cpu_us() - before.cpu_us());
    column.add("store writes", "per s", float(writes) / seconds);
    column.add("store CPU", "cores", cpu_us / 1e6 / seconds);
    column.add("store CPU per write", "µs", cpu_us / float(writes));
    column.add("store peak RSS", "MiB", mebibytes(after.peak_rss_bytes));
    let disks: Vec<Disk> = store.members.iter().map(|member| Disk::of(&member.data())).collect();
    column.add("store disk, database", "MiB", mebibytes(disks.iter().map(|disk| disk.rest).sum()));
    column.add("store disk, WAL", "MiB", mebibytes(disks.iter().map(|disk| disk.log).sum()));
    column.add("store disk writes", "MiB per s", mebibytes(after.written_bytes - before.written_bytes) / seconds);
    Ok(())
}

async fn revision(plane: &ControlPlane<'_>) -> Result<i64> {
    newest_revision(&mut Channel::open(plane.store.members[0].endpoint()).await?).await
}

/// Creates all objects, and waits until all pods run.
async fn populate(plane: &mut ControlPlane<'_>, arguments: &Kubernetes, column: &mut Column) -> Result<()> {
    let began = Instant::now();
    load::populate(&plane.api, arguments).await?;
    plane.start_kwok()?;
    let pending = format!("{PODS}?limit=100&fieldSelector=status.phase%3DPending");
    let mut before = Vec::new();
    loop {
        let names = plane.api.names(&pending).await?;
        if names.is_empty() {
            break;
        }
        // kwok can skip a pod while it takes over the pod's node, and looks at it again only when it changes.
        if names == before {
            let touch =
                serde_json::json!({"metadata": {"annotations": {"pending-for": format!("{:?}", began.elapsed())}}});
            for name in &names {
                plane.api.patch(&format!("{PODS}/{name}"), &touch).await?;
            }
        }
        before = names;
        plane.check()?;
        if began.elapsed() > RUNNING_LIMIT {
            let reason = format!("some pods are still pending after {RUNNING_LIMIT:?}: use fewer --nodes or --pods");
            return Err(Error::Kubernetes { request: pending, reason });
        }
        tokio::time::sleep(RUNNING_POLL).await;
    }
    column.add("time until all pods run", "s", began.elapsed().as_secs_f64());
    column.add("store CPU until all pods run", "s", float(store_usage(&plane.store)?.cpu_us()) / 1e6);
    Ok(())
}

/// Measures one window of lease renewals and churn.
async fn steady_state(
    plane: &mut ControlPlane<'_>,
    arguments: &Kubernetes,
    dir: &Path,
    column: &mut Column,
) -> Result<()> {
    write_back(dir)?;
    tokio::time::sleep(RENEWAL).await;
    let others: Vec<u32> = plane.api_server.iter().chain(&plane.kwok).map(|tool| tool.pid()).collect();
    let (first, before, others_before) = (revision(plane).await?, store_usage(&plane.store)?, Usage::of_all(&others)?);
    let began = Instant::now();
    let [writes, reads] = load::churn(&plane.api, arguments).await?;
    plane.check()?;
    let (seconds, others_after) = (began.elapsed().as_secs_f64(), Usage::of_all(&others)?);
    store_costs(&plane.store, (before, began), revision(plane).await?.abs_diff(first), column)?;
    column.add(
        "API server and kwok CPU",
        "cores",
        float(others_after.cpu_us() - others_before.cpu_us()) / 1e6 / seconds,
    );
    for (latencies, [p50, p99]) in
        [(&writes, ["API write p50", "API write p99"]), (&reads, ["API read p50", "API read p99"])]
    {
        let latencies = latencies.succeeded.borrow();
        column.add(p50, "ms", milliseconds(latencies.value_at_quantile(0.5)));
        column.add(p99, "ms", milliseconds(latencies.value_at_quantile(0.99)));
    }
    column.add("API failures", "requests", float(writes.failed.get() + reads.failed.get()));
    Ok(())
}

/// Kills the API server, and starts it again until it serves lists from its caches.
async fn restart(plane: &mut ControlPlane<'_>, column: &mut Column) -> Result<()> {
    (plane.kwok, plane.api_server) = (None, None);
    let (began, before) = (Instant::now(), store_usage(&plane.store)?);
    // The API server rejects a list with a selector until the cache of that resource is filled.
    let cached = |collection: &str| format!("{collection}?resourceVersion=0&fieldSelector=metadata.name%3Dnone");
    let paths = ["/readyz".to_owned(), cached(PODS), cached(NODES), cached("/apis/coordination.k8s.io/v1/leases")];
    plane.start_api_server(&paths).await?;
    let after = store_usage(&plane.store)?;
    column.add("API server restart until caches are filled", "s", began.elapsed().as_secs_f64());
    column.add("store CPU during the restart", "s", float(after.cpu_us() - before.cpu_us()) / 1e6);
    column.add("store peak RSS after the restart", "MiB", mebibytes(after.peak_rss_bytes));
    Ok(())
}

fn method(&Kubernetes { nodes, pods, churn, seconds, .. }: &Kubernetes) -> String {
    format!(
        "\
The store has three members with TLS, and its results are sums over them. One unmodified kube-apiserver uses all three, and compacts every five minutes.
[kwok](https://kwok.sigs.k8s.io) acts as the kubelet of {nodes} nodes: it renews each node's lease every {renewal} s, which is {renewals} writes a second, and
starts and stops their pods. There is no scheduler and no controller manager.

1. The benchmark creates the nodes and {pods} pods with two containers each, and waits until all pods run.
2. For {seconds} s, it replaces {churn} pods a second. With each pod it also gets a node, and lists the pods of a node. This is an open loop: latency is measured
   from each request's scheduled time.
3. It kills kwok and the API server, and restarts the API server until lists of pods, nodes and leases are served from its caches.

A store that writes less than the lease renewals require has not kept up, because the machine was saturated. The latencies then show queueing.
etcd's RSS includes reclaimable pages of its memory-mapped file. Quorate's excludes the page cache.
",
        renewal = RENEWAL.as_secs(),
        renewals = nodes / RENEWAL.as_secs(),
    )
}

fn replay_method(&Kubernetes { nodes, pods, churn, seconds, .. }: &Kubernetes, copies: u64) -> String {
    format!(
        "\
**No API server runs during this measurement.** The benchmark first runs kube-apiserver and kwok with {nodes} nodes and {pods} pods, and records the stored
objects and {seconds} s of writes. It then replays {copies} copies of the recording on each store: {all_nodes} nodes and {all_pods} pods, of which {all_churn} are
replaced per second.

- The store has three members with TLS, and its results are sums over them.
- The objects are loaded in transactions. Each recorded write is a transaction that compares the key's revision, as the API server sends it.
- The writes are spread over all members, in an open loop: latency is measured from each write's scheduled time, with a timer resolution of 1 ms.
- Each member serves a watch with previous values for each written resource, as for three API servers. Every event must arrive.
- The history is compacted once, halfway. At the end, one client lists all objects in pages of 10,000, as a starting API server does.
- The API server's other reads are not replayed.

etcd's RSS includes reclaimable pages of its memory-mapped file. Quorate's excludes the page cache.
",
        all_nodes = nodes * copies,
        all_pods = pods * copies,
        all_churn = churn * copies,
    )
}
