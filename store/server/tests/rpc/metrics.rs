//! Checks that Quorate exports every metric family of a real etcd with the same name, type, labels and buckets, except
//! for those listed here with a reason.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::{self as pb, AlarmType};
use quorate_testkit::{Server, free_port, http_get};

use crate::client::Client;

/// Families (or, with `*`, name prefixes) that Quorate does not export, and why.
const ABSENT: &[(&str, &str)] = &[
    ("go_gc_*", "there is no garbage collector"),
    ("go_info", "the program is not written in Go"),
    ("go_memstats_*", "there is no heap of Go; process_resident_memory_bytes tells the memory"),
    ("go_sched_*", "there is no scheduler of Go"),
];

/// The families matching `ABSENT` that are exported anyway, because public etcd dashboards query them.
const ASKED_FOR: [&str; 4] = [
    "go_memstats_alloc_bytes",
    "go_memstats_buck_hash_sys_bytes",
    "go_memstats_heap_alloc_bytes",
    "go_memstats_mspan_inuse_bytes",
];

/// A family that a member exports only after it has measured a connection; `tests/cluster/peer_metrics.rs` waits for
/// that.
const MEASURED: &str = "etcd_network_peer_round_trip_time_seconds";

/// One metric family, parsed from the text format.
#[derive(Debug, Default, PartialEq, Eq)]
struct Family {
    kind: String,
    labels: BTreeSet<String>,
    buckets: BTreeSet<String>,
}

/// The families of a page of metrics.
fn families(page: &str) -> BTreeMap<String, Family> {
    let mut found: BTreeMap<String, Family> = BTreeMap::new();
    for line in page.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            found.entry(name.to_owned()).or_default().kind = kind.to_owned();
        } else if !line.starts_with('#')
            && let Some((name, labels)) = line.split_once('}').and_then(|(series, _)| series.split_once('{'))
        {
            let base = ["_bucket", "_sum", "_count"].into_iter().find_map(|end| name.strip_suffix(end));
            let name = base.filter(|base| found.contains_key(*base)).unwrap_or(name);
            let family = found.entry(name.to_owned()).or_default();
            for (label, value) in labels.split(',').filter_map(|pair| pair.split_once('=')) {
                match label {
                    // As numbers: Go writes large ones with an exponent.
                    "le" => {
                        let bound: f64 = value.trim_matches('"').parse().unwrap();
                        family.buckets.insert(bound.to_string());
                    }
                    label => {
                        family.labels.insert(label.to_owned());
                    }
                }
            }
        }
    }
    found
}

/// Runs a little of every kind of operation that has metrics.
async fn work(server: &Server) {
    let mut client = Client::connect(&server.address()).await;
    client.put("k", "v").await;
    client.get("k").await;
    let lease = client.lease.lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 7 }).await.unwrap().into_inner();
    client.lease.lease_revoke(pb::LeaseRevokeRequest { id: lease.id }).await.unwrap();
    let mut snapshot = client.maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    while snapshot.message().await.unwrap().is_some() {}
    client.kv.compact(pb::CompactionRequest { revision: 2, physical: true }).await.unwrap();
    client.maintenance.defragment(pb::DefragmentRequest {}).await.unwrap();
    let alarm = AlarmType::Nospace.into();
    let raise = pb::AlarmRequest { action: AlarmAction::Activate.into(), member_id: 1, alarm };
    client.maintenance.alarm(raise).await.unwrap();
    page(&server.address(), "/livez").await;
}

/// The union of the metric families of all members after that workload.
async fn metrics(members: &[Server]) -> BTreeMap<String, Family> {
    work(&members[0]).await;
    let mut all = BTreeMap::new();
    for member in members {
        for (name, family) in families(&page(&member.address(), "/metrics").await) {
            let known: &mut Family = all.entry(name).or_default();
            known.kind = family.kind;
            known.labels.extend(family.labels);
            known.buckets.extend(family.buckets);
        }
    }
    all
}

/// Three members of one cluster.
fn three(start: fn(&[&str]) -> Server) -> Vec<Server> {
    let peers = [(); 3].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let list: Vec<String> = peers.iter().zip(1..).map(|(peer, number)| format!("m{number}={peer}")).collect();
    let cluster = format!("--initial-cluster={}", list.join(","));
    // None of them is ready before the others have started.
    std::thread::scope(|scope| {
        let started: Vec<_> = (1..)
            .zip(&peers)
            .map(|(number, peer)| {
                let flags = [
                    // A long timeout keeps the leader in place through a brief stall.
                    "--election-timeout=5000".to_owned(),
                    format!("--name=m{number}"),
                    format!("--listen-peer-urls={peer}"),
                    format!("--initial-advertise-peer-urls={peer}"),
                    cluster.clone(),
                ];
                scope.spawn(move || start(&flags.each_ref().map(String::as_str)))
            })
            .collect();
        started.into_iter().map(|member| member.join().unwrap()).collect()
    })
}

/// The body of a page that has the status 200. The test's other tasks keep running.
pub async fn page(address: &str, path: &str) -> String {
    let (address, path) = (address.to_owned(), path.to_owned());
    let (status, body) = tokio::task::spawn_blocking(move || http_get(address, &path)).await.unwrap().unwrap();
    assert_eq!(status, 200, "{body}");
    body
}

fn is_listed(name: &str, list: &[(&str, &str)]) -> bool {
    list.iter().any(|(listed, _)| match listed.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == *listed,
    })
}

#[tokio::test]
async fn every_etcd_family_is_exported_with_its_type_labels_and_buckets_or_listed_with_a_reason() {
    let (etcd, quorate) = (three(Server::etcd), three(Server::quorate));
    let (theirs, ours) = (metrics(&etcd).await, metrics(&quorate).await);
    assert!(theirs.len() > 130, "etcd shows {} families", theirs.len());
    let is_due = |name: &&String| !is_listed(name, ABSENT) && name.as_str() != MEASURED;
    let missing: Vec<_> = theirs.keys().filter(|name| !ours.contains_key(*name)).filter(is_due).collect();
    assert!(missing.is_empty(), "neither there nor listed: {missing:#?}");
    for (listed, _) in ABSENT {
        let of_etcd: Vec<_> = theirs.keys().filter(|name| is_listed(name, &[(listed, "")])).collect();
        assert!(!of_etcd.is_empty(), "{listed} is listed, and etcd does not have it");
    }
    let is_built = |name: &&String| is_listed(name, ABSENT) && !ASKED_FOR.contains(&name.as_str());
    let built: Vec<_> = ours.keys().filter(is_built).collect();
    assert!(built.is_empty(), "listed as absent, and there: {built:?}");
    for (name, family) in &theirs {
        if let Some(own) = ours.get(name) {
            assert_eq!(own, family, "{name}");
        }
    }
}

async fn keys(server: &Server) -> Option<u64> {
    let page = page(&server.address(), "/metrics").await;
    page.lines().find_map(|line| line.strip_prefix("etcd_debugging_mvcc_keys_total ")?.parse().ok())
}

#[tokio::test]
async fn the_number_of_keys_is_exact_and_known_again_after_a_restart() {
    let (etcd, quorate) = (Server::etcd(&[]), Server::quorate(&[]));
    assert_eq!((keys(&etcd).await, keys(&quorate).await), (Some(0), Some(0)));
    for server in [&etcd, &quorate] {
        let mut client = Client::connect(&server.address()).await;
        for key in ["a", "b", "c", "a", "d"] {
            client.put(key, "v").await;
        }
        client.lease.lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 7 }).await.unwrap();
        for key in ["d", "e"] {
            let leased = pb::PutRequest { key: key.into(), lease: 7, ..Default::default() };
            client.kv.put(leased).await.unwrap();
        }
        client.lease.lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await.unwrap();
        let delete = pb::DeleteRangeRequest { key: "b".into(), ..Default::default() };
        client.kv.delete_range(delete.clone()).await.unwrap();
        client.kv.delete_range(delete).await.unwrap();
        client.put("b", "again").await;
    }
    assert_eq!((keys(&etcd).await, keys(&quorate).await), (Some(3), Some(3)), "a, b and c");
    let again = Server::quorate_on(quorate.stop_and_keep());
    assert_eq!(keys(&again).await, Some(3));
}
