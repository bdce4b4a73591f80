//! Upgrades from the real earlier releases, downgrades to them and upgrades again, under a ledger of acknowledged writes.
//! `scripts/released.sh` builds those releases for `make test-long`.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb as pb;
use quorate_core::feature;
use quorate_testkit::{Member, Process, TIMEOUT, binary, cached, http};

use crate::ledger::{Ledger, Writes, first_missing};
use crate::standby::{ctl, try_ctl};
use crate::users::{DENIED, NOBODY, add_users, denials, log_in, with};

const ROOT: &str = "--user=root:root";

async fn until(member: &Member, mut holds: impl AsyncFnMut() -> bool) {
    let (deadline, mut polls) = (Instant::now() + TIMEOUT, tokio::time::interval(Duration::from_millis(100)));
    while !holds().await {
        assert!(polls.tick().await.into_std() < deadline, "{}: {}", member.name, member.log_tail());
    }
}

/// Whether a member has all these writes, each at its revision.
async fn has(member: &Member, writes: &Writes) -> bool {
    first_missing(member, &log_in(member, "root").await, writes).await.is_none()
}

/// Three members with users, which start as a released commit.
struct Cluster<'a> {
    dir: &'a Path,
    commit: &'a str,
    members: Vec<Member>,
    ledger: Ledger,
}

impl<'a> Cluster<'a> {
    async fn start(dir: &'a Path, commit: &'a str, flags: &[&str]) -> Cluster<'a> {
        let configured =
            |member: Member| flags.iter().fold(member.with_flag("--bcrypt-cost=4"), |one, flag| one.with_flag(flag));
        let mut members: Vec<Member> =
            Member::static_cluster(&dir.join("primary"), 3).into_iter().map(configured).collect();
        members.iter_mut().for_each(|member| start(member, Some(commit)));
        members[0].put("first", "v").await;
        members[0].until(|state| state.feature_level >= feature::USERS).await;
        add_users(&members[0]).await;
        let cluster = Cluster { dir, commit, ledger: Ledger::start(&members), members };
        cluster.check().await;
        cluster
    }

    fn ctl(&self, arguments: &str) -> String {
        ctl(self.dir, &self.members[0], &format!("{ROOT} {arguments}"))
    }

    /// Every member serves, has every acknowledged write and the same hash, and checks permissions.
    async fn check(&self) {
        for member in &self.members {
            self.ledger.until_written(20, Some(member)).await;
        }
        let (writes, mut hashes) = (self.ledger.writes(), Vec::new());
        for member in &self.members {
            assert!(has(member, &writes).await, "{} has lost a write", member.name);
            let (root, request) =
                (log_in(member, "root").await, pb::HashKvRequest { revision: *writes.keys().max().unwrap() });
            hashes.push(member.maintenance().hash_kv(with(&root, request)).await.unwrap().into_inner().hash);
            assert_eq!(denials(member, &log_in(member, "u").await, "z").await, [DENIED; 2]);
            assert_eq!(denials(member, "", "a").await, [NOBODY; 2]);
        }
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
        assert_eq!(self.ctl("alarm list"), "");
    }

    /// Restarts each member as a released commit, or as this version. The second one is killed, and so replays its log.
    async fn roll(&mut self, commit: Option<&str>) {
        for index in 0..self.members.len() {
            let member = &mut self.members[index];
            match index {
                1 => member.kill(),
                _ => assert_eq!(member.terminate(), Some(0), "{}", member.log_tail()),
            }
            start(member, commit);
            self.check().await;
        }
    }

    async fn until_level(&self, level: u32) {
        for member in &self.members {
            member.until(|state| state.feature_level == level).await;
        }
        self.check().await;
    }

    async fn upgrade(&mut self) {
        self.roll(None).await;
        self.until_level(feature::KNOWN).await;
    }

    async fn downgrade(&mut self, release: &str) {
        self.ctl(&format!("downgrade enable {release}"));
        for member in &self.members {
            let is_ready =
                || ctl(self.dir, member, &format!("{ROOT} endpoint status")).contains(&format!("3.7.0+{release}"));
            until(member, async || is_ready()).await;
        }
        self.roll(Some(self.commit)).await;
    }

    async fn upgrade_again(&mut self) {
        self.roll(None).await;
        assert!(self.ctl("doctor").contains("Warning (downgrade)"));
        self.ctl("downgrade cancel");
        self.until_level(feature::KNOWN).await;
    }
}

fn start(member: &mut Member, commit: Option<&str>) {
    match commit {
        Some(commit) => member.start_release(&cached(&format!("released/quorate-{commit}"))),
        None => member.start(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_returns_to_3559fd1b_with_authentication_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), "3559fd1b", &[]).await;
    cluster.upgrade().await;
    cluster.downgrade("3559fd1b").await;
    cluster.upgrade_again().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_returns_to_0_1_0_with_its_users_history_v2_data_backups_and_standby() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), "de479461", &["--history-retention=24h", "--enable-v2"]).await;
    let endpoints = cluster.members.iter().map(Member::client_url).collect::<Vec<_>>().join(",");
    let mut standby = Member::static_cluster(&dir.path().join("standby"), 1).remove(0);
    standby = standby.with_flag(&format!("--standby-source={endpoints}")).with_flag("--standby-user=root:root");
    start(&mut standby, Some(cluster.commit));
    until(&standby, async || try_ctl(dir.path(), &standby, &format!("{ROOT} get first")).1.starts_with("first")).await;
    let backups = format!("file://{}", dir.path().join("backups").display());
    std::fs::create_dir(dir.path().join("backups")).unwrap();
    let mut follow = Command::new(binary("quoratectl"));
    let _follower = Process::spawn(follow.args([ROOT, "--endpoints", &endpoints, "backup", "follow", &backups]));
    let v2 = |member: &Member, call: &str| http(member.client, call, &["Authorization: Basic cm9vdDpyb290"], "").text();

    // Each release writes values that only the retained history has afterwards.
    let mut overwritten = Vec::new();
    let mut check = async |cluster: &Cluster<'_>, standby: &Member, stage: &str| {
        cluster.ctl(&format!("put config {stage}"));
        cluster.ctl("put config newest");
        v2(&cluster.members[0], &format!("PUT /v2/keys/{stage}?value=v2-{stage}"));
        overwritten.push(stage.to_owned());
        cluster.check().await;
        let writes = cluster.ledger.writes();
        until(standby, async || has(standby, &writes).await).await;
        let revision = writes.keys().max().unwrap();
        let restore = format!("backup restore {backups} --to-revision={revision} --data-dir={stage}");
        until(standby, async || try_ctl(cluster.dir, standby, &restore).0).await;
        cluster.ctl(&format!("compaction --physical {revision}"));
        for member in &cluster.members {
            let history = ctl(cluster.dir, member, &format!("{ROOT} log config --patch"));
            let keys = v2(member, "GET /v2/keys/?quorum=true");
            for stage in &overwritten {
                assert!(history.contains(stage) && keys.contains(&format!("v2-{stage}")), "{stage}: {history}\n{keys}");
            }
        }
        let mut restored = Member::static_cluster(&cluster.dir.join(format!("restored-{stage}")), 1).remove(0);
        std::fs::rename(cluster.dir.join(stage), restored.data_dir()).unwrap();
        restored.start();
        restored.until(|state| state.leader_id != 0).await;
        assert!(has(&restored, &writes).await, "the backup of {stage} lacks a write");
    };
    check(&cluster, &standby, "before").await;
    standby.terminate();
    standby.start();
    cluster.upgrade().await;
    check(&cluster, &standby, "upgraded").await;
    cluster.downgrade("0.1.0").await;
    check(&cluster, &standby, "downgraded").await;
    cluster.upgrade_again().await;
    check(&cluster, &standby, "again").await;
    // The ledger's clients keep writing and reading during the promotion.
    ctl(cluster.dir, &standby, &format!("{ROOT} promote --allow-clients"));
    assert!(has(&standby, &cluster.ledger.writes()).await, "the promoted standby lacks a write");
}
