//! Medians and spreads. Rounds on a shared machine have outliers, so nothing here is a mean.

use serde::Serialize;

/// A median, with the minimum and maximum.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    /// Middle one; of an even number the mean of the two in the middle.
    pub median: f64,
    /// Smallest.
    pub min: f64,
    /// Largest.
    pub max: f64,
}

impl Spread {
    /// The spread of these numbers; `None` if there are none or one is not finite.
    pub fn of(numbers: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut sorted: Vec<f64> = numbers.into_iter().collect();
        if sorted.iter().any(|number| !number.is_finite()) {
            return None;
        }
        sorted.sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        let upper = sorted.get(sorted.len() / 2)?;
        let lower = sorted.get((sorted.len() - 1) / 2)?;
        Some(Self { median: f64::midpoint(*lower, *upper), min, max })
    }

    /// The spread of the ratios of pairs that were measured in the same round. A zero denominator excludes its round.
    pub fn of_ratios(pairs: impl IntoIterator<Item = (f64, f64)>) -> Option<Self> {
        Self::of(pairs.into_iter().filter(|(_, below)| *below != 0.0).map(|(above, below)| above / below))
    }

    /// The spread of the reciprocals.
    pub fn inverse(self) -> Self {
        Self { median: 1.0 / self.median, min: 1.0 / self.max, max: 1.0 / self.min }
    }
}

/// How often an [`interval`] may be wrong.
const DOUBT: f64 = 0.05;

/// The two of these numbers between which the true median lies; that is wrong in one of twenty runs at most. None with fewer than six numbers.
/// Nothing is assumed about them but that each falls above or below the true median as a coin does: the sign test.
pub fn interval(numbers: &[f64]) -> Option<(f64, f64)> {
    let mut sorted = numbers.to_vec();
    sorted.sort_by(f64::total_cmp);
    let count = u32::try_from(sorted.len()).ok()?;
    // The ways in which `heads` coins show heads, out of all the ways in which `count` coins can fall.
    let (mut ways, mut heads, mut doubt) = (1.0, 0, 0.0);
    while heads < count {
        doubt += 2.0 * ways * 0.5_f64.powi(i32::try_from(count).ok()?);
        if doubt > DOUBT {
            break;
        }
        ways *= f64::from(count - heads) / f64::from(heads + 1);
        heads += 1;
    }
    let left_out = usize::try_from(heads.checked_sub(1)?).ok()?;
    Some((sorted[left_out], sorted[sorted.len() - 1 - left_out]))
}

/// Counts, µs and bytes stay far below 2^53 here, up to which a double is exact.
#[expect(clippy::cast_precision_loss, reason = "see above")]
pub fn float(number: u64) -> f64 {
    number as f64
}

/// Bytes in MiB.
pub(crate) fn mebibytes(bytes: u64) -> f64 {
    float(bytes) / f64::from(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spread(median: f64, min: f64, max: f64) -> Option<Spread> {
        Some(Spread { median, min, max })
    }

    #[test]
    fn the_median_is_the_middle_and_not_the_mean() {
        assert_eq!(Spread::of([100.0, 1.0, 2.0]), spread(2.0, 1.0, 100.0));
        assert_eq!(Spread::of([4.0, 1.0, 2.0, 100.0]), spread(3.0, 1.0, 100.0));
        assert_eq!(Spread::of([7.0]), spread(7.0, 7.0, 7.0));
    }

    #[test]
    fn the_more_numbers_there_are_the_more_outliers_an_interval_leaves_out() {
        let of = |count: u32| interval(&(1..=count).rev().map(f64::from).collect::<Vec<_>>());
        // From the tables of the sign test.
        let expected = [
            (0, None),
            (1, None),
            (5, None),
            (6, Some((1.0, 6.0))),
            (8, Some((1.0, 8.0))),
            (9, Some((2.0, 8.0))),
            (12, Some((3.0, 10.0))),
            (20, Some((6.0, 15.0))),
        ];
        for (count, interval) in expected {
            assert_eq!(of(count), interval, "{count}");
        }
        assert!(of(1000).is_some_and(|(low, high)| low > 460.0 && high < 540.0));
    }

    #[test]
    fn the_inverse_of_a_spread_is_in_order() {
        assert_eq!(Spread { median: 2.0, min: 1.0, max: 4.0 }.inverse(), Spread { median: 0.5, min: 0.25, max: 1.0 });
    }

    #[test]
    fn nothing_has_no_median() {
        assert_eq!(Spread::of([]), None);
        assert_eq!(Spread::of([1.0, f64::NAN]), None);
    }

    #[test]
    fn ratios_are_made_within_a_round() {
        // The machine was half as fast in the second round: the ratio does not see it.
        assert_eq!(Spread::of_ratios([(200.0, 100.0), (100.0, 50.0)]), spread(2.0, 2.0, 2.0));
        assert_eq!(Spread::of_ratios([(6.0, 2.0), (1.0, 0.0)]), spread(3.0, 3.0, 3.0));
        assert_eq!(Spread::of_ratios([(1.0, 0.0)]), None);
    }
}
