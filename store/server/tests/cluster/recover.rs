//! Tests of disaster recovery after permanent quorum loss: one survivor continues with all its data, under a new
//! cluster id (`Admin.Recover`) or the old one (`--force-new-cluster`).

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorate_api::admin::{self, MemberStateResponse, Phase, RecoverRequest, RecoverResponse, Role};
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_core::membership::recovered_cluster_id;
use quorate_testkit::{Member, authorized};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::admission::{add_learner, bootstrap, change, configuration, join};
use crate::forced_start::{RUNNING, assert_start_rejected, delete_rejection};
use crate::leadership::lead;
use crate::live_settings::set_timers;

const INCIDENT: &str = "lost-on-a-friday";

async fn fence(member: &Member, generation: u64, fenced: bool) -> Result<(), Status> {
    member.admin().fence(authorized(admin::FenceRequest { generation, fenced, ..Default::default() })).await.map(|_| ())
}

async fn recover(member: &Member, request: RecoverRequest) -> Result<RecoverResponse, Status> {
    member.admin().recover(authorized(request)).await.map(tonic::Response::into_inner)
}

fn request(state: &MemberStateResponse) -> RecoverRequest {
    RecoverRequest {
        cluster_id: state.cluster_id,
        member_id: state.member_id,
        disk_id: state.disk_id.clone(),
        owner_uid: state.owner_uid.clone(),
        incident: INCIDENT.to_owned(),
        expected_cluster_id: 0,
        copied: false,
    }
}

async fn assert_rejected(member: &Member, request: RecoverRequest, text: &str) {
    let error = recover(member, request).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition, "{error}");
    assert!(error.message().contains(text), "{text:?} is not in {:?}", error.message());
}

/// A lease of ten minutes with a key, that is granted before the quorum is lost.
const LEASE: i64 = 77;
const LEASE_SECONDS: i64 = 600;

async fn grant(member: &Member) {
    let grant = pb::LeaseGrantRequest { id: LEASE, ttl: LEASE_SECONDS };
    member.lease().lease_grant(grant).await.unwrap();
    let put = pb::PutRequest { key: "leased".into(), lease: LEASE, ..Default::default() };
    member.kv().put(put).await.unwrap();
}

async fn assert_leased(member: &Member) {
    let ask = pb::LeaseTimeToLiveRequest { id: LEASE, keys: true };
    let left = member.lease().lease_time_to_live(ask).await.unwrap().into_inner();
    assert_eq!((left.granted_ttl, left.keys), (LEASE_SECONDS, vec!["leased".into()]));
    assert!((1..=LEASE_SECONDS).contains(&left.ttl), "{} s are left", left.ttl);
}

/// Puts concurrently and as fast as possible until the member stops responding. Returns the acknowledged keys.
fn write(kv: &KvClient<Channel>, acknowledged: &Arc<AtomicUsize>) -> tokio::task::JoinHandle<Vec<String>> {
    let (kv, count) = (kv.clone(), acknowledged.clone());
    let over = Arc::new(AtomicBool::new(false));
    let writer = move |name: usize| {
        let (mut kv, count, over) = (kv.clone(), count.clone(), over.clone());
        async move {
            let mut keys = Vec::new();
            for number in 0.. {
                let key = format!("load-{name}-{number}");
                let put = pb::PutRequest { key: key.clone().into_bytes().into(), ..Default::default() };
                if over.load(Ordering::Relaxed) || kv.put(put).await.is_err() {
                    over.store(true, Ordering::Relaxed);
                    break;
                }
                count.fetch_add(1, Ordering::Relaxed);
                keys.push(key);
            }
            keys
        }
    };
    tokio::spawn(async move { futures::future::join_all((0..8).map(writer)).await.concat() })
}

/// Kills two of three members, the second under load. Every write acknowledged in between is then in the survivor's
/// log, whose end may not be known to be committed. Returns the survivor, the member killed last, and the acknowledged
/// keys.
async fn quorum_lost(dir: &Path) -> (Member, Member, Vec<String>) {
    let mut members = Member::static_cluster(dir, 3);
    members.iter_mut().for_each(Member::start);
    // A member that serves has joined. One that had not joined would serve no clients later.
    for member in &members {
        member.put("first", "v").await;
    }
    let leader = members[0].until(|state| state.leader_id != 0).await.leader_id;
    let mut leading = None;
    for at in 0..members.len() {
        if members[at].until(|_| true).await.member_id == leader {
            leading = Some(members.remove(at));
            break;
        }
    }
    let (mut leading, mut first, survivor) = (leading.unwrap(), members.remove(0), members.remove(0));
    grant(&leading).await;
    first.kill();
    let acknowledged = Arc::new(AtomicUsize::new(0));
    let load = write(&leading.kv(), &acknowledged);
    while acknowledged.load(Ordering::Relaxed) < 500 {
        assert!(!load.is_finished(), "{}", leading.log());
        tokio::task::yield_now().await;
    }
    leading.kill();
    // Make the survivor notice quickly that there is no leader.
    set_timers(&survivor, 1, 100, 1_000).await.unwrap();
    (survivor, leading, load.await.unwrap())
}

/// Fences a member whose cluster lost its quorum, requests its recovery, and restarts it after it has exited.
pub async fn recovered(survivor: &mut Member) -> (MemberStateResponse, RecoverResponse) {
    let before = survivor.until(|state| state.leaderless).await;
    fence(survivor, 1, true).await.unwrap();
    let response = recover(survivor, request(&before)).await.unwrap();
    assert_eq!(survivor.until_exit().await, Some(0), "{}", survivor.log());
    survivor.start();
    survivor.until(|state| state.role() == Role::Leader).await;
    // A joining member may stall briefly, and this one must remain the leader.
    set_timers(survivor, 2, 100, 5_000).await.unwrap();
    (before, response)
}

#[tokio::test]
async fn a_survivor_keeps_every_acknowledged_write_and_accepts_new_ones_as_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (mut survivor, mut old, acknowledged) = quorum_lost(dir.path()).await;
    let at_first = survivor.until(|state| state.leaderless).await;
    let hash = survivor.hash_kv(at_first.revision).await;
    let (before, response) = recovered(&mut survivor).await;
    let id = recovered_cluster_id(before.cluster_id, before.member_id, INCIDENT);
    assert_eq!((response.cluster_id, response.member_id), (id, before.member_id));

    let (count, revision) = survivor.count().await;
    assert!(count > i64::try_from(acknowledged.len()).unwrap(), "{count} of {} keys are there", acknowledged.len());
    assert!(revision >= at_first.revision);
    for key in &acknowledged {
        let range = pb::RangeRequest { key: key.clone().into_bytes().into(), ..Default::default() };
        let found = survivor.kv().range(range).await.unwrap().into_inner();
        assert_eq!(found.count, 1, "{key} was acknowledged and is lost");
    }
    assert_eq!(survivor.hash_kv(at_first.revision).await.hash, hash.hash, "the history continues");
    assert_leased(&survivor).await;
    let header = survivor.put("after", "v").await.header.unwrap();
    assert_eq!((header.cluster_id, header.member_id, header.revision), (id, before.member_id, revision + 1));

    let after = survivor.until_phase(Phase::Running).await;
    assert_eq!((after.cluster_id, after.member_id, &after.disk_id), (id, before.member_id, &before.disk_id));
    assert!(after.term > before.term && after.applied_index > before.applied_index && !after.leaderless);
    let members = after.configuration.clone().unwrap().members;
    assert_eq!(
        members.iter().map(|member| (member.id, member.learner)).collect::<Vec<_>>(),
        [(after.member_id, false)]
    );
    assert_eq!(survivor.get("/readyz").0, 200);

    // The same request again, and others.
    assert_eq!(recover(&survivor, request(&before)).await.unwrap(), response, "a repeat is answered alike");
    let other = RecoverRequest { incident: "another".into(), ..request(&before) };
    assert_rejected(&survivor, other, &format!("must name cluster {id:x}")).await;
    fence(&survivor, 2, true).await.unwrap();
    assert_rejected(&survivor, request(&after), "is the only voter of its cluster").await;
    fence(&survivor, 3, false).await.unwrap();

    // A member of the old cluster comes back with its old data.
    old.start();
    let rejected = format!("this member belongs to cluster {id:x}, the caller to {:x}", before.cluster_id);
    old.until(|_| old.log().contains(&rejected)).await;
    let revision = survivor.put("beside the old", "v").await.header.unwrap().revision;
    assert_eq!(revision, survivor.count().await.1);
    assert_eq!(configuration(&survivor).await.members, members);
}

#[tokio::test]
async fn an_empty_member_joins_a_recovered_cluster_by_a_snapshot_and_never_sees_the_old_members() {
    let dir = tempfile::tempdir().unwrap();
    let (mut survivor, _old, acknowledged) = quorum_lost(dir.path()).await;
    let (before, response) = recovered(&mut survivor).await;
    let mut joiner = Member::awaiting(dir.path(), "joiner");
    joiner.start();
    let id = add_learner(&survivor, &joiner).await;
    let change = admin::change_membership_request::Change::Promote(id);
    crate::admission::change_when_in_sync(&survivor, change).await;
    let joined = joiner.until(|state| state.role() == Role::Follower).await;
    assert_eq!(joined.cluster_id, response.cluster_id);
    assert!(joiner.log().contains("applied snapshot"), "it replayed the old log:\n{}", joiner.log());
    for lost in before.configuration.unwrap().members.iter().filter(|member| member.id != before.member_id) {
        let lost_id = format!("{:x}", lost.id);
        assert!(!joiner.log().contains(&lost_id), "the joiner heard of {lost_id}:\n{}", joiner.log());
    }

    let revision = joiner.put("both", "v").await.header.unwrap().revision;
    survivor.until(|state| state.revision >= revision).await;
    let (count, _) = joiner.count().await;
    assert!(count > i64::try_from(acknowledged.len()).unwrap());
    let same = configuration(&survivor).await;
    let joined = joiner.until(|state| state.configuration.as_ref().is_some_and(|c| c.index == same.index)).await;
    assert_eq!(joined.configuration, Some(same), "both have the same membership");
    assert_eq!(joiner.hash_kv(revision).await.hash, survivor.hash_kv(revision).await.hash);

    // Its quorum is lost as well: the second recovery of the same directory.
    joiner.kill();
    set_timers(&survivor, 3, 100, 1_000).await.unwrap();
    let before = survivor.until(|state| state.leaderless).await;
    fence(&survivor, 2, true).await.unwrap();
    let again = recover(&survivor, request(&before)).await.unwrap();
    assert_eq!(again.cluster_id, recovered_cluster_id(response.cluster_id, response.member_id, INCIDENT));
    assert_eq!(survivor.until_exit().await, Some(0), "{}", survivor.log());
    survivor.start();
    let header = survivor.put("again", "v").await.header.unwrap();
    assert_eq!((header.cluster_id, header.revision), (again.cluster_id, revision + 1));
}

#[tokio::test]
async fn an_unnecessary_or_unsafe_recovery_is_rejected_and_the_member_continues() {
    let dir = tempfile::tempdir().unwrap();
    let mut members: Vec<Member> = (0..3).map(|i| Member::awaiting(dir.path(), &format!("main-{i}"))).collect();
    members.iter_mut().for_each(Member::start);
    let [a, b, learner] = &members[..] else { unreachable!("three were made") };
    let awaiting = a.until_phase(Phase::AwaitingAdmission).await;
    assert_rejected(a, request(&awaiting), "belongs to no cluster").await;
    bootstrap(a).await;
    let alone = a.until_phase(Phase::Running).await;
    fence(a, 1, true).await.unwrap();
    assert_rejected(a, request(&alone), "is the only voter of its cluster").await;
    fence(a, 2, false).await.unwrap();
    a.put("k", "v").await;

    join(a, b).await;
    add_learner(a, learner).await;
    let learns = learner.until(|state| state.role() == Role::Learner).await;
    fence(learner, 1, true).await.unwrap();
    assert_rejected(learner, request(&learns), "is not a voter in its applied configuration").await;

    let state = b.until(|state| state.leader_id != 0).await;
    assert!(!state.leaderless);
    assert_rejected(b, request(&state), "fence it first").await;
    fence(b, 1, true).await.unwrap();
    assert_rejected(b, request(&state), "heard from a leader").await;
    for (request, text) in [
        (RecoverRequest { cluster_id: 7, ..request(&state) }, "the request is for 7"),
        (RecoverRequest { member_id: 7, ..request(&state) }, "the request is for member 7"),
        (RecoverRequest { disk_id: "7".into(), ..request(&state) }, "the request is for disk id 7"),
        (RecoverRequest { owner_uid: "7".into(), ..request(&state) }, "the request is from \"7\""),
    ] {
        assert_rejected(b, request, text).await;
    }
    let unnamed = recover(b, RecoverRequest { incident: String::new(), ..request(&state) }).await.unwrap_err();
    assert_eq!(unnamed.code(), Code::InvalidArgument);
    fence(b, 2, false).await.unwrap();
    let revision = a.put("k", "w").await.header.unwrap().revision;
    b.until(|state| state.revision >= revision).await;

    // A removed member cannot be recovered.
    lead(&members[..2], 0).await;
    change(a, admin::change_membership_request::Change::Remove(state.member_id)).await.unwrap();
    members[1].wait();
    members[1].start();
    let removed = members[1].until_phase(Phase::Removed).await;
    assert_rejected(&members[1], request(&removed), "was removed from cluster").await;
}

#[tokio::test]
async fn the_leaderless_state_of_a_fence_survives_a_restart_and_ends_with_the_fence() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 2);
    members.iter_mut().for_each(Member::start);
    members[0].put("k", "v").await;
    members[1].kill();
    let survivor = &mut members[0];
    // Make the survivor notice quickly that there is no leader.
    set_timers(survivor, 1, 100, 1_000).await.unwrap();
    survivor.until(|state| state.leaderless).await;
    fence(survivor, 1, true).await.unwrap();
    survivor.kill();
    survivor.start();
    let state = survivor.until(|state| state.phase() == Phase::Fenced && state.configuration.is_some()).await;
    assert!(state.leaderless, "{state:?}");
    assert_eq!(state.fence_generation, 1);
    assert!(state.log_term > 0 && state.log_index >= state.committed_index, "{state:?}");
    // Between these two calls less than an election timeout must pass.
    set_timers(survivor, 2, 100, 50_000).await.unwrap();
    fence(survivor, 2, false).await.unwrap();
    fence(survivor, 3, true).await.unwrap();
    assert_rejected(survivor, request(&state), "heard from a leader").await;
    set_timers(survivor, 3, 100, 1_000).await.unwrap();
    fence(survivor, 4, false).await.unwrap();
    let again = survivor.until(|state| state.leaderless).await;
    fence(survivor, 5, true).await.unwrap();
    let response = recover(survivor, request(&again)).await.unwrap();
    assert_eq!(survivor.until_exit().await, Some(0), "{}", survivor.log());
    survivor.start();
    assert_eq!(survivor.put("k", "w").await.header.unwrap().cluster_id, response.cluster_id);
}

#[tokio::test]
async fn force_new_cluster_keeps_the_cluster_id_and_what_may_have_been_acknowledged_and_drops_the_others() {
    const FLAG: &str = "--force-new-cluster";
    let dir = tempfile::tempdir().unwrap();
    let (mut survivor, mut old, acknowledged) = quorum_lost(dir.path()).await;
    let before = survivor.until(|state| state.leaderless).await;
    survivor.kill();
    let mut survivor = survivor.with_flag(FLAG);
    survivor.start();
    let header = survivor.put("after", "v").await.header.unwrap();
    assert_eq!((header.cluster_id, header.member_id), (before.cluster_id, before.member_id));
    for key in &acknowledged {
        let range = pb::RangeRequest { key: key.clone().into_bytes().into(), ..Default::default() };
        assert_eq!(survivor.kv().range(range).await.unwrap().into_inner().count, 1, "{key} is lost");
    }
    assert_leased(&survivor).await;
    let alone = configuration(&survivor).await;
    assert_eq!(alone.members.iter().map(|member| member.id).collect::<Vec<_>>(), [before.member_id]);

    // A second start with the flag does nothing, even when the database is behind the log.
    survivor.kill();
    survivor.start();
    survivor.put("again", "v").await;
    assert_eq!(configuration(&survivor).await, alone);
    assert_eq!(survivor.log().matches("--force-new-cluster is set").count(), 1, "{}", survivor.log());
    survivor.kill();
    let mut survivor = survivor.without_flag(FLAG);
    survivor.start();
    let revision = survivor.put("without", "v").await.header.unwrap().revision;
    assert_eq!(revision, header.revision + 2);

    // As in etcd, a returning member is told that it was removed.
    old.start();
    assert_eq!(old.until_exit().await, Some(0), "{}", old.log());
    assert!(old.log().contains("this member was removed"), "{}", old.log());
}

#[tokio::test]
async fn force_new_cluster_is_ignored_when_an_empty_member_bootstraps() {
    let dir = tempfile::tempdir().unwrap();
    let members = Member::static_cluster(dir.path(), 2).into_iter();
    let mut members: Vec<Member> = members.map(|member| member.with_flag("--force-new-cluster")).collect();
    members.iter_mut().for_each(Member::start);
    members[0].put("k", "v").await;
    assert_eq!(
        configuration(crate::admission::leader(&members.iter().collect::<Vec<_>>()).await).await.members.len(),
        2
    );
}

#[tokio::test]
async fn force_new_cluster_that_was_left_in_place_drops_no_member_that_has_joined_since() {
    const FLAG: &str = "--force-new-cluster";
    let dir = tempfile::tempdir().unwrap();
    let mut first = Member::static_cluster(dir.path(), 1).remove(0).with_flag(FLAG);
    first.start();
    first.put("k", "v").await;
    let mut second = Member::existing(dir.path(), "second", &[&first]);
    let add = pb::MemberAddRequest { peer_ur_ls: vec![second.peer_url()], is_learner: false };
    first.cluster().member_add(add).await.unwrap();
    second.start();
    second.put("k", "w").await;
    first.kill();
    first.start();
    first.put("both", "v").await;
    assert_eq!(configuration(&first).await.members.len(), 2, "{}", first.log());
    assert!(first.log().contains("--force-new-cluster is ignored"), "{}", first.log());

    // After a start without the flag, it takes effect again.
    first.kill();
    second.kill();
    let mut first = first.without_flag(FLAG);
    first.start();
    first.until(|state| state.leaderless).await;
    first.kill();
    let mut first = first.with_flag(FLAG);
    first.start();
    first.put("alone", "v").await;
    assert_eq!(configuration(&first).await.members.len(), 1);
}

#[tokio::test]
async fn force_new_cluster_recovers_a_removed_member_after_a_start_without_the_flag() {
    const FLAG: &str = "--force-new-cluster";
    for (is_reported, is_left_in_place) in [(false, false), (true, false), (true, true)] {
        let dir = tempfile::tempdir().unwrap();
        let unchecked = |member: Member| member.with_flag("--strict-reconfig-check=false");
        let mut members: Vec<Member> = Member::static_cluster(dir.path(), 3).into_iter().map(unchecked).collect();
        if is_left_in_place {
            // The flag has no effect on a bootstrap.
            let last = members.remove(2).with_flag(FLAG);
            members.push(last);
        }
        members.iter_mut().for_each(Member::start);
        let id = lead(&members, 0).await[2];
        let mut removed = members.remove(2);
        removed.put("k", "v").await;
        if is_reported {
            removed.terminate();
        }
        members[0].cluster().member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
        members[1].put("later", "v").await;
        if is_reported {
            removed.start();
        }
        assert_eq!(removed.until_exit().await, Some(0), "{}", removed.log());

        removed.start();
        assert_eq!(removed.until_exit().await, Some(1), "{}", removed.log());
        assert!(removed.log().contains("start this one with --force-new-cluster"), "{}", removed.log());
        if is_left_in_place {
            assert!(removed.log().contains("start it once without the flag"), "{}", removed.log());
            removed = removed.without_flag(FLAG);
            removed.start();
            assert_eq!(removed.until_exit().await, Some(1), "{}", removed.log());
        }
        let mut survivor = removed.with_flag(FLAG);
        assert_start_rejected(&mut survivor, RUNNING).await;
        members.iter_mut().for_each(Member::kill);
        // A removed member cannot rejoin, so a start without the flag does not end the rejection.
        survivor = survivor.without_flag(FLAG);
        survivor.start();
        assert_eq!(survivor.until_exit().await, Some(1), "{}", survivor.log());
        survivor = survivor.with_flag(FLAG);
        assert_start_rejected(&mut survivor, "an earlier start").await;
        delete_rejection(&survivor);
        survivor.start();
        survivor.put("alone", "v").await;
        assert_eq!(survivor.count().await.0, 2, "the keys `k` and `alone`");
        assert_eq!(configuration(&survivor).await.members.len(), 1);
    }
}

#[tokio::test]
async fn a_mistaken_force_new_cluster_breaks_no_quorum_and_invalidates_no_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(Member::start);
    for member in &members {
        member.put("first", "v").await;
    }
    let mut stray = members.remove(2);
    let id = format!("{:x}", stray.until(|_| true).await.member_id);
    let has_reached_it = |line: &str| line.contains("established TCP streaming connection") && line.contains(&id);
    for member in &members {
        member.until(|_| member.log().lines().any(has_reached_it)).await;
    }
    stray.kill();
    // The same happens if a partition hides the quorum from its query.
    let mut stray = stray.with_flag("--force-new-cluster").with_flag("--unsafe-allow-split-brain");
    stray.start();
    stray.put("stray", "v").await;
    for member in &members {
        member.until(|_| member.log().contains("was removed from the cluster")).await;
    }
    // A member that was removed serves for one more second.
    let ends = Instant::now() + Duration::from_secs(2);
    while Instant::now() < ends {
        members[0].put("both", "v").await;
        members[1].put("both", "w").await;
    }
    assert!(members.iter_mut().all(Member::is_running));

    // A restarted member cannot rule out that the stray member is right, so it exits before serving, at every start.
    members.iter_mut().for_each(Member::kill);
    for _ in 0..2 {
        members[0].start();
        assert_eq!(members[0].until_exit().await, Some(0), "{}", members[0].log());
    }
    assert!(members[0].log().contains("stop them, and start this member again"), "{}", members[0].log());
    stray.kill();
    members.iter_mut().for_each(Member::start);
    members[1].put("after", "v").await;
    assert_eq!(members[0].count().await.0, 3, "both have what they had");
}

/// The majority elects a leader before it reaches the other member, and two clusters must not coexist.
#[tokio::test]
async fn a_majority_that_returns_after_a_forced_new_cluster_exits_when_it_learns_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(Member::start);
    for member in &members {
        member.put("first", "v").await;
    }
    members.iter_mut().for_each(Member::kill);
    let mut survivor = members.remove(2).with_flag("--force-new-cluster");
    survivor.start();
    survivor.put("alone", "v").await;
    survivor.kill();
    members.iter_mut().for_each(Member::start);
    members[0].put("old", "v").await;
    survivor.start();
    for member in &mut members {
        assert_eq!(member.until_exit().await, Some(0), "{}", member.log());
    }
    survivor.put("only", "v").await;
}
