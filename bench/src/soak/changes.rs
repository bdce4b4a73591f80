//! The changes below a prefix, as acknowledged to clients and as reported to a watcher. The two must be equal.

use crate::workload::mixed;

/// Revisions as a set, in whatever order they came.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Revisions {
    /// The number of changes.
    pub count: u64,
    /// Sum of a hash of each change. Another set is very unlikely to have the same sum.
    sum: u64,
}

impl Revisions {
    /// Adds one.
    pub fn add(&mut self, revision: i64) {
        self.count += 1;
        self.sum = self.sum.wrapping_add(mixed(revision.unsigned_abs()));
    }

    /// These changes, with the expected count.
    pub fn counted(self, count: u64) -> Self {
        Self { count, ..self }
    }
}

/// The effect of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Change {
    Put,
    Delete,
}

/// Puts and deletions.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Changes {
    /// Revisions of puts.
    pub puts: Revisions,
    /// Revisions of deletions, with one entry for each key.
    pub deletes: Revisions,
}

impl Changes {
    /// Adds one.
    pub fn add(&mut self, change: Change, revision: i64) {
        match change {
            Change::Put => self.puts.add(revision),
            Change::Delete => self.deletes.add(revision),
        }
    }

    /// How the changes that a watcher saw differ from these acknowledged ones, given the number of writes with an
    /// unknown outcome.
    pub fn difference(&self, seen: &Self, unknown: u64) -> Option<String> {
        let differ = |expected: Revisions, seen: Revisions| {
            let possible = expected.count..=expected.count + unknown;
            if unknown == 0 { expected != seen } else { !possible.contains(&seen.count) }
        };
        let [puts, deletes] = [(self.puts, seen.puts), (self.deletes, seen.deletes)];
        let more = if unknown == 0 { String::new() } else { format!(", and {unknown} more may have been") };
        (differ(puts.0, puts.1) || differ(deletes.0, deletes.1)).then(|| {
            format!(
                "it saw {} puts and {} deletions, and not the {} and {} that were made{more}",
                puts.1.count, deletes.1.count, puts.0.count, deletes.0.count,
            )
        })
    }
}

/// The events that one watcher has seen.
#[derive(Debug, Default)]
pub struct Seen {
    newest: i64,
    /// All of it.
    pub changes: Changes,
}

impl Seen {
    /// Records the events of one response. Each write has its own revision, but a lease deletes all its keys in one
    /// revision, which arrives as one response.
    ///
    /// # Errors
    /// A revision is repeated or out of order.
    pub fn take(&mut self, events: impl IntoIterator<Item = (Change, i64)>) -> Result<(), String> {
        let before = self.newest;
        let mut last = Change::Put;
        for (change, revision) in events {
            let together =
                revision == self.newest && revision > before && (last, change) == (Change::Delete, Change::Delete);
            if revision <= self.newest && !together {
                return Err(format!("revision {revision} came after {}", self.newest));
            }
            (self.newest, last) = (revision, change);
            self.changes.add(change, revision);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Delete, Put};
    use super::*;

    fn seen(responses: &[&[(Change, i64)]]) -> Result<Changes, String> {
        let mut seen = Seen::default();
        responses.iter().try_for_each(|response| seen.take(response.iter().copied()))?;
        Ok(seen.changes)
    }

    fn changes(all: &[(Change, i64)]) -> Changes {
        let mut changes = Changes::default();
        all.iter().for_each(|(change, revision)| changes.add(*change, *revision));
        changes
    }

    #[test]
    fn each_revision_comes_once_and_in_order() {
        assert!(seen(&[&[(Put, 3), (Delete, 5)], &[(Put, 6)]]).is_ok());
        for wrong in [[(Put, 3), (Put, 3)], [(Put, 3), (Delete, 3)], [(Delete, 3), (Put, 3)], [(Put, 4), (Put, 3)]] {
            assert!(seen(&[&wrong]).is_err(), "{wrong:?} was taken");
            assert!(seen(&[&wrong[..1], &wrong[1..]]).is_err(), "{wrong:?} was taken in two answers");
        }
    }

    #[test]
    fn the_keys_of_a_lease_are_deleted_in_one_revision_and_one_response() {
        let expired = [(Delete, 4), (Delete, 4), (Delete, 4)];
        assert_eq!(seen(&[&expired]).unwrap().deletes.count, 3);
        assert!(seen(&[&expired[..2], &expired[2..]]).is_err());
    }

    #[test]
    fn missing_extra_and_different_events_are_reported() {
        let acknowledged = changes(&[(Put, 7), (Put, 3), (Delete, 5)]);
        assert_eq!(acknowledged.difference(&changes(&[(Put, 3), (Delete, 5), (Put, 7)]), 0), None);
        for wrong in [&[(Put, 3), (Delete, 5)][..], &[(Put, 3), (Delete, 5), (Put, 8)], &[(Put, 3), (Put, 5), (Put, 7)]]
        {
            assert!(acknowledged.difference(&changes(wrong), 0).is_some(), "{wrong:?}");
        }
    }

    #[test]
    fn a_write_without_a_response_may_have_happened_or_not() {
        let acknowledged = changes(&[(Put, 3)]);
        assert_eq!(acknowledged.difference(&changes(&[(Put, 3)]), 1), None);
        assert_eq!(acknowledged.difference(&changes(&[(Put, 3), (Put, 4)]), 1), None);
        assert!(acknowledged.difference(&changes(&[(Put, 3), (Put, 4), (Put, 5)]), 1).is_some());
        assert!(acknowledged.difference(&changes(&[]), 1).is_some());
    }
}
