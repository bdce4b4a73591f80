//! Compares mixed clusters with a single etcd: with one or two etcd members, with either kind as the leader, and through either kind.
//! `$QUORATE_TEST_ETCD` names another tool than `etcd`, `$QUORATE_TEST_LONG` plays more sequences, and `$SEED` sets the first.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::time::Duration;

use futures::StreamExt as _;
use quorate_differential::run::play;
use quorate_differential::server::{Mix, Programs};
use quorate_differential::{corpus, generate, shrink};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mixed_cluster_responds_like_etcd_and_its_members_stay_equal() {
    let setting = |name: &str| std::env::var(name).ok();
    let etcd =
        quorate_harness::cache_dir().join("tools/bin").join(setting("QUORATE_TEST_ETCD").unwrap_or("etcd".into()));
    let (first, count) = if quorate_testkit::is_long_run() { (generate::fresh_seed(), 96) } else { (0, 4) };
    let first = setting("SEED").map_or(first, |seed| seed.parse().unwrap());
    println!("first seed {first}");
    let compare = async |seed: u64| {
        let bit = |number: u64| seed >> number & 1 == 1;
        let etcd_members = 1 + usize::from(bit(2) != bit(1));
        let mix = Mix { etcd: etcd.clone(), etcd_members, is_etcd_leader: bit(1), calls_etcd: bit(0) };
        let (programs, sequence) =
            (Programs::find().unwrap().with_mix(mix.clone()), generate::cluster_sequence(seed, 400));
        let played = play(&programs, &sequence.setting, &sequence.steps).await.unwrap();
        if let Some(found) = played.divergence {
            println!("seed {seed}, {mix:?}, {found}");
            let (small, found) = shrink::shrink(&programs, sequence, found, Duration::from_secs(60)).await.unwrap();
            panic!("{found}\n{}", corpus::write(&small, &format!("found by seed {seed}")));
        }
        played.requests
    };
    let requests: Vec<u64> =
        futures::stream::iter(first..first + count).map(compare).buffer_unordered(2).collect().await;
    println!("{} requests in {count} sequences", requests.iter().sum::<u64>());
}
