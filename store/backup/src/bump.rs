//! The revision bump of a restore, which keeps clients from mistaking new data for data that they have already seen.

/// Far more than a cluster writes between a backup and a disaster.
const STEP: i64 = 1_000_000_000;

/// Returns the amount to add to `revision`, where `highest` is the highest revision of any cluster with backups in the
/// destination. That includes clusters restored from it earlier, whose clients must also notice the restore. All
/// members of a cluster get the same value, provided that no backup is taken between their restores.
pub fn bump(revision: i64, highest: i64) -> i64 {
    let steps = highest.saturating_sub(revision).saturating_add(STEP / 2) / STEP;
    steps.max(0).saturating_add(1).saturating_mul(STEP)
}

/// Whether a cluster at this revision was restored from a destination whose highest revision is `highest`. Ordinary
/// writes cannot get that far ahead.
pub fn is_raised(revision: i64, highest: i64) -> bool {
    revision.saturating_sub(highest) > STEP / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_restore_continues_far_above_the_previous_ones() {
        let mut highest = 5_000;
        for steps in 1..5 {
            let revision = 4_000;
            assert_eq!(bump(revision, highest), steps * STEP);
            assert!(is_raised(revision + steps * STEP, highest) && !is_raised(highest + 100_000_000, highest));
            // The restored cluster continues and is backed up.
            highest = revision + steps * STEP + 300_000_000;
        }
        assert_eq!(bump(9, 0), STEP);
    }
}
