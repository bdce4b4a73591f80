//! Tests of users and roles across members: tokens, propagation of changes, restarts and snapshots, and older members
//! without auth support.

use std::io::{Read, Write};
use std::net::TcpStream;

use quorate_api::admin;
use quorate_api::authpb::{Permission, permission::Type};
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_core::feature;
use quorate_testkit::{Member, authorized};
use tonic::Request;
use tonic::transport::Channel;

use crate::admission::bootstrap;
use crate::leadership::{follow_another, lead};
use crate::live_settings::set_timers;

pub const NOBODY: &str = "etcdserver: user name is empty";
pub const UNKNOWN: &str = "etcdserver: invalid auth token";
pub const DENIED: &str = "etcdserver: permission denied";

pub fn auth(member: &Member) -> AuthClient<Channel> {
    AuthClient::new(member.channel())
}

/// A message with this token; empty for none.
pub fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}

/// In these tests, a user's password is its name.
pub async fn log_in(member: &Member, name: &str) -> String {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: name.to_owned() };
    auth(member).authenticate(request).await.unwrap().into_inner().token
}

fn user(name: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest { name: name.to_owned(), password: name.to_owned(), ..Default::default() }
}

fn granted(user: &str, role: &str) -> pb::AuthUserGrantRoleRequest {
    pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() }
}

/// Creates `root`, and `u`, who may read and write the keys from `a` to `b`. Then enables authentication.
pub async fn make_users(member: &Member) {
    member.until(|state| state.feature_level == feature::KNOWN).await;
    add_users(member).await;
}

/// Like `make_users`, for a server that is ready, which may be etcd.
pub async fn add_users(member: &Member) {
    let mut auth = auth(member);
    for name in ["root", "u"] {
        auth.user_add(user(name)).await.unwrap();
    }
    auth.role_add(pb::AuthRoleAddRequest { name: "some".to_owned() }).await.unwrap();
    let perm = Some(Permission { perm_type: Type::Readwrite.into(), key: "a".into(), range_end: "b".into() });
    let permitted = pb::AuthRoleGrantPermissionRequest { name: "some".to_owned(), perm };
    auth.role_grant_permission(permitted).await.unwrap();
    for (user, role) in [("root", "root"), ("u", "some")] {
        auth.user_grant_role(granted(user, role)).await.unwrap();
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
}

/// The errors that a member returns for a put and a serializable read; empty if both succeed.
pub async fn denials(member: &Member, token: &str, key: &str) -> Vec<String> {
    let key = bytes::Bytes::copy_from_slice(key.as_bytes());
    let put = pb::PutRequest { key: key.clone(), value: "v".into(), ..Default::default() };
    let range = pb::RangeRequest { key, serializable: true, ..Default::default() };
    let put = member.kv().put(with(token, put)).await.map(drop);
    let range = member.kv().range(with(token, range)).await.map(drop);
    [put, range].into_iter().filter_map(Result::err).map(|error| error.message().to_owned()).collect()
}

#[tokio::test]
async fn every_member_requires_authentication_after_snapshots_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--bcrypt-cost=4", "--snapshot-catchup-entries=1", "--wal-keep-bytes=1"];
    let with_flags = |member| flags.into_iter().fold(member, Member::with_flag);
    let mut members: Vec<Member> = Member::static_cluster(dir.path(), 3).into_iter().map(with_flags).collect();
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    // Later, only root may transfer leadership.
    let ids = lead(&members, 0).await;
    make_users(&members[0]).await;
    let (root, u) = (log_in(&members[0], "root").await, log_in(&members[0], "u").await);
    for member in &members {
        // No wait is needed: a member waits for a token that it has not applied yet.
        assert_eq!(denials(member, &u, "a1").await, [""; 0]);
        assert_eq!(denials(member, &u, "z").await, [DENIED; 2]);
        assert_eq!(denials(member, "", "a1").await, [NOBODY; 2]);
    }

    // The permission is revoked while one member is down, for longer than the log reaches back.
    members[2].kill();
    follow_another(&members[..2], ids[2]).await;
    let revoked = pb::AuthUserRevokeRoleRequest { name: "u".to_owned(), role: "some".to_owned() };
    auth(&members[1]).user_revoke_role(with(&root, revoked)).await.unwrap();
    let value = bytes::Bytes::from("x".repeat(1 << 20));
    let mut revision = 0;
    for i in 0..150 {
        let put = pb::PutRequest { key: format!("k{i}").into(), value: value.clone(), ..Default::default() };
        revision = members[i % 2].kv().put(with(&root, put)).await.unwrap().into_inner().header.unwrap().revision;
    }
    members[2].start();
    members[2].until(|state| state.revision >= revision).await;
    members[2].listens().await;
    assert!(members[2].log().contains("applied snapshot"), "it caught up by the log:\n{}", members[2].log());
    assert_eq!(denials(&members[2], "", "a1").await, [NOBODY; 2]);
    assert_eq!(denials(&members[2], &u, "a1").await, [UNKNOWN; 2], "it forgot the tokens, and clients ask again");
    let again = log_in(&members[2], "u").await;
    for member in &members {
        assert_eq!(denials(member, &again, "a1").await, [DENIED; 2]);
    }

    members.iter_mut().for_each(Member::kill);
    members.iter_mut().for_each(Member::start);
    for member in &members {
        member.until(|state| state.leader_id != 0 && state.revision >= revision).await;
        assert_eq!(denials(member, "", "a1").await, [NOBODY; 2]);
        assert_eq!(denials(member, &root, "a1").await, [UNKNOWN; 2]);
        let root = log_in(member, "root").await;
        assert_eq!(denials(member, &root, "z").await, [""; 0]);
    }
}

#[tokio::test]
async fn a_cluster_of_an_operator_has_users_too() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::awaiting(dir.path(), "main-0").with_flag("--bcrypt-cost=4");
    member.start();
    bootstrap(&member).await;
    make_users(&member).await;
    assert_eq!(denials(&member, "", "a").await, [NOBODY; 2]);
    let root = log_in(&member, "root").await;
    assert_eq!(denials(&member, &root, "z").await, [""; 0]);
}

/// The feature level of commit 7852fcb, which does not support users.
const RELEASED: u32 = feature::BEFORE;

/// Sends a member the hello of commit 7852fcb: the frames channel, protocols 1 to 3, its feature level, and its ids.
/// Returns whether the member accepts it with the common protocol version.
pub fn call_as_released(called: &Member, cluster_id: u64, from: u64, to: u64) -> bool {
    let mut hello = vec![1, 0, 1, 0, 3];
    hello.extend(RELEASED.to_be_bytes());
    [cluster_id, from, to, 1].into_iter().for_each(|number| hello.extend(number.to_be_bytes()));
    let length = u32::try_from(hello.len()).unwrap().to_be_bytes();
    let mut stream = TcpStream::connect(("127.0.0.1", called.peer)).unwrap();
    stream.write_all(&[b"QRTP", &length[..], &hello].concat()).unwrap();
    let mut response = [0; 10];
    stream.read_exact(&mut response).unwrap();
    &response == b"QRTP\0\0\0\0\x013"
}

#[tokio::test]
async fn users_cannot_be_added_before_every_member_supports_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    let mut last = members.pop().unwrap().with_flag("--bcrypt-cost=4");
    // The first member becomes the leader, and has seen an older member by then.
    let slow = members.pop().unwrap().with_flag("--bcrypt-cost=4").with_flag("--election-timeout=20000");
    let slow = slow.with_flag("--initial-election-tick-advance=false");
    let first = members.pop().unwrap().with_flag("--bcrypt-cost=4").with_flag("--election-timeout=500");
    let mut members = [first, slow];
    members[0].start();
    // The initial members are applied one by one.
    let is_whole = |known: &admin::Configuration| known.members.len() == 3;
    let state = members[0].until(|state| state.configuration.as_ref().is_some_and(is_whole)).await;
    let known = state.configuration.unwrap().members;
    let older = known.iter().find(|member| member.peer_urls == [last.peer_url()]).unwrap().id;
    assert!(call_as_released(&members[0], state.cluster_id, older, state.member_id));
    members[1].start();
    members[0].put("first", "v").await;
    // It must remain the leader when the other member stalls briefly.
    set_timers(&members[0], 1, 100, 5_000).await.unwrap();
    for member in &members {
        member.put("k", "v").await;
        member.until(|state| state.feature_level == RELEASED).await;
        let error = auth(member).user_add(user("root")).await.unwrap_err();
        assert_eq!(error.message(), "etcdserver: not capable");
    }
    let request = authorized(admin::RaiseFeatureLevelRequest { level: feature::KNOWN });
    let error = members[0].admin().raise_feature_level(request).await.unwrap_err();
    assert!(error.message().contains(&format!("members {older:x} do not support feature level")), "{error}");

    // It is upgraded.
    last.start();
    make_users(&last).await;
    for member in members.iter().chain([&last]) {
        assert_eq!(denials(member, "", "a").await, [NOBODY; 2]);
    }
}

#[tokio::test]
async fn a_member_that_awaits_its_users_serves_no_client_before_they_apply() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0).with_flag("--await-users");
    member.start();
    let state =
        member.until(|state| state.awaits_users && member.log().contains("until the operator has applied")).await;
    let mut client = member.kv();
    let early =
        tokio::spawn(async move { client.range(pb::RangeRequest { key: "a".into(), ..Default::default() }).await });
    let serve =
        async |cluster_id| member.admin().serve_clients(authorized(admin::ServeClientsRequest { cluster_id })).await;
    serve(state.cluster_id ^ 1).await.unwrap_err();
    member.admin().set_auth(authorized(admin::SetAuthRequest { enabled: true })).await.unwrap();
    serve(state.cluster_id).await.unwrap();
    assert_eq!(early.await.unwrap().unwrap_err().message(), quorate_api::Error::UserEmpty.message());
}
