//! A standby recognizes a restored source, and keeps what only it has.

use quorate_testkit::{SmallDisk, tool_path};

use super::*;

/// A restarted standby that has replicated `lost`, and its etcd, which was restored to the state before that and has executed `later`.
async fn after_restore(dir: &Path, lost: &[&str], later: &[&str]) -> (Member, Member) {
    let mut source = etcd(dir).await;
    // A restore changes the cluster ID only the first time.
    ctl(dir, &source[0], "snapshot save saved.db");
    restore(dir, &mut source[0], &tool_path("etcdutl"), &[]);
    source[0].start_etcd(&[]);
    lost.iter().for_each(|command| drop(ctl(dir, &source[0], command)));
    let mut member = standby(dir, 1, &source, &[]).remove(0);
    following(&member).await;
    member.kill();
    restore(dir, &mut source[0], &tool_path("etcdutl"), &[]);
    source[0].start_etcd(&[]);
    later.iter().for_each(|command| drop(ctl(dir, &source[0], command)));
    member.start();
    (member, source.remove(0))
}

#[tokio::test]
async fn a_standby_stops_if_its_restored_source_has_equal_numbers_but_other_content() {
    let same = ["put a v", "put b v", "put c v", "put d v", "put e v"];
    for (lost, later) in [
        ([&["put lost v"][..], &same].concat(), [&["put other v"][..], &same].concat()),
        (vec!["put lost v"], vec!["put first 1", "put first 2", "put first 3", "compact 5 --physical"]),
        (vec!["role add lost"], vec!["role add other"]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (member, _source) = after_restore(dir.path(), &lost, &later).await;
        until(&member, |state| state.diverged).await;
        member.kv().put(put("late")).await.unwrap_err();
        promote(&member, FORCED).await.unwrap();
        assert!(["get lost", "role list"].iter().any(|command| ctl(dir.path(), &member, command).contains("lost")));
    }
}

#[tokio::test]
async fn a_seeding_whose_descent_is_unknown_leaves_an_export() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (member, source) =
        after_restore(dir, &["put lost v"], &["put a v", "del a", "put b v", "compact 5 --physical"]).await;
    until(&member, |state| state.verified_revision == 5).await;
    let exports = async || member.standby().status(StandbyStatusRequest {}).await.unwrap().into_inner().exports;
    assert_eq!(member.metric("quorate_standby_exports"), 1.0);
    let name = exports().await.remove(0);
    assert!(try_ctl(dir, &member, "standby export save ../member/member.json x").1.contains("has no export"));
    ctl(dir, &member, &format!("standby export save {name} lost.db"));
    assert!(ctl(dir, &source, "standby export apply lost.db --yes").contains("the fork is estimated"));
    assert_eq!(ctl(dir, &member, "get a z"), "b\nv\nfirst\nv\nlost\nv\n");
    ctl(dir, &member, &format!("standby export delete {name} --yes"));
    assert_eq!(exports().await, [""; 0]);
}

#[tokio::test]
async fn a_quorate_source_proves_its_history_after_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let source = quorate(dir.path(), 1).await;
    let mut member = standby(dir.path(), 1, &source, &[]).remove(0);
    member.put("second", "v").await;
    ctl(dir.path(), &member, "del first");
    member.kill();
    for command in ["del second", "put third v", "compact 6 --physical"] {
        ctl(dir.path(), &source[0], command);
    }
    member.start();
    until(&member, |state| state.verified_revision == 6).await;
    assert!(!ctl(dir.path(), &member, "standby status").contains("Export"));
}

#[tokio::test]
async fn an_etcd_with_a_bumped_revision_is_verified_by_its_keys() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut source) = (dir.path(), etcd(dir.path()).await);
    ctl(dir, &source[0], "snapshot save saved.db");
    restore(dir, &mut source[0], &tool_path("etcdutl"), &["--bump-revision=1000000000", "--mark-compacted"]);
    source[0].start_etcd(&[]);
    let member = standby(dir, 1, &source, &[]).remove(0);
    member.put("second", "v").await;
    assert!(ctl(dir, &source[0], "migrate check").contains("watch streams"));
    assert!(try_ctl(dir, &member, "migrate check").1.contains("Problem: the cluster is itself a standby"));
    let promotion = promote(&member, PLANNED).await.unwrap();
    assert_eq!((promotion.verified_revision, promotion.warnings), (1_000_000_003, Vec::new()));
}

#[tokio::test]
async fn a_standby_without_credentials_serves_no_keys_while_its_source_requires_a_login() {
    let dir = tempfile::tempdir().unwrap();
    let source = quorate(dir.path(), 1).await;
    let member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    make_users(&source[0]).await;
    let is_served = || try_ctl(dir.path(), &member, "get first --consistency=s").0;
    member.until(|_| !is_served()).await;
    ctl(dir.path(), &source[0], "--user=root:root auth disable");
    member.until(|_| is_served()).await;
}

/// A standby whose source has the users `root` and `u`, and that cannot store a snapshot.
async fn standby_without_downloads(dir: &Path, source: &[Member]) -> Member {
    crate::users::add_users(&source[0]).await;
    let mut member = standby(dir, 1, source, &["--standby-user=root:root"]).remove(0);
    member.until(|_| try_ctl(dir, &member, "--user=u:u put a v").0).await;
    member.kill();
    member.start_with_failpoints("standby::after_download=return");
    member.until(|_| try_ctl(dir, &member, "--user=u:u put a v").0).await;
    member
}

#[tokio::test]
async fn a_standby_copies_the_users_of_quorate_without_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, source) = (dir.path(), quorate(dir.path(), 1).await);
    source[0].until(|state| state.feature_level == state.known_feature_level).await;
    let member = standby_without_downloads(dir, &source).await;
    ctl(dir, &source[0], "--user=root:root user delete u");
    member.until(|_| try_ctl(dir, &member, "--user=root:root user list").1 == "root\n").await;
    ctl(dir, &member, "--user=root:root put a v");
}

#[tokio::test]
async fn a_standby_serves_no_keys_while_it_cannot_copy_a_change_of_etcds_users() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, source) = (dir.path(), etcd(dir.path()).await);
    let mut member = standby_without_downloads(dir, &source).await;
    ctl(dir, &source[0], "--user=root:root user delete u");
    let get =
        |member: &Member, user: &str| try_ctl(dir, member, &format!("--user={user}:{user} get a --consistency=s"));
    member.until(|_| get(&member, "u").1.contains("cannot copy the users")).await;
    assert!(ctl(dir, &member, "--user=root:root standby status").contains("cannot copy the source's users"));
    member.kill();
    member.start();
    member.until(|_| get(&member, "root").0).await;
    assert!(!get(&member, "u").0);
}

#[tokio::test]
async fn a_forced_promotion_warns_of_users_that_were_not_copied() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut source) = (dir.path(), etcd(dir.path()).await);
    let member = standby_without_downloads(dir, &source).await;
    ctl(dir, &source[0], "--user=root:root user delete u");
    member.until(|state| state.standby.as_ref().is_some_and(|state| quorate_core::standby::group(state).denied)).await;
    source[0].kill();
    assert!(ctl(dir, &member, "--user=root:root promote --force").contains("users were not copied"));
}

#[tokio::test]
async fn a_lease_that_was_revoked_through_the_standby_is_gone_after_a_forced_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    let member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    member.lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 7 }).await.unwrap();
    member.lease().lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await.unwrap();
    source[0].kill();
    promote(&member, FORCED).await.unwrap();
    assert_eq!(member.lease().lease_leases(pb::LeaseLeasesRequest {}).await.unwrap().into_inner().leases, []);
}

#[tokio::test]
async fn users_that_a_restored_source_may_never_have_had_are_exported() {
    let dir = tempfile::tempdir().unwrap();
    let (member, _source) = after_restore(dir.path(), &["role add lost"], &["role add one", "role add other"]).await;
    member.until(|_| try_ctl(dir.path(), &member, "role get other").0).await;
    assert!(ctl(dir.path(), &member, "standby status").contains("Export on this member"));
}

#[tokio::test]
async fn an_estimated_fork_precedes_the_first_difference_despite_an_equal_write_after_it() {
    let dir = tempfile::tempdir().unwrap();
    let (member, source) =
        after_restore(dir.path(), &["put lost v", "put same v"], &["put other v", "put same v"]).await;
    until(&member, |state| state.diverged).await;
    ctl(dir.path(), &member, "standby rejoin lost.db");
    assert!(ctl(dir.path(), &source, "standby export show lost.db").contains("create  lost"));
}

#[tokio::test]
async fn a_stopped_standby_resumes_when_its_source_returns_with_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let (mut source, volume) = (etcd(dir.path()).await, dir.path().join("volume"));
    let member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    source[0].kill();
    std::fs::rename(source[0].data_dir(), &volume).unwrap();
    source[0].start_etcd(&[]);
    until(&member, |state| state.diverged).await;
    source[0].kill();
    std::fs::remove_dir_all(source[0].data_dir()).unwrap();
    std::fs::rename(&volume, source[0].data_dir()).unwrap();
    source[0].start_etcd(&[]);
    member.put("second", "v").await;
}

#[tokio::test]
async fn no_watch_or_cached_value_survives_a_rejoin_and_the_audit_log_continues() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, audit) = (dir.path(), dir.path().join("audit"));
    let (mut member, _source) = after_restore(dir, &["put k old"; 5], &["put other v", "put k new"]).await;
    member.kill();
    let member = restart_with(vec![member], &format!("--audit-log={}", audit.display())).remove(0);
    until(&member, |state| state.diverged).await;
    let mut open = watch(&member, 0).await;
    assert_eq!(ctl(dir, &member, "get k --rev=4 --consistency=s"), "k\nold\n");
    ctl(dir, &member, "standby rejoin lost.db");
    assert!(open.message().await.unwrap().unwrap().compact_revision > 0);
    following(&member).await;
    assert_eq!(ctl(dir, &member, "get k"), "k\nnew\n");
    let mut history = quorate_api::admin::history_client::HistoryClient::new(member.channel());
    let page = history.log(quorate_api::admin::LogRequest { key: "k".into(), ..Default::default() }).await.unwrap();
    assert_eq!(page.into_inner().resets, 1);
    for start in [3, 6, 8] {
        assert_eq!(compaction_of_watch(&member, start).await, 4, "from {start}");
    }
    member.put("later", "v").await;
    assert_eq!(compaction_of_watch(&member, 5).await, 0);
    member.until(|_| std::fs::read_to_string(&audit).is_ok_and(|log| log.contains("later"))).await;
}

#[tokio::test]
async fn a_fork_that_is_estimated_too_late_deletes_no_key_of_the_primary() {
    let dir = tempfile::tempdir().unwrap();
    let lost = ["put lost v", "put same v", "put last v", "compact 5 --physical"];
    let (member, source) = after_restore(dir.path(), &lost, &["put new v", "put same v"]).await;
    until(&member, |state| state.diverged).await;
    ctl(dir.path(), &member, "standby rejoin lost.db");
    let (is_complete, output) = try_ctl(dir.path(), &source, "standby export apply lost.db --yes");
    assert!(!is_complete && output.contains("such as lost"), "{output}");
    assert!(output.contains("skip    new  [it has a version that the export lacks"), "{output}");
    ctl(dir.path(), &source, "standby export apply lost.db --yes --after=2");
    assert_eq!(ctl(dir.path(), &source, "get l o"), "last\nv\nlost\nv\nnew\nv\n");
}

#[tokio::test]
async fn a_key_that_the_export_has_recreated_and_the_primary_has_deleted_is_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let later = ["del first"];
    let (member, source) = after_restore(dir.path(), &["del first", "put first again"], &later).await;
    until(&member, |state| state.diverged).await;
    ctl(dir.path(), &member, "standby rejoin lost.db");
    ctl(dir.path(), &source, "compact 3 --physical");
    assert!(ctl(dir.path(), &source, "standby export show lost.db --after=2").contains("skip    first"));
}

#[tokio::test]
async fn a_compacted_deletion_that_an_estimated_fork_omits_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let lost = ["put gone v", "del gone", "put lost v", "compact 5 --physical"];
    let (member, source) = after_restore(dir.path(), &lost, &["put gone v"]).await;
    until(&member, |state| state.diverged).await;
    ctl(dir.path(), &member, "standby rejoin lost.db");
    assert!(ctl(dir.path(), &source, "standby export show lost.db").contains("gone is not listed"));
    assert!(ctl(dir.path(), &source, "standby export show lost.db --after=3").contains("delete  gone"));
}

#[tokio::test]
async fn migrate_check_finds_members_with_different_keys() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = quorate(dir.path(), 2).await;
    members.iter_mut().for_each(Member::kill);
    let members = members.into_iter().map(|member| member.with_flag("--unsafe-allow-split-brain")).collect();
    let members = restart_with(members, "--force-new-cluster");
    for member in &members {
        member.put("owner", &member.name).await;
    }
    let (_, output) =
        try_ctl(dir.path(), &members[0], &format!("migrate check --endpoints={}", members[1].client_url()));
    assert!(output.contains("have different hashes"), "{output}");
}

#[tokio::test]
async fn a_seed_of_unknown_descent_cancels_a_watch_even_if_its_next_revision_is_not_compacted() {
    let dir = tempfile::tempdir().unwrap();
    let later = ["del first", "put b v", "compact 4 --physical"];
    let (member, _source) = after_restore(dir.path(), &["put lost v"], &later).await;
    member.put("seeded", "v").await;
    assert!(compaction_of_watch(&member, 4).await > 0);
}

#[tokio::test]
async fn a_member_that_learns_of_a_rejoin_from_a_raft_snapshot_cancels_its_watches() {
    let dir = tempfile::tempdir().unwrap();
    let source = quorate(dir.path(), 1).await;
    let mut members = quorate(&dir.path().join("other"), 3).await;
    members[2].put("lost", "v").await;
    members.iter_mut().for_each(Member::kill);
    let short_log = |member: Member| member.with_flag("--snapshot-catchup-entries=1").with_flag("--wal-keep-bytes=1");
    let mut members = restart_with(members.into_iter().map(short_log).collect(), &source_flag(&source));
    members[2].put("lost", "v").await;
    let mut events = watch(&members[2], 0).await;
    members[2].pause();
    // The paused member must not find the entries in its sockets.
    members[..2].iter_mut().for_each(Member::kill);
    members[..2].iter_mut().for_each(Member::start);
    until(&members[0], |_| true).await;
    ctl(dir.path(), &members[0], "standby rejoin lost.db --yes");
    for number in 0..80 {
        members[0].put(&number.to_string(), &"v".repeat(1_000_000)).await;
    }
    members[..2].iter_mut().for_each(|member| _ = member.terminate());
    members[..2].iter_mut().for_each(Member::start);
    members[0].put("last", "v").await;
    members[2].resume();
    let response = events.message().await.unwrap().unwrap();
    let revisions: Vec<i64> = response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect();
    assert!(response.compact_revision > 0, "{:?} {revisions:?}\n{}", response.cancel_reason, members[2].log());
    members[2].until(|_| members[2].log().contains("applied snapshot")).await;
}

#[tokio::test]
async fn an_export_outlives_the_members_that_saved_it() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, large) = (dir.path(), format!("put lost {}", "v".repeat(100_000)));
    let later = ["put a v", "put a v", "put a v", "del a", "put b v", "compact 7 --physical"];
    let (mut old, source) = after_restore(dir, &[&large, &large, &large], &later).await;
    until(&old, |state| state.verified_revision == 7).await;
    old.kill();
    // An earlier build's location, with an interrupted copy.
    std::fs::write(old.member_dir().join("standby-exports/a.part"), "").unwrap();
    std::fs::rename(old.member_dir().join("standby-exports"), old.data_dir().join("standby-exports")).unwrap();
    let old = restart_with(vec![old], "--strict-reconfig-check=false").remove(0);
    following(&old).await;
    let name = old.standby().status(StandbyStatusRequest {}).await.unwrap().into_inner().exports.remove(0);
    let path = |member: &Member| member.member_dir().join("standby-exports").join(&name);
    let content = std::fs::read(path(&old)).unwrap();

    let mut new = Member::existing(dir, "new", &[&old]).with_flag(&source_flag([&source]));
    old.cluster()
        .member_add(pb::MemberAddRequest { peer_ur_ls: vec![new.peer_url()], is_learner: false })
        .await
        .unwrap();
    let disk = SmallDisk::mount(&new.data_dir(), 512);
    disk.fill(60 << 20);
    new.start();
    new.until(|_| new.log().contains("cannot copy an export")).await;
    let remove = pb::MemberRemoveRequest { id: old.until(|_| true).await.member_id };
    assert!(old.cluster().member_remove(remove).await.unwrap_err().message().contains(&name));

    disk.free();
    new.until(|_| new.log().contains("copied an export")).await;
    std::fs::write(path(&new), &content[1..]).unwrap();
    ctl(dir, &new, &format!("standby export save {name} other.db --endpoints={}", old.client_url()));
    new.until(|_| new.log().matches("copied an export").count() == 2).await;
    new.put("leader", "elected").await;
    // The member may exit before it responds.
    let _ = old.cluster().member_remove(remove).await;
    new.until(|_| try_ctl(dir, &new, "member list").1.matches("started").count() == 1).await;
    ctl(dir, &new, &format!("standby export save {name} lost.db"));
    assert!(std::fs::read(dir.join("lost.db")).unwrap() == content);
}
