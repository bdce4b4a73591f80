//! Tests a cluster in which one member has a slow or hung disk, and the preferences for the leader.

use std::path::{Path, PathBuf};

use quorate_api::Error;
use quorate_api::admin::{SetLeaderPreferenceRequest, SetLogLevelRequest};
use quorate_api::etcdserverpb as pb;
use quorate_testkit::{Member, TRANSFERS, authorized};
use tonic::Code;

use crate::admission::{add_learner, bootstrap};
use crate::leadership::lead;
use crate::self_repair::eventually;
use crate::slow_disk::slow_syncs;

/// Three members with the first as leader, and the file whose existence gives `faulty` the fault of `slow_syncs` with this variable.
async fn cluster(dir: &Path, faulty: usize, variable: &str) -> (Vec<Member>, PathBuf) {
    let (library, fault) = (slow_syncs(dir), dir.join("fault"));
    let prepare = |(at, member): (usize, Member)| match at == faulty {
        true => member
            .with_environment("LD_PRELOAD", &library)
            .with_environment(variable, &fault)
            .with_environment(TRANSFERS, Path::new("true")),
        false => member,
    };
    let mut members: Vec<Member> = Member::static_cluster(dir, 3).into_iter().enumerate().map(prepare).collect();
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    members[faulty].until(|state| state.feature_level == state.known_feature_level).await;
    lead(&members, 0).await;
    (members, fault)
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: "v".into(), ..Default::default() }
}

/// Writes through one member until another one is in this state.
async fn write_until(writer: &Member, member: &Member, wanted: fn(&quorate_api::admin::MemberStateResponse) -> bool) {
    let mut kv = writer.kv();
    let write = async {
        loop {
            let _ = kv.put(put("load")).await;
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = write => {}
        _ = member.until(wanted) => {}
    }
}

async fn get(member: &Member, key: &str) -> Result<usize, tonic::Status> {
    let range = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
    Ok(member.kv().range(range).await?.into_inner().kvs.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_serves_while_its_disk_hangs_and_has_every_write_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, stuck) = cluster(dir.path(), 1, "STUCK_DISK").await;
    members[1].put("synced", "v").await;
    // With one other member, this put needs the follower's sync.
    members[2].kill();
    members[1].put("synced", "v").await;
    members[2].start();
    members[2].put("synced", "v").await;

    std::fs::write(&stuck, "").unwrap();
    for key in ["a", "b", "c"] {
        members[1].kv().put(put(key)).await.unwrap();
        assert_eq!(get(&members[1], key).await.unwrap(), 1);
    }
    members[1].kill();
    std::fs::remove_file(&stuck).unwrap();
    members[1].start();
    members[1].put("after", "v").await;
    assert_eq!(get(&members[1], "c").await.unwrap(), 1);
    assert_eq!(members[1].metric("quorate_self_repairs_recent"), 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_reports_its_state_while_a_write_of_its_metadata_hangs() {
    let dir = tempfile::tempdir().unwrap();
    let (members, stuck) = cluster(dir.path(), 1, "STUCK_DISK").await;
    let member = &members[1];
    // This is the last write of `member.json` after a start.
    let policy = member.member_dir().join("repair.json");
    eventually(member, || std::fs::read_to_string(&policy).is_ok_and(|text| text.contains(r#""metadata": true"#)))
        .await;
    std::fs::write(&stuck, "").unwrap();
    let request = SetLogLevelRequest { generation: 1, level: "debug".to_owned() };
    let (mut admin, sent) = (member.admin(), authorized(request.clone()));
    let update = tokio::spawn(async move { admin.set_log_level(sent).await });
    let temporary = ["member.json.tmp", "member.json.copy.tmp"].map(|name| member.member_dir().join(name));
    eventually(member, || temporary.iter().any(|file| file.exists())).await;

    assert_ne!(member.until(|_| true).await.log_level.as_ref(), Some(&request), "it is not durable yet");
    assert_eq!(member.get("/livez").0, 200);
    std::fs::remove_file(&stuck).unwrap();
    update.await.unwrap().unwrap();
    assert_eq!(member.until(|_| true).await.log_level, Some(request));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_is_not_promoted_while_its_disk_hangs() {
    let dir = tempfile::tempdir().unwrap();
    let (library, stuck) = (slow_syncs(dir.path()), dir.path().join("fault"));
    let [mut leader, learner] = ["main-0", "main-1"].map(|name| Member::awaiting(dir.path(), name));
    let mut learner = learner.with_environment("LD_PRELOAD", &library).with_environment("STUCK_DISK", &stuck);
    leader.start();
    learner.start();
    bootstrap(&leader).await;
    // The learner will have more than 90 % of the log.
    for _ in 0..50 {
        leader.put("before", "v").await;
    }
    let promote = pb::MemberPromoteRequest { id: add_learner(&leader, &learner).await };
    std::fs::write(&stuck, "").unwrap();
    leader.put("unsynced", "v").await;
    learner.until(|state| state.stalled).await;
    let rejected = leader.cluster().member_promote(promote).await.unwrap_err();
    assert_eq!(rejected.message(), Error::LearnerNotReady.message());
    std::fs::remove_file(&stuck).unwrap();
    learner.until(|state| !state.stalled).await;
    leader.cluster().member_promote(promote).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_slow_disk_transfers_leadership_and_names_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let (members, slow) = cluster(dir.path(), 0, "SLOW_DISK").await;
    std::fs::write(&slow, "").unwrap();
    write_until(&members[1], &members[0], |state| {
        ![0, state.member_id].contains(&state.leader_id) && state.slow == "disk"
    })
    .await;
    assert!(members[0].log().contains("transferring leadership to a better member"));
    assert!(members[0].log().contains("slower than its peers"));

    std::fs::remove_file(&slow).unwrap();
    write_until(&members[1], &members[0], |state| state.slow.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_sends_its_clients_elsewhere_until_it_has_caught_up() {
    let dir = tempfile::tempdir().unwrap();
    let (members, stuck) = cluster(dir.path(), 0, "STUCK_DISK").await;
    let create = pb::WatchCreateRequest { key: "watched".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let requests = futures::StreamExt::chain(futures::stream::iter([create]), futures::stream::pending());
    let mut watch =
        pb::watch_client::WatchClient::new(members[0].channel()).watch(requests).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);

    std::fs::write(&stuck, "").unwrap();
    write_until(&members[1], &members[0], |state| state.stalled).await;
    assert_eq!(watch.message().await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(members[0].kv().put(put("rejected")).await.unwrap_err().message(), Error::NoConnection.message());
    assert_eq!(get(&members[0], "first").await.unwrap_err().code(), Code::Unavailable);
    // `etcdctl snapshot save` would retry after Unavailable, but a backup continues on another member.
    let snapshot = members[0].maintenance().snapshot(pb::SnapshotRequest {}).await;
    assert_eq!(snapshot.unwrap_err().code(), Code::FailedPrecondition);
    let endpoints: Vec<String> = members.iter().map(Member::client_url).collect();
    let mut backup = std::process::Command::new(quorate_testkit::binary("quoratectl"));
    backup
        .args(["--endpoints", &endpoints.join(","), "backup", "create"])
        .arg(format!("file://{}", dir.path().join("backups").display()));
    std::fs::create_dir(dir.path().join("backups")).unwrap();
    let output = backup.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let probes = ["/readyz", "/readyz?exclude=linearizable_read", "/livez"].map(|path| members[0].get(path).0);
    assert_eq!(probes, [503, 503, 200]);

    std::fs::remove_file(&stuck).unwrap();
    members[0].until(|state| !state.stalled).await;
    members[0].put("after", "v").await;
    assert_eq!(get(&members[0], "rejected").await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preferred_member_leads_again_after_a_restart_and_the_last_resort_never_stays() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["last-resort", "normal", "normal"].map(|name| format!("--leader-preference={name}"));
    let members = Member::static_cluster(dir.path(), 3).into_iter().zip(&flags);
    let mut members: Vec<Member> = members.map(|(member, flag)| member.with_flag(flag)).collect();
    members.iter_mut().for_each(Member::start);
    members[2].put("first", "v").await;
    let prefer = |name: &str| authorized(SetLeaderPreferenceRequest { preference: name.to_owned() });
    assert_eq!(
        members[2].admin().set_leader_preference(prefer("best")).await.unwrap_err().code(),
        Code::InvalidArgument
    );
    members[2].admin().set_leader_preference(prefer("preferred")).await.unwrap();
    members[2].until(|state| state.leader_id == state.member_id).await;

    // The cluster is idle from here on.
    members[2].terminate();
    members[1].until(|state| state.leader_id == state.member_id).await;
    members[2].start();
    members[2].until_serving().await;
    members[2].admin().set_leader_preference(prefer("preferred")).await.unwrap();
    members[2].until(|state| state.leader_id == state.member_id).await;
}
