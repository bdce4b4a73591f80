//! Tests clusters of real etcd and Quorate. `$QUORATE_TEST_ETCD` names another tool than `etcd`, such as `etcd-3.6`.

mod chaos;
mod etcd_3_5;
mod finalizing;
mod guards;
mod joining;
mod requests;
mod rolling;

use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use quorate_api::admin::migration_client::MigrationClient;
use quorate_api::admin::{FinalizeRequest, MigrationStatus, MigrationStatusRequest};
use quorate_api::etcdserverpb as pb;
use quorate_testkit::{Member, quorate_path, tool_path};
use tonic::Status;

use crate::ledger::{Ledger, first_missing};
use crate::users::{auth, with};

const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Shorter than that of the other tests, because a stopping etcd waits for it.
const ELECTION: &str = "--election-timeout=2000";
const FLAGS: [&str; 3] = [ELECTION, "--bcrypt-cost=4", "--strict-reconfig-check=false"];
/// etcd then keeps only its last entries, so a member that lags gets a snapshot.
const SHORT_LOG: [&str; 2] = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];

fn etcd_tool() -> String {
    std::env::var("QUORATE_TEST_ETCD").unwrap_or("etcd".to_owned())
}

fn is_3_5() -> bool {
    etcd_tool() == "etcd-3.5"
}

fn start_etcd(member: &mut Member, flags: &[&str]) {
    let prefix = if is_3_5() { "--experimental-snapshot-catchup" } else { "--snapshot-catchup" };
    let flags: Vec<String> = flags.iter().map(|flag| flag.replace("--snapshot-catchup", prefix)).collect();
    member.start_binary(&tool_path(&etcd_tool()), &flags.iter().map(String::as_str).collect::<Vec<_>>());
}

fn with_flags(member: Member) -> Member {
    FLAGS.iter().fold(member, |member, flag| member.with_flag(flag))
}

/// Starts these members with etcd, and waits until they have a cluster version.
async fn bootstrap(members: Vec<Member>, flags: &[&str]) -> Vec<Member> {
    let mut cluster: Vec<Member> = members.into_iter().map(with_flags).collect();
    cluster.iter_mut().for_each(|member| start_etcd(member, flags));
    for member in &cluster {
        member.put("first", "v").await;
        let is_decided = || ["not_decided", "\"3.0.0\""].iter().all(|text| !member.get("/version").1.contains(text));
        retry(member, async || is_decided().then_some(()).ok_or(Status::unavailable("no cluster version"))).await;
    }
    cluster
}

async fn etcd_cluster(dir: &Path, count: usize, flags: &[&str]) -> Vec<Member> {
    bootstrap(Member::static_cluster(dir, count), flags).await
}

async fn retry<T>(member: &Member, attempt: impl AsyncFn() -> Result<T, Status>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(status) => assert!(Instant::now() < deadline, "{}: {status}\n{}", member.name, member.log_tail()),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A token of this user, whose password is its name; empty while authentication is disabled.
async fn token(member: &Member, name: &str) -> String {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: name.to_owned() };
    retry(member, async || match auth(member).authenticate(request.clone()).await {
        Err(status) if status.message().contains("not enabled") => Ok(String::new()),
        response => Ok(response?.into_inner().token),
    })
    .await
}

async fn status(member: &Member) -> Result<pb::StatusResponse, Status> {
    let root = token(member, "root").await;
    Ok(member.maintenance().status(with(&root, pb::StatusRequest {})).await?.into_inner())
}

async fn id_of(member: &Member) -> u64 {
    retry(member, async || status(member).await).await.header.unwrap().member_id
}

/// Waits until the member has everything that was acknowledged. Returns the revision.
async fn until_current(member: &Member) -> i64 {
    let range = pb::RangeRequest { key: "first".into(), ..Default::default() };
    let read = async || member.kv().range(with(&token(member, "root").await, range.clone())).await;
    retry(member, read).await.into_inner().header.unwrap().revision
}

/// Stops the clients, and checks that each member has every acknowledged write. Returns their number.
async fn verify(ledger: Ledger, cluster: &[Member]) -> usize {
    let writes = ledger.stop().await;
    for member in cluster {
        until_current(member).await;
        assert_eq!(first_missing(member, &token(member, "root").await, &writes).await, None, "{}", member.name);
    }
    writes.len()
}

/// Makes a member the leader of these running voters.
async fn lead(cluster: &[Member], leader: usize) {
    let target_id = id_of(&cluster[leader]).await;
    retry(&cluster[leader], async || {
        for member in cluster {
            let request = with(&token(member, "root").await, pb::MoveLeaderRequest { target_id });
            // Only the leader accepts it.
            let _ = member.maintenance().move_leader(request).await;
        }
        (status(&cluster[leader]).await?.leader == target_id)
            .then_some(())
            .ok_or(Status::unavailable("another member leads"))
    })
    .await;
    for member in cluster {
        until_current(member).await;
    }
}

/// Restarts a member with Quorate.
async fn convert(member: &mut Member) {
    member.kill();
    member.start();
    until_current(member).await;
}

fn revert(member: &Member, failpoints: &str) -> Output {
    let mut command = Command::new(quorate_path());
    command.arg("revert-to-etcd").arg("--data-dir").arg(member.data_dir());
    command.envs((!failpoints.is_empty()).then_some(("FAILPOINTS", failpoints))).output().unwrap()
}

/// Restarts a member with etcd.
async fn go_back(member: &mut Member) {
    member.kill();
    let output = revert(member, "");
    assert!(output.status.success(), "{output:?}");
    start_etcd(member, &[]);
    until_current(member).await;
}

/// Adds a member through the first of `others`, without starting it.
async fn add(dir: &Path, name: &str, others: &[&Member], is_learner: bool) -> (Member, u64) {
    let member = with_flags(Member::existing(dir, name, others));
    let request = pb::MemberAddRequest { peer_ur_ls: vec![member.peer_url()], is_learner };
    let added = others[0].cluster().member_add(with(&token(others[0], "root").await, request)).await.unwrap();
    // A joining etcd compares its flags with the list of any one member.
    for other in others {
        retry(other, async || {
            let listed = other
                .cluster()
                .member_list(with(&token(other, "root").await, pb::MemberListRequest::default()))
                .await?;
            (listed.get_ref().members.len() == others.len() + 1).then_some(()).ok_or(Status::unavailable("not listed"))
        })
        .await;
    }
    (member, added.into_inner().member.unwrap().id)
}

async fn promote(through: &Member, id: u64) {
    let promote = async || {
        through.cluster().member_promote(with(&token(through, "root").await, pb::MemberPromoteRequest { id })).await
    };
    assert!(retry(through, promote).await.get_ref().members.iter().any(|member| member.id == id && !member.is_learner));
}

async fn migration(member: &Member) -> MigrationStatus {
    let request = with(&token(member, "root").await, MigrationStatusRequest { compare_hashes: true });
    MigrationClient::new(member.channel()).status(request).await.unwrap().into_inner()
}

/// Runs `quoratectl` against all these members. Returns whether it has succeeded, and all its output.
fn ctl(members: &[Member], arguments: &str) -> (bool, String) {
    let endpoints = members.iter().map(Member::client_url).collect::<Vec<_>>().join(",");
    let mut command = Command::new(quorate_testkit::binary("quoratectl"));
    let output = command.args(["--command-timeout=60s", "--endpoints", &endpoints]).args(arguments.split(' ')).output();
    let output = output.unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

async fn finalize(member: &Member) -> Result<u32, Status> {
    let request = with(&token(member, "root").await, FinalizeRequest {});
    Ok(MigrationClient::new(member.channel()).finalize(request).await?.into_inner().feature_level)
}

/// Everything that the members must agree on.
async fn state_of(member: &Member) -> Result<String, Status> {
    let root = token(member, "root").await;
    until_current(member).await;
    let hashed = member.maintenance().hash_kv(with(&root, pb::HashKvRequest::default())).await?.into_inner();
    let members = member.cluster().member_list(with(&root, pb::MemberListRequest { linearizable: true })).await?;
    let alarms = member.maintenance().alarm(with(&root, pb::AlarmRequest::default())).await?.into_inner().alarms;
    let mut state =
        format!("{} {} {:?} {alarms:?}", hashed.hash, hashed.header.unwrap().revision, members.into_inner().members);
    let enabled = auth(member).auth_status(with(&root, pb::AuthStatusRequest {})).await?.into_inner();
    state += &format!("\n{} {}", enabled.enabled, enabled.auth_revision);
    for name in auth(member).user_list(with(&root, pb::AuthUserListRequest {})).await?.into_inner().users {
        let user = auth(member).user_get(with(&root, pb::AuthUserGetRequest { name: name.clone() })).await?;
        state += &format!("\n{name} {:?}", user.into_inner().roles);
    }
    for role in auth(member).role_list(with(&root, pb::AuthRoleListRequest {})).await?.into_inner().roles {
        let found = auth(member).role_get(with(&root, pb::AuthRoleGetRequest { role: role.clone() })).await?;
        // etcd 3.5 does not list root's implicit permission.
        let permissions = (role != "root").then_some(found.into_inner().perm);
        state += &format!("\n{role} {permissions:?}");
    }
    let mut leases = member.lease().lease_leases(with(&root, pb::LeaseLeasesRequest {})).await?.into_inner().leases;
    leases.sort_by_key(|lease| lease.id);
    for pb::LeaseStatus { id } in leases {
        let request = with(&root, pb::LeaseTimeToLiveRequest { id, keys: true });
        let mut lease = member.lease().lease_time_to_live(request).await?.into_inner();
        lease.keys.sort();
        state += &format!("\n{id} {} {:?}", lease.granted_ttl, lease.keys);
    }
    Ok(state)
}

/// Waits until the running voters agree, because a lease may expire between two queries.
async fn assert_equal(cluster: &[Member]) {
    retry(&cluster[0], async || {
        let first = state_of(&cluster[0]).await?;
        for member in &cluster[1..] {
            let state = state_of(member).await?;
            (state == first)
                .then_some(())
                .ok_or(Status::data_loss(format!("{} has\n{state}\ninstead of\n{first}", member.name)))?;
        }
        Ok(())
    })
    .await;
    for member in cluster {
        let log = member.log();
        assert!(!log.contains("panic") && !log.contains("must not receive"), "{}:\n{log}", member.name);
    }
}
