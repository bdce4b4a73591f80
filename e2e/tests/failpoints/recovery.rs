//! A survivor that dies at any step of its recovery (`Admin.Recover`) is recovered when it is restarted.

use std::path::Path;
use std::process::Command;

use quorate_api::admin::{FenceRequest, RecoverRequest, RecoverResponse};
use quorate_api::etcdserverpb as pb;
use quorate_e2e::crash::workspace::Workspace;
use quorate_testkit::{Member, authorized};

use super::server::member;
use super::{Known, hash};

/// Every step, in order. The first write to the log of a recovering server is the marker; its first flush is before its
/// copy is made, its second holds the applied entries, its third before the copy becomes a snapshot.
const POINTS: [&str; 17] = [
    "recover::before_copy=panic",
    "backend::before_checkpoint=panic",
    "backend::before_flush=1*off->panic",
    "backend::after_flush=1*off->panic",
    "backend::before_checkpoint=1*off->panic",
    "recover::before_marker=panic",
    "wal::before_write=panic",
    "wal::before_sync=panic",
    "wal::after_sync=panic",
    "snapshot::before_pointer=panic",
    "snapshot::after_pointer=panic",
    "snapshot::after_opening=panic",
    "recover::before_identity=panic",
    "recover::after_identity=panic",
    // After these the new cluster's first entry is written.
    "wal::before_write=1*off->panic",
    "wal::after_sync=1*off->panic",
    "apply::before_write=panic",
];

/// A server whose recovery is requested but has not started, with the writes that it acknowledged earlier and its
/// response to the request.
async fn intended(dir: &Workspace) -> (Member, Known, RecoverResponse) {
    let mut survivor = member(dir, "survivor", None);
    survivor.start();
    survivor.until_serving().await;
    let mut lost = member(dir, "lost", Some(&survivor));
    let add = pb::MemberAddRequest { peer_ur_ls: vec![lost.peer_url()], is_learner: false };
    survivor.cluster().member_add(add).await.unwrap();
    lost.start();
    lost.until_serving().await;
    let mut known = Known::default();
    for number in 0..40u32 {
        let (key, value) = (format!("key-{:03}", number % 7), format!("{number}").into_bytes());
        known.put(&survivor, key, value).await;
    }
    lost.kill();
    let state = survivor.until(|state| state.leaderless).await;
    survivor
        .admin()
        .fence(authorized(FenceRequest { generation: 1, fenced: true, ..Default::default() }))
        .await
        .unwrap();
    let request = RecoverRequest {
        cluster_id: state.cluster_id,
        member_id: state.member_id,
        disk_id: state.disk_id,
        incident: "lost".to_owned(),
        ..Default::default()
    };
    let response = survivor.admin().recover(authorized(request)).await.unwrap().into_inner();
    assert_ne!(response.cluster_id, state.cluster_id);
    survivor.until_exit().await;
    (survivor, known, response)
}

fn copy(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).unwrap();
    }
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(copied.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_that_dies_at_any_step_of_its_recovery_is_recovered_by_the_next_start() {
    let dir = Workspace::create().unwrap();
    let (mut server, known, response) = intended(&dir).await;
    let data = server.data_dir();
    let saved = dir.path().join("saved");
    copy(&data, &saved);
    let mut expected = None;
    for point in POINTS {
        server.start_with_failpoints(point);
        assert!(!server.serves_before_exit().await, "{point} did not strike: {}", server.log_tail());
        server.until_exit().await;
        let name = point.split('=').next().unwrap();
        assert!(server.log_tail().contains(name), "the log names {point}: {}", server.log_tail());
        server.start();
        server.until_serving().await;
        known.check(&server).await;
        let held = hash(&server).await;
        assert_eq!(*expected.get_or_insert(held), held, "after {point} it holds what it does after every other");
        let state = server.until(|state| state.leader_id != 0).await;
        let configuration = state.configuration.unwrap();
        let members: Vec<u64> = configuration.members.iter().map(|member| member.id).collect();
        assert_eq!(
            (state.cluster_id, state.member_id, members),
            (response.cluster_id, response.member_id, vec![response.member_id])
        );
        server.kill();
        server.start();
        server.until_serving().await;
        assert_eq!(hash(&server).await, held, "a further restart after {point} holds the same");
        server.kill();
        copy(&saved, &data);
    }
}
