//! Tests of lock waiters across a change of the cluster's leader.

use quorate_api::v3lockpb as lock;
use quorate_testkit::Cluster;

use super::client::{Client, bytes};

#[tokio::test]
async fn a_lock_waiter_gets_the_lock_after_the_clusters_leader_has_died() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader(0, None).await;
    let other = (leader + 1) % 3;
    let mut client = Client::of(&cluster, other).await;
    for lease in [1, 2] {
        client.grant(600, lease).await.unwrap();
    }
    let held = client.lock.lock(lock::LockRequest { name: bytes("l"), lease: 1 }).await.unwrap().into_inner();
    let mut waiting = client.lock.clone();
    let waiting = tokio::spawn(async move { waiting.lock(lock::LockRequest { name: bytes("l"), lease: 2 }).await });
    while client.count("l/").await < 2 {
        tokio::task::yield_now().await;
    }
    cluster.kill(leader);
    cluster.leader(other, Some(leader)).await;
    assert!(!waiting.is_finished(), "the lock is still held");
    client.lock.unlock(lock::UnlockRequest { key: held.key }).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().into_inner().key, "l/2");
}
