//! At most one cluster of a group accepts writes once they meet, and a replaced one rejoins.

use quorate_core::standby::group;
use quorate_testkit::binary;

use super::fences::renew;
use super::*;

async fn until_replaced(member: &Member) {
    until(member, |state| group(state).successor.is_some()).await;
}

async fn assert_fenced(member: &Member) {
    let error = member.kv().put(put("late")).await.unwrap_err();
    assert!(error.message().contains(FENCED), "{error}");
}

#[tokio::test]
async fn a_final_fence_stops_everything_that_could_mislead_and_only_a_forced_promotion_lifts_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = quorate(dir.path(), 1).await;
    let mut member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    member.lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 7 }).await.unwrap();
    let mut events = watch(&source[0], 0).await;
    promote(&member, PLANNED).await.unwrap();
    assert_eq!(events.message().await.unwrap_err().code(), tonic::Code::Unavailable);
    member.kill();
    ctl(dir.path(), &source[0], "alarm disarm");
    source[0].kill();
    source[0].start();
    let source = &source[0];
    until_replaced(source).await;
    assert_fenced(source).await;
    renew(source, 7).await.unwrap_err();
    for command in ["get first", "role add late", "lease list", "lease timetolive 7", "promote --force"] {
        assert!(!try_ctl(dir.path(), source, command).0, "{command}");
    }
    assert_eq!(source.get("/readyz?exclude=linearizable_read").0, 503);
    assert_eq!(ctl(dir.path(), source, "get first --consistency=s"), "first\nv\n");

    ctl(dir.path(), source, "promote --force --ignore-fence");
    source.put("again", "v").await;
    member.start();
    until_replaced(&member).await;
    source.put("still", "v").await;
}

#[tokio::test]
async fn a_former_primary_is_fenced_and_rejoins_and_its_lost_writes_are_applied_again() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut old) = (dir.path(), quorate(dir.path(), 3).await);
    let mut new = standby(dir, 1, &old, &[]);
    for key in ["both", "compacted", "deleted", "deleted-by-new", "updated"] {
        new[0].put(key, "shared").await;
    }
    new[0].kill();
    for command in [
        "del compacted",
        "put updated lost",
        "compact 9",
        "del deleted",
        "put created lost",
        "put both lost",
        "role add lost",
    ] {
        ctl(dir, &old[0], command);
    }
    old.iter_mut().for_each(Member::kill);
    new[0].start();
    following(&new[0]).await;
    promote(&new[0], FORCED).await.unwrap();
    new[0].put("both", "new").await;
    ctl(dir, &new[0], "del deleted-by-new");

    let mut old = restart_with(old, &source_flag(&new));
    until_replaced(&old[0]).await;
    assert_fenced(&old[0]).await;
    assert!(try_ctl(dir, &old[0], "promote --force --ignore-fence").1.contains("is a working primary"));
    assert!(try_ctl(dir, &new[0], "standby rejoin lost.db --yes").1.contains("names no current primary"));
    // This member applies the reset and the seeding together.
    old[2].terminate();
    until_replaced(&old[0]).await;
    ctl(dir, &old[0], "standby rejoin lost.db");
    assert!(try_ctl(dir, &old[0], "standby rejoin lost.db").1.contains("already exists"));
    let revision = old[0].put("forwarded", "v").await.header.unwrap().revision;
    old[2].start();
    for member in &old {
        member.until(|state| state.revision >= revision).await;
        assert_eq!(member.hash_kv(revision).await.hash, new[0].hash_kv(revision).await.hash);
        assert_eq!(member.metric("etcd_debugging_mvcc_keys_total"), 6.0);
    }

    let shown = ctl(dir, &new[0], "standby export show lost.db");
    assert!(shown.contains("after revision 7 that the primary lacks: create 1, update 1, delete 2, skip 1"), "{shown}");
    assert!(shown.contains("the role lost exists only in the export"), "{shown}");
    assert!(try_ctl(dir, &new[0], "standby export apply lost.db --yes").1.contains("1 key skipped"));
    ctl(dir, &new[0], "del created");
    let shown = ctl(dir, &new[0], "standby export show lost.db");
    assert!(shown.contains("create 0, update 0, delete 0, skip 2") && shown.contains("pass --after=2"), "{shown}");
    assert!(try_ctl(dir, &old[0], "standby rejoin again.db").1.contains("already follows"));
    promote(&old[1], PLANNED).await.unwrap();
    let keys = ctl(dir, &new[0], "get a z").replace('\n', " ");
    assert_eq!(keys, "both new first v forwarded v updated lost ");
}

#[tokio::test]
async fn two_forced_standbys_are_ordered_through_their_former_source_and_the_loser_rejoins() {
    for is_etcd in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut source = if is_etcd { etcd(dir.path()).await } else { quorate(dir.path(), 1).await };
        let mut members =
            Vec::from(["one", "other"].map(|name| standby(&dir.path().join(name), 1, &source, &[]).remove(0)));
        tokio::join!(following(&members[0]), following(&members[1]));
        source[0].kill();
        let mut ids = Vec::new();
        for member in &members {
            ids.push(promote(member, FORCED).await.unwrap().epoch.unwrap().id);
            member.put("owner", &member.client_url()).await;
        }
        let mut loser = members.remove(usize::from(ids[0] > ids[1]));
        let seen = loser.put("later", "v").await.header.unwrap().revision;
        assert!(compaction_of_watch(&members[0], seen + 1).await > 0, "the watch continues in another history");
        assert!(compaction_of_watch(&loser, seen + 2_000_000).await > 0);
        if is_etcd {
            source[0].start_etcd(&[])
        } else {
            source[0].start()
        }
        until_replaced(&loser).await;
        source[0].kv().put(put("late")).await.unwrap_err();

        loser.kill();
        let loser = restart_with(vec![loser], &source_flag(&members)).remove(0);
        until_replaced(&loser).await;
        assert!(ctl(dir.path(), &loser, "get owner --consistency=s").contains(&loser.client_url()));
        ctl(dir.path(), &loser, "standby rejoin lost.db");
        following(&loser).await;
        assert!(ctl(dir.path(), &loser, "get owner").contains(&members[0].client_url()));
        assert_eq!(loser.count().await, members[0].count().await);
    }
}

#[tokio::test]
async fn a_standby_rejoins_another_standby_only_while_a_primary_responds() {
    let dir = tempfile::tempdir().unwrap();
    let source = quorate(dir.path(), 1).await;
    let relay = standby(dir.path(), 1, &source, &[]).remove(0);
    let other = standby(&dir.path().join("other"), 1, &source, &[&source_flag([&source[0], &relay])]).remove(0);
    tokio::join!(following(&relay), following(&other));
    source[0].pause();
    assert!(try_ctl(dir.path(), &other, "standby rejoin lost.db --yes").1.contains("no primary responds through it"));
    source[0].resume();
    following(&other).await;
    other.put("forwarded", "v").await;
}

#[tokio::test]
async fn another_standby_follows_the_new_primary_unless_it_has_writes_that_the_primary_lacks() {
    for (request, is_ahead) in [(PLANNED, false), (FORCED, false), (FORCED, true)] {
        let dir = tempfile::tempdir().unwrap();
        let mut source = etcd(dir.path()).await;
        let mut new = standby(dir.path(), 1, &source, &[]).remove(0);
        let other = standby(&dir.path().join("other"), 1, &source, &[&source_flag([&source[0], &new])]).remove(0);
        tokio::join!(following(&new), following(&other));
        let mut events = watch(&other, 100).await;
        new.kill();
        if is_ahead {
            other.put("only-here", "v").await;
        }
        if request.force {
            source[0].kill();
        }
        new.start();
        following(&new).await;
        let id = promote(&new, request).await.unwrap().epoch.unwrap().cluster_id;
        until(&other, |state| state.source_cluster_id == id).await;
        if is_ahead {
            until(&other, |state| state.mismatch.contains("the new primary was promoted at revision 2")).await;
            assert_eq!(events.message().await.unwrap_err().code(), tonic::Code::Unavailable);
            assert!(promote(&other, FORCED).await.unwrap_err().message().contains("is a working primary"));
            ctl(dir.path(), &other, "standby rejoin lost.db");
            ctl(dir.path(), &new, "standby export apply lost.db --yes");
        }
        other.put("forwarded", "v").await;
        assert_eq!(new.count().await.0, 2 + i64::from(is_ahead));
    }
}

#[tokio::test]
async fn the_alarm_of_an_etcd_is_raised_again_and_reported_until_the_primary_is_detached() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    promote(&member, PLANNED).await.unwrap();
    ctl(dir.path(), &source[0], "alarm disarm");
    member.until(|_| ctl(dir.path(), &source[0], "alarm list").contains("CORRUPT")).await;
    member.until(|_| member.metric("quorate_standby_former_source_running") == 1.0).await;
    let other = quorate_core::integrity::corrupt(quorate_core::standby::fence_id(7, 1), true);
    source[0].maintenance().alarm(other).await.unwrap();
    member.until(|_| ctl(dir.path(), &member, "standby status").contains("another standby has fenced")).await;
    assert!(!try_ctl(dir.path(), &member, "standby detach").0, "it needs a confirmation");
    ctl(dir.path(), &member, "standby detach --yes");
    member.until(|_| !ctl(dir.path(), &member, "standby status").contains("Warning")).await;
}

#[tokio::test]
async fn a_restored_standby_accepts_no_writes_even_without_its_flag_and_fences_no_source() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, source) = (dir.path(), quorate(dir.path(), 1).await);
    let mut member = standby(dir, 1, &source, &[]).remove(0);
    following(&member).await;
    ctl(dir, &member, "snapshot save saved.db");
    restore(dir, &mut member, &binary("quoratectl"), &[]);
    member.start();
    until(&member, |state| state.diverged).await;
    assert!(promote(&member, FORCED).await.unwrap_err().message().contains("standby attach"));
    ctl(dir, &member, "standby attach");
    assert!(promote(&member, FORCED).await.unwrap_err().message().contains("is a working primary"));
    member.kill();
    let mut member = member.without_flag(&source_flag(&source));
    member.start();
    until(&member, |state| state.diverged).await;
    member.kv().put(put("own")).await.unwrap_err();

    ctl(dir, &member, "standby detach --yes");
    member.put("drill", "v").await;
    member.kill();
    let member = restart_with(vec![member], &source_flag(&source)).remove(0);
    member.put("drill", "v").await;
    source[0].put("production", "v").await;
    assert!(try_ctl(dir, &member, "standby rejoin drill.db").1.contains("may be in use"));
    ctl(dir, &member, "standby rejoin drill.db --yes");
    following(&member).await;
    assert_eq!(member.count().await, (2, 3));
}

#[tokio::test]
async fn a_former_source_that_is_restored_with_another_cluster_id_is_fenced() {
    for is_detached in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (dir, mut source) = (dir.path(), quorate(dir.path(), 1).await);
        if is_detached {
            ctl(dir, &source[0], "standby detach --yes");
        }
        let mut member = standby(dir, 1, &source, &[]).remove(0);
        following(&member).await;
        ctl(dir, &source[0], "snapshot save saved.db");
        restore(dir, &mut source[0], &binary("quoratectl"), &[]);
        member.kill();
        member.start();
        following(&member).await;
        promote(&member, FORCED).await.unwrap();
        source[0].start();
        until_replaced(&source[0]).await;
        assert_fenced(&source[0]).await;
    }
}

#[tokio::test]
async fn a_former_primary_fences_itself_even_if_the_new_one_denies_access_or_has_no_quorum() {
    for has_users in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut old = quorate(dir.path(), 1).await;
        let mut new = standby(dir.path(), 2, &old, &[]);
        all_following(&new).await;
        old[0].kill();
        promote(&new[0], FORCED).await.unwrap();
        new.iter_mut().for_each(Member::kill);
        let mut new = restart_with(new, "--standby-source=http://127.0.0.1:1");
        new[0].put("new", "v").await;
        if has_users {
            make_users(&new[0]).await
        } else {
            new[1].kill()
        }
        let old = restart_with(old, &source_flag(&new));
        until_replaced(&old[0]).await;
        assert_fenced(&old[0]).await;
    }
}

#[tokio::test]
async fn a_recovered_primary_next_to_a_writable_etcd_fences_itself_until_it_is_attached() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    let mut members = standby(dir.path(), 1, &source, &[]);
    following(&members[0]).await;
    source[0].kill();
    promote(&members[0], FORCED).await.unwrap();
    members[0].kill();
    source[0].start_etcd(&[]);
    let member = restart_with(members, "--force-new-cluster").remove(0);
    until(&member, |state| state.problem.contains("has fenced itself")).await;
    assert_fenced(&member).await;
    source[0].put("production", "v").await;
    ctl(dir.path(), &member, "standby attach");
    member.put("attached", "v").await;
    member.until(|_| ctl(dir.path(), &source[0], "alarm list").contains("CORRUPT")).await;
}

#[tokio::test]
async fn a_standby_stays_attached_in_a_quorum_recovery_by_the_operator() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let mut members = standby(dir.path(), 2, &source, &[]);
    all_following(&members).await;
    members[1].kill();
    crate::recover::recovered(&mut members[0]).await;
    members[0].put("forwarded", "v").await;
    promote(&members[0], PLANNED).await.unwrap();
}

#[tokio::test]
async fn an_attached_copy_of_a_promoted_primary_fences_the_original() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let mut members = standby(dir.path(), 3, &source, &[]);
    all_following(&members).await;
    promote(&members[0], PLANNED).await.unwrap();
    members[0].kill();
    let copy = members.remove(0).with_flag("--force-new-cluster").with_flag(&source_flag(&members));
    let copy = copy.with_flag("--unsafe-allow-split-brain");
    members[0].put("original", "v").await;
    members.iter().for_each(Member::pause);
    let copy =
        restart_with(vec![copy], &format!("--listen-peer-urls=http://{}", quorate_testkit::free_address())).remove(0);
    copy.put("copy", "v").await;
    let rehearsal = standby(&dir.path().join("rehearsal"), 1, std::slice::from_ref(&copy), &[]).remove(0);
    following(&rehearsal).await;
    assert!(promote(&rehearsal, PLANNED).await.unwrap_err().message().contains("standby attach"));
    ctl(dir.path(), &copy, "standby attach");
    members.iter().for_each(Member::resume);
    until_replaced(&members[0]).await;
    copy.put("still", "v").await;
}

#[tokio::test]
async fn a_detached_standby_shares_no_later_revision_with_its_source_and_cannot_be_attached() {
    let dir = tempfile::tempdir().unwrap();
    let source = quorate(dir.path(), 1).await;
    let member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    ctl(dir.path(), &member, "standby detach --yes");
    assert!(compaction_of_watch(&member, 3).await > 1_000_000_000);
    assert!(try_ctl(dir.path(), &member, "standby attach").1.contains("does not undo a detach"));
}

#[tokio::test]
async fn an_export_lists_what_its_new_primary_has_lost_in_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut old) = (dir.path(), quorate(dir.path(), 1).await);
    let mut new = standby(dir, 1, &old, &[]);
    ctl(dir, &old[0], "snapshot save saved.db");
    new[0].put("before-the-fork", "v").await;
    old[0].kill();
    promote(&new[0], FORCED).await.unwrap();
    let old = restart_with(old, &source_flag(&new));
    until_replaced(&old[0]).await;
    ctl(dir, &old[0], "standby rejoin lost.db");
    let mut new = new.remove(0).without_flag(&source_flag(&old));
    restore(dir, &mut new, &binary("quoratectl"), &["--bump-revision=1000000000", "--mark-compacted"]);
    new.start();
    new.put("later", "v").await;
    assert!(ctl(dir, &new, "standby export show lost.db").contains("create  before-the-fork"));
}

#[tokio::test]
async fn a_new_standby_of_a_copied_first_primary_is_promoted_only_once_it_is_attached() {
    let dir = tempfile::tempdir().unwrap();
    let mut copy = quorate(dir.path(), 1).await;
    copy[0].kill();
    let copy = restart_with(copy, "--force-new-cluster");
    let member = standby(dir.path(), 1, &copy, &[]).remove(0);
    following(&member).await;
    assert!(promote(&member, PLANNED).await.unwrap_err().message().contains("standby attach"));
    ctl(dir.path(), &member, "standby attach");
    promote(&member, PLANNED).await.unwrap();
}
