//! The results of a check's puts, and whether they pass. Texts and limits are etcdctl's.

use std::collections::BTreeMap;
use std::time::Duration;

use tonic::Status;

/// Minimum fraction of the target rate.
const RATE_SHARE_MIN: f64 = 0.9;
const SLOWEST_MAX: f64 = 0.5;
const DEVIATION_MAX: f64 = 0.1;

#[derive(Debug, Default)]
pub struct Report {
    /// Latencies of the successful puts, in seconds.
    latencies: Vec<f64>,
    /// The count of each error.
    errors: BTreeMap<String, u64>,
    pub total: Duration,
}

impl Report {
    pub fn add(&mut self, took: Duration, error: Option<Status>) {
        match error {
            None => self.latencies.push(took.as_secs_f64()),
            Some(status) => *self.errors.entry(status.message().to_owned()).or_default() += 1,
        }
    }

    /// The lines about errors, if there were any.
    pub fn failures(&self) -> Option<String> {
        let lines = self.errors.iter().map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}\n"));
        (!self.errors.is_empty()).then(|| format!("FAIL: too many errors\n{}", lines.collect::<String>()))
    }

    /// The output for a check with a target of `rate` puts per second, and whether it passed.
    pub fn verdict(&self, rate: u32) -> (String, bool) {
        let reached = self.latencies.len() as f64 / self.total.as_secs_f64();
        let slowest = self.latencies.iter().copied().fold(0.0, f64::max);
        let deviation = self.deviation();
        let whole = reached as u64 + 1;
        let mut text = self.failures().unwrap_or_default();
        let mut passed = text.is_empty();
        for (good, pass, fail) in [
            (
                reached / f64::from(rate) > RATE_SHARE_MIN,
                format!("PASS: Throughput is {whole} writes/s\n"),
                format!("FAIL: Throughput too low: {whole} writes/s\n"),
            ),
            (
                slowest <= SLOWEST_MAX,
                format!("PASS: Slowest request took {slowest:.6}s\n"),
                format!("Slowest request took too long: {slowest:.6}s\n"),
            ),
            (
                deviation <= DEVIATION_MAX,
                format!("PASS: Stddev is {deviation:.6}s\n"),
                format!("Stddev too high: {deviation:.6}s\n"),
            ),
        ] {
            passed &= good;
            text.push_str(if good { &pass } else { &fail });
        }
        text.push_str(if passed { "PASS\n" } else { "FAIL\n" });
        (text, passed)
    }

    fn deviation(&self) -> f64 {
        let count = self.latencies.len().max(1) as f64;
        let average = self.latencies.iter().sum::<f64>() / count;
        let squares: f64 = self.latencies.iter().map(|latency| (latency - average).powi(2)).sum();
        (squares / count).sqrt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(millis: &[u64]) -> Report {
        let mut report = Report { total: Duration::from_secs(1), ..Report::default() };
        millis.iter().for_each(|millis| report.add(Duration::from_millis(*millis), None));
        report
    }

    #[test]
    fn a_check_passes_when_rate_slowest_and_spread_are_good() {
        let (text, passed) = report(&[10, 10, 30, 30]).verdict(4);
        let expected = "PASS: Throughput is 5 writes/s\nPASS: Slowest request took 0.030000s\n\
                        PASS: Stddev is 0.010000s\nPASS\n";
        assert_eq!((text.as_str(), passed), (expected, true));
    }

    #[test]
    fn each_shortcoming_fails_it() {
        let (text, passed) = report(&[0, 1000]).verdict(4);
        let expected = "FAIL: Throughput too low: 3 writes/s\nSlowest request took too long: 1.000000s\n\
                        Stddev too high: 0.500000s\nFAIL\n";
        assert_eq!((text.as_str(), passed), (expected, false));

        let mut with_error = report(&[10, 10, 10, 10]);
        with_error.add(Duration::ZERO, Some(Status::unavailable("gone")));
        let (text, passed) = with_error.verdict(4);
        assert!(text.starts_with("FAIL: too many errors\nFAIL: ERROR(gone) -> 1\nPASS: ") && !passed, "{text}");
    }
}
