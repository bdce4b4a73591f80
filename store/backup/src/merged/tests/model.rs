//! Randomized model test of a log that is shipped, merged and pruned. The shipping process can exit between any two
//! steps. Readers list the log, and read it immediately or hours later, either as this version or as one that does not
//! know merged segments. Each must find every change exactly once.

use std::ops::RangeInclusive;

use super::*;
use crate::manifest::main_revision;
use crate::restore_plan::{End, Full, RestorePlan, lead};
use crate::state::{take_small, wanted};

/// A seeded random number generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: i64) -> i64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % bound.unsigned_abs()).cast_signed()
    }

    fn one_in(&mut self, bound: i64) -> bool {
        self.below(bound) == 0
    }

    fn within(&mut self, range: RangeInclusive<i64>) -> i64 {
        range.start() + self.below(range.end() - range.start() + 1)
    }
}

/// The cluster's state when a segment or a backup was written.
#[derive(Debug, Clone)]
struct Moment {
    revision: i64,
    ms: i64,
    leases: BTreeSet<u64>,
    user: u64,
}

/// A reader that has listed the log after a backup.
struct Reader {
    backup: usize,
    log: Vec<RevisionRange>,
    end: End,
    /// The number of segments that were shipped by then.
    shipped: usize,
    knows_merged: bool,
}

/// Event counts over all runs.
#[derive(Debug, Default)]
struct Counts {
    restarts: usize,
    merged: usize,
    deleted: usize,
    restored: usize,
    restored_by_versions_before: usize,
    found_in_merged: usize,
}

struct World {
    seed: u64,
    rng: Rng,
    now: Moment,
    /// When the process received each revision.
    received: BTreeMap<i64, i64>,
    /// Objects, each with the time when it was written.
    destination: BTreeMap<RevisionRange, (Bytes, i64)>,
    shipped: Vec<Moment>,
    backups: Vec<Moment>,
    readers: Vec<Reader>,
    segment: Segment,
    logged: Option<SmallBuckets>,
    span: Span,
    counts: Counts,
}

impl World {
    fn new(seed: u64) -> World {
        let now = Moment { revision: 1, ms: 1_000_000_000, leases: BTreeSet::new(), user: 1 };
        World {
            seed,
            rng: Rng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1),
            received: BTreeMap::new(),
            destination: BTreeMap::new(),
            shipped: Vec::new(),
            backups: vec![now.clone()],
            readers: Vec::new(),
            segment: Segment::after(now.revision),
            logged: None,
            span: Span::default(),
            counts: Counts::default(),
            now,
        }
    }

    fn step(&mut self) {
        // Closer times cannot be distinguished.
        self.now.ms += self.rng.within(100..=8_000);
        match self.rng.below(400) {
            0..130 => {
                self.now.revision += 1;
                self.receive(self.now.revision);
            }
            130..155 => drop(self.now.leases.insert(self.now.ms.unsigned_abs())),
            155..175 => drop(self.now.leases.pop_first()),
            175..178 => self.now.user += 1,
            178..330 => self.ship(),
            330..333 => self.restart(),
            333..336 => self.back_up(),
            336..350 => self.clear(),
            350..352 => self.now.ms += self.rng.within(60_000..=7_200_000),
            352..380 => self.list(),
            _ if self.readers.is_empty() => {}
            _ => {
                let index = self.rng.below(self.readers.len() as i64) as usize;
                let reader = self.readers.swap_remove(index);
                self.restore(&reader);
            }
        }
    }

    fn receive(&mut self, revision: i64) {
        self.received.insert(revision, self.now.ms);
        self.segment.add(vec![event(revision)], at(self.now.ms));
    }

    fn ship(&mut self) {
        let now = small(&self.now.leases, self.now.user);
        if self.segment.is_empty() && self.logged.as_ref() == Some(&now) {
            return;
        }
        let next = Segment::after(self.segment.last());
        let segment = std::mem::replace(&mut self.segment, next);
        let (stretch, content) = segment.end(self.logged.as_ref(), &now, at(self.now.ms));
        self.logged = Some(now);
        self.shipped.push(self.now.clone());
        let written = Written { stretch, content: content.into() };
        self.put(written.clone());
        if self.rng.one_in(60) {
            return self.restart();
        }
        if let Some(merged) = self.span.add(written) {
            if self.rng.one_in(4) {
                return self.restart();
            }
            self.put(merged);
            self.counts.merged += 1;
        }
    }

    fn put(&mut self, Written { stretch, content }: Written) {
        let stretch = RevisionRange::parse(&stretch.name()).unwrap();
        let before = self.destination.insert(stretch, (content, self.now.ms));
        assert!(before.is_none(), "seed {}: {stretch:?} was written over", self.seed);
    }

    /// A new process resumes at the end of the log, and receives the changes since then late.
    fn restart(&mut self) {
        self.counts.restarts += 1;
        self.now.ms += self.rng.within(100..=900_000);
        let last = self.destination.keys().map(|stretch| stretch.last).max().unwrap_or(1);
        (self.segment, self.logged, self.span) = (Segment::after(last), None, Span::default());
        (last + 1..=self.now.revision).for_each(|revision| self.receive(revision));
        for stretch in unmerged(&self.listed(), last) {
            let content = self.destination[&stretch].0.clone();
            if let Some(merged) = self.span.add(Written { stretch, content }) {
                self.put(merged);
                self.counts.merged += 1;
            }
        }
    }

    /// Segments shipped within a minute before a backup count as newer, to allow for clock skew. The model has no skew,
    /// so it ships nothing in that minute.
    fn back_up(&mut self) {
        self.now.ms += 61_000;
        self.backups.push(self.now.clone());
    }

    fn listed(&self) -> Vec<Listed> {
        let listed =
            self.destination.iter().map(|(stretch, (_, ms))| Listed { stretch: *stretch, modified: at(*ms), bytes: 9 });
        listed.collect()
    }

    /// Deletes inputs in order. It may stop before all of them are deleted.
    fn clear(&mut self) {
        for (merged, inputs) in due(&self.listed(), at(self.now.ms)).0 {
            let contents = read(merged, self.destination[&merged].0.clone()).unwrap();
            let (last, others): (Vec<RevisionRange>, Vec<RevisionRange>) =
                inputs.into_iter().partition(|input| is_last_input(&merged, input));
            for input in others.into_iter().chain(last) {
                if self.rng.one_in(50) {
                    return;
                }
                assert!(contents.iter().any(|(stretch, _)| *stretch == input), "seed {}: {input:?}", self.seed);
                self.destination.remove(&input);
                self.counts.deleted += 1;
            }
        }
    }

    fn list(&mut self) {
        let knows_merged = !self.rng.one_in(4);
        let all: Vec<RevisionRange> = self.destination.keys().copied().collect();
        let log = if knows_merged { needed(all) } else { all };
        // One of the last two backups.
        let backup = self.backups.len() - 1 - (self.rng.below(2) as usize).min(self.backups.len() - 1);
        let (begin, last) = (&self.backups[backup], self.shipped.last().map_or(0, |moment| moment.revision));
        let (first, since) = (begin.revision + 1, begin.ms);
        let end = match self.rng.below(3) {
            0 if first <= last => End::Revision(self.rng.within(first..=last)),
            1 => End::Time(at(self.rng.within(since..=self.now.ms))),
            _ => End::Whole,
        };
        self.readers.push(Reader { backup, log, end, shipped: self.shipped.len(), knows_merged });
    }

    /// The current contents that a reader finds under a segment name.
    fn found(&mut self, stretch: &RevisionRange, knows_merged: bool) -> Option<Contents> {
        let content = self.destination.get(stretch).map(|(content, _)| content.clone());
        if !knows_merged {
            return Some(vec![(*stretch, log::read(content?).unwrap())]);
        }
        if let Some(content) = content {
            return read(*stretch, content);
        }
        let merged = self.destination.iter().filter(|(merged, _)| covers(merged, stretch));
        let found = merged
            .flat_map(|(merged, (content, _))| inputs(*merged, content.clone()).unwrap())
            .find(|input| input.stretch == *stretch);
        let Written { content, .. } = found.unwrap_or_else(|| panic!("seed {}: {stretch:?} is lost", self.seed));
        self.counts.found_in_merged += 1;
        read(*stretch, content)
    }

    /// `None` for a version that does not know merged segments, if a segment that it has listed was deleted.
    fn read(&mut self, reader: &Reader) -> Option<(Vec<i64>, SmallBuckets)> {
        let begin = &self.backups[reader.backup];
        let (mut reached, mut small) = (begin.revision, small(&begin.leases, begin.user));
        let full = Full {
            name: String::new(),
            time: at(begin.ms),
            revision: begin.revision,
            compact_revision: -1,
            is_damaged: false,
        };
        let RestorePlan { log, small: logged, .. } = lead(&full, &reader.log, reader.end);
        for stretch in &logged {
            take_small(&mut small, self.found(stretch, reader.knows_merged)?, reader.end);
        }
        let mut revisions = Vec::new();
        for stretch in &log {
            let rows = wanted(self.found(stretch, reader.knows_merged)?, &mut reached, reader.end);
            revisions.extend(rows.iter().map(|row| main_revision(&row.key)));
        }
        Some((revisions, small))
    }

    fn restore(&mut self, reader: &Reader) {
        let Some((revisions, small)) = self.read(reader) else { return };
        let (end, begin) = (reader.end, &self.backups[reader.backup]);
        let shipped = &self.shipped[..reader.shipped];
        let last = shipped.last().map_or(0, |moment| moment.revision);
        let is_wanted = |revision: &i64| end.holds(*revision, at(self.received[revision]));
        let expected: Vec<i64> = (begin.revision + 1..=last).filter(is_wanted).collect();
        let about = format!("seed {}: {end:?} behind {begin:?}, merged: {}", self.seed, reader.knows_merged);
        assert_eq!(revisions, expected, "{about}");

        // The states shipped up to the target, and those after it.
        let since = shipped.iter().filter(|moment| moment.ms > begin.ms);
        let (logged, next): (Vec<&Moment>, Vec<&Moment>) = since.partition(|moment| match end {
            End::Whole => true,
            End::Revision(revision) => moment.revision <= revision,
            End::Time(time) => at(moment.ms) <= time,
        });
        // If no key changes, one revision has several states.
        let same = logged.iter().filter(|moment| moment.revision == logged[logged.len() - 1].revision);
        let possible: Vec<&Moment> = match end {
            End::Revision(_) if !logged.is_empty() => same.copied().collect(),
            _ => vec![logged.last().copied().unwrap_or(begin)],
        };
        assert!(possible.iter().any(|moment| moment.user == user(&small)), "{about}: {possible:?}, {small:?}");
        // Keys may belong to leases that existed both before and after the target. While inputs are being deleted,
        // earlier versions may miss such a lease and give its keys a substitute.
        let around = possible.iter().chain(next.first());
        let left = around.fold(possible[0].leases.clone(), |left, moment| &left & &moment.leases);
        let has_all = reader.knows_merged || end == End::Whole;
        assert!(!has_all || left.is_subset(&leases(&small)), "{about}: {left:?} in {small:?}");
        let known = logged.last().copied().unwrap_or(begin);
        if end == End::Whole {
            // A lease that was granted and revoked between two segments is known only from the backup.
            let more: BTreeSet<u64> = &leases(&small) - &known.leases;
            assert!(more.is_subset(&begin.leases), "{about}: {more:?}");
        }
        self.counts.restored += 1;
        self.counts.restored_by_versions_before += usize::from(!reader.knows_merged);
    }
}

fn number(text: &Bytes) -> u64 {
    std::str::from_utf8(text).unwrap().parse().unwrap()
}

fn user(small: &SmallBuckets) -> u64 {
    let users = small.rows("authUsers");
    assert_eq!(users.len(), 1, "{small:?}");
    number(&users[0].key)
}

fn leases(small: &SmallBuckets) -> BTreeSet<u64> {
    small.rows(LEASES).iter().map(|row| number(&row.key)).collect()
}

#[test]
fn every_change_is_restored_exactly_once_at_any_stage_of_merging() {
    let mut counts = Counts::default();
    for seed in 1..=8 {
        let mut world = World { counts, ..World::new(seed) };
        (0..1_200).for_each(|_| world.step());
        counts = world.counts;
    }
    let Counts { restarts, merged, deleted, restored, restored_by_versions_before: before, found_in_merged } = counts;
    let seen = [restarts, merged, deleted, restored, before, found_in_merged];
    assert!(
        seen.iter().all(|count| *count > 0),
        "restarts, merged, deleted, restored, by versions before, late: {seen:?}"
    );
}
