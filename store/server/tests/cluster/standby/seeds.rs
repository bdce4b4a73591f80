//! A standby that is seeded again stays promotable, and fills no volume.

use quorate_core::standby::group;
use quorate_testkit::SmallDisk;

use super::*;

#[tokio::test]
async fn a_standby_with_a_full_volume_is_not_promoted() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let members = Member::static_cluster(&dir.path().join("standby"), 1);
    let disk = SmallDisk::mount(&members[0].data_dir(), 512);
    let members = restart_with(members, &source_flag(&source));
    following(&members[0]).await;
    disk.fill(8 << 20);
    let error = promote(&members[0], PLANNED).await.unwrap_err();
    assert!(error.message().contains("free space"), "{error}");
    source[0].put("still", "the primary").await;
    disk.free();
    promote(&members[0], PLANNED).await.unwrap();
}

#[tokio::test]
async fn a_new_seed_waits_for_space_on_every_member_and_is_preceded_by_exports_on_a_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut source) = (dir.path(), etcd(dir.path()).await);
    let members = Member::static_cluster(&dir.join("standby"), 2);
    let disk = SmallDisk::mount(&members[1].data_dir(), 512);
    let mut members = restart_with(members, &source_flag(&source));
    following(&members[0]).await;
    members.iter_mut().for_each(Member::kill);
    for number in 0..40 {
        source[0].put(&number.to_string(), &"v".repeat(1_000_000)).await;
    }
    ["del first", "compact 43 --physical"].iter().for_each(|command| drop(ctl(dir, &source[0], command)));
    source[0].kill();
    members.iter_mut().for_each(Member::start);
    following(&members[1]).await;
    let (leader, follower) = (members[0].until(|_| true).await.member_id, members[1].until(|_| true).await.member_id);
    // Only the leader accepts this.
    let _ = members[1].maintenance().move_leader(pb::MoveLeaderRequest { target_id: leader }).await;
    disk.fill(70 << 20);
    source[0].start_etcd(&[]);

    until(&members[0], |state| {
        state.problem.contains(&format!("member {follower:x}: seeding the standby again needs"))
    })
    .await;
    members[0].kv().put(put("rejected")).await.unwrap_err();
    assert_eq!((source[0].count().await.1, members[0].get("/readyz").0), (43, 503));
    disk.free();
    members[0].put("forwarded", "v").await;
    let exports =
        async |member: &Member| member.standby().status(StandbyStatusRequest {}).await.unwrap().into_inner().exports;
    let name = exports(&members[0]).await.remove(0);
    ctl(dir, &members[0], &format!("standby export delete {name} --yes"));
    for command in [format!("save {name} lost.db"), format!("delete {name} --yes")] {
        ctl(dir, &members[0], &format!("standby export {command} --endpoints={}", members[1].client_url()));
    }
    assert_eq!(exports(&members[1]).await, [""; 0]);
}

#[tokio::test]
async fn a_download_clears_the_problem_that_would_move_leadership_and_does_not_prevent_a_failover() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    let mut member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    member.kill();
    ["del first", "put a v", "compact 4 --physical"]
        .iter()
        .for_each(|command| drop(ctl(dir.path(), &source[0], command)));
    source[0].kill();
    member.start_with_failpoints("standby::after_download=pause");
    until(&member, |state| !state.problem.is_empty()).await;
    source[0].start_etcd(&[]);
    until(&member, |state| state.problem.is_empty() && group(state).needs_seed).await;
    source[0].kill();
    promote(&member, FORCED).await.unwrap();
    assert_eq!(ctl(dir.path(), &member, "get a z"), "first\nv\n");
}
