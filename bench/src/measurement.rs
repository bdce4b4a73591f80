//! The results and resource usage of one server, for one row in one round.

use serde::{Deserialize, Serialize};

use crate::cell::Cell;
use crate::server::Kind;
use crate::statistics::float;

/// One server in one cell in one round.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Measurement {
    /// The server that was measured.
    pub server: Kind,
    /// The parameters of the measurement. All costs are sums over all members.
    #[serde(flatten)]
    pub cell: Cell,
    /// From 1.
    pub round: u16,
    /// True length of the window.
    pub seconds: f64,
    /// Operations completed in the window.
    pub operations: u64,
    /// Those per second.
    pub operations_per_second: f64,
    /// Latency at the client: half of the operations were faster.
    pub p50_us: f64,
    /// 99 % were faster.
    pub p99_us: f64,
    /// 99.9 % were faster.
    pub p999_us: f64,
    /// All were at least as fast.
    #[serde(default)]
    pub slowest_us: Option<f64>,
    /// The server's CPU in user mode per operation.
    pub user_us_per_operation: f64,
    /// The server's CPU in the kernel per operation.
    pub system_us_per_operation: f64,
    /// Bytes that the server sent to the disk per operation.
    pub written_bytes_per_operation: f64,
    /// Most memory that the server had resident since its start.
    pub peak_rss_bytes: u64,
    /// From the start of its processes to the first response of each, with data if they are kept from round to round.
    /// None if they were running.
    #[serde(default)]
    pub start_seconds: Option<f64>,
    /// Bytes of its files when the window ended.
    #[serde(default)]
    pub disk_bytes: u64,
    /// Requests that the server rejected and that were retried.
    #[serde(default)]
    pub refused: u64,
    /// Duration of the background job.
    #[serde(default)]
    pub job_seconds: Option<f64>,
    /// Per operation, if they were requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counts: Option<Counts>,
    /// CPU cores used by the load generator.
    pub loader_cores: f64,
    /// CPU cores used by all other processes, which disturb the measurement.
    pub other_cores: f64,
    /// One minute's load average when the window ended; the measurement itself is part of it.
    pub load_average: f64,
}

impl Measurement {
    /// In user mode and in the kernel.
    pub fn cpu_us_per_operation(&self) -> f64 {
        self.user_us_per_operation + self.system_us_per_operation
    }
}

/// Events, summed over all members (`counts.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Counts {
    pub(crate) context_switches: f64,
    pub(crate) system_calls: f64,
    pub(crate) syncs: f64,
    /// `None` for a server without the metric, and with TLS.
    pub(crate) peer_messages: Option<f64>,
    pub(crate) rocksdb_rows: Option<f64>,
}

impl Counts {
    pub(crate) fn per(self, operations: u64) -> Counts {
        let each = |total: f64| total / float(operations);
        Counts {
            context_switches: each(self.context_switches),
            system_calls: each(self.system_calls),
            syncs: each(self.syncs),
            peer_messages: self.peer_messages.map(each),
            rocksdb_rows: self.rocksdb_rows.map(each),
        }
    }

    pub(crate) fn columns(self) -> [Option<f64>; 5] {
        [Some(self.context_switches), Some(self.system_calls), Some(self.syncs), self.peer_messages, self.rocksdb_rows]
    }
}
