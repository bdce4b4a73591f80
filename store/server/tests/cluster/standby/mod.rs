//! Standby clusters follow a real etcd or another Quorate cluster, serve its clients, and are promoted.

mod chaos;
mod epochs;
mod fences;
mod histories;
mod leases;
mod managed;
mod seeds;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_api::admin::standby_client::StandbyClient;
use quorate_api::admin::standby_state::Phase;
use quorate_api::admin::{PromoteRequest, Promotion, StandbyState, StandbyStatusRequest};
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_testkit::{Member, TIMEOUT};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::users::{DENIED, auth, denials, log_in, make_users, with};

const CORRUPT: &str = "etcdserver: corrupt cluster";
const FENCED: &str = "this cluster is fenced";
const PLANNED: PromoteRequest =
    PromoteRequest { force: false, allow_clients: true, skip_hash_check: false, ignore_fence: false, users_hash: None };
const FORCED: PromoteRequest = PromoteRequest { force: true, ..PLANNED };

fn source_flag<'m>(source: impl IntoIterator<Item = &'m Member>) -> String {
    let endpoints: Vec<String> =
        source.into_iter().map(|member| format!("http://127.0.0.1:{}", member.client)).collect();
    format!("--standby-source={}", endpoints.join(","))
}

async fn etcd(dir: &Path) -> Vec<Member> {
    let mut source = Member::static_cluster(&dir.join("source"), 1);
    source[0].start_etcd(&[]);
    source[0].put("first", "v").await;
    source
}

async fn quorate(dir: &Path, count: usize) -> Vec<Member> {
    let mut source = Member::static_cluster(&dir.join("source"), count);
    source.iter_mut().for_each(Member::start);
    source[0].put("first", "v").await;
    source
}

/// Starts stopped members with another `--standby-source`.
fn restart_with(members: Vec<Member>, flag: &str) -> Vec<Member> {
    let mut members: Vec<Member> = members.into_iter().map(|member| member.with_flag(flag)).collect();
    members.iter_mut().for_each(Member::start);
    members
}

/// Runs `quoratectl` in a directory. Returns whether it has succeeded, and all its output.
pub fn try_ctl(dir: &Path, member: &Member, arguments: &str) -> (bool, String) {
    let mut command = std::process::Command::new(quorate_testkit::binary("quoratectl"));
    command.current_dir(dir).args([&format!("--endpoints={}", member.client_url()), "--command-timeout=60s"]);
    let output = command.args(arguments.split(' ')).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

pub fn ctl(dir: &Path, member: &Member, arguments: &str) -> String {
    let (succeeded, output) = try_ctl(dir, member, arguments);
    assert!(succeeded, "{arguments}: {output}");
    output
}

/// Kills a sole member, and replaces its data with the snapshot `saved.db`, by `quoratectl` or `etcdutl`.
fn restore(dir: &Path, member: &mut Member, tool: &Path, flags: &[&str]) {
    member.kill();
    std::fs::remove_dir_all(member.data_dir()).unwrap();
    let (name, url) = (&member.name, member.peer_url());
    let mut command = std::process::Command::new(tool);
    command.current_dir(dir).args([
        "snapshot",
        "restore",
        "saved.db",
        "--name",
        name,
        "--initial-advertise-peer-urls",
        &url,
    ]);
    command.arg(format!("--initial-cluster={name}={url}")).arg("--data-dir").arg(member.data_dir()).args(flags);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Starts a standby of `source`.
fn standby(dir: &Path, count: usize, source: &[Member], flags: &[&str]) -> Vec<Member> {
    let configured = |member: Member| {
        flags.iter().fold(member.with_flag(&source_flag(source)), |member, flag| member.with_flag(flag))
    };
    let mut members: Vec<Member> =
        Member::static_cluster(&dir.join("standby"), count).into_iter().map(configured).collect();
    members.iter_mut().for_each(Member::start);
    members
}

/// Polls the status until `wanted` accepts it.
async fn until(member: &Member, wanted: impl Fn(&StandbyState) -> bool) -> StandbyState {
    let deadline = std::time::Instant::now() + TIMEOUT;
    loop {
        member.until(|state| state.leader_id != 0).await;
        let status = StandbyClient::new(member.channel()).status(StandbyStatusRequest {}).await;
        match status.map(|status| status.into_inner().state.unwrap()) {
            Ok(state) if wanted(&state) => return state,
            other => assert!(std::time::Instant::now() < deadline, "{other:?}\n{}", member.log()),
        }
    }
}

pub async fn following(member: &Member) {
    until(member, |state| state.phase() == Phase::Following).await;
}

/// A majority may follow the source while another member is still starting.
async fn all_following(members: &[Member]) {
    for member in members {
        following(member).await;
    }
}

async fn promote(member: &Member, request: PromoteRequest) -> Result<Promotion, Status> {
    Ok(StandbyClient::new(member.channel()).promote(request).await?.into_inner().promotion.unwrap())
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: "v".into(), ..Default::default() }
}

async fn watch(member: &Member, start_revision: i64) -> Streaming<pb::WatchResponse> {
    let create =
        pb::WatchCreateRequest { key: "\0".into(), range_end: "\0".into(), start_revision, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut client = WatchClient::new(member.channel()).max_decoding_message_size(usize::MAX);
    let mut responses = client.watch(tokio_stream::once(request)).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    responses
}

/// The compact revision in the first response after a watch's creation.
async fn compaction_of_watch(member: &Member, start_revision: i64) -> i64 {
    watch(member, start_revision).await.message().await.unwrap().unwrap().compact_revision
}

/// Runs `during` while a client of each member writes and reads its write back. No request may fail, and a watch must report every
/// revision. Returns the last revision.
async fn under_load(members: &[&Member], during: impl Future<Output = ()>) -> i64 {
    let (is_done, first) = (AtomicBool::new(false), members[0].count().await.1 + 1);
    let mut events = watch(members[0], first).await;
    let client = async |member: &&Member| {
        loop {
            // One more write follows the end of `during`.
            let is_last = is_done.load(Ordering::Relaxed);
            let revision = member.kv().put(put(&member.name)).await.unwrap().into_inner().header.unwrap().revision;
            assert!(members[0].count().await.1 >= revision, "a read misses an acknowledged write");
            if is_last {
                return revision;
            }
        }
    };
    let during = async {
        during.await;
        is_done.store(true, Ordering::Relaxed);
    };
    let (revisions, ()) = tokio::join!(futures::future::join_all(members.iter().map(client)), during);
    let (last, mut next) = (revisions.into_iter().max().unwrap(), first);
    while next <= last {
        for event in events.message().await.unwrap().unwrap().events {
            assert_eq!(event.kv.unwrap().mod_revision, next);
            next += 1;
        }
    }
    last
}

#[tokio::test]
async fn a_standby_serves_the_clients_of_etcd_and_is_promoted_without_a_failed_request() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let lease = source[0].lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().into_inner().id;
    let members = standby(dir.path(), 3, &source, &[]);
    all_following(&members).await;
    members[1].kv().put(pb::PutRequest { lease, ..put("leased") }).await.unwrap();
    // One revision that needs several Raft entries.
    for number in 0..5 {
        source[0].kv().put(put(&format!("large{number}{}", "x".repeat(400_000)))).await.unwrap();
    }
    source[0]
        .kv()
        .delete_range(pb::DeleteRangeRequest { key: "large".into(), range_end: "largf".into(), prev_kv: false })
        .await
        .unwrap();
    members[2].kv().compact(pb::CompactionRequest { revision: 4, physical: true }).await.unwrap();
    assert_eq!(members[2].count().await, source[0].count().await);
    // The standby learns of this compaction through a second watch, which must not count as a client later.
    source[0].kv().compact(pb::CompactionRequest { revision: 5, physical: true }).await.unwrap();
    members[0].until(|state| state.compact_revision == 5).await;

    let left_behind = watch(&source[0], 0).await;
    let aborted = promote(&members[1], PromoteRequest::default()).await.unwrap_err();
    assert!(aborted.message().contains("has 2 watch streams"), "{aborted}");
    drop(left_behind);
    let (requests, stream) = tokio::sync::mpsc::channel(1);
    requests.send(pb::LeaseKeepAliveRequest { id: lease }).await.unwrap();
    let mut renewals = source[0].lease().lease_keep_alive(ReceiverStream::new(stream)).await.unwrap().into_inner();
    renewals.message().await.unwrap();
    let aborted = promote(&members[1], PromoteRequest::default()).await.unwrap_err();
    assert!(aborted.message().contains("1 keep-alive streams"), "{aborted}");
    drop(requests);
    assert_eq!(renewals.message().await.unwrap(), None);
    let promoted = async {
        let promotion = promote(&members[2], PromoteRequest::default()).await.unwrap();
        assert_eq!((promotion.verified_revision, promotion.warnings.len()), (promotion.revision, 0));
        assert_eq!(members[0].hash_kv(promotion.revision).await.hash, source[0].hash_kv(0).await.hash);
    };
    under_load(&members.iter().collect::<Vec<_>>(), promoted).await;
    assert_eq!(source[0].kv().put(put("late")).await.unwrap_err().message(), CORRUPT);
    let life = members[0]
        .lease()
        .lease_time_to_live(pb::LeaseTimeToLiveRequest { id: lease, keys: true })
        .await
        .unwrap()
        .into_inner();
    assert_eq!((life.granted_ttl, life.keys), (600, vec!["leased".into()]));
}

#[tokio::test]
async fn a_standby_that_missed_a_compaction_is_seeded_again_and_survives_the_loss_of_its_source() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    for key in ["deleted", "kept", "overwritten", "recreated"] {
        source[0].put(key, "old").await;
    }
    let mut member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    member.kill();
    source[0].put("overwritten", "new").await;
    for key in ["deleted", "recreated"] {
        source[0].kv().delete_range(pb::DeleteRangeRequest { key: key.into(), ..Default::default() }).await.unwrap();
    }
    let compacted = source[0].put("added", "new").await.header.unwrap().revision;
    source[0].kv().compact(pb::CompactionRequest { revision: compacted, physical: true }).await.unwrap();
    let last = source[0].put("recreated", "new").await.header.unwrap().revision;
    source[0].kill();
    member.start();
    following(&member).await;
    let mut open = watch(&member, 7).await;
    source[0].start_etcd(&[]);
    match open.message().await {
        Ok(response) => assert_eq!(response.unwrap().compact_revision, compacted),
        Err(status) => assert_eq!(status.code(), tonic::Code::Unavailable),
    }
    until(&member, |state| state.verified_revision == last).await;
    for revision in [compacted, last] {
        let range = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() };
        assert_eq!(
            member.kv().range(range.clone()).await.unwrap().into_inner().kvs,
            source[0].kv().range(range).await.unwrap().into_inner().kvs
        );
    }

    let force = PromoteRequest { force: true, ..Default::default() };
    assert!(promote(&member, force).await.unwrap_err().message().contains("the source still responds"));
    source[0].kill();
    assert_eq!(promote(&member, force).await.unwrap().revision, last);
    let bumped = member.put("new", "v").await.header.unwrap().revision - 1;
    assert!(bumped >= last + 1_000_000_000);
    assert_eq!(compaction_of_watch(&member, last + 1).await, bumped);
}

#[tokio::test]
async fn two_clusters_switch_roles_and_back_without_a_failed_request() {
    let dir = tempfile::tempdir().unwrap();
    let mut one = Member::static_cluster(&dir.path().join("source"), 1);
    one[0].start();
    one[0].put("first", "v").await;
    let other = standby(dir.path(), 1, &one, &[]);
    following(&other[0]).await;
    one[0].terminate();
    let mut one = one.remove(0).with_flag(&source_flag(&other));
    one.start();
    one.put("second", "v").await;
    let switch = async {
        for (standby, primary) in [(&other[0], &one), (&one, &other[0])] {
            promote(standby, PromoteRequest { allow_clients: true, ..Default::default() }).await.unwrap();
            following(primary).await;
        }
    };
    let last = under_load(&[&one, &other[0]], switch).await;
    assert_eq!(one.hash_kv(last).await.hash, other[0].hash_kv(last).await.hash);
    assert_eq!(
        other[0].log().matches("seeding the standby").count() + one.log().matches("seeding the standby").count(),
        1
    );
}

#[tokio::test]
async fn a_standby_enforces_the_current_permissions_of_its_source() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = Member::static_cluster(&dir.path().join("source"), 1);
    source[0].start();
    make_users(&source[0]).await;
    let member = standby(dir.path(), 1, &source, &["--standby-user=root:root"]).remove(0);
    member.until(|_| member.log().contains("the standby is seeded")).await;
    let (user, root) = (log_in(&member, "u").await, log_in(&source[0], "root").await);
    assert_eq!(denials(&member, &user, "a1").await, [""; 0]);
    assert_eq!(denials(&member, &user, "b1").await, [DENIED; 2]);
    let revoke = pb::AuthUserRevokeRoleRequest { name: "u".to_owned(), role: "some".to_owned() };
    let rejected =
        auth(&member).user_revoke_role(with(&log_in(&member, "root").await, revoke.clone())).await.unwrap_err();
    assert!(rejected.message().contains("this cluster is a standby"), "{rejected}");
    auth(&source[0]).user_revoke_role(with(&root, revoke)).await.unwrap();
    let revision = source[0].metric("etcd_debugging_auth_revision");
    member.until(|_| member.metric("etcd_debugging_auth_revision") == revision).await;
    assert_eq!(denials(&member, &user, "a1").await, [DENIED; 2]);
}

#[tokio::test]
async fn a_read_only_standby_forwards_nothing_and_stops_following_a_source_that_lost_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    let member = standby(dir.path(), 1, &source, &["--standby-read-only"]).remove(0);
    following(&member).await;
    assert!(member.kv().put(put("k")).await.unwrap_err().message().contains("read-only standby"));
    source[0].put("second", "v").await;
    assert_eq!(member.count().await, (2, 3));

    // The same flags give the empty cluster the same id.
    source[0].kill();
    std::fs::remove_dir_all(source[0].data_dir()).unwrap();
    source[0].start_etcd(&[]);
    until(&member, |state| state.diverged).await;
    for _ in 0..4 {
        source[0].put("other", "v").await;
    }
    let read = member.kv().range(pb::RangeRequest { key: "other".into(), ..Default::default() }).await.unwrap_err();
    assert!(read.message().contains("has lost revisions"), "{read}");
    assert_eq!(member.get("/health").0, 503);
    assert_eq!(promote(&member, PromoteRequest { force: true, ..Default::default() }).await.unwrap().revision, 3);
    assert_eq!(member.count().await.0, 2);
}

#[tokio::test]
async fn a_standby_keeps_its_data_if_its_source_returns_with_another_history() {
    for is_compacted in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut source = etcd(dir.path()).await;
        source[0].put("lost", "v").await;
        let mut member = standby(dir.path(), 1, &source, &[]).remove(0);
        following(&member).await;
        member.kill();
        source[0].kill();
        std::fs::remove_dir_all(source[0].data_dir()).unwrap();
        source[0].start_etcd(&[]);
        for number in 0..6 {
            source[0].put(&format!("other-{number}"), "v").await;
        }
        if is_compacted {
            source[0].kv().compact(pb::CompactionRequest { revision: 6, physical: true }).await.unwrap();
        }
        member.start();
        until(&member, |state| state.diverged).await;
        assert_eq!(promote(&member, PromoteRequest { force: true, ..Default::default() }).await.unwrap().revision, 3);
        assert_eq!(member.count().await.0, 2);
    }
}

#[tokio::test]
async fn a_standby_is_no_primary_before_it_has_reached_its_source_or_while_that_is_a_standby() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    source[0].kill();
    let first = standby(dir.path(), 1, &source, &[]);
    until(&first[0], |state| state.phase() == Phase::Seeding).await;
    let role = pb::AuthRoleAddRequest { name: "early".to_owned() };
    assert!(auth(&first[0]).role_add(role).await.unwrap_err().message().contains("this cluster is a standby"));
    source[0].start_etcd(&[]);
    let second = standby(&dir.path().join("second"), 1, &first, &[]).remove(0);
    following(&second).await;
    let aborted = promote(&second, PromoteRequest { allow_clients: true, ..Default::default() }).await.unwrap_err();
    assert!(aborted.message().contains("the source is itself a standby"), "{aborted}");
    second.put("key", "v").await;
}

#[tokio::test]
async fn a_primary_that_lost_its_data_is_seeded_from_its_standby_after_a_forced_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let mut one = Member::static_cluster(&dir.path().join("source"), 1);
    one[0].start();
    one[0].put("first", "v").await;
    let other = standby(dir.path(), 1, &one, &[]);
    following(&other[0]).await;
    one[0].kill();
    std::fs::remove_dir_all(one[0].data_dir()).unwrap();
    let mut one = one.remove(0).with_flag(&source_flag(&other));
    one.start();
    until(&one, |state| state.problem.contains("names a standby of this cluster")).await;
    let aborted = promote(&other[0], PromoteRequest::default()).await.unwrap_err();
    assert!(aborted.message().contains("promote this standby with --force"), "{aborted}");
    promote(&other[0], PromoteRequest { force: true, ..Default::default() }).await.unwrap();
    until(&one, |state| state.phase() == Phase::Following && state.problem.is_empty()).await;
    assert_eq!(one.count().await, other[0].count().await);
}

#[tokio::test]
async fn concurrent_requests_share_one_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let members = standby(dir.path(), 3, &source, &[]);
    all_following(&members).await;
    let request = PromoteRequest { allow_clients: true, ..Default::default() };
    for promotion in futures::future::join_all(members.iter().map(|member| promote(member, request))).await {
        assert_eq!(promotion.unwrap().attempt, 1);
    }
}

#[tokio::test]
async fn a_forced_promotion_is_rejected_while_a_member_responds_that_the_flag_omits() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = Member::static_cluster(&dir.path().join("source"), 3);
    source.iter_mut().for_each(Member::start);
    let has_urls = |members: &[quorate_api::admin::Member]| members.iter().all(|member| !member.client_urls.is_empty());
    source[0].put("first", "v").await;
    source[0].until(|state| state.configuration.as_ref().is_some_and(|listed| has_urls(&listed.members))).await;
    let member = standby(dir.path(), 1, &source[..1], &[]).remove(0);
    following(&member).await;
    // The first successful probe has listed the members.
    member
        .until(|_| member.metric("quorate_standby_phase") == 2.0 && member.metric("quorate_standby_lag_seconds") < 0.5)
        .await;
    source[0].kill();
    let force = PromoteRequest { force: true, ..Default::default() };
    assert!(promote(&member, force).await.unwrap_err().message().contains("the source still responds"));
    source[1..].iter_mut().for_each(Member::kill);
    promote(&member, force).await.unwrap();
}

#[tokio::test]
async fn writes_are_acknowledged_only_once_replicated_and_a_member_that_reaches_the_source_takes_over() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    let mut members = standby(dir.path(), 3, &source, &[]);
    all_following(&members).await;
    members[0].terminate();
    let mut isolated = members.remove(0).with_flag("--standby-source=http://127.0.0.1:1");
    isolated.start();
    let id = isolated.until(|state| state.leader_id != 0).await.member_id;
    for member in &members {
        // Only the leader accepts this.
        let _ = member.maintenance().move_leader(pb::MoveLeaderRequest { target_id: id }).await;
    }
    until(&members[0], |state| state.problem.contains("127.0.0.1:1")).await;
    members[0].put("acknowledged", "v").await;
    source[0].kill();
    promote(&members[1], PromoteRequest { force: true, ..Default::default() }).await.unwrap();
    assert_eq!(members[1].count().await.0, 2);
}

#[tokio::test]
async fn a_promoted_member_that_replays_its_log_without_a_source_logs_no_error() {
    let dir = tempfile::tempdir().unwrap();
    let source = quorate(dir.path(), 1).await;
    let mut member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    promote(&member, PromoteRequest { allow_clients: true, ..Default::default() }).await.unwrap();
    member.kill();
    member = member.without_flag(&source_flag(&source));
    member.start();
    member.put("after", "v").await;
    assert!(!member.log().contains("has no --standby-source"), "{}", member.log());
}
