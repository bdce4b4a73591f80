//! Durations of frequent requests, by success. Each histogram is looked up by its labels only once.

use std::sync::OnceLock;

use prometheus::Histogram;

use super::noted::BufferedHistogram;

/// Two histograms. Each appears in the metrics after its first value.
#[derive(Default)]
pub(super) struct Outcomes([OnceLock<BufferedHistogram>; 2]);

impl Outcomes {
    /// Adds a duration; `look_up` finds the histogram at its first use.
    pub fn observe(&self, succeeded: bool, seconds: f64, look_up: impl FnOnce() -> Histogram) {
        self.0[usize::from(succeeded)].get_or_init(|| BufferedHistogram::new(&look_up())).observe(seconds);
    }

    /// Flushes all buffered values to the histograms.
    pub fn show(&self) {
        self.0.iter().filter_map(OnceLock::get).for_each(BufferedHistogram::show);
    }
}

#[cfg(test)]
mod tests {
    use prometheus::HistogramOpts;

    use super::*;
    use crate::sys::per_thread::PLACES;

    #[test]
    fn durations_of_many_threads_are_counted_once_each() {
        let succeeded = Histogram::with_opts(HistogramOpts::new("a", "b")).unwrap();
        let outcomes = Outcomes::default();
        for round in 1..=2 {
            std::thread::scope(|scope| {
                for _ in 0..2 * PLACES {
                    scope.spawn(|| outcomes.observe(true, 0.5, || succeeded.clone()));
                }
            });
            outcomes.show();
            outcomes.show();
            let threads = round * 2 * PLACES as u64;
            assert_eq!((succeeded.get_sample_count(), succeeded.get_sample_sum()), (threads, threads as f64 / 2.0));
        }
    }
}
