//! The counters of the budget. Each thread charges an account of its own (`places`), which passes its changes on to the totals only when they have added
//! up to a step. So most charges write nothing that other threads read, and the totals are still never far from the truth.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

use super::Part;
use crate::places::{Apart, PLACES, Places};

/// All accounts together keep at most this part of the budget from the totals.
const UNTOLD_PART: usize = 16;
/// Counters in all accounts.
const COUNTERS: usize = PLACES * Part::ALL.len();

/// Bytes by part.
type Counters = Apart<[AtomicIsize; Part::ALL.len()]>;

#[derive(Debug)]
pub(super) struct Accounts {
    totals: Arc<Counters>,
    accounts: Places<Arc<Account>>,
    step_bytes: usize,
}

/// What one thread charges.
#[derive(Debug)]
pub(crate) struct Account {
    /// What the totals do not have yet.
    untold: Counters,
    totals: Arc<Counters>,
    step_bytes: usize,
}

impl Accounts {
    /// For a budget of this size.
    pub fn new(bytes_max: usize) -> Accounts {
        let (totals, step_bytes) = (Arc::<Counters>::default(), bytes_max / UNTOLD_PART / COUNTERS);
        let account = || Arc::new(Account { untold: Counters::default(), totals: Arc::clone(&totals), step_bytes });
        Accounts { accounts: Places::new(account), totals, step_bytes }
    }

    pub fn here(&self) -> &Arc<Account> {
        self.accounts.here()
    }

    /// Exact, but for a step that is passed on at this moment. The totals are read first, so that no step counts twice.
    pub fn charged(&self, part: Part) -> usize {
        let all = [&*self.totals].into_iter().chain(self.accounts.all().map(|account| &account.untold));
        sum(all.map(|counters| &counters.0[part as usize]))
    }

    /// Of all parts, by the totals alone.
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
        let (untold, change) = (&self.untold.0[part as usize], now.wrapping_sub(before).cast_signed());
        if untold.fetch_add(change, Ordering::Relaxed).wrapping_add(change).unsigned_abs() > self.step_bytes {
            self.totals.0[part as usize].fetch_add(untold.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        }
    }
}
