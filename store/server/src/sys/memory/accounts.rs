//! The counters of the memory budget. Each thread charges a separate account (`places`), which flushes its changes to
//! the totals only when they add up to a step. Most charges therefore write nothing that other threads read, and the
//! error of the totals stays bounded.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

use super::Part;
use crate::sys::per_thread::{CachePadded, PerThread, THREAD_SLOTS};

/// The unflushed changes of all accounts total at most this fraction of the budget.
const UNFLUSHED_PART: usize = 16;
/// Number of counters in all accounts.
const COUNTERS: usize = THREAD_SLOTS * Part::ALL.len();

/// Bytes by part.
type Counters = CachePadded<[AtomicIsize; Part::ALL.len()]>;

#[derive(Debug)]
pub(super) struct Accounts {
    totals: Arc<Counters>,
    accounts: PerThread<Arc<Account>>,
    step_bytes: usize,
}

/// The charges of one thread.
#[derive(Debug)]
pub(crate) struct Account {
    /// Changes that have not been flushed to the totals.
    unflushed: Counters,
    totals: Arc<Counters>,
    step_bytes: usize,
}

impl Accounts {
    /// Creates the accounts for a budget of this size.
    pub fn new(bytes_max: usize) -> Accounts {
        let (totals, step_bytes) = (Arc::<Counters>::default(), bytes_max / UNFLUSHED_PART / COUNTERS);
        let account = || Arc::new(Account { unflushed: Counters::default(), totals: Arc::clone(&totals), step_bytes });
        Accounts { accounts: PerThread::new(account), totals, step_bytes }
    }

    pub fn here(&self) -> &Arc<Account> {
        self.accounts.here()
    }

    /// Exact, except for a step that is being flushed concurrently. The totals are read first, so that no step counts
    /// twice.
    pub fn charged(&self, part: Part) -> usize {
        let all = [&*self.totals].into_iter().chain(self.accounts.all().map(|account| &account.unflushed));
        sum(all.map(|counters| &counters.0[part as usize]))
    }

    /// An upper bound on the charges of all parts, computed from the totals alone.
    pub fn charged_at_most(&self) -> usize {
        sum(self.totals.0.iter()).saturating_add(COUNTERS * self.step_bytes)
    }
}

fn sum<'a>(counters: impl Iterator<Item = &'a AtomicIsize>) -> usize {
    let sum = counters.map(|counter| counter.load(Ordering::Relaxed)).fold(0, isize::wrapping_add);
    usize::try_from(sum).unwrap_or(0)
}

impl Account {
    pub(super) fn change(&self, part: Part, before: usize, now: usize) {
        if before == now {
            return;
        }
        let (unflushed, change) = (&self.unflushed.0[part as usize], now.wrapping_sub(before).cast_signed());
        if unflushed.fetch_add(change, Ordering::Relaxed).wrapping_add(change).unsigned_abs() > self.step_bytes {
            self.totals.0[part as usize].fetch_add(unflushed.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        }
    }
}
