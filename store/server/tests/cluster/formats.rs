//! Tests that data directories in released formats open with their content intact. `fixtures/v1/data.tar.gz` is from a
//! member that was stopped, restarted, written to and killed, so part of its data is in the database, and part only in
//! the log.
//!
//! Each new format gets a separate fixture directory. Existing fixtures are never regenerated.

use std::path::Path;
use std::process::Command;

use quorate_api::admin;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_testkit::{Member, authorized, http};

use quorate_core::feature;

use crate::standby::ctl;
use crate::users::{DENIED, log_in, with};

/// The values that the member reported before it was killed. Its rows, and therefore their hash, match etcd's.
const HASH: u32 = 2_139_110_694;
const REVISION: i64 = 14;
const COMPACTED: i64 = 6;
const LEASE: i64 = 0x5ea9_5400_746b_a332;

pub fn unpack(archive: &str, into: &Path) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(archive);
    std::fs::create_dir_all(into).unwrap();
    let done = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(into).status().unwrap();
    assert!(done.success(), "{} is unpacked", archive.display());
}

/// Keys and values at a revision, 0 = the newest.
async fn read(member: &Member, revision: i64) -> Vec<(String, String)> {
    let range = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() };
    let kvs = member.kv().range(range).await.unwrap().into_inner().kvs;
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    kvs.iter().map(|kv| (text(&kv.key), text(&kv.value))).collect()
}

fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
    expected.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

#[tokio::test]
async fn a_directory_of_format_1_opens_replays_its_log_and_holds_what_it_held() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    unpack("v1/data.tar.gz", &member.data_dir());
    member.start();
    let state = member.until(|state| state.revision == REVISION && state.leader_id != 0).await;
    assert_eq!((state.member_id, state.cluster_id), (7_616_583_982_444_832_909, 3_586_811_377_195_397_337));
    assert_eq!(state.compact_revision, COMPACTED);
    let hashed = member.hash_kv(REVISION).await;
    assert_eq!((hashed.hash, hashed.compact_revision), (HASH, COMPACTED));
    let newest = [("k1", "v1c"), ("k3", "v3b"), ("k4", "v4b"), ("k6", "v6"), ("k7", "v7"), ("leased", "x")];
    assert_eq!(read(&member, 0).await, pairs(&newest));
    let oldest = [("k1", "v1"), ("k2", "v2"), ("k3", "v3"), ("k4", "v4"), ("k5", "v5")];
    assert_eq!(read(&member, COMPACTED).await, pairs(&oldest), "right at the watermark");
    let leases = LeaseClient::connect(format!("http://127.0.0.1:{}", member.client)).await.unwrap();
    let listed = leases.clone().lease_leases(pb::LeaseLeasesRequest {}).await.unwrap().into_inner().leases;
    assert_eq!(listed.iter().map(|lease| lease.id).collect::<Vec<_>>(), [LEASE]);
    let written = member.put("k8", "v8").await.header.unwrap().revision;
    assert_eq!(written, REVISION + 1, "and continues from there");
    let has_disk = |state: &admin::MemberStateResponse| {
        state.configuration.as_ref().is_some_and(|known| known.members[0].disk_id == state.disk_id)
    };
    member.until(|state| state.feature_level == feature::KNOWN && has_disk(state)).await;
}

#[tokio::test]
async fn without_automatic_raising_the_feature_level_rises_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0).with_flag("--raise-feature-level=false");
    unpack("v1/data.tar.gz", &member.data_dir());
    member.start();
    member.put("k9", "v9").await;
    let waits = member.until(|state| state.known_feature_level == feature::KNOWN).await;
    assert_eq!((waits.feature_level, waits.oldest_release.as_str()), (feature::BASE_LEVEL, "0.1.0"));
    let request = authorized(admin::RaiseFeatureLevelRequest { level: feature::KNOWN });
    member.admin().raise_feature_level(request).await.unwrap();
    member.until(|state| state.feature_level == feature::KNOWN).await;
}

/// Like the fixture of format 1, this member was killed after its last write. Authentication is on.
#[tokio::test]
async fn a_directory_of_commit_3559fd1b_opens_with_its_keys_lease_and_users() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    unpack("3559fd1b/data.tar.gz", &member.data_dir());
    // The first start converts the directory.
    for _ in 0..2 {
        member.start();
        let state = member.until(|state| state.revision == 5 && state.leader_id != 0).await;
        assert_eq!((state.member_id, state.cluster_id), (5_603_253_467_132_692_370, 18_047_773_223_219_508_536));
        let root = log_in(&member, "root").await;
        let hashed = member.maintenance().hash_kv(with(&root, pb::HashKvRequest { revision: 5 })).await.unwrap();
        assert_eq!(hashed.into_inner().hash, 543_540_957);
        let lease = pb::LeaseTimeToLiveRequest { id: 0x2a86_1eb6_1a10_0b2a, keys: true };
        assert_eq!(member.lease().lease_time_to_live(with(&root, lease)).await.unwrap().into_inner().keys, ["leased"]);
        let user = log_in(&member, "u").await;
        let get = |key: &'static str| with(&user, pb::RangeRequest { key: key.into(), ..Default::default() });
        assert_eq!(member.kv().range(get("a")).await.unwrap().into_inner().kvs[0].value, "3");
        assert_eq!(member.kv().range(get("b")).await.unwrap_err().message(), DENIED);
        member.kill();
        assert!(member.member_dir().join("db").is_dir());
    }
}

/// Checks what the primary of `de479461/data.tar.gz` had when it was killed.
async fn assert_state_of_de479461(dir: &Path, member: &Member) {
    member.until(|state| state.revision >= 6 && state.leader_id != 0).await;
    let root = log_in(member, "root").await;
    let keys = ctl(dir, member, "--user=root:root get a z");
    assert_eq!(keys, "a\nthird\nleased\nx\n");
    let lease = pb::LeaseTimeToLiveRequest { id: 0x2940_320a_360a_c086, keys: true };
    assert_eq!(member.lease().lease_time_to_live(with(&root, lease)).await.unwrap().into_inner().keys, ["leased"]);
    let denied = pb::RangeRequest { key: "leased".into(), ..Default::default() };
    assert_eq!(member.kv().range(with(&log_in(member, "u").await, denied)).await.unwrap_err().message(), DENIED);
    let v2 = http(member.client, "GET /v2/keys/dir/key", &["Authorization: Basic cm9vdDpyb290"], "").text();
    assert!(v2.contains(r#""value":"v2","modifiedIndex":5"#), "{v2}");
}

/// The fixture has a primary, its standby and its continuous backup. The primary has users, a lease, v2 data and retained history. It
/// compacted at revision 4, was restarted, and was killed after one more put, together with the standby.
#[tokio::test]
async fn a_primary_its_standby_and_its_backups_of_commit_de479461_open_with_the_same_state() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unpack("de479461/data.tar.gz", dir);
    let start = |name: &str, flags: &[&str]| {
        let member = Member::static_cluster(&dir.join(format!("member-{name}")), 1).remove(0).with_flag("--enable-v2");
        let mut member = flags.iter().fold(member, |member, flag| member.with_flag(flag));
        std::fs::rename(dir.join(name), member.data_dir()).unwrap();
        member.start();
        member
    };

    let primary = start("primary", &["--history-retention=876000h"]);
    assert_state_of_de479461(dir, &primary).await;
    let history = ctl(dir, &primary, "--user=root:root log a --patch");
    assert!(history.starts_with("2027-01-08T15:45:41.344Z") && history.contains("- first"), "{history}");
    let standby =
        start("standby", &[&format!("--standby-source={}", primary.client_url()), "--standby-user=root:root"]);
    assert_state_of_de479461(dir, &standby).await;
    for member in [&primary, &standby] {
        let request = with(&log_in(member, "root").await, pb::HashKvRequest { revision: 6 });
        assert_eq!(member.maintenance().hash_kv(request).await.unwrap().into_inner().hash, 4_210_299_361);
    }
    ctl(dir, &primary, "--user=root:root put next v");
    standby.until(|state| state.revision == 7).await;

    let backups = dir.join("backups");
    ctl(dir, &primary, &format!("backup restore file://{} --data-dir=restored", backups.display()));
    assert_state_of_de479461(dir, &start("restored", &[])).await;
}
