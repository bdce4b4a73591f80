//! How a standby copies and lists the leases of its source.

use super::fences::{set_other_fence, until_unready};
use super::*;

async fn grant(member: &Member, id: i64, ttl: i64) {
    member.lease().lease_grant(pb::LeaseGrantRequest { ttl, id }).await.unwrap();
}

async fn list(member: &Member) -> Result<Vec<i64>, Status> {
    let listed = member.lease().lease_leases(pb::LeaseLeasesRequest {}).await?;
    Ok(listed.get_ref().leases.iter().map(|lease| lease.id).collect())
}

async fn three_members(dir: &Path) -> Vec<Member> {
    let mut source = Member::static_cluster(&dir.join("source"), 3);
    source.iter_mut().for_each(Member::start);
    for member in &source {
        member.put("first", "v").await;
    }
    source
}

/// The standby deletes the leases that are missing from this list, also during a promotion.
#[tokio::test]
async fn a_standby_lists_a_lease_that_its_member_of_the_source_has_not_applied_yet() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = three_members(dir.path()).await;
    let member = standby(dir.path(), 1, &source[..1], &[]).remove(0);
    following(&member).await;
    source[0].terminate();
    source[1].put("second", "v").await;
    source[0].start_with_failpoints("apply::before_write=sleep(500)");
    member.put("third", "v").await;

    grant(&source[1], 7, 600).await;
    assert_eq!(list(&member).await.unwrap(), [7]);
}

#[tokio::test]
async fn a_lease_call_moves_away_from_a_frozen_member_of_the_source() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = three_members(dir.path()).await;
    grant(&source[0], 7, 600).await;
    let state = source[0].until(|state| state.leader_id != 0).await;
    source.swap(0, usize::from(state.leader_id == state.member_id));
    // The client's request then times out just before the standby's call to the source.
    let member = standby(dir.path(), 1, &source, &["--election-timeout=2400"]).remove(0);
    following(&member).await;

    source[0].pause();
    assert_eq!(list(&member).await.unwrap(), [7]);
}

#[tokio::test]
async fn a_key_has_the_new_ttl_of_a_reused_lease_id_after_a_forced_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = etcd(dir.path()).await;
    // A read-only standby lists its own copy.
    let member = standby(dir.path(), 1, &source, &["--standby-read-only"]).remove(0);
    following(&member).await;
    let grant_and_await_copy = async |id| {
        grant(&source[0], id, 300).await;
        let copied = async {
            while !list(&member).await.unwrap().contains(&id) {
                following(&member).await;
            }
        };
        tokio::time::timeout(TIMEOUT, copied).await.unwrap();
    };
    grant_and_await_copy(7).await;
    source[0].lease().lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await.unwrap();
    grant(&source[0], 7, 600).await;
    source[0].kv().put(pb::PutRequest { lease: 7, ..put("lock") }).await.unwrap();
    member.count().await;
    // The second of these copies starts after the key was replicated.
    grant_and_await_copy(8).await;
    grant_and_await_copy(9).await;

    source[0].kill();
    promote(&member, PromoteRequest { force: true, ..Default::default() }).await.unwrap();
    let life = member.lease().lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 7, keys: false }).await.unwrap();
    assert_eq!(life.into_inner().granted_ttl, 600);
}

#[tokio::test]
async fn a_read_only_standby_lists_no_leases_after_another_has_fenced_the_source() {
    let dir = tempfile::tempdir().unwrap();
    let source = etcd(dir.path()).await;
    let member = standby(dir.path(), 1, &source, &["--standby-read-only"]).remove(0);
    following(&member).await;
    list(&member).await.unwrap();

    set_other_fence(&source[0], true).await;
    until_unready(&member).await;
    assert!(list(&member).await.unwrap_err().message().contains("another standby has fenced the source"));
}
