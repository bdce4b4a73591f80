//! One budget of memory for what others make this member hold: requests in flight, answers being built and sent, events that wait for
//! slow watchers, frames that wait for peers.
//!
//! What is under way is only counted, never cut off half-way; when the budget is full, new requests are refused (`rpc/router`) and
//! streams take no more events (`watch_hub`): they read them from the log later. So it is passed by what was admitted before, at most. A list is
//! refused while it is read, when it does not fit (`Room`). Requests always have a quarter of it, however much is held for watchers: to refuse them
//! would free none of that.
//! What has a bound of its own and does not grow with clients is not counted: RocksDB and the recent values beside it, the log's tail, the ring of
//! recent events. The index for counts and the versions for watchers have bounds, too, but they are counted, because they grow with the keys.

mod accounts;

use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

pub(crate) use accounts::Account;
use accounts::Accounts;

/// The default is this part of the memory that the process may use: the rest is RocksDB's, the page cache's and everybody else's.
const DEFAULT_PART: usize = 4;
/// The default on the smallest machine.
const DEFAULT_BYTES_MIN: usize = 64 << 20;

/// What a turn reads for its answers may take this part, also when the budget is full: their calls were admitted before.
const ANSWERS_PART: usize = 4;

/// What is held for watchers leaves this part to others.
const KEPT_FROM_WATCHERS_PART: usize = 4;

/// Who holds memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Requests,
    Answers,
    /// Room that was found for what a write will read for its answer, until that is read.
    Promised,
    Watches,
    Peers,
    /// The index by which keys are counted.
    Counts,
    /// The newest versions of keys, for watchers that want previous values.
    Versions,
    /// Stretches of the log, for watchers that are behind.
    History,
}

impl Part {
    pub const ALL: [Part; 8] = [
        Part::Requests,
        Part::Answers,
        Part::Promised,
        Part::Watches,
        Part::Peers,
        Part::Counts,
        Part::Versions,
        Part::History,
    ];

    fn is_for_watchers(self) -> bool {
        matches!(self, Part::Watches | Part::Versions | Part::History)
    }

    /// Its label in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Part::Requests => "requests",
            Part::Answers => "answers",
            Part::Promised => "promised",
            Part::Watches => "watches",
            Part::Peers => "peers",
            Part::Counts => "counts",
            Part::Versions => "versions",
            Part::History => "history",
        }
    }
}

/// See the module.
#[derive(Debug)]
pub struct Budget {
    bytes_max: usize,
    accounts: Accounts,
    refused: AtomicU64,
}

impl Budget {
    /// `bytes_max` 0 = the default of this machine.
    pub fn new(bytes_max: usize) -> Arc<Budget> {
        let bytes_max = if bytes_max == 0 { default_part_bytes() } else { bytes_max };
        Arc::new(Budget { bytes_max, accounts: Accounts::new(bytes_max), refused: AtomicU64::new(0) })
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Bytes that a part holds now.
    pub fn charged(&self, part: Part) -> usize {
        self.accounts.charged(part)
    }

    /// Bytes that may be charged before it is full.
    pub fn left(&self) -> usize {
        let watchers = self.charged_for(true).min(self.bytes_max - self.bytes_max / KEPT_FROM_WATCHERS_PART);
        (self.bytes_max - watchers).saturating_sub(self.charged_for(false))
    }

    fn charged_for(&self, watchers: bool) -> usize {
        Part::ALL.into_iter().filter(|part| part.is_for_watchers() == watchers).map(|part| self.charged(part)).sum()
    }

    /// As `is_full`, but for watchers everything counts that is held for them.
    fn is_full_for(&self, part: Part) -> bool {
        self.is_full() || part.is_for_watchers() && self.charged_for(true) + self.charged_for(false) >= self.bytes_max
    }

    /// Bytes that a turn may read for its answers: what was promised to them is theirs, whatever others hold.
    pub fn left_for_answers(&self) -> usize {
        let promised = self.charged(Part::Promised) / HELD_TIMES;
        self.left().max(self.bytes_max / ANSWERS_PART).saturating_add(promised)
    }

    pub fn is_full(&self) -> bool {
        self.reaches(self.bytes_max)
    }

    /// Whether half is used. Watch streams hold little from then on, so that clients who read nothing leave the rest to requests.
    pub fn is_short(&self) -> bool {
        self.reaches(self.bytes_max.div_ceil(2))
    }

    /// Whether so much is charged. Far below that, it reads nothing that other threads write often.
    fn reaches(&self, bytes: usize) -> bool {
        self.accounts.charged_at_most() >= bytes && self.bytes_max - self.left() >= bytes
    }

    /// Whether something new may begin; what is refused is counted.
    pub fn admits(&self) -> bool {
        let admits = !self.is_full();
        if !admits {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }
        admits
    }

    /// What was refused since the start.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Counts these bytes until the charge is dropped.
    pub fn charge(self: &Arc<Self>, part: Part, bytes: usize) -> Charge {
        Charge::to(self.account(), part, bytes)
    }

    /// The account of the calling thread. Unlike the budget, it can be held without a write that all threads share.
    pub(crate) fn account(&self) -> &Arc<Account> {
        self.accounts.here()
    }
}

/// Bytes that are counted as long as this lives.
#[derive(Debug)]
pub struct Charge {
    account: Arc<Account>,
    part: Part,
    bytes: AtomicUsize,
}

impl Charge {
    pub(crate) fn to(account: &Arc<Account>, part: Part, bytes: usize) -> Charge {
        account.change(part, 0, bytes);
        Charge { account: Arc::clone(account), part, bytes: AtomicUsize::new(bytes) }
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.account.change(self.part, 0, bytes);
    }

    /// Takes back bytes that were added.
    pub fn take(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.account.change(self.part, bytes, 0);
    }

    /// From now on so many.
    pub fn set(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        self.account.change(self.part, before, bytes);
    }

    /// Counts what was promised to an answer as held by the answer from now on.
    pub fn kept(self) -> Charge {
        Charge::to(&self.account, Part::Answers, self.bytes.load(Ordering::Relaxed))
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.change(self.part, *self.bytes.get_mut(), 0);
    }
}

/// What one reader may hold, counted before it does.
///
/// A reader that was admitted may always hold `ROOM_BYTES_MIN`, so that what is small is answered whatever others hold. With more than that it ends when
/// the budget is full: unlike what is under way otherwise, an answer grows by as much as its request asks for.
#[derive(Debug)]
pub struct Room {
    budget: Arc<Budget>,
    held: AtomicUsize,
    /// Begins with the second step.
    charge: OnceLock<Charge>,
    part: Part,
}

/// More than a single key takes, by default.
const ROOM_BYTES_MIN: usize = 4 << 20;
/// A reader is charged in steps, as all share the counters.
const ROOM_STEP_BYTES: usize = 64 << 10;
/// Requests, watches and peers always hold some memory. So a reader that has used all of the budget except this fraction would not fit without
/// other readers, either.
const OTHERS_PART: usize = 16;
/// What is read is held once more when it is encoded.
pub const HELD_TIMES: usize = 2;

impl Room {
    pub fn new(budget: &Arc<Budget>) -> Room {
        Room { budget: budget.clone(), held: AtomicUsize::new(0), charge: OnceLock::new(), part: Part::Answers }
    }

    /// The same without the part of the budget that is kept for requests.
    pub fn for_watchers(self) -> Room {
        Room { part: Part::Watches, ..self }
    }

    /// What one reader may hold when nobody else holds anything.
    pub fn bytes_max(budget: &Budget) -> usize {
        budget.bytes_max.max(ROOM_BYTES_MIN) / HELD_TIMES
    }

    /// Counts what is about to be held; false when there is no room for it.
    pub fn admits(&self, bytes: usize) -> bool {
        let bytes = bytes.saturating_mul(HELD_TIMES);
        let before = self.held.fetch_add(bytes, Ordering::Relaxed);
        let held = before.saturating_add(bytes);
        if held / ROOM_STEP_BYTES == before / ROOM_STEP_BYTES {
            return true;
        }
        self.charge.get_or_init(|| self.budget.charge(self.part, 0)).set(held);
        held <= ROOM_BYTES_MIN || !self.budget.is_full_for(self.part)
    }

    /// After a refusal: how many bytes of the budget must be left before the read is repeated, so that it gets further. `None` if the budget is
    /// too small even for this reader alone.
    pub fn needed(&self) -> Option<usize> {
        let held = self.held.load(Ordering::Relaxed);
        (held < self.budget.bytes_max - self.budget.bytes_max / OTHERS_PART).then_some(held)
    }

    /// Returns the charge of what was read, which counts until it is dropped. `None` if the reader held little.
    pub fn into_charge(self) -> Option<Charge> {
        self.charge.into_inner()
    }

    /// Keeps what was counted for a write that will read as much, until the charge is dropped.
    pub fn promise(&self) -> Charge {
        self.budget.charge(Part::Promised, self.held.load(Ordering::Relaxed))
    }
}

/// The same part as the default of the budget, for what has a bound of its own.
pub fn default_part_bytes() -> usize {
    default_bytes(Path::new("/"))
}

/// A quarter of what the machine has or the control group allows, whatever is less.
fn default_bytes(root: &Path) -> usize {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).ok();
    let limit = |path: &str| read(path)?.trim().parse::<usize>().ok();
    let installed = read("proc/meminfo").and_then(|text| {
        let line = text.lines().find(|line| line.starts_with("MemTotal:"))?.to_owned();
        line.split_whitespace().nth(1)?.parse::<usize>().ok().map(|kib| kib.saturating_mul(1024))
    });
    let allowed =
        ["sys/fs/cgroup/memory.max", "sys/fs/cgroup/memory/memory.limit_in_bytes"].into_iter().find_map(limit);
    let usable = [installed, allowed].into_iter().flatten().min().unwrap_or(0);
    (usable / DEFAULT_PART).max(DEFAULT_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_budget_admits_nothing_new_until_a_charge_ends() {
        let budget = Budget::new(100);
        let request = budget.charge(Part::Requests, 60);
        assert!(budget.admits());
        // What is under way is counted beyond the bound, not cut off.
        let answer = budget.charge(Part::Answers, 30);
        answer.add(20);
        assert_eq!((budget.charged(Part::Requests), budget.charged(Part::Answers)), (60, 50));
        assert!(!budget.admits() && !budget.admits());
        assert_eq!(budget.refused(), 2);
        answer.set(39);
        assert!(budget.admits(), "99 of 100");
        drop(request);
        drop(answer);
        assert_eq!(Part::ALL.map(|part| budget.charged(part)), [0; Part::ALL.len()]);
    }

    #[test]
    fn small_charges_of_many_threads_fill_the_budget_to_the_byte() {
        const BYTES_MAX: usize = 64 << 20;
        let budget = Budget::new(BYTES_MAX);
        let on_a_thread = |part| std::thread::scope(|scope| scope.spawn(|| budget.charge(part, 1_000)).join().unwrap());
        let small: Vec<Charge> = Part::ALL.into_iter().cycle().take(100).map(on_a_thread).collect();
        assert_eq!(budget.left(), BYTES_MAX - 100_000);
        let large = budget.charge(Part::Answers, BYTES_MAX / 2 - 100_001);
        assert!(!budget.is_short());
        large.add(1);
        assert!(budget.is_short());
        large.set(BYTES_MAX - 100_001);
        assert!(!budget.is_full());
        large.add(1);
        assert!(budget.is_full());
        drop((small, large));
        assert_eq!(Part::ALL.map(|part| budget.charged(part)), [0; Part::ALL.len()]);
    }

    #[test]
    fn watchers_leave_a_quarter_to_requests_and_get_nothing_of_it() {
        let mib = 1 << 20;
        let budget = Budget::new(64 * mib);
        let _watchers = [Part::Watches, Part::Versions].map(|part| budget.charge(part, 50 * mib));
        assert!(budget.is_short() && budget.admits());
        let read = |room: Room| (0..100).take_while(|_| room.admits(mib)).count();
        assert_eq!([read(Room::new(&budget)), read(Room::new(&budget).for_watchers())], [7, 2]);
        let _requests = budget.charge(Part::Requests, 16 * mib);
        assert!(!budget.admits());
    }

    #[test]
    fn what_was_found_to_fit_before_a_write_fits_when_it_is_carried_out() {
        let mib = 1 << 20;
        let budget = Budget::new(64 * mib);
        let room = Room::new(&budget);
        assert!((0..30).all(|_| room.admits(mib)));
        let promised = room.promise();
        drop(room);
        let others = budget.charge(Part::Requests, 10 * mib);
        assert!(budget.is_full());
        assert!(budget.left_for_answers() >= (30 + 16) * mib, "others' answers take nothing of it");
        let held = promised.kept();
        let charged = [Part::Promised, Part::Answers].map(|part| budget.charged(part));
        assert_eq!(charged, [0, 60 * mib], "it is read");
        drop((held, others));
        assert_eq!(budget.left_for_answers(), 64 * mib);
    }

    #[test]
    fn a_reader_may_hold_a_little_always_and_more_only_while_the_budget_is_not_full() {
        let mib = 1 << 20;
        let budget = Budget::new(64 * mib);
        let (large, small) = (Room::new(&budget), Room::new(&budget));
        assert!(small.admits(1_000));
        assert_eq!(budget.charged(Part::Answers), 0, "what is small costs no one anything");
        let read = (0..1_000).take_while(|_| large.admits(mib)).count();
        assert_eq!(read, 31, "a list of half the budget, which is held twice");
        assert!(budget.is_full() && !large.admits(mib));
        assert_eq!(large.needed(), None, "it had the budget for itself");
        assert!(small.admits(mib) && !small.admits(2 * mib), "others still read a little");
        drop((large, small));
        assert_eq!(budget.charged(Part::Answers), 0);
        let (_others, late) = (budget.charge(Part::Answers, 40 * mib), Room::new(&budget));
        assert_eq!((0..1_000).take_while(|_| late.admits(mib)).count(), 11);
        assert_eq!(late.needed(), Some(24 * mib), "it may fit when others are done");
    }

    #[test]
    fn the_default_is_a_quarter_of_the_least_that_limits_the_process() {
        let gib = 1usize << 30;
        for (files, expected) in [
            (vec![], DEFAULT_BYTES_MIN),
            (vec![("proc/meminfo", "MemFree: 1 kB\nMemTotal:        8388608 kB\n")], 2 * gib),
            (vec![("proc/meminfo", "MemTotal: 8388608 kB\n"), ("sys/fs/cgroup/memory.max", "max\n")], 2 * gib),
            (vec![("proc/meminfo", "MemTotal: 8388608 kB\n"), ("sys/fs/cgroup/memory.max", "4294967296\n")], gib),
            (vec![("sys/fs/cgroup/memory/memory.limit_in_bytes", "1000000\n")], DEFAULT_BYTES_MIN),
        ] {
            let root = tempfile::tempdir().unwrap();
            for (path, text) in &files {
                let path = root.path().join(path);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }
            assert_eq!(default_bytes(root.path()), expected, "{files:?}");
        }
    }
}
