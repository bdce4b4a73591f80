//! Decides how many expired leases a leader revokes at a time.

use std::time::Duration;

use super::Due;
use crate::apply::each_attached;
use crate::backend::View;
use crate::mvcc;

/// Maximum number of leases and keys in expiries that are proposed but not yet applied. The driver batches pending
/// proposals into one entry, and other writes wait until it is applied: about 10 ms at this limit. A hundred thousand
/// leases still expire within seconds.
pub const IN_FLIGHT_MAX: usize = 256;

/// Delay before a retry, after an expiry with an unknown outcome or a failed leadership confirmation.
pub const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Returns the longest prefix of `due` that fits into `allowance`, each lease with the number of changes that revoking it
/// makes: the lease plus its keys. If nothing is in flight (`alone`), the first lease fits regardless of its key count,
/// because a revocation is atomic.
///
/// # Errors
/// The keys cannot be read.
pub fn choose(view: &dyn View, due: &[Due], allowance: usize, alone: bool) -> Result<Vec<(Due, usize)>, mvcc::Error> {
    let (mut chosen, mut left) = (Vec::new(), allowance);
    for due in due {
        let mut changes = 1;
        each_attached(view, due.id, &[], |_| {
            changes += 1;
            Ok(changes <= left)
        })?;
        if changes > left && !(alone && chosen.is_empty()) {
            break;
        }
        left = left.saturating_sub(changes);
        chosen.push((*due, changes));
        if left == 0 {
            break;
        }
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use crate::backend::{Family, WriteBatch};
    use crate::memory::Memory;

    use super::*;

    /// Writes have to wait while a batch of expiries is applied.
    #[test]
    fn leases_with_many_keys_expire_in_smaller_batches_and_the_largest_alone() {
        let mut batch = WriteBatch::default();
        for (id, keys) in [(2_i64, 10), (3, 300)] {
            for key in 0..keys {
                // A row of an attached key (`core/apply/lease`).
                let row = [&b"k"[..], &id.to_be_bytes(), format!("key {key}").as_bytes()].concat();
                batch.put(Family::Lease, row, Vec::new());
            }
        }
        let mut rows = Memory::default();
        rows.write(&batch);
        let due = [1, 2, 3, 4].map(|id| Due { id, grant_index: 7 });
        let chosen = |from: usize, allowance, alone| {
            let chosen = choose(&rows, &due[from..], allowance, alone).unwrap();
            chosen.into_iter().map(|(due, changes)| (due.id, changes)).collect::<Vec<_>>()
        };
        assert_eq!(chosen(0, IN_FLIGHT_MAX, true), [(1, 1), (2, 11)]);
        assert!(chosen(2, IN_FLIGHT_MAX - 12, false).is_empty(), "it waits for those");
        assert_eq!(chosen(2, IN_FLIGHT_MAX, true), [(3, IN_FLIGHT_MAX + 1)], "nothing else begins beside it");
        assert_eq!(chosen(3, 1, false), [(4, 1)]);
    }
}
