//! The capacity and free space of a member's file systems, read at scrape time.

use std::path::{Path, PathBuf};

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};

use super::DISTINCT;
use crate::sys::volume::Volume;

pub struct Disks {
    /// The kind of data, and its directory.
    dirs: Vec<(&'static str, PathBuf)>,
    size_bytes: IntGaugeVec,
    available_bytes: IntGaugeVec,
}

impl Disks {
    /// Takes the data directory, and the WAL directory if it is separate.
    pub fn new(data: &Path, log: Option<&Path>) -> Disks {
        let gauges = |name, help| IntGaugeVec::new(Opts::new(name, help), &["disk"]).expect(DISTINCT);
        let log = log.map(|log| ("wal", log.to_owned()));
        Disks {
            dirs: [("data", data.to_owned())].into_iter().chain(log).collect(),
            size_bytes: gauges("quorate_disk_size_bytes", "Capacity of the data or WAL file system."),
            available_bytes: gauges("quorate_disk_available_bytes", "Available space on the data or WAL file system."),
        }
    }
}

impl Collector for Disks {
    fn desc(&self) -> Vec<&Desc> {
        [self.size_bytes.desc(), self.available_bytes.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        for (kind, dir) in &self.dirs {
            // The directory may not exist yet. If it cannot be measured, the old value stays.
            let Some(Volume { size_bytes, free_bytes }) = Volume::of_future(dir) else { continue };
            for (gauge, bytes) in [(&self.size_bytes, size_bytes), (&self.available_bytes, free_bytes)] {
                gauge.with_label_values(&[kind]).set(i64::try_from(bytes).unwrap_or(i64::MAX));
            }
        }
        [self.size_bytes.collect(), self.available_bytes.collect()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_directory_reports_the_file_system_that_will_hold_it() {
        let dir = tempfile::tempdir().unwrap();
        let disks = Disks::new(&dir.path().join("not/yet"), Some(dir.path()));
        let found = disks.collect();
        let values =
            |at: usize| found[at].get_metric().iter().map(|metric| metric.get_gauge().get_value()).collect::<Vec<_>>();
        assert_eq!(values(0).len(), 2);
        assert_eq!(values(0)[0], values(0)[1]);
        assert!(values(0)[0] >= values(1)[0] && values(0)[0] > 0.0, "{found:?}");
    }
}
