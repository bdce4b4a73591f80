//! Tests of watches across leader changes and loss of quorum.

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Cluster;
use tokio_stream::StreamExt;
use tonic::{Code, Request};

use super::client::{Client, key, range};

#[tokio::test]
async fn a_watch_of_a_follower_misses_nothing_when_the_leader_is_killed() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader(0, None).await;
    let other = (leader + 1) % 3;
    let mut client = Client::of(&cluster, other).await;
    let mut watching = client.open_watch();
    watching.create(range("k", "l")).await;
    watching.next().await;
    let mut writer = client.clone();
    // A write may fail while there is no leader. Its outcome is then unknown, and the watch shows it.
    let writing = tokio::spawn(async move {
        let mut written = Vec::new();
        for n in 0..200 {
            let put = pb::PutRequest { key: format!("k{n}").into(), ..Default::default() };
            if writer.kv.put(put).await.is_ok() {
                written.push(n);
            }
        }
        // The watch waits for this one, however long there is no leader.
        let end = pb::PutRequest { key: "kend".into(), ..Default::default() };
        while writer.kv.put(end.clone()).await.is_err() {}
        written
    });
    let mut events = watching.events(20).await;
    cluster.kill(leader);
    let mut seen: Vec<(i64, String)> = Vec::new();
    loop {
        for event in events {
            let kv = event.kv.unwrap();
            seen.push((kv.mod_revision, String::from_utf8(kv.key.to_vec()).unwrap()));
        }
        if seen.iter().any(|(_, key)| key == "kend") {
            break;
        }
        events = watching.next().await.events;
    }
    let revisions: Vec<i64> = seen.iter().map(|(revision, _)| *revision).collect();
    let first = revisions[0];
    let expected: Vec<i64> = (first..first + revisions.len() as i64).collect();
    assert_eq!(revisions, expected, "every revision once, in order");
    for n in writing.await.unwrap() {
        assert!(seen.iter().any(|(_, key)| *key == format!("k{n}")), "k{n} was acknowledged");
    }
}

#[tokio::test]
async fn a_stream_that_requires_a_leader_ends_without_one_and_another_stays_open() {
    // A stream ends some election timeouts after the leader was lost.
    let mut cluster = Cluster::start(3, &["--election-timeout=1000"]);
    let mut client = Client::of(&cluster, 0).await;
    let create = |key: pb::WatchCreateRequest| pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(key)),
    };
    let requests = || tokio_stream::once(create(key("k"))).chain(tokio_stream::pending());
    let mut required = Request::new(requests());
    required.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let mut required = client.watch.watch(required).await.unwrap().into_inner();
    assert!(required.message().await.unwrap().unwrap().created);
    let mut other = client.watch.watch(requests()).await.unwrap().into_inner();
    assert!(other.message().await.unwrap().unwrap().created);
    cluster.kill(1);
    cluster.kill(2);
    let status = required.message().await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: no leader"));
    cluster.restart(1);
    client.put("k", "back").await;
    assert_eq!(other.message().await.unwrap().unwrap().events.len(), 1);
}
