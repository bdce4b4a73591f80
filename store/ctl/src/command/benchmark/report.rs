//! The report of etcd's `benchmark` tool.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::{Duration, Instant};

use tonic::Status;

const BUCKETS: usize = 10;
/// The length of the histogram's longest bar.
const BAR_MAX: usize = 40;
const PERCENTILES: [f64; 8] = [10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.9];

pub(super) struct Report {
    started: Instant,
    /// From the start to the last result.
    total: Duration,
    /// The latencies of the successful requests in seconds, by the Unix second of their response.
    latencies: BTreeMap<i64, Vec<f64>>,
    errors: BTreeMap<String, u64>,
}

impl Report {
    pub fn start() -> Report {
        Report { started: Instant::now(), total: Duration::ZERO, latencies: BTreeMap::new(), errors: BTreeMap::new() }
    }

    /// The report of requests that ran one at a time. As in etcd's tool, each of a request's operations counts, with its share of the time.
    pub fn of_sequence(latencies: impl Iterator<Item = Duration>, operations: usize) -> Report {
        let (mut report, mut total) = (Report::start(), Duration::ZERO);
        for latency in latencies {
            total += latency;
            (0..operations).for_each(|_| report.add(latency.div_f64(operations as f64), Ok(())));
        }
        Report { total, ..report }
    }

    pub fn add(&mut self, latency: Duration, result: Result<(), Status>) {
        self.total = self.started.elapsed();
        match result {
            Ok(()) => self.latencies.entry(jiff::Timestamp::now().as_second()).or_default().push(latency.as_secs_f64()),
            Err(status) => *self.errors.entry(status.message().to_owned()).or_default() += 1,
        }
    }

    /// The number of requests, failed or not.
    pub fn count(&self) -> u64 {
        self.latencies.values().map(|second| second.len() as u64).chain(self.errors.values().copied()).sum()
    }

    pub fn text(&self, is_precise: bool) -> String {
        let number = |value: f64| if is_precise { value.to_string() } else { format!("{value:.4}") };
        let mut sorted: Vec<f64> = self.latencies.values().flatten().copied().collect();
        sorted.sort_by(f64::total_cmp);
        let mut text = String::new();
        if let (Some(&fastest), Some(&slowest)) = (sorted.first(), sorted.last()) {
            let (count, total) = (sorted.len() as f64, self.total.as_secs_f64());
            let average = sorted.iter().sum::<f64>() / count;
            let deviation = (sorted.iter().map(|latency| (latency - average).powi(2)).sum::<f64>() / count).sqrt();
            text.push_str("\nSummary:\n");
            for (name, value) in [
                ("Total", total),
                ("Slowest", slowest),
                ("Fastest", fastest),
                ("Average", average),
                ("Stddev", deviation),
            ] {
                let _ = writeln!(text, "  {name}:\t{} secs.", number(value));
            }
            let _ = writeln!(text, "  Requests/sec:\t{}\n\nResponse time histogram:", number(count / total));
            let bound = |bucket: usize| {
                if bucket == BUCKETS { slowest } else { fastest + (slowest - fastest) / BUCKETS as f64 * bucket as f64 }
            };
            let up_to = |bucket: usize| sorted.partition_point(|latency| *latency <= bound(bucket));
            let counts: Vec<usize> =
                (0..=BUCKETS).map(|bucket| up_to(bucket) - bucket.checked_sub(1).map_or(0, up_to)).collect();
            let most = counts.iter().copied().max().unwrap_or(1);
            for (bucket, count) in counts.into_iter().enumerate() {
                let _ =
                    writeln!(text, "  {} [{count}]\t|{}", number(bound(bucket)), "∎".repeat(count * BAR_MAX / most));
            }
            text.push_str("\nLatency distribution:\n");
            for percentile in PERCENTILES {
                if let Some(latency) = sorted.get((count * percentile / 100.0).ceil() as usize) {
                    let _ = writeln!(text, "  {percentile}% in {} secs.", number(*latency));
                }
            }
        }
        if !self.errors.is_empty() {
            text.push_str("\nError distribution:\n");
            self.errors.iter().for_each(|(error, count)| _ = writeln!(text, "  [{count}]\t{error}"));
        }
        text
    }

    /// One CSV line for each second.
    pub fn samples(&self) -> String {
        let mut text = "\nSample in one second (unix latency throughput):\n".to_owned();
        text.push_str("UNIX-SECOND,MIN-LATENCY-MS,AVG-LATENCY-MS,MAX-LATENCY-MS,AVG-THROUGHPUT\n");
        let seconds = self.latencies.keys().next().zip(self.latencies.keys().next_back());
        for second in seconds.into_iter().flat_map(|(first, last)| *first..=*last) {
            let latencies = || self.latencies.get(&second).into_iter().flatten().copied();
            let average = latencies().sum::<f64>() / latencies().count().max(1) as f64;
            let [min, average, max] = [latencies().reduce(f64::min), Some(average), latencies().reduce(f64::max)]
                .map(|seconds| crate::go::duration::format(Duration::from_secs_f64(seconds.unwrap_or(0.0).abs())));
            let _ = writeln!(text, "{second},{min},{average},{max},{}", latencies().count());
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_has_a_summary_a_histogram_percentiles_and_errors() {
        let mut report = Report::start();
        (1..=100).for_each(|millis| report.add(Duration::from_millis(millis), Ok(())));
        report.add(Duration::ZERO, Err(Status::unavailable("no leader")));
        report.total = Duration::from_secs(2);
        let text = report.text(false);
        for line in [
            "  Average:\t0.0505 secs.",
            "  Requests/sec:\t50.0000",
            "  0.0010 [1]\t|∎∎∎∎",
            "  99% in 0.1000 secs.",
            "  [1]\tno leader",
        ] {
            assert!(text.lines().any(|printed| printed == line), "{line:?} is not in {text}");
        }
    }
}
