//! A server that dies at any step of converting etcd's data directory has all of etcd's data after its next start.

use std::path::Path;
use std::process::Command;

use quorate_api::etcdserverpb::HashKvRequest;
use quorate_e2e::crash::workspace::Workspace;

use super::server::member;

/// `store/server/tests/cluster/from_etcd.rs` describes it.
const FIXTURE: &str = "../store/server/tests/fixtures/etcd-3.4/data.tar.gz";
/// What etcd reported before it was killed: the revision and its hash.
const HASH: (i64, u32) = (8, 3_875_793_268);

/// Every step, in order. Five files are moved into `member`.
const POINTS: [&str; 9] = [
    "backend::before_flush=panic",
    "wal::before_sync=panic",
    "convert::before_commit=panic",
    "convert::after_commit=panic",
    "convert::before_new_log=panic",
    "convert::between_files=panic",
    "convert::between_files=2*off->panic",
    "convert::between_files=3*off->panic",
    "convert::between_files=4*off->panic",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conversion_that_dies_at_any_step_is_completed_by_the_next_start() {
    let dir = Workspace::create().unwrap();
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join(FIXTURE);
    for (number, point) in POINTS.into_iter().enumerate() {
        let mut server = member(&dir, &format!("converted-{number}"), None);
        let data = server.data_dir();
        std::fs::create_dir_all(&data).unwrap();
        assert!(Command::new("tar").arg("-xzf").arg(&fixture).arg("-C").arg(&data).status().unwrap().success());
        server.start_with_failpoints(point);
        assert!(!server.serves_before_exit().await, "{point} did not trigger: {}", server.log_tail());
        server.until_exit().await;
        server.start();
        server.until_serving().await;
        let found = server.maintenance().hash_kv(HashKvRequest::default()).await.unwrap().into_inner();
        assert_eq!((found.hash_revision, found.hash), HASH, "after {point}");
        server.kill();
        assert!(
            data.join("member/etcd/snap/db").is_file() && !data.join("member/converting").exists(),
            "after {point}"
        );
        assert_eq!(std::fs::read_dir(data.join("member/etcd/wal")).unwrap().count(), 1, "after {point}");
    }
}
