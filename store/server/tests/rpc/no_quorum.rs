//! The responses of a member that has lost its quorum, compared with a real etcd.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::{self as pb};
use quorate_api::v3electionpb::CampaignRequest;
use quorate_api::v3lockpb::LockRequest;
use quorate_testkit::{Server, etcd_path, quorate_path};

use crate::client::{Client, show, show_error};
use crate::metrics::page;

const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The survivor of a two-member cluster, once it has no leader, with a client and a lease.
async fn left_alone(program: &Path) -> (Server, Client, i64) {
    left_alone_with(program, 0).await
}

/// Like `left_alone`, with this many values of 1 MB.
async fn left_alone_with(program: &Path, values: usize) -> (Server, Client, i64) {
    let [server, other] = Server::two(program);
    let mut client = Client::connect(&server.address()).await;
    let deadline = Instant::now() + TIMEOUT;
    // If either member stalls briefly, the cluster loses its leader and requests may fail, so retry them.
    for number in 0..values {
        let value = vec![b'v'; 1_000_000].into();
        let put = pb::PutRequest { key: format!("large {number}").into(), value, ..Default::default() };
        while let Err(status) = client.kv.put(put.clone()).await {
            assert!(Instant::now() < deadline, "{status}");
        }
    }
    let lease = loop {
        match client.lease.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await {
            Ok(granted) => break granted.into_inner().id,
            Err(status) => assert!(Instant::now() < deadline, "{status}"),
        }
    };
    drop(other);
    while client.maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner().leader != 0 {
        assert!(Instant::now() < deadline, "it has a leader");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    (server, client, lease)
}

async fn renewed(mut client: Client, id: i64) -> String {
    let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
    let responses = match client.lease.lease_keep_alive(requests).await {
        Ok(responses) => responses.into_inner().message().await,
        Err(status) => Err(status),
    };
    show_error(&responses.unwrap_err())
}

/// The member's responses to many concurrent calls.
async fn responses_of(client: &Client, lease: i64) -> Vec<String> {
    let [
        mut put,
        mut delete,
        mut compact,
        mut read,
        mut grant,
        mut revoke,
        mut remaining,
        mut alarm,
        mut lock,
        mut election,
        mut auth,
        mut users,
        mut roles,
        mut user,
    ] = std::array::from_fn(|_| client.clone());
    let alarms = pb::AlarmRequest { action: pb::alarm_request::AlarmAction::Get.into(), ..Default::default() };
    let key = bytes::Bytes::from_static(b"k");
    let name = || "a".to_owned();
    let auth = async {
        let (auth, users, roles, user) = tokio::join!(
            auth.auth.auth_status(pb::AuthStatusRequest {}),
            users.auth.user_list(pb::AuthUserListRequest {}),
            roles.auth.role_get(pb::AuthRoleGetRequest { role: name() }),
            user.auth.user_add(pb::AuthUserAddRequest { name: name(), password: name(), ..Default::default() }),
        );
        vec![show(auth), show(users), show(roles), show(user)]
    };
    let (put, delete, compact, read, grant, revoke, remaining, alarm, lock, election, renewed, auth) = tokio::join!(
        put.kv.put(pb::PutRequest { key: key.clone(), ..Default::default() }),
        delete.kv.delete_range(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() }),
        compact.kv.compact(pb::CompactionRequest { revision: 1, physical: false }),
        read.kv.range(pb::RangeRequest { key: key.clone(), ..Default::default() }),
        grant.lease.lease_grant(pb::LeaseGrantRequest { ttl: 5, id: 0 }),
        revoke.lease.lease_revoke(pb::LeaseRevokeRequest { id: lease }),
        remaining.lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: lease, keys: false }),
        alarm.maintenance.alarm(alarms),
        lock.lock.lock(LockRequest { name: key.clone(), lease: 0 }),
        election.election.campaign(CampaignRequest { name: key.clone(), lease: 0, value: key.clone() }),
        renewed(client.clone(), lease),
        auth,
    );
    let queues = [lock.map(|_| ()), election.map(|_| ())].map(|response| show_error(&response.unwrap_err()));
    [
        vec![
            show(put),
            show(delete),
            show(compact),
            show(read),
            show(grant),
            show(revoke),
            show(remaining),
            show(alarm),
        ],
        queues.into(),
        vec![renewed],
        auth,
    ]
    .concat()
}

#[tokio::test]
async fn without_a_quorum_each_call_fails_as_with_etcd() {
    let (_ours, our_client, our_lease) = left_alone(&quorate_path()).await;
    let (_theirs, their_client, their_lease) = left_alone(&etcd_path()).await;
    let (found, expected) =
        tokio::join!(responses_of(&our_client, our_lease), responses_of(&their_client, their_lease));
    assert_eq!(found, expected, "left is Quorate, right is etcd");
    assert_eq!(found[0], "DeadlineExceeded: context deadline exceeded");
}

/// The number of proposals in this state: `pending`, or `failed_total`, which includes abandoned ones.
async fn proposals(server: &Server, state: &str) -> u64 {
    let page = page(&server.address(), "/metrics").await;
    let name = format!("etcd_server_proposals_{state} ");
    let count = page.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok());
    count.unwrap_or_else(|| panic!("{name}is not in\n{page}"))
}

/// Clients with a shorter timeout than the member's are the first to notice an outage.
#[tokio::test]
async fn a_write_abandoned_by_its_client_counts_as_failed_as_in_etcd() {
    for program in [quorate_path(), etcd_path()] {
        let (server, mut client, _) = left_alone(&program).await;
        let before = proposals(&server, "failed_total").await;
        let deadline = Instant::now() + TIMEOUT;
        while proposals(&server, "failed_total").await == before {
            assert!(Instant::now() < deadline, "{} counts {before}", program.display());
            let mut put = tonic::Request::new(pb::PutRequest { key: "k".into(), ..Default::default() });
            // Shorter than the member's timeout. On a busy machine the request may not have reached the member by then.
            put.set_timeout(Duration::from_secs(2));
            client.kv.put(put).await.unwrap_err();
        }
    }
}

#[tokio::test]
async fn calls_that_wait_for_a_quorum_fail_when_the_member_stops() {
    // More than can be buffered for a client that does not read: 2 MB in HTTP/2, and 1 MB in the member.
    let (server, mut client, lease) = left_alone_with(&quorate_path(), 8).await;
    let mut snapshot = client.maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    let [mut reader, mut holder, mut writer] = std::array::from_fn(|_| client.clone());
    let calls = tokio::spawn(async move {
        let (read, remaining, put) = tokio::join!(
            reader.kv.range(pb::RangeRequest { key: "k".into(), ..Default::default() }),
            holder.lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: lease, keys: false }),
            writer.kv.put(pb::PutRequest { key: "k".into(), ..Default::default() }),
        );
        [read.map(drop), remaining.map(drop), put.map(drop)].map(|response| show_error(&response.unwrap_err()))
    });
    let deadline = Instant::now() + TIMEOUT;
    while proposals(&server, "pending").await == 0 {
        assert!(Instant::now() < deadline, "the write does not wait");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let stopped = tokio::task::spawn_blocking(move || server.stop());
    assert_eq!(calls.await.unwrap(), ["Unavailable: etcdserver: server stopped"; 3]);
    let cut_off = loop {
        match snapshot.message().await {
            Ok(piece) => assert!(piece.is_some(), "the snapshot has come to its end"),
            Err(status) => break show_error(&status),
        }
    };
    assert_eq!(cut_off, "Unavailable: etcdserver: server stopped");
    stopped.await.unwrap();
}
