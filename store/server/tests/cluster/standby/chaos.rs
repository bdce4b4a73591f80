//! Two clusters switch, fail over and rejoin at random, while clients of both write to a ledger and compete for a lock.
//!
//! `QUORATE_SEED` repeats a sequence of actions. With `QUORATE_TEST_LONG`, it runs for `QUORATE_CHAOS_MINUTES`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::lease_client::LeaseClient;
use quorate_api::v3lockpb::{LockRequest, lock_client::LockClient};
use quorate_core::standby::group;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tonic::transport::Channel;

use super::*;

const MINUTES: u64 = 15;
/// Paces the clients.
const PAUSE: Duration = Duration::from_millis(50);
const TTL: Duration = Duration::from_secs(3);

#[derive(Default)]
struct Ledger {
    /// The keys that each cluster has acknowledged.
    keys: [Mutex<Vec<String>>; 2],
    /// When a client was entitled to the lock.
    holds: Mutex<Vec<(Instant, Instant)>>,
}

async fn write(ledger: Arc<Ledger>, site: usize, member: usize, channel: Channel) {
    for number in 0..u64::MAX {
        let key = format!("ledger/{site}-{member}-{number}");
        if KvClient::new(channel.clone()).put(put(&key)).await.is_ok() {
            ledger.keys[site].lock().unwrap().push(key);
        }
        tokio::time::sleep(4 * PAUSE).await;
    }
}

async fn hold_lock(ledger: &Ledger, channel: &Channel, id: i64) -> Result<(), Status> {
    let expiry = Instant::now() + TTL;
    LeaseClient::new(channel.clone())
        .lease_grant(pb::LeaseGrantRequest { ttl: TTL.as_secs().cast_signed(), id })
        .await?;
    LockClient::new(channel.clone()).lock(LockRequest { name: "lock".into(), lease: id }).await?;
    let start = Instant::now();
    tokio::time::sleep(4 * PAUSE).await;
    ledger.holds.lock().unwrap().extend((start < expiry).then(|| (start, expiry.min(Instant::now()))));
    Ok(())
}

async fn compete_for_lock(ledger: Arc<Ledger>, site: usize, channel: Channel) {
    let (mut leases, parity) = (LeaseClient::new(channel.clone()), i64::try_from(site).unwrap());
    for id in (2 + parity..).step_by(2) {
        let _ = tokio::time::timeout(TTL, hold_lock(&ledger, &channel, id)).await;
        // Each promotion restarts the leases, so an abandoned one would block the lock for long. A failover may also undo a revocation.
        let listed = leases.lease_leases(pb::LeaseLeasesRequest {}).await.map(|response| response.into_inner().leases);
        for lease in listed.unwrap_or_default().iter().filter(|lease| lease.id % 2 == parity) {
            let _ = leases.lease_revoke(pb::LeaseRevokeRequest { id: lease.id }).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn assert_has(member: &Member, expected: Vec<String>) {
    member.put("barrier", "v").await;
    let range = pb::RangeRequest {
        key: "ledger/".into(),
        range_end: "ledger0".into(),
        serializable: true,
        ..Default::default()
    };
    let kvs = member.kv().max_decoding_message_size(usize::MAX).range(range).await.unwrap().into_inner().kvs;
    let found: BTreeSet<_> = kvs.into_iter().map(|kv| kv.key).collect();
    let lost: Vec<_> = expected.iter().filter(|key| !found.contains(key.as_bytes())).collect();
    assert!(lost.is_empty(), "{lost:?} are lost\n{}", member.log_tail());
}

/// Repeats a promotion that an election aborts.
async fn until_promoted(member: &Member, request: PromoteRequest) {
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = promote(member, request).await {
        assert!(Instant::now() < deadline, "{error}\n{}", member.log_tail());
        tokio::time::sleep(PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_switches_failovers_and_rejoins_lose_no_write_and_grant_no_lock_twice() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (is_long, seed) = (quorate_testkit::is_long_run(), quorate_testkit::seed());
    let (mut rng, dir, ledger) =
        (ChaCha8Rng::seed_from_u64(seed), tempfile::tempdir().unwrap(), Arc::new(Ledger::default()));
    let (dir, mut first) = (dir.path(), quorate(dir.path(), 3).await);
    let second = standby(dir, 3, &first, &[]);
    all_following(&second).await;
    first.iter_mut().for_each(Member::kill);
    let mut sites = [restart_with(first, &source_flag(&second)), second];
    let mut clients = tokio::task::JoinSet::new();
    for (site, members) in sites.iter().enumerate() {
        (0..3).for_each(|at| drop(clients.spawn(write(ledger.clone(), site, at, members[at].channel()))));
        clients.spawn(compete_for_lock(ledger.clone(), site, members[1].channel()));
    }
    let end = Instant::now()
        + Duration::from_mins(if is_long { number("QUORATE_CHAOS_MINUTES").unwrap_or(MINUTES) } else { 0 });
    let acknowledged = |site: usize| ledger.keys[site].lock().unwrap().clone();
    let (mut primary, mut counts) = (0, [0; 4]);
    for round in (0..).take_while(|round| *round < 4 || Instant::now() < end) {
        let [old, new] = sites.get_disjoint_mut([primary, 1 - primary]).unwrap();
        let (action, at) = (if round < 4 { round } else { rng.random_range(0..4) }, rng.random_range(0..3));
        counts[action] += 1;
        new[at].put("barrier", "v").await;
        let held = ledger.holds.lock().unwrap().len();
        new[at].until(|_| ledger.holds.lock().unwrap().len() > held + 1).await;
        let delay = Duration::from_millis(rng.random_range(0..150));
        match action {
            0 => until_promoted(&new[at], PLANNED).await,
            1 => {
                let _ = tokio::time::timeout(delay, promote(&new[at], PLANNED)).await;
                let victim = &mut if rng.random() { &mut *old } else { &mut *new }[rng.random_range(0..3)];
                victim.kill();
                victim.start();
                until_promoted(&new[at], PLANNED).await;
            }
            _ => {
                if action == 2 {
                    let _ = tokio::time::timeout(delay, promote(&new[at], PLANNED)).await;
                } else {
                    new.iter().for_each(Member::pause);
                    old[at].put(&format!("ledger/{round}"), "v").await;
                    ledger.keys[primary].lock().unwrap().push(format!("ledger/{round}"));
                    new.iter_mut().for_each(Member::kill);
                }
                old.iter_mut().for_each(Member::kill);
                new.iter_mut().filter(|_| action == 3).for_each(Member::start);
                // The standby may lack a lock that the lost primary has granted, so its holder must have finished.
                tokio::time::sleep(TTL).await;
                until_promoted(&new[at], FORCED).await;
                assert_has(&new[at], acknowledged(1 - primary)).await;
                old.iter_mut().for_each(Member::start);
                let state =
                    until(&old[at], |state| state.phase() != Phase::Primary || group(state).successor.is_some()).await;
                if state.phase() == Phase::Primary {
                    ctl(dir, &old[at], "standby rejoin lost.db");
                    ctl(dir, &new[at], "standby export apply lost.db ledger/ --yes");
                    std::fs::remove_file(dir.join("lost.db")).unwrap();
                }
            }
        }
        primary = 1 - primary;
        for members in &sites {
            assert_has(&members[at], [acknowledged(0), acknowledged(1)].concat()).await;
        }
    }
    clients.shutdown().await;
    let mut holds = ledger.holds.lock().unwrap().clone();
    holds.sort();
    assert_eq!(holds.windows(2).find(|pair| pair[1].0 < pair[0].1), None, "two clients have held the lock");
    println!(
        "{counts:?} switches, with a crash, interrupted by a failover, and failovers; {} writes, {} locks",
        acknowledged(0).len() + acknowledged(1).len(),
        holds.len()
    );
}
