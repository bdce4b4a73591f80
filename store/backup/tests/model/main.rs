//! A randomized model test of backups. Each seed draws a history of writes, backups, faults and recoveries on the real state machine and a
//! real directory. Every restore must equal the model's state at its target or fail, and must not fail while nothing was lost.
//!
//! `QUORATE_SEED=N` runs one seed, and `QUORATE_TEST_LONG=1` runs many, starting at a random one.

#![allow(clippy::unwrap_used)]

mod claims;
mod cluster;
mod requests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use futures::{TryStreamExt, stream};
use jiff::Timestamp;
use quorate_api::admin::{Position, StateBlock};
use quorate_backup::changes::catalog::Catalog;
use quorate_backup::changes::merge::merge;
use quorate_backup::changes::plan::Request;
use quorate_backup::changes::replay::Replay;
use quorate_backup::changes::ship::{Lookup, Resume};
use quorate_backup::changes::timeline::TimelineId;
use quorate_backup::create::create;
use quorate_backup::history::{archive_of, enter};
use quorate_backup::prune::prune;
use quorate_backup::{Access, Archive, Destination, Error, Retention, Target};
use quorate_core::changes::{ReadError, Reader};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;

use cluster::{Cluster, Database, Moment};

const SEEDS: u64 = 18;
/// `make test-long` has two such runs.
const SEEDS_LONG: u64 = 500;
const STEPS: usize = 150;
const HOUR_MS: i64 = 3_600_000;

/// What was stored of a timeline.
#[derive(Default)]
struct History {
    moments: Vec<Moment>,
    fork: Option<(u64, i64)>,

    inherited: Option<Vec<Moment>>,
}

/// A restore, and what the model expects of it.
struct Expected {
    request: Request,
    timeline: u64,
    correct: Vec<Moment>,
    /// Whether it must succeed while no object was lost.
    is_promised: bool,
}

/// How many restores were exact, and how many failed.
#[derive(Debug, Default)]
struct Counts {
    exact: usize,
    failed: usize,
    rollbacks_detected: usize,
    copies_rejected: usize,
    windows_restored: usize,
}

struct World {
    random: ChaCha8Rng,
    directory: TempDir,
    destination: Arc<Destination>,
    clock_ms: i64,
    cluster: Cluster,
    copy: Cluster,
    /// A forced copy that runs next to the cluster, with the same backup commands.
    test_copy: Option<Cluster>,
    followers: Vec<(Archive, Resume)>,
    histories: BTreeMap<u64, History>,
    /// The timeline of the last backup. From this revision on, everything that was stored of it must be restorable.
    current: Option<(u64, i64)>,
    /// The names and states of the backups since the last `prune`.
    names: Vec<(String, Moment)>,
    /// The directories from which objects are lost. A head is never lost together with what it names, which cannot be detected.
    losses: &'static [&'static str],
    has_lost_objects: bool,
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

impl World {
    fn new(seed: u64) -> World {
        // Every object is synced, so a directory in memory is much faster.
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let access = Access {
            environment: BTreeMap::new(),
            instance_credentials: false,
            patience: Duration::ZERO,
            tell: |_| {},
        };
        let destination =
            Arc::new(Destination::open(&format!("file://{}", directory.path().display()), &access).unwrap());
        let clock_ms = 1_700_000_000_000;
        let (cluster, random) = (Cluster::new(0, clock_ms), ChaCha8Rng::seed_from_u64(seed));
        let (copy, followers, histories) = (cluster.clone(), Vec::new(), BTreeMap::new());
        let losses: &[&str] = match seed % 6 {
            0 => &["/changes/", "/full/", "/parts/"],
            2 => &["/timelines/"],
            3 => &["/changes/"],
            _ => &[],
        };
        World {
            random,
            directory,
            destination,
            clock_ms,
            cluster,
            copy,
            followers,
            test_copy: None,
            histories,
            current: None,
            names: Vec::new(),
            losses,
            has_lost_objects: false,
        }
    }

    async fn step(&mut self, counts: &mut Counts) {
        self.clock_ms += if self.random.random_bool(0.5) { 1 } else { self.random.random_range(1_000..3_000) };
        match self.random.random_range(0..100) {
            0..38 => {
                let (count, revision) = (self.random.random_range(1..5), self.cluster.last().state.revision);
                let requests = (0..count).map(|_| requests::request(&mut self.random, revision)).collect();
                self.cluster.commit(self.clock_ms, self.random.random(), requests);
                if self.random.random_bool(0.7) {
                    self.ship().await;
                }
            }
            38..42 => self.cluster.sweep(),
            42..46 => {
                if self.resume(counts).await.is_some() {
                    self.create().await;
                    // Another state with the same time and revision.
                    if self.random.random_bool(0.2) {
                        let request = requests::request(&mut self.random, self.cluster.last().state.revision);
                        self.cluster.commit(self.clock_ms, self.random.random(), vec![request]);
                        self.create().await;
                        self.check_name(counts).await;
                    }
                }
            }
            46..52 => self.start_follower(counts).await,
            52..54 => drop(self.followers.pop()),
            54..56 => self.merge_and_prune().await,
            56..58 => self.clock_ms += if self.random.random_bool(0.5) { HOUR_MS } else { -HOUR_MS },
            58..62 => self.copy = self.cluster.clone(),
            // The data directories are rolled back, or a lagging member is forced into a new cluster.
            62..65 if self.copy.disk == self.cluster.disk => {
                self.cluster = self.copy.clone();
                self.cluster.term += 1;
                if self.random.random_bool(0.5) {
                    self.cluster.force_new_cluster(self.clock_ms);
                }
            }
            65..67 | 73..75 if !self.losses.is_empty() => {
                self.lose_object();
                self.check(self.newest(), counts).await;
            }
            75..77 => self.check_name(counts).await,
            77..80 => self.run_test_copy(counts).await,
            80..82 => self.check_listing(counts).await,
            67..69 => {
                if let Some((timeline, blocks, revision)) = self.check_restore(counts).await {
                    let (bump, disk) = (self.random.random_range(0..2) * 1_000, self.random.random());
                    self.cluster =
                        Cluster::on(Database::restore(blocks, bump), Some((timeline, revision)), disk, self.clock_ms);
                }
            }
            69..72 => self.check_verify().await,
            // All members are replaced, so the timeline continues in another archive.
            72 if self.random.random_bool(0.3) => {
                self.cluster.disk = self.random.random();
                self.followers.clear();
            }
            _ => drop(self.check_restore(counts).await),
        }
    }

    fn lookup(&self, position: Position) -> Result<Reader, ReadError> {
        Reader::open(&self.cluster.database.rows, &position)
    }

    /// The check with which `create` and `follow` start. It must fail exactly if the cluster lacks something that was stored.
    async fn resume(&mut self, counts: &mut Counts) -> Option<Resume> {
        let lookup = async |position| match self.lookup(position) {
            Ok(reader) => Ok::<Lookup, Error>(Lookup::Found(reader.position())),
            Err(ReadError::Compacted(_)) => Ok(Lookup::Compacted),
            Err(ReadError::Diverged(_)) => Ok(Lookup::Diverged),
            Err(error) => panic!("{error}"),
        };
        let resumed = Resume::of(&self.destination, None, &self.cluster.begin(self.clock_ms), lookup).await;
        let stored = self.histories.get(&self.cluster.timeline());
        let is_rolled_back = stored.is_some_and(|stored| !self.cluster.moments.starts_with(&stored.moments));
        match resumed {
            Ok(resume) if !is_rolled_back => return resume,
            Err(Error::RolledBack { .. }) if is_rolled_back => counts.rollbacks_detected += 1,
            other => panic!("rolled back: {is_rolled_back}, but {other:?}"),
        }
        self.cluster.force_new_cluster(self.clock_ms);
        None
    }

    fn note_stored(&mut self) -> &mut History {
        let history = self.histories.entry(self.cluster.timeline()).or_default();
        (history.moments, history.fork) = (self.cluster.moments.clone(), self.cluster.fork);
        history.inherited = self.cluster.inherited.clone();
        history
    }

    async fn create(&mut self) {
        self.take_over().await;
        // The clock of the member that is backed up may be ahead of the leader's.
        let member_clock_ms = self.clock_ms + HOUR_MS * self.random.random_range(0..2);
        let blocks = stream::iter(self.cluster.blocks(member_clock_ms).into_iter().map(Ok));
        let created = create(&self.destination, None, Timestamp::now(), blocks, |_| {}).await.unwrap();
        self.check_created(&created.name).await;
        self.names.push((created.name, self.cluster.last().clone()));
        self.note_stored();
        let oldest = self.cluster.moments[0].state.revision.max(self.cluster.database.machine.compact_revision());
        self.current = Some((self.cluster.timeline(), oldest));
    }

    async fn start_follower(&mut self, counts: &mut Counts) {
        let Some(resume) = self.resume(counts).await else { return };
        let begin = self.cluster.begin(self.clock_ms);
        let archive = archive_of(&self.destination, None, &begin, Timestamp::now()).await.unwrap();
        enter(&archive, &begin).await.unwrap();
        if !resume.is_restorable {
            resume.head.store(&archive).await;
            // `follow` is killed before its backup is complete.
            if self.current.is_some_and(|(current, _)| current == self.cluster.timeline()) && self.random.random() {
                self.check(self.newest(), counts).await;
                return;
            }
            self.create().await;
        }
        self.followers.truncate(1);
        self.followers.push((archive, resume));
    }

    /// One of the followers catches up, in small reads. It exits if it cannot continue.
    async fn ship(&mut self) {
        let Some((archive, mut resume)) = self.followers.pop() else { return };
        let stored = self.histories.get(&self.cluster.timeline());
        // `follow` stops within minutes if another process has stored a fork.
        let is_forked = stored.is_none_or(|stored| !self.cluster.moments.starts_with(&stored.moments));
        let Some(mut reader) = self.lookup(resume.builder.committed()).ok().filter(|_| !is_forked) else { return };
        loop {
            let changes = reader.read(&self.cluster.database.rows, self.random.random_range(1..300)).unwrap();
            changes.iter().for_each(|change| resume.builder.push(change).unwrap());
            if (changes.is_empty() || self.random.random_bool(0.2))
                && let Some(segment) = resume.builder.finish()
            {
                segment.store(&archive).await.unwrap();
                resume.head.tip = segment.name.last;
            }
            if changes.is_empty() {
                break;
            }
        }
        resume.head.store(&archive).await;
        self.note_stored();
        self.followers.insert(0, (archive, resume));
    }

    async fn merge_and_prune(&mut self) {
        let Some((timeline, _)) = self.current else { return };
        let catalog = Catalog::load(&self.destination, None).await.unwrap();
        let stored = catalog.timelines.iter().find(|stored| stored.timeline.id.0 == timeline).unwrap();
        let archive = catalog.archive(stored);
        merge(archive, TimelineId(timeline), 0).await.unwrap();
        for path in files(self.directory.path()) {
            std::fs::File::open(path).unwrap().set_modified(SystemTime::now() - Duration::from_secs(7_200)).unwrap();
        }
        let retention = Retention { count: Some(self.random.random_range(1..4)), age: None };
        let restorable = self.restorable_timelines().await;
        let pruned = prune(archive, retention, &AtomicBool::new(false)).await;
        assert!(pruned.is_ok() || self.has_lost_objects, "{pruned:?}");
        assert_eq!(self.restorable_timelines().await, restorable, "the last backup of a timeline is deleted");
        self.names.clear();
        // A former timeline without backups is forgotten, and its followers are long gone.
        let catalog = Catalog::load(&self.destination, None).await.unwrap();
        self.histories.retain(|id, history| {
            let Some(stored) = catalog.timelines.iter().find(|stored| stored.timeline.id.0 == *id) else {
                return false;
            };
            // An earlier part of it may remain in another archive.
            if *id != timeline {
                let entries = usize::try_from(stored.tip.sequence - stored.timeline.start.sequence).unwrap() + 1;
                let kept =
                    history.moments.chunk_by(|one, next| one.index == next.index).take(entries).flatten().count();
                history.moments.truncate(kept);
            }
            true
        });
        self.followers.retain(|(_, resume)| resume.head.timeline.id.0 == timeline);
    }

    fn lose_object(&mut self) {
        let mut paths = files(self.directory.path());
        paths.retain(|path| self.losses.iter().any(|kind| path.to_string_lossy().contains(kind)));
        // The loss of the newest segment leaves no gap between other objects, so it is drawn most often.
        let current = format!("/changes/{}/", TimelineId(self.cluster.timeline()));
        let newest = paths.iter().rfind(|path| path.to_string_lossy().contains(&current));
        let any = paths.get(self.random.random_range(0..paths.len().max(1)));
        let Some(path) = newest.filter(|_| self.random.random()).or(any) else { return };
        let content = std::fs::read(path).unwrap();
        match self.random.random_range(0..3) {
            0 => std::fs::remove_file(path).unwrap(),
            1 => std::fs::write(path, &content[..content.len() / 2]).unwrap(),
            _ => std::fs::write(path, "corrupt").unwrap(),
        }
        self.has_lost_objects = true;
    }

    async fn restore(&self, request: &Request) -> Result<Vec<StateBlock>, Error> {
        let catalog = Catalog::load(&self.destination, None).await?;
        let plan = catalog.plan(request)?.ok_or(Error::Unfinished)?;
        Replay::resolve(catalog.archive(plan.stored), plan, request).await?.blocks().try_collect().await
    }

    fn newest(&self) -> Option<Expected> {
        let (timeline, _) = self.current?;
        let request = Request { target: Target::Newest, timeline: None, allow_incomplete: false };
        let correct = vec![self.histories[&timeline].moments.last()?.clone()];
        Some(Expected { request, timeline, correct, is_promised: true })
    }

    fn draw_target(&mut self) -> Option<Expected> {
        let (current, oldest) = self.current?;
        let any = *self.histories.keys().nth(self.random.random_range(0..self.histories.len()))?;
        let mut timeline = if self.random.random_bool(0.7) { current } else { any };
        let history = &self.histories[&timeline];
        let moment = &history.moments[self.random.random_range(0..history.moments.len())];
        let (mut named, mut is_promised) = (timeline != current, timeline == current);
        let (target, correct) = match self.random.random_range(0..5) {
            0 => (Target::Newest, history.moments.last().into_iter().cloned().collect()),
            1 => {
                let time_ms = moment.time_ms + self.random.random_range(-1..2);
                let committed = history.moments.iter().rfind(|moment| moment.time_ms <= time_ms);

                named = true;
                is_promised &= committed.is_some_and(|moment| moment.state.revision > oldest)
                    && time_ms <= history.moments.last()?.time_ms;
                let correct = committed.into_iter().cloned().collect();
                (Target::Time(Timestamp::from_millisecond(time_ms).unwrap()), correct)
            }
            _ => {
                let revision = (moment.state.revision - self.random.random_range(0..4)).max(1);
                is_promised &= revision >= oldest;
                let mut inherited = None;
                while !named && revision < self.histories.get(&timeline)?.moments[0].state.revision {
                    inherited = self.histories[&timeline].inherited.as_ref();
                    timeline = self.histories[&timeline].fork.filter(|(_, fork)| revision <= *fork)?.0;
                }
                let last = inherited
                    .unwrap_or(&self.histories[&timeline].moments)
                    .iter()
                    .rfind(|moment| moment.state.revision == revision);
                (Target::Revision(revision), last.into_iter().cloned().collect())
            }
        };
        let request = Request { target, timeline: named.then_some(TimelineId(timeline)), allow_incomplete: false };
        Some(Expected { request, timeline, correct, is_promised })
    }

    async fn check_restore(&mut self, counts: &mut Counts) -> Option<(u64, Vec<StateBlock>, i64)> {
        let expected = self.draw_target();
        self.check(expected, counts).await
    }

    /// Restores one of the last backups by its name.
    async fn check_name(&mut self, counts: &mut Counts) {
        let expected = self.names.iter().nth_back(self.random.random_range(0..3)).map(|(name, moment)| {
            let request = Request { target: Target::Name(name.clone()), timeline: None, allow_incomplete: false };
            Expected { request, timeline: 0, correct: vec![moment.clone()], is_promised: true }
        });
        self.check(expected, counts).await;
    }

    /// Returns the timeline, the blocks and the revision of a successful restore.
    async fn check(&self, expected: Option<Expected>, counts: &mut Counts) -> Option<(u64, Vec<StateBlock>, i64)> {
        let Expected { request, timeline, correct, is_promised } = expected?;
        match self.restore(&request).await {
            Ok(blocks) => {
                let state = Database::restore(blocks.clone(), 0).state();
                assert!(
                    correct.iter().any(|moment| moment.state == state),
                    "wrong state for {request:?}: {state:#?}\nexpected {correct:#?}"
                );
                counts.exact += 1;
                Some((timeline, blocks, state.revision))
            }
            Err(error) => {
                assert!(!is_promised || self.has_lost_objects, "{request:?} fails although nothing was lost: {error}");
                counts.failed += 1;
                None
            }
        }
    }

    /// `verify` finds no fault while nothing was lost, and otherwise only if the newest state is still restored.
    async fn check_verify(&mut self) {
        let Some((current, _)) = self.current else { return };
        let request = Request { target: Target::Newest, timeline: None, allow_incomplete: true };
        let verified = async {
            let catalog = Catalog::load(&self.destination, None).await.ok()?;
            let plan = catalog.plan(&Request { allow_incomplete: false, ..request.clone() }).ok()??;
            let replay = Replay::whole_log(catalog.archive(plan.stored), plan).await.ok()?;
            replay.blocks().try_collect().await.ok().filter(|_| replay.faults.is_empty())
        };
        match verified.await {
            Some(blocks) => {
                assert_eq!(Database::restore(blocks, 0).state(), self.histories[&current].moments.last().unwrap().state)
            }
            None => assert!(self.has_lost_objects, "verify fails although nothing was lost"),
        }
    }
}

#[tokio::test]
async fn every_restore_equals_the_model_or_fails_and_none_fails_without_a_loss() {
    let is_long = std::env::var_os("QUORATE_TEST_LONG").is_some();
    let (first, count) = if is_long { (u64::from(rand::random::<u32>()), SEEDS_LONG) } else { (1, SEEDS) };
    let one = std::env::var("QUORATE_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let (seeds, mut counts) = (one.map_or(first..=first + count - 1, |seed| seed..=seed), Counts::default());
    for seed in seeds.clone() {
        eprintln!("QUORATE_SEED={seed}");
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step(&mut counts).await;
        }
    }
    println!("{} seeds: {counts:?}", seeds.count());
    assert!(one.is_some() || (counts.exact > counts.failed && counts.failed > 0 && counts.rollbacks_detected > 0));
    assert!(one.is_some() || (counts.copies_rejected > 0 && counts.windows_restored > 0));
}
