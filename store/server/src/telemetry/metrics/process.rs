//! Metrics of the process: CPU time, file descriptors and the memory budget.

use std::sync::Arc;

use arc_swap::ArcSwap;
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeVal;
use prometheus::core::{Collector, Desc};
use prometheus::process_collector::ProcessCollector;
use prometheus::proto::{Counter, MetricFamily};
use prometheus::{Gauge, IntCounter, IntGauge, IntGaugeVec, Opts};
use tokio::runtime::Handle;

use super::registry::Registry;
use super::{counter, float_gauge, gauge, register};
use crate::sys::memory::{Budget, Part};

pub(super) struct Process {
    fds_used: IntGauge,
    fds_limit: IntGauge,
    /// 2^64 - 1 without a limit, as Go's client library shows it.
    memory_limit_bytes: Gauge,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
    tasks: IntGauge,
    threads: IntGauge,
    /// Exported under two names of Go's client library, which etcd dashboards query.
    allocated_bytes: [IntGauge; 2],
    /// All runtimes with tasks; if empty, only the runtime of the caller is counted.
    runtimes: ArcSwap<Vec<Handle>>,
}

impl Process {
    pub(super) fn new(r: &Registry) -> Process {
        Process {
            fds_used: gauge(r, "os_fd_used", "The number of used file descriptors."),
            fds_limit: gauge(r, "os_fd_limit", "The file descriptor limit."),
            memory_limit_bytes: float_gauge(
                r,
                "process_virtual_memory_max_bytes",
                "Virtual memory limit of the process in bytes.",
            ),
            received_bytes: counter(
                r,
                "process_network_receive_bytes_total",
                "Bytes that the process's network namespace received over IP.",
            ),
            sent_bytes: counter(
                r,
                "process_network_transmit_bytes_total",
                "Bytes that the process's network namespace sent over IP.",
            ),
            tasks: gauge(r, "go_goroutines", "Live async tasks, Quorate's equivalent of goroutines."),
            threads: gauge(r, "go_threads", "OS threads of the process."),
            allocated_bytes: ["go_memstats_alloc_bytes", "go_memstats_heap_alloc_bytes"]
                .map(|name| gauge(r, name, "Anonymous resident memory (RssAnon) in bytes. Quorate has no Go heap.")),
            runtimes: ArcSwap::default(),
        }
    }

    /// From now on the tasks of all these runtimes are counted, whichever one the caller runs in.
    pub fn runs_in(&self, runtimes: Vec<Handle>) {
        self.runtimes.store(Arc::new(runtimes));
    }

    fn count_tasks(&self) -> usize {
        let count = |runtime: &Handle| runtime.metrics().num_alive_tasks();
        let runtimes = self.runtimes.load();
        if runtimes.is_empty() {
            return Handle::try_current().map_or(0, |runtime| count(&runtime));
        }
        runtimes.iter().map(count).sum()
    }

    /// Refreshes all values. A value that cannot be read stays unchanged.
    pub fn look(&self) {
        let count = std::fs::read_dir("/proc/self/fd").map_or(0, |files| files.count());
        self.fds_used.set(i64::try_from(count).unwrap_or(i64::MAX));
        if let Ok((soft, _)) = getrlimit(Resource::RLIMIT_NOFILE) {
            self.fds_limit.set(i64::try_from(soft).unwrap_or(i64::MAX));
        }
        if let Ok((soft, _)) = getrlimit(Resource::RLIMIT_AS) {
            self.memory_limit_bytes.set(soft as f64);
        }
        self.tasks.set(i64::try_from(self.count_tasks()).unwrap_or(i64::MAX));
        if let Ok(threads) = std::fs::read_dir("/proc/self/task") {
            self.threads.set(i64::try_from(threads.count()).unwrap_or(i64::MAX));
        }
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        if let Some(bytes) = anonymous_bytes(&status) {
            self.allocated_bytes.iter().for_each(|gauge| gauge.set(bytes));
        }
        let statistics = std::fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
        if let Some((received, sent)) = octets(&statistics) {
            self.received_bytes.inc_by(received.saturating_sub(self.received_bytes.get()));
            self.sent_bytes.inc_by(sent.saturating_sub(self.sent_bytes.get()));
        }
    }
}

/// Parses the anonymous resident memory, in bytes, from `/proc/self/status`.
fn anonymous_bytes(text: &str) -> Option<i64> {
    let kib = text.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.trim().strip_suffix(" kB")?;
    Some(kib.parse::<i64>().ok()? << 10)
}

/// Parses the received and sent bytes from `netstat`, which has a line of names and a line of values, both prefixed
/// with the group.
fn octets(text: &str) -> Option<(u64, u64)> {
    let mut lines = text.lines().filter(|line| line.starts_with("IpExt:"));
    let (names, values) = (lines.next()?.split_whitespace(), lines.next()?.split_whitespace());
    let pairs: Vec<_> = names.zip(values).collect();
    let value = |wanted| pairs.iter().find(|(name, _)| *name == wanted)?.1.parse().ok();
    Some((value("InOctets")?, value("OutOctets")?))
}

const CPU_SECONDS: &str = "process_cpu_seconds_total";

/// The Prometheus library counts CPU time in whole seconds, which makes its rate jump. This collector has microseconds.
pub(super) struct ThisProcess(ProcessCollector);

impl ThisProcess {
    pub fn new() -> ThisProcess {
        ThisProcess(ProcessCollector::for_self())
    }
}

impl Collector for ThisProcess {
    fn desc(&self) -> Vec<&Desc> {
        self.0.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut families = self.0.collect();
        let family = families.iter_mut().find(|family| family.name() == CPU_SECONDS);
        if let (Some(family), Ok(usage)) = (family, getrusage(UsageWho::RUSAGE_SELF)) {
            let mut counter = Counter::default();
            counter.set_value(seconds(usage.user_time()) + seconds(usage.system_time()));
            family.mut_metric().iter_mut().for_each(|metric| metric.set_counter(counter.clone()));
        }
        families
    }
}

fn seconds(time: TimeVal) -> f64 {
    time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6
}

pub struct Memory {
    bytes_max: IntGauge,
    charged: IntGaugeVec,
    refused: IntCounter,
    largest_connection: IntGauge,
    evictions: IntCounter,
    waiting: IntGauge,
}

impl Memory {
    pub(super) fn new(r: &Registry) -> Memory {
        let charged = Opts::new("quorate_memory_charged_bytes", "Bytes charged to the memory budget, by component.");
        let charged = IntGaugeVec::new(charged, &["part"]).expect("the names are well-formed");
        register(r, charged.clone());
        Memory {
            bytes_max: gauge(r, "quorate_memory_budget_bytes", "The memory budget (--memory-budget-bytes)."),
            charged,
            refused: counter(r, "quorate_memory_refused_total", "Requests rejected by the memory budget."),
            largest_connection: gauge(
                r,
                "quorate_memory_largest_connection_bytes",
                "Request and response bytes held by the client connection that uses the most memory.",
            ),
            waiting: gauge(
                r,
                "quorate_memory_waiting_requests",
                "Large requests waiting for memory before being read or proposed.",
            ),
            evictions: counter(
                r,
                "quorate_memory_closed_connections_total",
                "Stalled client connections that were closed to free memory.",
            ),
        }
    }

    pub fn set(&self, budget: &Budget) {
        let signed = |bytes: usize| i64::try_from(bytes).unwrap_or(i64::MAX);
        self.bytes_max.set(signed(budget.bytes_max()));
        for part in Part::ALL {
            self.charged.with_label_values(&[part.label()]).set(signed(budget.charged(part)));
        }
        // Two concurrent scrapes may both add the same increase. A later scrape corrects a counter that is ahead.
        self.refused.inc_by(budget.rejected().saturating_sub(self.refused.get()));
        self.evictions.inc_by(budget.evictions().saturating_sub(self.evictions.get()));
        self.waiting.set(signed(budget.waiting_uploads()));
        self.largest_connection.set(signed(budget.largest_connection_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_counted_wherever_they_run() {
        let runtimes = [(); 2].map(|()| tokio::runtime::Builder::new_current_thread().build().unwrap());
        let process = Process::new(&Registry::default());
        process.look();
        assert_eq!(process.tasks.get(), 0, "outside any runtime");
        process.runs_in(runtimes.iter().map(|runtime| runtime.handle().clone()).collect());
        for runtime in &runtimes {
            runtime.spawn(std::future::pending::<()>());
        }
        process.look();
        assert_eq!(process.tasks.get(), 2);
    }

    #[test]
    fn allocated_memory_is_found_by_name() {
        let text = "VmRSS:\t    5000 kB\nRssAnon:\t    3000 kB\nRssFile:\t    2000 kB\n";
        assert_eq!(anonymous_bytes(text), Some(3000 << 10));
        assert_eq!(anonymous_bytes("VmRSS:\t    5000 kB\n"), None);
    }

    #[test]
    fn octets_are_found_by_name() {
        let text = "TcpExt: A InOctets\nTcpExt: 1 2\nIpExt: InNoRoutes InOctets OutOctets\nIpExt: 0 70 80\n";
        assert_eq!(octets(text), Some((70, 80)));
        assert_eq!(octets("IpExt: InOctets\nIpExt: 1\n"), None);
        assert_eq!(octets(""), None);
    }

    #[test]
    fn cpu_time_has_subsecond_resolution() {
        let process = ThisProcess::new();
        let shown = || {
            let families = process.collect();
            let family = families.iter().find(|family| family.name() == CPU_SECONDS).unwrap();
            family.get_metric()[0].get_counter().get_value()
        };
        let before = shown();
        let mut now = before;
        while now == before {
            now = shown();
        }
        assert!(now > before && now - before < 1.0, "{before} and then {now}");
    }
}
