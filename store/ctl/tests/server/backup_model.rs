//! The part of the backups' model test (`store/backup/tests/model`) that needs processes: a cluster and its forced copy run at once, and
//! each command that succeeds is compared with a ledger. `QUORATE_SEED=N` runs one seed, and `QUORATE_TEST_LONG=1` runs random ones.

use std::path::Path;
use std::process::Command;

use quorate_api::etcdserverpb::SnapshotRequest;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::claims::with_copy;
use super::destination::TestDestination;
use super::history::until;
use super::side::{Side, new_dir};
use super::timelines::{keys, put};

const SEEDS_LONG: usize = 10;
/// The number of snapshots that a member sends concurrently.
const STREAMS_MAX: usize = 16;

struct World {
    random: StdRng,
    /// The cluster and its copy, each with its acknowledged keys.
    sides: [(Side, Vec<String>); 2],
    destination: TestDestination,
    /// The side that owns the destination.
    owner: usize,
    /// The name and the keys of each side's last backup.
    backups: [Option<(String, String)>; 2],
    /// The backup in the directory of the idempotent restores.
    restored: Option<String>,
    scratch: tempfile::TempDir,
}

impl World {
    fn ledger(&self, side: usize) -> String {
        let mut keys = self.sides[side].1.clone();
        keys.sort();
        keys.join(" ")
    }

    fn create(&mut self, side: usize) {
        let server = &self.sides[side].0;
        let created = if side == self.owner {
            self.destination.make(server, &["--keep=1"])
        } else {
            self.destination.take_over(server, &["--keep=1"])
        };
        (self.owner, self.backups[side]) =
            (side, Some((created["name"].as_str().unwrap().to_owned(), self.ledger(side))));
        assert_eq!(keys(&self.destination.restore(server, &[])), self.ledger(side));
        for (name, expected) in self.backups.iter().flatten() {
            assert_eq!(keys(&self.destination.restore(server, &[name])), *expected);
        }
    }

    fn restore_idempotently(&mut self, side: usize) {
        let (name, _) = self.backups[side].as_ref().or(self.backups[0].as_ref()).unwrap();
        let data = format!("--data-dir={}/restored", self.scratch.path().display());
        for _ in 0..2 {
            let output = self.destination.run(&self.sides[side].0, &["restore", name, "--idempotent", &data]);
            assert_eq!(output.status.success(), self.restored.get_or_insert(name.clone()) == name, "{output:?}");
        }
    }

    fn copy_database_file(&mut self, side: usize) {
        let (from, to) = (self.sides[side].0.dir().join("member/snap/db"), self.scratch.path().join("copied.db"));
        let program = if self.random.random() { "cp" } else { "rsync" };
        if Command::new(program).arg("-a").args([&from, &to]).output().unwrap().status.success() {
            self.check_snapshot(side, &to);
        }
    }

    fn save_next_to_stalled_downloads(&mut self, side: usize) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let server = &self.sides[side].0;
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", server.address))
            .unwrap()
            .initial_stream_window_size(1_024);
        let download =
            || async { MaintenanceClient::new(endpoint.connect().await.unwrap()).snapshot(SnapshotRequest {}).await };
        let _stalled = runtime.block_on(futures::future::join_all((0..STREAMS_MAX).map(|_| download())));
        let file = self.scratch.path().join("saved.db");
        let save = || server.command(&["snapshot", "save", file.to_str().unwrap()]).output().unwrap().status.success();
        until("the snapshot is saved", save);
        self.check_snapshot(side, &file);
    }

    fn check_snapshot(&self, side: usize, file: &Path) {
        let (dir, peer) = (new_dir("snapshot"), quorate_testkit::PEER);
        let mut restore =
            self.sides[side].0.command(&["snapshot", "restore", "--name=a", "--initial-advertise-peer-urls", peer]);
        let output =
            restore.arg(format!("--initial-cluster=a={peer}")).arg(file).arg("--data-dir").arg(&dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(keys(&Side::quorate_on(dir)), self.ledger(side));
    }
}

fn run_seed(seed: u64) {
    eprintln!("QUORATE_SEED={seed}");
    let (server, start_copy) = with_copy();
    let sides = [(server, "live"), (start_copy(), "junk")].map(|(mut side, key)| {
        // A snapshot must exceed a stream's buffers.
        (0..8).for_each(|_| drop(side.run(&["put", "a"], &"v".repeat(1 << 20))));
        (side, vec!["a".to_owned(), key.to_owned()])
    });
    let (random, destination, scratch) =
        (StdRng::seed_from_u64(seed), TestDestination::dir(), tempfile::tempdir().unwrap());
    let mut world = World { random, sides, destination, owner: 0, backups: [None, None], restored: None, scratch };
    world.create(0);
    let actions: [fn(&mut World, usize); 4] =
        [World::create, World::restore_idempotently, World::copy_database_file, World::save_next_to_stalled_downloads];
    let mut steps: Vec<_> = actions.iter().flat_map(|action| [(action, 0), (action, 1)]).collect();
    steps.shuffle(&mut world.random);
    for (number, (action, side)) in steps.into_iter().enumerate() {
        let key = format!("step-{number}");
        put(&world.sides[side].0, &key);
        world.sides[side].1.push(key);
        action(&mut world, side);
    }
}

#[test]
fn every_command_that_succeeds_next_to_a_running_copy_matches_the_ledger() {
    match std::env::var("QUORATE_SEED") {
        Ok(seed) => run_seed(seed.parse().unwrap()),
        Err(_) if quorate_testkit::is_long_run() => (0..SEEDS_LONG).for_each(|_| run_seed(rand::random())),
        Err(_) => run_seed(1),
    }
}
