//! Kills, pauses, converts, reverts and replaces random members while clients write. `$QUORATE_MIXED_SECONDS` sets the duration,
//! `$QUORATE_MIXED_ETCD` a fixed number of etcd members, and `$SEED` the seed.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::users::add_users;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

fn start(member: &mut Member, runs_etcd: bool) {
    if runs_etcd { start_etcd(member, &SHORT_LOG) } else { member.start() }
}

/// Makes a request that changes more than keys. Its result is irrelevant, because the members are compared at the end.
async fn vary(member: &Member, random: &mut ChaCha8Rng) {
    let (root, name) = (token(member, "root").await, format!("user{}", random.random_range(0..4)));
    let id = random.random_range(1..20);
    match random.random_range(0..6) {
        0 => {
            let revision = until_current(member).await - 3;
            drop(member.kv().compact(with(&root, pb::CompactionRequest { revision, physical: false })).await);
        }
        1 => drop(
            auth(member)
                .user_add(with(&root, pb::AuthUserAddRequest { name, password: "p".into(), ..Default::default() }))
                .await,
        ),
        2 => drop(auth(member).user_delete(with(&root, pb::AuthUserDeleteRequest { name })).await),
        3 => drop(member.lease().lease_revoke(with(&root, pb::LeaseRevokeRequest { id })).await),
        _ => {
            let ttl = if random.random() { 1 } else { 9_000 };
            drop(member.lease().lease_grant(with(&root, pb::LeaseGrantRequest { id, ttl })).await);
            drop(
                member
                    .kv()
                    .put(with(&root, pb::PutRequest { key: name.into(), lease: id, ..Default::default() }))
                    .await,
            );
        }
    }
}

/// Removes a member through another one, and starts a new one with an empty directory.
async fn replace(cluster: &mut Vec<Member>, at: usize, runs_etcd: bool, dir: &Path, name: &str) {
    let mut former = cluster.remove(at);
    let id = id_of(&former).await;
    retry(&cluster[0], async || {
        let request = with(&token(&cluster[0], "root").await, pb::MemberRemoveRequest { id });
        cluster[0]
            .cluster()
            .member_remove(request)
            .await
            .map(drop)
            .or_else(|status| if status.message().contains("not found") { Ok(()) } else { Err(status) })
    })
    .await;
    former.until_exit().await;
    assert!(!former.log().contains("panic"), "{}", former.log_tail());
    std::fs::remove_dir_all(former.data_dir()).unwrap();
    for member in &*cluster {
        until_current(member).await;
    }
    let (mut member, id) = add(dir, name, &[&cluster[1], &cluster[0]], true).await;
    start(&mut member, runs_etcd);
    promote(&cluster[0], id).await;
    cluster.insert(at, member);
}

#[tokio::test]
async fn random_faults_and_migrations_lose_no_write() {
    let (seed, fixed) = (setting("SEED").unwrap_or_else(rand::random), setting("QUORATE_MIXED_ETCD"));
    println!("seed {seed}");
    let (mut random, dir) = (ChaCha8Rng::seed_from_u64(seed), tempfile::tempdir().unwrap());
    let mut cluster = etcd_cluster(dir.path(), 3, &SHORT_LOG).await;
    add_users(&cluster[0]).await;
    let mut runs_etcd = [0, 1, 2].map(|at| at < fixed.unwrap_or(1));
    for at in (0..3).filter(|at| !runs_etcd[*at]) {
        convert(&mut cluster[at]).await;
    }
    let usual = if quorate_testkit::is_long_run() { 900 } else { 15 };
    let (ledger, end) = (
        Ledger::start(&cluster),
        Instant::now() + Duration::from_secs(setting("QUORATE_MIXED_SECONDS").unwrap_or(usual)),
    );
    let mut faults = 0;
    while Instant::now() < end {
        let (at, fault) = (random.random_range(0..3), random.random_range(0..7));
        println!("fault {fault} on {}, etcd: {runs_etcd:?}", cluster[at].name);
        match fault {
            0 => lead(&cluster, at).await,
            1 => {
                cluster[at].pause();
                ledger.until_written(40, None).await;
                cluster[at].resume();
            }
            2 => {
                cluster.iter_mut().for_each(Member::kill);
                cluster.iter_mut().zip(runs_etcd).for_each(|(member, runs_etcd)| start(member, runs_etcd));
            }
            3 => {
                runs_etcd[at] ^= fixed.is_none() && random.random();
                replace(&mut cluster, at, runs_etcd[at], dir.path(), &format!("n{faults}")).await;
                ledger.add(&cluster[at]);
            }
            _ => {
                cluster[at].kill();
                ledger.until_written(40, None).await;
                runs_etcd[at] ^= fixed.is_none() && fault > 4;
                assert!(!runs_etcd[at] || revert(&cluster[at], "").status.success());
                start(&mut cluster[at], runs_etcd[at]);
            }
        }
        for member in &cluster {
            until_current(member).await;
            vary(member, &mut random).await;
        }
        faults += 1;
    }
    println!("{faults} faults, {} acknowledged writes", verify(ledger, &cluster).await);
    assert_equal(&cluster).await;
}
