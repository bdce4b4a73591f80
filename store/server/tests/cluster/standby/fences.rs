//! What a fence stops, on the source and on its other standbys.

use super::*;

/// Raises or disarms the fence of a standby that does not exist.
pub(super) async fn set_other_fence(source: &Member, raised: bool) {
    let fence = quorate_core::integrity::corrupt(quorate_core::standby::fence_id(1, 1), raised);
    source.maintenance().alarm(fence).await.unwrap();
}

pub(super) async fn until_unready(member: &Member) {
    member.until(|_| member.get("/readyz").0 == 503).await;
}

pub(super) async fn renew(member: &Member, id: i64) -> Result<i64, Status> {
    let mut responses = member.lease().lease_keep_alive(tokio_stream::once(pb::LeaseKeepAliveRequest { id })).await?;
    Ok(responses.get_mut().message().await?.unwrap().ttl)
}

#[tokio::test]
async fn a_promotion_takes_the_current_ttls_and_immediately_ends_the_reads_and_renewals_of_other_standbys() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    source[0].lease().lease_grant(pb::LeaseGrantRequest { ttl: 300, id: 7 }).await.unwrap();
    let member = standby(dir.path(), 1, &source, &[]).remove(0);
    // One standby for each kind of request, because the first request that sees the fence ends the others too.
    let [reader, renewer] =
        ["reader", "renewer"].map(|name| standby(&dir.path().join(name), 1, &source, &[]).remove(0));
    tokio::join!(following(&member), following(&reader), following(&renewer));
    assert_eq!(renew(&renewer, 7).await.unwrap(), 300);
    source[0].lease().lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await.unwrap();
    source[0].lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 7 }).await.unwrap();
    promote(&member, PromoteRequest { allow_clients: true, ..Default::default() }).await.unwrap();
    let life = member.lease().lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 7, keys: false }).await.unwrap();
    assert_eq!(life.into_inner().granted_ttl, 600);
    let mut kv = reader.kv();
    let (read, renewed) =
        tokio::join!(kv.range(pb::RangeRequest { key: "first".into(), ..Default::default() }), renew(&renewer, 7));
    let life = pb::LeaseTimeToLiveRequest { id: 7, keys: false };
    for error in [read.unwrap_err(), renewed.unwrap_err(), renewer.lease().lease_time_to_live(life).await.unwrap_err()]
    {
        assert!(error.message().contains("another standby has fenced the source"), "{error}");
    }
    assert_eq!(renewer.get("/readyz").0, 503);
}

#[tokio::test]
async fn a_standby_does_not_disarm_the_fence_of_another_with_the_same_cluster_id() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let mut member = standby(dir.path(), 1, &source, &[]).remove(0);
    let request = PromoteRequest { allow_clients: true, ..Default::default() };
    following(&member).await;
    promote(&member, request).await.unwrap();
    member.kill();
    std::fs::remove_dir_all(member.data_dir()).unwrap();
    member.start();
    following(&member).await;
    // Each attempt first disarms the fences of the earlier ones.
    for _ in 0..2 {
        assert!(promote(&member, request).await.unwrap_err().message().contains("another standby"));
    }
    assert_eq!(source[0].kv().put(put("late")).await.unwrap_err().message(), CORRUPT);
}

#[tokio::test]
async fn a_primary_whose_fence_on_etcd_was_replaced_by_that_of_an_unlisted_standby_fences_itself() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let request = PromoteRequest { allow_clients: true, ..Default::default() };
    let mut first = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&first).await;
    promote(&first, request).await.unwrap();
    first.kill();
    ctl(dir.path(), &source[0], "alarm disarm");
    let second = standby(&dir.path().join("second"), 1, &source, &[]).remove(0);
    following(&second).await;
    promote(&second, request).await.unwrap();

    first.start();
    until(&first, |state| state.problem.contains("a standby has fenced this cluster")).await;
    first.kv().put(put("rejected")).await.unwrap_err();
    second.put("only", "primary").await;
}

#[tokio::test]
async fn only_a_forced_promotion_fences_an_unrelated_primary_and_it_warns() {
    let dir = tempfile::tempdir().unwrap();
    let (mut source, other) = (etcd(dir.path()).await, quorate(&dir.path().join("other"), 1).await);
    let mut members = standby(dir.path(), 1, &source, &[]);
    following(&members[0]).await;
    members[0].kill();
    let members = restart_with(members, &source_flag(source.iter().chain(&other)));
    following(&members[0]).await;
    let error = promote(&members[0], PLANNED).await.unwrap_err();
    assert!(error.message().contains("is not the source"), "{error}");
    other[0].put("still", "writable").await;
    source[0].kill();
    let warnings = promote(&members[0], FORCED).await.unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("This promotion fences it")), "{warnings:?}");
}

#[tokio::test]
async fn a_promotion_is_rejected_if_the_source_has_split_into_two_clusters_with_one_id() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    let mut members = standby(dir.path(), 1, &source, &[]);
    following(&members[0]).await;
    let (name, url) = (source[0].name.clone(), source[0].peer_url());
    let flags = [format!("--initial-advertise-peer-urls={url}"), format!("--initial-cluster={name}={url}")];
    source.push(Member::with_flags(&dir.path().join("twin"), &name, &flags));
    source[1].start_etcd(&[]);
    source[1].put("first", "v").await;
    members[0].kill();
    let members = restart_with(members, &source_flag(&source));
    following(&members[0]).await;

    let (passed, report) =
        try_ctl(dir.path(), &source[0], &format!("--endpoints={} migrate check", source[1].client_url()));
    assert!(!passed && report.contains("list different members"), "{report}");
    let error = promote(&members[0], PLANNED).await.unwrap_err();
    assert!(error.message().contains("list different members"), "{error}");
}

#[tokio::test]
async fn a_new_primary_reports_that_its_former_etcd_has_later_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    let mut member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;
    source[0].kill();
    let replicated = promote(&member, PromoteRequest { force: true, ..Default::default() }).await.unwrap().revision;
    member.kill();
    source[0].start_etcd(&[]);
    source[0].put("late", "v").await;
    member.start();
    member.until(|_| member.log().contains(&format!("export show --after={replicated}`"))).await;
}

#[tokio::test]
async fn a_provisional_fence_leaves_a_cluster_ready_so_that_its_standby_can_reach_it() {
    let dir = tempfile::tempdir().unwrap();
    let source = quorate(dir.path(), 1).await;
    set_other_fence(&source[0], true).await;
    assert_eq!((source[0].get("/readyz").0, source[0].get("/health").0), (200, 503));
}

#[tokio::test]
async fn a_member_that_has_not_applied_the_fence_renews_no_lease() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    let state = members[0].until(|state| state.leader_id != 0).await;
    let follower = members.remove(usize::from(state.leader_id == state.member_id));
    follower.put("second", "v").await;
    follower.lease().lease_grant(pb::LeaseGrantRequest { ttl: 300, id: 7 }).await.unwrap();
    let (requests, stream) = tokio::sync::mpsc::channel(1);
    requests.send(pb::LeaseKeepAliveRequest { id: 7 }).await.unwrap();
    let mut renewals = follower.lease().lease_keep_alive(ReceiverStream::new(stream)).await.unwrap().into_inner();
    assert_eq!(renewals.message().await.unwrap().unwrap().ttl, 300);

    // The follower finds the keep-alive in its socket before it can apply the fence.
    follower.pause();
    requests.send(pb::LeaseKeepAliveRequest { id: 7 }).await.unwrap();
    members[0].put("third", "v").await;
    set_other_fence(&members[0], true).await;
    follower.resume();
    assert_eq!(renewals.message().await.unwrap_err().message(), CORRUPT);
}

#[tokio::test]
async fn a_leader_that_is_behind_in_applying_renews_no_lease_after_a_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = Member::static_cluster(&dir.path().join("source"), 3);
    source.iter_mut().for_each(Member::start);
    source[0].put("first", "v").await;
    // With fewer leases, the promotion asks the source's leader for each TTL.
    let grant = async |id| source[0].lease().lease_grant(pb::LeaseGrantRequest { ttl: 600, id }).await.unwrap();
    futures::future::join_all((1..=600).map(grant)).await;
    let member = standby(dir.path(), 1, &source[1..], &[]).remove(0);
    following(&member).await;
    source[0].terminate();
    let mut slow = source.remove(0);
    slow.start_with_failpoints("apply::before_write=sleep(1000)");
    let target_id = slow.until(|state| state.leader_id != 0).await.member_id;
    for other in &source {
        // Only the leader accepts this.
        let _ = other.maintenance().move_leader(pb::MoveLeaderRequest { target_id }).await;
    }
    slow.until(|state| state.leader_id == target_id && slow.get("/readyz").0 == 200).await;
    assert_eq!(renew(&slow, 7).await.unwrap(), 600);

    let promotion = promote(&member, PromoteRequest { allow_clients: true, ..Default::default() }).await.unwrap();
    let error = renew(&slow, 7).await.unwrap_err();
    assert!(error.message() == CORRUPT || error.message().contains(FENCED), "{error}");
    assert!(promotion.warnings.iter().any(|warning| warning.contains("too many leases")), "{promotion:?}");
}

#[tokio::test]
async fn another_standbys_fence_delays_requests_until_it_is_disarmed_and_is_then_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    let mut member = standby(dir.path(), 1, &source, &[]).remove(0);
    following(&member).await;

    set_other_fence(&source[0], true).await;
    let (mut reader, mut writer) = (member.kv(), member.kv());
    let (read, written, ()) = tokio::join!(
        reader.range(pb::RangeRequest { key: "first".into(), ..Default::default() }),
        writer.put(put("second")),
        async {
            until_unready(&member).await;
            set_other_fence(&source[0], false).await;
        }
    );
    assert_eq!(read.unwrap().into_inner().count, 1);
    written.unwrap();

    source[0].kill();
    member.kill();
    member.start();
    following(&member).await;
    assert_eq!(promote(&member, PromoteRequest { force: true, ..Default::default() }).await.unwrap().revision, 3);
}

#[tokio::test]
async fn another_standbys_fence_prevents_a_forced_promotion_after_every_member_has_restarted_without_the_source() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    let mut members = standby(dir.path(), 3, &source, &[]);
    all_following(&members).await;
    members[0].until(|state| state.feature_level == quorate_core::feature::KNOWN).await;
    set_other_fence(&source[0], true).await;
    until_unready(&members[0]).await;
    let force = PromoteRequest { force: true, ..Default::default() };
    let ignore_fence = PromoteRequest { ignore_fence: true, ..force };
    assert!(promote(&members[0], ignore_fence).await.unwrap_err().message().contains("the source still responds"));

    source[0].kill();
    members.iter_mut().for_each(Member::kill);
    members.iter_mut().for_each(Member::start);
    for member in &members {
        following(member).await;
        let error = promote(member, force).await.unwrap_err();
        assert!(error.message().contains("another standby has fenced the source"), "{error}");
        assert_eq!(member.get("/readyz").0, 503);
    }
    // The operator's request goes directly to the leader's protocol.
    let attempt = quorate_api::admin::Attempt { number: 1, request: Some(force), ..Default::default() };
    members[0].admin().start_promotion(quorate_testkit::authorized(attempt)).await.unwrap();
    until(&members[0], |state| state.failure.contains("another standby has fenced the source")).await;

    assert_eq!(promote(&members[1], ignore_fence).await.unwrap().revision, 2);
    members[2].put("second", "v").await;
    assert_eq!(members[2].get("/readyz").0, 200);
}

#[tokio::test]
async fn a_standby_of_a_superseded_standby_is_unready_until_the_fence_is_disarmed() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let first = standby(dir.path(), 1, &source, &[]);
    let second = standby(&dir.path().join("second"), 1, &first, &[]).remove(0);
    following(&second).await;
    second.until(|_| second.get("/readyz").0 == 200).await;
    set_other_fence(&source[0], true).await;
    until_unready(&second).await;
    set_other_fence(&source[0], false).await;
    second.put("second", "v").await;
}

#[tokio::test]
async fn a_token_that_expires_during_the_checks_does_not_abort_a_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let mut member = Member::static_cluster(&dir.path().join("standby"), 1).remove(0).with_flag(&source_flag(&source));
    member.start_with_failpoints("standby::token_expires=5*return");
    following(&member).await;
    assert!(promote(&member, PLANNED).await.unwrap_err().message().contains("invalid auth token"));
    promote(&member, PLANNED).await.unwrap();
}
