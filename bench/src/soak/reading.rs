//! A sample of one member's resource usage, from /proc, its files and its metrics.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use quorate_harness::{Status, fetch_metrics, metric};
use tokio::time::timeout;

use super::cluster::Cluster;
use crate::error::Result;
use crate::process::Usage;
use crate::server::Server;

/// A busy member that does not show its metrics by then has none in this row.
const METRICS_LIMIT: Duration = Duration::from_secs(10);
/// Both servers keep their log in a directory of this name.
const LOG: &str = "wal";
/// Unit of `st_blocks` (stat(2)).
const BLOCK_BYTES: u64 = 512;

/// One sample. Counters are totals since the member's start.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Reading {
    /// Resident memory.
    pub resident_bytes: u64,
    /// CPU time, in user mode and in the kernel.
    pub cpu_us: u64,
    /// Sent to the disk.
    pub written_bytes: u64,
    /// Its disk usage.
    pub disk: Disk,
    /// Size of the database excluding free space, as the member reports it.
    pub in_use_bytes: Option<f64>,
    /// Heartbeats that it sent too late.
    pub late_heartbeats: Option<f64>,
    /// Rows that it deleted after compactions.
    pub swept: Option<f64>,
}

/// Bytes of files, as the file system counts them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Disk {
    pub log: u64,
    pub rest: u64,
}

/// Samples all members, which must be running.
pub async fn read_all(cluster: &mut Cluster) -> Result<Vec<Reading>> {
    let mut readings = Vec::new();
    for member in &mut cluster.members {
        readings.push(read(member).await?);
    }
    Ok(readings)
}

async fn read(member: &mut Server) -> Result<Reading> {
    member.check()?;
    let page = timeout(METRICS_LIMIT, fetch_metrics(&member.address.to_string())).await;
    let page = page.unwrap_or_else(|_| Ok(String::new())).unwrap_or_default();
    let usage = Usage::of(member.pid())?;
    Ok(Reading {
        resident_bytes: Status::of(member.pid())?.resident_bytes()?,
        cpu_us: usage.cpu_us(),
        written_bytes: usage.written_bytes,
        disk: Disk::of(&member.data()),
        in_use_bytes: metric(&page, "etcd_mvcc_db_total_size_in_use_in_bytes"),
        late_heartbeats: metric(&page, "etcd_server_heartbeat_send_failures_total"),
        swept: metric(&page, "etcd_debugging_mvcc_db_compaction_keys_total"),
    })
}

impl Disk {
    /// The disk usage of a member's data directory.
    pub fn of(data: &Path) -> Self {
        let mut disk = Self::default();
        disk.add(data, false);
        disk
    }

    /// Adds the files of a directory. Files that disappear during the scan are ignored.
    fn add(&mut self, dir: &Path, is_log: bool) {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                self.add(&entry.path(), is_log || entry.file_name() == LOG);
            } else if is_log {
                self.log += metadata.blocks() * BLOCK_BYTES;
            } else {
                self.rest += metadata.blocks() * BLOCK_BYTES;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_metric_is_found_by_its_whole_name_and_read_as_go_writes_it() {
        let page = "# TYPE size gauge\nsize_in_use 7\nsize 1.234e+06\nother{a=\"b\"} 3\n";
        assert_eq!(metric(page, "size"), Some(1_234_000.0));
        assert_eq!(metric(page, "size_in_use"), Some(7.0));
        assert_eq!((metric::<f64>(page, "other"), metric::<f64>(page, "none")), (None, None));
    }

    #[test]
    fn the_log_is_distinguished_from_all_other_files() {
        let dir = tempfile::tempdir().unwrap();
        for (name, length) in [("member/wal/0.wal", 1 << 16), ("member/snap/db", 1 << 17), ("member.json", 1)] {
            let file = dir.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            let mut file = fs::File::create(file).unwrap();
            file.write_all(&vec![1; length]).unwrap();
            // Some file systems give a file its blocks only then.
            file.sync_all().unwrap();
        }
        let disk = Disk::of(dir.path());
        assert!(disk.log >= 1 << 16 && disk.rest > 1 << 17 && disk.log < disk.rest, "{disk:?}");
    }
}
