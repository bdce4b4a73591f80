//! Tests of members that the others cannot dial: at a new address, with a wrong URL, or with TLS that the others do not
//! have yet. A connection in one direction is enough.

use quorate_api::admin::Phase;
use quorate_api::etcdserverpb as pb;
use quorate_testkit::{Member, free_port};
use tonic::Status;

use super::disks::until_disks_are_known;
use super::faults::{all_at, comes_back_by_a_snapshot};
use super::reload_tls::{Files, ca, leaf, plane};
use crate::leadership::{lead, lose_last};

/// A serving cluster of three with the first member as leader, and the member ids.
async fn three(dir: &std::path::Path) -> (Vec<Member>, Vec<u64>) {
    let mut members = Member::static_cluster(dir, 3);
    members.iter_mut().for_each(Member::start);
    for member in &members {
        member.put("k", "v").await;
    }
    let ids = lead(&members, 0).await;
    (members, ids)
}

async fn update(through: &Member, id: u64, url: &str) -> Result<(), Status> {
    let request = pb::MemberUpdateRequest { id, peer_ur_ls: vec![url.to_owned()] };
    through.cluster().member_update(request).await.map(|_| ())
}

#[tokio::test]
async fn a_member_with_a_new_address_and_name_serves_before_its_url_is_updated() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, ids) = three(dir.path()).await;
    members[2].kill();
    members[2].move_elsewhere();
    members[2].name = "renamed".to_owned();
    members[2].start();
    let revision = members[2].put("moved", "v").await.header.unwrap().revision;
    all_at(&members, revision).await;
    // It also counts towards the quorum: without the second member, the quorum needs it.
    members[1].kill();
    members[0].put("by two", "v").await;
    members[2].put("by two", "w").await;
    let help = format!("quoratectl member update {:x} --peer-urls=", ids[2]);
    // The advice is logged at the next attempt on the old address, which is retried less often while the member is
    // reachable.
    members[0].until(|_| members[0].log().contains(&help)).await;

    update(&members[0], ids[2], &members[2].peer_url()).await.unwrap();
    members[1].start();
    let revision = members[1].put("told", "v").await.header.unwrap().revision;
    all_at(&members, revision).await;
}

#[tokio::test]
async fn a_wrong_url_of_a_running_member_keeps_the_quorum_and_can_be_reverted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, ids) = three(dir.path()).await;
    lose_last(&mut members).await;
    let unreachable = format!("http://127.0.0.1:{}", free_port());
    update(&members[0], ids[1], &unreachable).await.unwrap();
    members[0].put("after the slip", "v").await;
    members[1].put("after the slip", "w").await;
    for at in [0, 1] {
        members[at].terminate();
        members[at].start();
        members[at].put("after a restart", "v").await;
    }
    members[..2].iter_mut().for_each(Member::kill);
    members[..2].iter_mut().for_each(Member::start);
    members[1].put("after both were restarted", "v").await;
    update(&members[0], ids[1], &members[1].peer_url()).await.unwrap();
    members[2].start();
    let revision = members[2].put("taken back", "v").await.header.unwrap().revision;
    all_at(&members, revision).await;
}

#[tokio::test]
async fn peer_tls_is_enabled_member_by_member_without_losing_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, ids) = three(dir.path()).await;
    let (issuer, bundle) = (ca(), dir.path().join("ca.crt"));
    std::fs::write(&bundle, issuer.pem()).unwrap();
    for (at, id) in ids.into_iter().enumerate() {
        let files = Files::new(dir.path(), &format!("peer-{at}"));
        let (certificate, key) = leaf(&issuer);
        files.write(&certificate, &key);
        members[at].secure_peers(&plane("peer-", &files, &bundle));
        update(&members[(at + 1) % 3], id, &members[at].peer_url()).await.unwrap();
        members[at].terminate();
        // The other two are the quorum, whichever of them have TLS.
        members[(at + 1) % 3].put("without it", "v").await;
        members[at].start();
        let revision = members[at].put("with TLS", "v").await.header.unwrap().revision;
        all_at(&members, revision).await;
    }
}

#[tokio::test]
async fn a_follower_that_cannot_be_dialled_fetches_the_snapshot_that_it_needs() {
    comes_back_by_a_snapshot(Member::move_elsewhere).await;
}

/// The member lost its data, and no other member was running to reject it when it started with an empty data directory.
#[tokio::test]
async fn a_member_with_another_disk_id_exits_with_instructions() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 2);
    members.iter_mut().for_each(Member::start);
    let disks = until_disks_are_known(&members[0], 2).await;
    let id = members[1].until(|_| true).await.member_id;
    let added = disks.into_iter().find(|(member, _)| *member == id).unwrap().1;
    members.iter_mut().for_each(Member::kill);
    std::fs::remove_dir_all(members[1].data_dir()).unwrap();
    members[1].start();
    members[1].until_phase(Phase::Running).await;
    members[0].start();
    let remedy = format!("quoratectl member remove {id:x}");
    for _ in 0..2 {
        let b = &mut members[1];
        assert_eq!(b.until_exit().await, Some(1), "{}", b.log());
        for text in [&format!("member {id:x} has disk "), &added, &remedy, "--initial-cluster-state=existing"] {
            assert!(b.log().contains(text), "{text:?} is missing in\n{}", b.log());
        }
        // The next start exits in the same way.
        b.start();
    }
    members[1].until_exit().await;

    // An operator-managed member keeps running and reports the reason.
    let cluster = format!("--initial-cluster=m1={},m2={}", members[0].peer_url(), members[1].peer_url());
    let b = members.remove(1).without_flag(&cluster);
    let mut b = b.with_flag("--initial-cluster-state=await");
    b.start();
    let state = b.until_phase(Phase::Refused).await;
    assert!(state.refusal.contains(&remedy) && state.refusal.contains(&added), "{}", state.refusal);
    assert!(b.is_running());
    assert_eq!(b.terminate(), Some(0), "{}", b.log());
}
