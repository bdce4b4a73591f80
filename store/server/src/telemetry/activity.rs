//! Counts calls by user, client address and key prefix, for `quoratectl top`. Nothing is counted while no sample is open.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use quorate_api::admin::{ClientActivity, Grouping};
use quorate_core::mvcc::group_of;

/// Each sample costs every call a lock and a hash lookup.
const SAMPLES_MAX: usize = 8;
/// With the limits on names and prefixes, a sample takes at most about 10 MiB.
const ROWS_MAX: usize = 16_384;
const PREFIX_BYTES_MAX: usize = 256;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Who makes a call.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ClientName {
    /// The user, or the common name in the certificate.
    pub user: Arc<str>,
    /// The IP address.
    pub address: Arc<str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Counts {
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub watchers: u64,
}

/// The open samples of a member. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Activity(Arc<Samples>);

#[derive(Debug, Default)]
struct Samples {
    is_any_open: AtomicBool,
    open: Mutex<Vec<Weak<Sample>>>,
}

/// The counts of one period. It ends when the sample is dropped.
#[derive(Debug)]
pub(crate) struct Sample {
    grouping: Grouping,
    rows: Mutex<Rows>,
}

#[derive(Debug, Default)]
struct Rows {
    counts: HashMap<(ClientName, Option<Bytes>), Counts>,
    is_truncated: bool,
}

impl Activity {
    pub fn is_sampling(&self) -> bool {
        self.0.is_any_open.load(Ordering::Relaxed)
    }

    /// Opens a sample, unless there are too many.
    pub fn sample(&self, grouping: Grouping) -> Option<Arc<Sample>> {
        let mut open = lock(&self.0.open);
        open.retain(|sample| sample.strong_count() > 0);
        let sample = (open.len() < SAMPLES_MAX).then(|| Arc::new(Sample { grouping, rows: Mutex::default() }))?;
        open.push(Arc::downgrade(&sample));
        self.0.is_any_open.store(true, Ordering::Relaxed);
        Some(sample)
    }

    /// Adds to all open samples.
    pub fn add(&self, client: &ClientName, key: Option<&[u8]>, counts: Counts) {
        let mut open = lock(&self.0.open);
        open.retain(|sample| sample.upgrade().map(|sample| sample.add(client, key, counts)).is_some());
        self.0.is_any_open.store(!open.is_empty(), Ordering::Relaxed);
    }
}

impl Sample {
    pub fn add(&self, client: &ClientName, key: Option<&[u8]>, counts: Counts) {
        let prefix = key.and_then(|key| group_of(&self.grouping, key));
        if prefix.is_none() && !self.grouping.prefix.is_empty() {
            return;
        }
        let prefix = prefix.map(|prefix| Bytes::copy_from_slice(&prefix[..prefix.len().min(PREFIX_BYTES_MAX)]));
        let (mut rows, mut row) = (lock(&self.rows), (client.clone(), prefix));
        if rows.counts.len() >= ROWS_MAX && !rows.counts.contains_key(&row) {
            (row, rows.is_truncated) = (Default::default(), true);
        }
        let sum = rows.counts.entry(row).or_default();
        sum.requests += counts.requests;
        sum.received_bytes += counts.received_bytes;
        sum.sent_bytes += counts.sent_bytes;
        sum.watchers += counts.watchers;
    }

    /// Takes the rows, and whether some were summed because there were too many.
    pub fn finish(&self) -> (Vec<ClientActivity>, bool) {
        let Rows { counts, is_truncated } = std::mem::take(&mut *lock(&self.rows));
        let rows = counts.into_iter().map(|((client, prefix), counts)| {
            let Counts { requests, received_bytes, sent_bytes, watchers } = counts;
            let (user, address) = (client.user.to_string(), client.address.to_string());
            ClientActivity { user, address, prefix, requests, received_bytes, sent_bytes, watchers }
        });
        (rows.collect(), is_truncated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Counts = Counts { requests: 1, received_bytes: 0, sent_bytes: 0, watchers: 0 };

    #[test]
    fn counting_stops_when_the_last_sample_is_dropped() {
        let activity = Activity::default();
        let samples: Vec<_> = std::iter::from_fn(|| activity.sample(Grouping::default())).collect();
        assert_eq!((samples.len(), activity.is_sampling()), (SAMPLES_MAX, true));
        drop(samples);
        activity.add(&ClientName::default(), None, ONE);
        assert!(!activity.is_sampling());
    }

    #[test]
    fn rows_beyond_the_limit_are_summed_and_not_lost() {
        let sample = Activity::default().sample(Grouping { prefix: Bytes::new(), depth: 1 }).unwrap();
        for number in 0..2 * ROWS_MAX {
            sample.add(&ClientName::default(), Some(format!("/{number}/key").as_bytes()), ONE);
        }
        let (rows, is_truncated) = sample.finish();
        assert_eq!((rows.len(), is_truncated), (ROWS_MAX + 1, true));
        assert_eq!(rows.iter().map(|row| row.requests).sum::<u64>(), 2 * ROWS_MAX as u64);
    }
}
