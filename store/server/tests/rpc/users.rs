//! Users and roles: the same calls by the same users must get the same responses from Quorate and etcd. Also tests what
//! only Quorate does.

use std::collections::BTreeMap;
use std::process::Command;

use quorate_api::authpb::{Permission, UserAddOptions, permission::Type};
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::mvccpb::KeyValue;
use quorate_api::mvccpb::event::EventType;
use quorate_api::{v3electionpb as election, v3lockpb as lock};
use quorate_testkit::{Server, tool_path};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::client::{Client, Op, bytes, show, show_error};

/// The lowest bcrypt cost, to keep tests fast.
pub const QUICK: &str = "--bcrypt-cost=4";

/// A client of one server, with the tokens of the users who have logged in there.
pub struct Side {
    pub client: Client,
    tokens: BTreeMap<String, String>,
}

impl Side {
    pub fn new(client: Client) -> Side {
        // A token that this server never issued.
        let tokens = [("stranger".to_owned(), "AAAAAAAAAAAAAAAA.1".to_owned())].into();
        Side { client, tokens }
    }

    /// A request with the token of user `who`, or without a token if that user has none.
    pub fn ask<T>(&self, who: &str, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = self.tokens.get(who) {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        request
    }

    /// Logs in. In these tests, a user's password equals the name.
    pub async fn log_in(&mut self, who: &str) {
        let request = pb::AuthenticateRequest { name: who.to_owned(), password: who.to_owned() };
        let token = self.client.auth.authenticate(request).await.unwrap().into_inner().token;
        self.tokens.insert(who.to_owned(), token);
    }

    /// Creates `root` and `u`, then enables authentication. `u` may read and write from `a` to `c`, read `r` and write
    /// `w`.
    pub async fn make_users(&mut self) {
        let auth = &mut self.client.auth;
        auth.user_add(user("root")).await.unwrap();
        auth.user_grant_role(granted("root", "root")).await.unwrap();
        auth.user_add(user("u")).await.unwrap();
        auth.role_add(role("some")).await.unwrap();
        for (allowed, key, end) in [(Type::Readwrite, "a", "c"), (Type::Read, "r", ""), (Type::Write, "w", "")] {
            auth.role_grant_permission(permitted("some", allowed, key, end)).await.unwrap();
        }
        auth.user_grant_role(granted("u", "some")).await.unwrap();
        auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
        self.log_in("root").await;
        self.log_in("u").await;
    }

    /// Opens a watch stream as `who` with a first request, and returns a sender for more. etcd sends nothing before the
    /// first request.
    pub async fn watch(
        &mut self,
        who: &str,
        first: pb::WatchRequest,
    ) -> (mpsc::Sender<pb::WatchRequest>, Streaming<pb::WatchResponse>) {
        let (requests, receiver) = mpsc::channel(16);
        requests.send(first).await.unwrap();
        let request = self.ask(who, ReceiverStream::new(receiver));
        (requests, self.client.watch.watch(request).await.unwrap().into_inner())
    }
}

fn user(name: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest { name: name.to_owned(), password: name.to_owned(), ..Default::default() }
}

pub fn role(name: &str) -> pb::AuthRoleAddRequest {
    pb::AuthRoleAddRequest { name: name.to_owned() }
}

pub fn granted(user: &str, role: &str) -> pb::AuthUserGrantRoleRequest {
    pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() }
}

pub fn permitted(role: &str, allowed: Type, key: &str, end: &str) -> pb::AuthRoleGrantPermissionRequest {
    let perm = Some(Permission { perm_type: allowed.into(), key: bytes(key), range_end: bytes(end) });
    pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm }
}

pub fn watch(key: &str, end: &str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: bytes(key), range_end: bytes(end), ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Only whether a call succeeded, for responses that differ between the servers.
fn outcome<T>(result: Result<Response<T>, Status>) -> String {
    result.map_or_else(|error| show_error(&error), |_| "answered".to_owned())
}

/// The first message of a stream. An error may come before or after the stream has started.
async fn first<T>(stream: Result<Response<Streaming<T>>, Status>) -> Result<Option<T>, String> {
    let message = match stream {
        Ok(stream) => stream.into_inner().message().await,
        Err(error) => Err(error),
    };
    message.map_err(|error| show_error(&error))
}

pub async fn both(flags: &[&str]) -> ([Server; 2], [Side; 2]) {
    let servers = [Server::quorate(flags), Server::etcd(flags)];
    let [ours, theirs] = [servers[0].address(), servers[1].address()];
    let sides = [Side::new(Client::connect(&ours).await), Side::new(Client::connect(&theirs).await)];
    (servers, sides)
}

/// Makes one call as a user on both servers, which must respond identically.
macro_rules! same {
    ($sides:ident, $show:ident, $who:expr, $service:ident.$method:ident($request:expr)) => {{
        let (who, request) = ($who, $request);
        let mut responses_of = Vec::new();
        for side in &mut $sides {
            let asked = side.ask(who, request.clone());
            responses_of.push($show(side.client.$service.$method(asked).await));
        }
        let call = concat!(stringify!($service), ".", stringify!($method));
        assert_eq!(responses_of[0], responses_of[1], "{call}({request:?}) by {who:?}: left is Quorate, right is etcd");
        responses_of.remove(0)
    }};
}

#[tokio::test]
async fn users_and_roles_are_managed_as_in_etcd() {
    let (_servers, mut sides) = both(&[QUICK]).await;
    let names = |name: &str| name.to_owned();
    for who in ["", "root", "u"] {
        // First with authentication disabled, then as root, then as another user.
        let long = pb::AuthUserAddRequest { password: "p".repeat(73), ..user("long") };
        same!(sides, show, who, auth.auth_enable(pb::AuthEnableRequest {}));
        same!(sides, show, who, auth.user_add(user("root")));
        same!(sides, show, who, auth.user_add(user("")));
        if who != "u" {
            // Quorate hashes passwords only for root.
            same!(sides, outcome, who, auth.user_add(long));
        }
        same!(sides, show, who, auth.auth_enable(pb::AuthEnableRequest {}));
        same!(sides, show, who, auth.user_grant_role(granted("root", "root")));
        same!(sides, show, who, auth.user_grant_role(granted("root", "root")));
        same!(sides, show, who, auth.user_grant_role(granted("root", "none")));
        same!(sides, show, who, auth.user_grant_role(granted("none", "root")));
        same!(sides, show, who, auth.user_add(user("u")));
        let options = Some(UserAddOptions { no_password: true });
        same!(sides, show, who, auth.user_add(pb::AuthUserAddRequest { options, ..user("nopass") }));
        same!(sides, show, who, auth.user_add(user("gone")));
        same!(sides, show, who, auth.user_delete(pb::AuthUserDeleteRequest { name: names("gone") }));
        same!(sides, show, who, auth.user_delete(pb::AuthUserDeleteRequest { name: names("gone") }));
        same!(sides, show, who, auth.role_add(role("")));
        same!(sides, show, who, auth.role_add(role("some")));
        same!(sides, show, who, auth.role_add(role("some")));
        same!(sides, show, who, auth.role_get(pb::AuthRoleGetRequest { role: names("root") }));
        same!(sides, show, who, auth.role_add(role("root")));
        same!(sides, show, who, auth.role_get(pb::AuthRoleGetRequest { role: names("root") }));
        for (key, end) in [("b", "c"), ("a", ""), ("a", "b"), ("", ""), ("b", "a"), ("c", "\0"), ("\0", "\0")] {
            same!(sides, show, who, auth.role_grant_permission(permitted("some", Type::Read, key, end)));
        }
        same!(sides, show, who, auth.role_grant_permission(permitted("some", Type::Write, "b", "c")));
        same!(sides, show, who, auth.role_grant_permission(permitted("none", Type::Write, "b", "c")));
        let nothing = pb::AuthRoleGrantPermissionRequest { name: names("some"), perm: None };
        same!(sides, show, who, auth.role_grant_permission(nothing));
        let revoked = |key, end| pb::AuthRoleRevokePermissionRequest {
            role: names("some"),
            key: bytes(key),
            range_end: bytes(end),
        };
        same!(sides, show, who, auth.role_revoke_permission(revoked("a", "")));
        same!(sides, show, who, auth.role_revoke_permission(revoked("a", "")));
        same!(sides, show, who, auth.user_grant_role(granted("u", "some")));
        same!(sides, show, who, auth.role_get(pb::AuthRoleGetRequest { role: names("some") }));
        same!(sides, show, who, auth.role_get(pb::AuthRoleGetRequest { role: names("none") }));
        for name in ["u", "root", "none"] {
            same!(sides, show, who, auth.user_get(pb::AuthUserGetRequest { name: names(name) }));
        }
        same!(sides, show, who, auth.user_list(pb::AuthUserListRequest {}));
        same!(sides, show, who, auth.role_list(pb::AuthRoleListRequest {}));
        let taken = |name: &str, role: &str| pb::AuthUserRevokeRoleRequest { name: names(name), role: names(role) };
        same!(sides, show, who, auth.user_revoke_role(taken("u", "root")));
        same!(sides, show, who, auth.user_revoke_role(taken("root", "root")));
        same!(sides, show, who, auth.user_grant_role(granted("root", "root")));
        same!(sides, show, who, auth.role_delete(pb::AuthRoleDeleteRequest { role: names("root") }));
        same!(sides, show, who, auth.user_delete(pb::AuthUserDeleteRequest { name: names("root") }));
        same!(sides, show, who, auth.user_add(user("root")));
        same!(sides, show, who, auth.user_grant_role(granted("root", "root")));
        let password = |name: &str| pb::AuthUserChangePasswordRequest {
            name: names(name),
            password: names(name),
            ..Default::default()
        };
        same!(sides, show, who, auth.user_change_password(password("none")));
        same!(sides, show, who, auth.user_change_password(password("nopass")));
        same!(sides, show, who, auth.auth_status(pb::AuthStatusRequest {}));
        for (name, password) in [("u", "x"), ("none", "x"), ("nopass", "x"), ("nopass", "")] {
            let request = pb::AuthenticateRequest { name: names(name), password: names(password) };
            same!(sides, show, who, auth.authenticate(request));
        }
        same!(sides, show, who, auth.auth_enable(pb::AuthEnableRequest {}));
        for side in &mut sides {
            side.log_in("root").await;
            side.log_in("u").await;
        }
    }
    // An empty password means no password.
    let empty = pb::AuthUserChangePasswordRequest { name: names("u"), ..Default::default() };
    same!(sides, show, "root", auth.user_change_password(empty));
    same!(sides, show, "", auth.authenticate(pb::AuthenticateRequest { name: names("u"), password: String::new() }));
    same!(sides, show, "u", auth.user_get(pb::AuthUserGetRequest { name: names("u") }));
    same!(sides, show, "root", auth.auth_disable(pb::AuthDisableRequest {}));
    same!(sides, show, "", auth.auth_disable(pb::AuthDisableRequest {}));
    same!(sides, show, "", auth.auth_status(pb::AuthStatusRequest {}));
}

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn txn(op: pb::RequestOp) -> pb::TxnRequest {
    pb::TxnRequest { success: vec![op], ..Default::default() }
}

/// This covers etcd's security advisories: nested transactions (CVE-2026-33343), MemberList, alarms, leases and
/// compactions without a user (CVE-2026-33413), `prev_kv` and leases in transactions (CVE-2026-44283).
#[tokio::test]
async fn every_call_authorizes_its_caller() {
    let (_servers, mut sides) = both(&[QUICK]).await;
    for side in &mut sides {
        side.make_users().await;
    }
    let put = |key: &str| pb::PutRequest { key: bytes(key), value: bytes("v"), ..Default::default() };
    let range =
        |key: &str, end: &str| pb::RangeRequest { key: bytes(key), range_end: bytes(end), ..Default::default() };
    let delete =
        |key: &str, end: &str, prev_kv| pb::DeleteRangeRequest { key: bytes(key), range_end: bytes(end), prev_kv };
    let member = 12_345;
    for who in ["", "stranger", "root", "u"] {
        for (key, end) in [("a", ""), ("z", ""), ("a", "c"), ("a", "d"), ("r", ""), ("r", "\0"), ("w", "")] {
            let wanted = if end.is_empty() { put(key) } else { put("a") };
            same!(sides, show, who, kv.put(wanted.clone()));
            same!(sides, show, who, kv.put(pb::PutRequest { prev_kv: true, ..wanted.clone() }));
            let (read, written) = (op(Op::RequestRange(range(key, end))), op(Op::RequestPut(wanted.clone())));
            let previous = op(Op::RequestPut(pb::PutRequest { prev_kv: true, ..wanted }));
            let deleted = op(Op::RequestDeleteRange(delete(key, end, true)));
            for op in [read, written, previous, deleted] {
                let nested = txn(pb::RequestOp { request: Some(Op::RequestTxn(txn(op.clone()))) });
                same!(sides, show, who, kv.txn(txn(op.clone())));
                same!(sides, show, who, kv.txn(nested));
                same!(sides, show, who, kv.txn(pb::TxnRequest { failure: vec![op], ..Default::default() }));
            }
            same!(sides, show, who, kv.range(range(key, end)));
            same!(sides, show, who, kv.range(pb::RangeRequest { serializable: true, ..range(key, end) }));
            let mut streamed = Vec::new();
            for side in &mut sides {
                let asked = side.ask(who, range(key, end));
                streamed.push(first(side.client.kv.range_stream(asked).await).await.map(drop));
            }
            assert_eq!(streamed[0], streamed[1], "{key:?} to {end:?} streamed to {who:?}");
            same!(sides, show, who, kv.delete_range(delete(key, end, false)));
            same!(sides, show, who, kv.delete_range(delete(key, end, true)));
        }
        let leased = |key: &str, lease| pb::PutRequest { lease, ..put(key) };
        for (lease, keys) in [(1, ["a", "b"]), (2, ["a", "z"])] {
            same!(sides, show, who, lease.lease_grant(pb::LeaseGrantRequest { ttl: 1000, id: lease }));
            for key in keys {
                same!(sides, show, "root", kv.put(leased(key, lease)));
            }
            same!(sides, show, who, kv.put(leased("b", lease)));
            same!(sides, show, who, kv.txn(txn(op(Op::RequestPut(leased("b", lease))))));
            for keys in [false, true] {
                same!(sides, outcome, who, lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: lease, keys }));
            }
            same!(sides, show, who, lease.lease_leases(pb::LeaseLeasesRequest {}));
            same!(sides, show, who, lease.lease_revoke(pb::LeaseRevokeRequest { id: lease }));
        }
        for action in [0, 2] {
            let alarm = pb::AlarmRequest { action, member_id: 1, alarm: 1 };
            same!(sides, show, who, maintenance.alarm(alarm));
        }
        same!(sides, show, who, kv.compact(pb::CompactionRequest { revision: 3, physical: false }));
        same!(sides, outcome, who, maintenance.status(pb::StatusRequest {}));
        same!(sides, outcome, who, maintenance.hash_kv(pb::HashKvRequest { revision: 0 }));
        same!(sides, outcome, who, maintenance.defragment(pb::DefragmentRequest {}));
        same!(sides, show, who, maintenance.move_leader(pb::MoveLeaderRequest { target_id: member }));
        for linearizable in [false, true] {
            same!(sides, outcome, who, cluster.member_list(pb::MemberListRequest { linearizable }));
        }
        let urls = || vec!["http://127.0.0.1:1".to_owned()];
        if who != "root" {
            same!(
                sides,
                outcome,
                who,
                cluster.member_add(pb::MemberAddRequest { peer_ur_ls: urls(), is_learner: true })
            );
            // Downgrade is also denied to these callers.
            same!(sides, outcome, who, maintenance.downgrade(pb::DowngradeRequest::default()));
        }
        same!(sides, outcome, who, maintenance.hash(pb::HashRequest {}));
        let mut sent = Vec::new();
        for side in &mut sides {
            let asked = side.ask(who, pb::SnapshotRequest {});
            sent.push(first(side.client.maintenance.snapshot(asked).await).await.map(drop));
        }
        assert_eq!(sent[0], sent[1], "a snapshot for {who:?}");
        same!(sides, outcome, who, cluster.member_update(pb::MemberUpdateRequest { id: member, peer_ur_ls: urls() }));
        same!(sides, outcome, who, cluster.member_remove(pb::MemberRemoveRequest { id: member }));
        same!(sides, outcome, who, cluster.member_promote(pb::MemberPromoteRequest { id: member }));
        same!(sides, show, who, auth.auth_status(pb::AuthStatusRequest {}));
    }
    let error = sides[0].client.kv.txn(pb::TxnRequest::default()).await.unwrap_err();
    assert_eq!(
        show_error(&error),
        "InvalidArgument: etcdserver: user name is empty",
        "also without keys, unlike in etcd"
    );
}

/// The first leader that `u` observes in an election.
async fn observed(side: &mut Side, name: &str) -> Result<Option<KeyValue>, String> {
    let asked = side.ask("u", election::LeaderRequest { name: bytes(name) });
    let leader = first(side.client.election.observe(asked).await).await?;
    Ok(leader.and_then(|leader| leader.kv))
}

#[tokio::test]
async fn locks_and_elections_require_read_and_write_permission_on_their_keys() {
    let (_servers, mut sides) = both(&[QUICK]).await;
    for side in &mut sides {
        side.make_users().await;
    }
    same!(sides, show, "root", lease.lease_grant(pb::LeaseGrantRequest { ttl: 1000, id: 7 }));
    for who in ["", "stranger", "root", "u"] {
        for name in ["a", "r", "w", "z"] {
            let key = bytes(&format!("{name}/7"));
            let leader = Some(election::LeaderKey { name: bytes(name), key: key.clone(), rev: 1, lease: 7 });
            let asked = election::CampaignRequest { name: bytes(name), lease: 7, value: bytes("v") };
            same!(sides, outcome, who, lock.lock(lock::LockRequest { name: bytes(name), lease: 7 }));
            same!(sides, outcome, who, lock.unlock(lock::UnlockRequest { key: key.clone() }));
            same!(sides, outcome, who, election.campaign(asked));
            same!(sides, outcome, who, election.leader(election::LeaderRequest { name: bytes(name) }));
            let value = bytes("w");
            same!(sides, outcome, who, election.proclaim(election::ProclaimRequest { leader: leader.clone(), value }));
            same!(sides, outcome, who, election.resign(election::ResignRequest { leader }));
            let found =
                same!(sides, show, "root", kv.range(pb::RangeRequest { key: key.clone(), ..Default::default() }));
            let is_permitted = who == "root" || (who, name) == ("u", "a");
            assert_eq!(found.contains("lease: 7"), is_permitted, "{who:?} campaigns for {name}: {found}");
            same!(sides, outcome, "root", lock.unlock(lock::UnlockRequest { key }));
        }
    }
    let [ours, _] = &mut sides;
    assert_eq!(observed(ours, "z").await, Err("PermissionDenied: etcdserver: permission denied".to_owned()));
    let asked = ours.ask("u", election::CampaignRequest { name: bytes("a"), lease: 7, value: bytes("v") });
    ours.client.election.campaign(asked).await.unwrap();
    assert_eq!(observed(ours, "a").await.unwrap().unwrap().value, "v");
}

#[tokio::test]
async fn a_watcher_from_before_auth_was_enabled_continues_and_a_new_one_needs_a_user() {
    let (_servers, sides) = both(&[QUICK]).await;
    for mut side in sides {
        let (_requests, mut seen) = side.watch("nobody", watch("a", "")).await;
        assert!(seen.message().await.unwrap().unwrap().created);
        side.make_users().await;
        let put = side.ask("u", pb::PutRequest { key: bytes("a"), value: bytes("v"), ..Default::default() });
        side.client.kv.put(put).await.unwrap();
        assert_eq!(seen.message().await.unwrap().unwrap().events[0].r#type(), EventType::Put);
        let (_requests, mut rejected) = side.watch("nobody", watch("a", "")).await;
        assert!(rejected.message().await.unwrap().unwrap().canceled);
    }
}

#[tokio::test]
async fn a_canceled_lock_call_leaves_the_queue_even_if_its_token_is_invalid() {
    let server = Server::quorate(&[QUICK]);
    let mut side = Side::new(Client::connect(&server.address()).await);
    side.make_users().await;
    for id in [7, 8] {
        let asked = side.ask("u", pb::LeaseGrantRequest { ttl: 1000, id });
        side.client.lease.lease_grant(asked).await.unwrap();
    }
    let (_requests, mut seen) = side.watch("root", watch("a/8", "")).await;
    assert!(seen.message().await.unwrap().unwrap().created);
    let asked = side.ask("u", lock::LockRequest { name: bytes("a"), lease: 7 });
    side.client.lock.lock(asked).await.unwrap();
    let asked = side.ask("u", lock::LockRequest { name: bytes("a"), lease: 8 });
    let mut client = side.client.lock.clone();
    let waiting = tokio::spawn(async move { client.lock(asked).await });
    assert_eq!(seen.message().await.unwrap().unwrap().events[0].r#type(), EventType::Put);
    let (name, password) = ("u".to_owned(), "another".to_owned());
    let changed = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    let asked = side.ask("root", changed);
    side.client.auth.user_change_password(asked).await.unwrap();
    waiting.abort();
    assert_eq!(seen.message().await.unwrap().unwrap().events[0].r#type(), EventType::Delete);
}

#[tokio::test]
async fn waiting_for_a_lock_or_a_leader_continues_after_the_token_is_invalidated() {
    let server = Server::quorate(&[QUICK]);
    let mut side = Side::new(Client::connect(&server.address()).await);
    side.make_users().await;
    for id in [7, 8] {
        let asked = side.ask("u", pb::LeaseGrantRequest { ttl: 1000, id });
        side.client.lease.lease_grant(asked).await.unwrap();
    }
    let (_requests, mut seen) = side.watch("root", watch("a/8", "")).await;
    assert!(seen.message().await.unwrap().unwrap().created);
    let asked = side.ask("u", lock::LockRequest { name: bytes("a"), lease: 7 });
    let held = side.client.lock.lock(asked).await.unwrap().into_inner();
    // An election of the same name has the same keys.
    let asked = side.ask("u", election::LeaderRequest { name: bytes("a") });
    let mut leaders = side.client.election.observe(asked).await.unwrap().into_inner();
    assert_eq!(leaders.message().await.unwrap().unwrap().kv.unwrap().key, "a/7");
    let asked = side.ask("u", lock::LockRequest { name: bytes("a"), lease: 8 });
    let mut client = side.client.lock.clone();
    let waiting = tokio::spawn(async move { client.lock(asked).await });
    assert_eq!(seen.message().await.unwrap().unwrap().events[0].r#type(), EventType::Put);
    let (name, password) = ("u".to_owned(), "another".to_owned());
    let changed = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    let asked = side.ask("root", changed);
    side.client.auth.user_change_password(asked).await.unwrap();
    let asked = side.ask("root", lock::UnlockRequest { key: held.key });
    side.client.lock.unlock(asked).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().into_inner().key, "a/8");
    assert_eq!(leaders.message().await.unwrap().unwrap().kv.unwrap().key, "a/8");
}

#[tokio::test]
async fn a_wrong_password_is_logged_with_the_client_address() {
    let server = Server::quorate(&["--bcrypt-cost=4"]);
    let mut side = Side::new(Client::connect(&server.address()).await);
    side.make_users().await;
    for name in ["u", "nobody"] {
        let request = pb::AuthenticateRequest { name: name.to_owned(), password: "guessed".to_owned() };
        side.client.auth.authenticate(request).await.unwrap_err();
    }
    let (_, log) = server.stop();
    let mut logged = log.lines().filter(|line| line.contains("invalid authentication was requested"));
    for name in ["u", "nobody"] {
        let line = logged.next().unwrap();
        assert!(line.contains(&format!("\"user\":\"{name}\"")) && line.contains("\"remote\":\"127.0.0.1:"), "{line}");
    }
    assert!(logged.next().is_none() && !log.contains("guessed"), "{log}");
}

#[tokio::test]
async fn renewing_a_lease_requires_write_permission_on_its_keys() {
    let (_servers, mut sides) = both(&[QUICK]).await;
    for side in &mut sides {
        side.make_users().await;
        for (id, key) in [(1, "a"), (2, "z")] {
            let grant = side.ask("root", pb::LeaseGrantRequest { ttl: 1000, id });
            side.client.lease.lease_grant(grant).await.unwrap();
            let put = side.ask("root", pb::PutRequest { key: bytes(key), lease: id, ..Default::default() });
            side.client.kv.put(put).await.unwrap();
        }
    }
    for who in ["", "stranger", "root", "u"] {
        for id in [1, 2, 3] {
            let mut responses = Vec::new();
            for side in &mut sides {
                let requests = tokio_stream::iter([pb::LeaseKeepAliveRequest { id }]);
                let asked = side.ask(who, requests);
                let response = first(side.client.lease.lease_keep_alive(asked).await).await;
                responses.push(response.map(|response| response.map(|response| response.ttl)));
            }
            assert_eq!(responses[0], responses[1], "lease {id} by {who:?}");
        }
    }
}

/// Each server accepts the other's tokens, because both have the same keys.
#[tokio::test]
async fn signed_tokens_are_those_of_etcd() {
    for method in ["HS256", "RS256", "PS384", "ES256", "ES384", "ES512", "EdDSA"] {
        let name = match method {
            "ES256" | "ES384" | "ES512" | "EdDSA" => method.to_lowercase(),
            _ => "rsa".to_owned(),
        };
        let key = format!("{}/tests/fixtures/tokens/{name}", env!("CARGO_MANIFEST_DIR"));
        let flag = format!("--auth-token=jwt,sign-method={method},priv-key={key}.pem,pub-key={key}.pub.pem,ttl=1h");
        let (_servers, mut sides) = both(&[QUICK, &flag]).await;
        for side in &mut sides {
            side.make_users().await;
        }
        let [ours, theirs] = &mut sides;
        std::mem::swap(&mut ours.tokens, &mut theirs.tokens);
        let put = pb::PutRequest { key: bytes("a"), ..Default::default() };
        for who in ["u", "root", "stranger"] {
            let response = same!(sides, show, who, kv.put(put.clone()));
            assert_eq!(response.starts_with("PutResponse"), who != "stranger", "{method}: {response}");
        }
        // Any auth change makes all tokens stale, but root can still administer the cluster with one.
        same!(sides, show, "root", auth.user_add(user("more")));
        let old = same!(sides, show, "root", kv.put(put));
        assert_eq!(old, "InvalidArgument: etcdserver: revision of auth store is old", "{method}");
        same!(sides, show, "root", auth.user_list(pb::AuthUserListRequest {}));
    }
}

#[tokio::test]
async fn etcdctl_works_with_authentication() {
    let servers = [Server::quorate(&[QUICK]), Server::etcd(&[QUICK])];
    let run = |server: &Server, arguments: &str| {
        let mut command = Command::new(tool_path("etcdctl"));
        command.env_clear().arg(format!("--endpoints={}", server.address())).arg("--command-timeout=60s");
        command.args(arguments.split(' '));
        let output = command.output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        // Drop its log lines, which contain times and addresses.
        let errors = text(&output.stderr);
        let errors: Vec<&str> = errors.lines().filter(|line| !line.starts_with('{')).collect();
        (output.status.code(), text(&output.stdout), errors.join("\n"))
    };
    for arguments in [
        "user add root:root",
        "user add u:u",
        "role add some",
        "role grant-permission some readwrite a --prefix=true",
        "user grant-role u some",
        "auth enable",
        "put a1 v",
        "--user=u:u put a1 v",
        "--user=u:u get a --prefix",
        "--user=u:u put b v",
        "--user=u:x get a",
        "--user=u:u role get some",
        "--user=u:u user list",
        "--user=root:root user list",
        "--user=root:root user get u --detail",
        "--user=root:root role list",
        "--user=root:root auth status",
        "--user=root:root role revoke-permission some a --prefix=true",
        "--user=u:u get a --prefix",
        "--user=root:root auth disable",
        "get a --prefix",
    ] {
        let [found, expected] = [run(&servers[0], arguments), run(&servers[1], arguments)];
        assert_eq!(found, expected, "{arguments}: left is Quorate, right is etcd");
    }
}
