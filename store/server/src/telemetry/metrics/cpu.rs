//! The process metrics of the Prometheus library, but with CPU time at microsecond resolution. The library counts whole
//! seconds, so the rate would jump.

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeVal;
use prometheus::core::{Collector, Desc};
use prometheus::process_collector::ProcessCollector;
use prometheus::proto::{Counter, MetricFamily};

const CPU_SECONDS: &str = "process_cpu_seconds_total";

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

#[cfg(test)]
mod tests {
    use super::*;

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
