//! Requests have the same effect and result through either kind of member, with either as the leader.

use quorate_api::authpb::Permission;
use quorate_api::etcdserverpb::request_op::Request as Op;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::users::{DENIED, add_users};

/// etcd, and then Quorate.
async fn pair(dir: &Path, flags: &[&str]) -> Vec<Member> {
    let mut cluster = etcd_cluster(dir, 2, flags).await;
    convert(&mut cluster[1]).await;
    cluster
}

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn put(key: &str) -> pb::RequestOp {
    op(Op::RequestPut(pb::PutRequest { key: key.to_owned().into(), ..Default::default() }))
}

fn txn(success: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest { success, ..Default::default() }
}

async fn renew(member: &Member, id: i64) -> i64 {
    let requests = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]);
    member.lease().lease_keep_alive(requests).await.unwrap().into_inner().message().await.unwrap().unwrap().ttl
}

async fn remaining_ttl(member: &Member, id: i64) -> i64 {
    member.lease().lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await.unwrap().into_inner().ttl
}

#[tokio::test]
async fn leases_are_renewed_through_a_follower_and_expire_under_authentication() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = pair(dir.path(), &[]).await;
    for leader in 0..2 {
        lead(&cluster, leader).await;
        let follower = &cluster[1 - leader];
        let id = follower.lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().into_inner().id;
        assert_eq!([renew(follower, id).await, renew(follower, id ^ 1).await], [600, 0]);
        assert!(remaining_ttl(follower, id).await > 500 && remaining_ttl(follower, id ^ 1).await == -1);
    }
    add_users(&cluster[1]).await;
    // Each uses a token of the other.
    for (member, other) in [(&cluster[0], &cluster[1]), (&cluster[1], &cluster[0])] {
        let user = token(other, "u").await;
        until_current(member).await;
        let lease = member
            .lease()
            .lease_grant(with(&user, pb::LeaseGrantRequest { ttl: 1, id: 0 }))
            .await
            .unwrap()
            .into_inner();
        assert_eq!(lease.ttl, 3, "the minimum for this election timeout");
        let put =
            |key: &'static str| with(&user, pb::PutRequest { key: key.into(), lease: lease.id, ..Default::default() });
        assert_eq!(member.kv().put(put("b")).await.unwrap_err().message(), DENIED);
        // A slow machine may let the lease expire first.
        let _ = member.kv().put(put("a")).await;
        retry(member, async || {
            let found =
                member.kv().range(with(&user, pb::RangeRequest { key: "a".into(), ..Default::default() })).await?;
            (found.get_ref().count == 0).then_some(()).ok_or(Status::unavailable("the lease has not expired"))
        })
        .await;
    }
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_renewal_at_quorate_clears_the_checkpoint_that_etcds_next_leader_would_use() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = pair(dir.path(), &[]).await;
    // The interval between checkpoints has no flag, so this proposes one as a peer.
    lead(&cluster, 1).await;
    let id = cluster[0].lease().lease_grant(pb::LeaseGrantRequest { ttl: 900, id: 0 }).await.unwrap().into_inner().id;
    let checkpoints = vec![pb::LeaseCheckpoint { id, remaining_ttl: 300 }];
    let request = pb::InternalRaftRequest {
        id: 1,
        lease_checkpoint: Some(pb::LeaseCheckpointRequest { checkpoints }),
        ..Default::default()
    };
    guards::propose(&cluster[0], &cluster[1], request).await;
    cluster[1].put("after", "v").await;
    lead(&cluster, 0).await;
    assert!(remaining_ttl(&cluster[0], id).await < 400);
    convert(&mut cluster[1]).await;
    lead(&cluster, 1).await;
    assert_eq!(renew(&cluster[0], id).await, 900);
    lead(&cluster, 0).await;
    assert!(remaining_ttl(&cluster[0], id).await > 800);
}

#[tokio::test]
async fn transactions_that_only_etcd_accepts_are_applied_and_those_that_would_harm_it_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = pair(dir.path(), &[]).await;
    let deep = (1..120).fold(txn(vec![put("deep")]), |inner, _| txn(vec![op(Op::RequestTxn(inner))]));
    // This client cannot decode so deep a response.
    let _ = cluster[0].kv().txn(deep).await;
    assert_eq!(cluster[1].count().await.0, 2);

    let delete =
        op(Op::RequestDeleteRange(pb::DeleteRangeRequest { key: "d".into(), range_end: "\0".into(), prev_kv: false }));
    let keep = op(Op::RequestPut(pb::PutRequest { key: "deep".into(), ignore_value: true, ..Default::default() }));
    assert!(cluster[1].kv().txn(txn(vec![delete, keep])).await.unwrap_err().message().contains("duplicate key"));
    let long = pb::AuthRoleAddRequest { name: "r".repeat(40_000) };
    assert!(auth(&cluster[1]).role_add(long).await.unwrap_err().message().contains("too large"));
    let future = op(Op::RequestRange(pb::RangeRequest { key: "k".into(), revision: 99, ..Default::default() }));
    let reads_future = txn(vec![put("k"), future]);
    assert!(cluster[1].kv().txn(reads_future.clone()).await.unwrap_err().message().contains("future revision"));
    assert_eq!(cluster[0].count().await.0, 2);
    let untaken = pb::TxnRequest { failure: reads_future.success.clone(), ..txn(vec![put("taken")]) };
    assert!(cluster[1].kv().txn(untaken).await.unwrap().into_inner().succeeded);
    // No client waits for this entry, so etcd 3.6 applies its put, and 3.7 does not.
    guards::propose(
        &cluster[1],
        &cluster[0],
        pb::InternalRaftRequest { id: 1, txn: Some(reads_future), ..Default::default() },
    )
    .await;
    cluster[0].put("after", "v").await;
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_range_that_ends_before_its_start_is_permitted_exactly_as_by_etcd() {
    let seed = rand::random();
    println!("seed {seed}");
    let (mut random, dir) = (ChaCha8Rng::seed_from_u64(seed), tempfile::tempdir().unwrap());
    let cluster = pair(dir.path(), &[]).await;
    add_users(&cluster[1]).await;
    let (root, mut results) = (token(&cluster[1], "root").await, Vec::new());
    let key = |byte: u8| bytes::Bytes::from(vec![b'c', byte]);
    for _ in 0..25 {
        let start = random.random_range(2..20) * 5;
        let range_end =
            if random.random_bool(0.2) { Default::default() } else { key(start + random.random_range(1..20)) };
        let perm = Some(Permission { perm_type: random.random_range(1..3), key: key(start), range_end });
        let grant = pb::AuthRoleGrantPermissionRequest { name: "some".to_owned(), perm };
        auth(&cluster[1]).role_grant_permission(with(&root, grant)).await.unwrap();
        let user = token(&cluster[0], "u").await;
        for _ in 0..8 {
            let start = random.random_range(10..120);
            let inverted = pb::DeleteRangeRequest {
                key: key(start),
                range_end: key(random.random_range(1..start)),
                prev_kv: random.random(),
            };
            let request = txn(vec![op(Op::RequestDeleteRange(inverted)), put("a")]);
            results.push(cluster[0].kv().txn(with(&user, request)).await.is_ok());
        }
    }
    assert!(results.contains(&false));
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_hash_from_the_client_changes_a_password_exactly_as_in_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = pair(dir.path(), &[]).await;
    add_users(&cluster[0]).await;
    let root = token(&cluster[0], "root").await;
    for (name, no_password) in [("hashed", false), ("certificate", true)] {
        let options = Some(quorate_api::authpb::UserAddOptions { no_password });
        let request = pb::AuthUserAddRequest { name: name.into(), options, ..Default::default() };
        auth(&cluster[0]).user_add(with(&root, request)).await.unwrap();
    }
    let hash = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, bcrypt::hash("hashed", 4).unwrap());
    let wrapped = format!("{}\n{}\n", &hash[..76], &hash[76..]);
    for name in ["hashed", "certificate", "missing"] {
        for hash in ["YR==", "", &wrapped, "YQ", "YQ==YQ=="] {
            let mut errors = Vec::new();
            for member in &cluster {
                let (name, hashed_password) = (name.to_owned(), hash.to_owned());
                let request = pb::AuthUserChangePasswordRequest { name, hashed_password, ..Default::default() };
                let changed = auth(member).user_change_password(with(&token(member, "root").await, request)).await;
                errors.push(changed.err().map(|status| status.message().to_owned()));
            }
            assert_eq!(errors[0], errors[1], "{name} {hash:?}");
        }
    }
    assert_equal(&cluster).await;
    for member in &cluster {
        token(member, "hashed").await;
    }
}

#[tokio::test]
async fn requests_that_only_go_can_decode_are_applied_as_by_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = pair(dir.path(), &[]).await;
    let groups = [&b"\x0a\x01g"[..], &[0x7b; 300], &[0x7c; 300]].concat();
    // etcd 3.6 rejects the wrong wire type, and 3.7 the name.
    for (path, request) in [
        ("/etcdserverpb.KV/Put", &b"\x0a\x01w\x10\x05"[..]),
        ("/etcdserverpb.KV/Put", &groups),
        ("/etcdserverpb.Auth/RoleAdd", b"\x0a\x02j\xf6"),
        ("/etcdserverpb.Auth/RoleDelete", b"\x0a\x02j\xfc"),
        ("/etcdserverpb.Auth/RoleDelete", b"\x0a\x02j\xf6"),
    ] {
        let frame = [&[0][..], &u32::try_from(request.len()).unwrap().to_be_bytes(), request].concat();
        let stream = tokio::net::TcpStream::connect(cluster[0].client_url().trim_start_matches("http://")).await;
        let (mut client, connection) = h2::client::handshake(stream.unwrap()).await.unwrap();
        tokio::spawn(connection);
        let head = http::Request::post(cluster[0].client_url() + path).header("content-type", "application/grpc");
        let (response, mut body) = client.send_request(head.header("te", "trailers").body(()).unwrap(), false).unwrap();
        body.send_data(frame.into(), true).unwrap();
        response.await.unwrap();
    }
    assert!(cluster[1].count().await.0 > 1);
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn many_permissions_with_equal_start_keys_are_ordered_and_replaced_as_by_etcd() {
    let seed = rand::random();
    println!("seed {seed}");
    let (mut random, dir) = (ChaCha8Rng::seed_from_u64(seed), tempfile::tempdir().unwrap());
    let cluster = pair(dir.path(), &[]).await;
    auth(&cluster[0]).role_add(pb::AuthRoleAddRequest { name: "r".into() }).await.unwrap();
    for _ in 0..120 {
        let (key, range_end) = (vec![random.random_range(1..12)].into(), vec![random.random_range(20..24)].into());
        let perm = Some(Permission { perm_type: random.random_range(0..3), key, range_end });
        auth(&cluster[0])
            .role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm })
            .await
            .unwrap();
    }
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn an_invalid_hash_is_not_proposed_where_earlier_versions_may_be_members() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    member.start();
    member.put("first", "v").await;
    let (name, hashed_password) = ("missing".to_owned(), "!".to_owned());
    let request = pb::AuthUserChangePasswordRequest { name, hashed_password, ..Default::default() };
    // Applying it would report the missing user.
    let rejected = auth(&member).user_change_password(request).await.unwrap_err();
    assert!(rejected.message().contains("no password user"), "{rejected}");
}
