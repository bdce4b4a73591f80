//! One row of the results: the workload, the number of clients, the cluster, and the background job.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::job::Job;
use crate::soak::cluster::{QUOTA_BYTES, Shape};
use crate::workload::{KEYS, VALUE_BYTES, Workload};

/// Connections that the clients share, unless the arguments say otherwise; fewer clients have one each.
pub const CONNECTIONS: u16 = 16;

/// Data of this size are written once for each server and used for all its measurements, because writing them takes longer than a measurement.
const KEPT_BYTES: u64 = 250_000_000;
/// From this size on, only one server's data exists at a time, because many disks cannot hold both. The server is not
/// restarted between measurements, because etcd needs minutes to start.
const ALONE_BYTES: u64 = 5_000_000_000;
/// For the logs of both servers.
const SPARE_BYTES: u64 = 1_000_000_000;
/// An upper bound on the bytes per second that clients have been seen to write.
const WRITTEN_A_SECOND: u64 = 50_000_000;
/// The database's overhead per row, in addition to the value.
const ROW_BYTES: u64 = 100;
pub(crate) const GIGABYTE: u64 = 1_000_000_000;

/// When requests are sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Load {
    /// Closed loop: each client sends a request when it has the response to its previous one.
    #[default]
    Closed,
    /// At this percentage of the other server's maximum throughput.
    Part(u8),
    /// Requests per second.
    Rate(u32),
}

impl FromStr for Load {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let load = match text.strip_suffix('%') {
            Some(part) => part.parse::<u8>().ok().filter(|part| (1..=100).contains(part)).map(Self::Part),
            None if text == "closed" => Some(Self::Closed),
            None => text.parse::<u32>().ok().filter(|rate| (1..=1_000_000).contains(rate)).map(Self::Rate),
        };
        load.ok_or_else(|| "`closed`, a percentage like 70%, or requests a second like 1000".to_owned())
    }
}

impl fmt::Display for Load {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => formatter.write_str("closed"),
            Self::Part(part) => write!(formatter, "{part}%"),
            Self::Rate(rate) => write!(formatter, "{rate}"),
        }
    }
}

/// The parameters of one row. Fields missing from a results file take their value from [`Cell::default`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cell {
    /// The requests that the clients send.
    pub workload: Workload,
    /// The number of clients; [`Workload::unit`] says what it counts.
    pub clients: u16,
    /// The number of members.
    pub members: u16,
    /// Connections that the clients share; fewer clients have one each.
    pub connections: u16,
    /// Whether clients and members use TLS.
    pub tls: bool,
    /// Whether the servers write to memory and not to the disk.
    pub in_memory: bool,
    /// When the clients send.
    pub load: Load,
    /// The background job.
    pub beside: Job,
    /// Keys that are there from the beginning.
    pub keys: u64,
    /// Bytes of each value.
    pub value_bytes: u16,
}

impl Default for Cell {
    fn default() -> Self {
        Self {
            workload: Workload::Put,
            clients: 1,
            members: 1,
            connections: CONNECTIONS,
            tls: false,
            in_memory: false,
            load: Load::Closed,
            beside: Job::Nothing,
            keys: KEYS,
            value_bytes: VALUE_BYTES,
        }
    }
}

impl Cell {
    /// Bytes of all values together.
    pub fn payload(&self) -> u64 {
        self.keys * u64::from(self.value_bytes)
    }

    /// The parameters that another cell must share to reuse the data. `None` if the data is rewritten for each
    /// measurement.
    pub fn kept(&self) -> Option<Self> {
        let Self { members, tls, in_memory, keys, value_bytes, .. } = *self;
        let data = Self { members, tls, in_memory, keys, value_bytes, ..Self::default() };
        (self.payload() >= KEPT_BYTES).then_some(data)
    }

    /// Whether there are only one server's data at a time.
    pub fn is_alone(&self) -> bool {
        self.payload() >= ALONE_BYTES
    }

    /// Whether the server keeps running after the measurement, for the next one with its data.
    pub fn runs_on(&self) -> bool {
        self.is_alone()
    }

    /// Whether the data cannot be used again although they would be kept: keys are gone, others were added, or see [`Job::spends_data`].
    pub fn spends_data(&self) -> bool {
        matches!(self.workload, Workload::ListDeleted | Workload::Churn) || self.beside.spends_data()
    }

    /// Free disk space needed for a measurement of this length: 75 % more than the data, because etcd only partly fills
    /// its pages.
    pub fn needed_bytes(&self, seconds: u64) -> u64 {
        // The other server's data stays on disk during the measurement.
        let servers = if self.is_alone() { 1 } else { 2 };
        let rows = servers * self.keys + self.beside.added_rows(self.keys);
        let data = u64::from(self.members) * rows * (u64::from(self.value_bytes) + ROW_BYTES);
        SPARE_BYTES + QUOTA_BYTES.min(seconds * WRITTEN_A_SECOND) + data * 7 / 4
    }

    /// How the servers are started.
    pub fn shape(&self) -> Shape {
        Shape {
            members: usize::from(self.members),
            is_secure: self.tls,
            // Updates leave old versions until a compaction, and there is none here.
            quota_bytes: QUOTA_BYTES.max(4 * self.payload()),
        }
    }

    /// The name used in tables, with only the non-default settings.
    pub fn name(&self) -> String {
        let usual = Self::default();
        let mut parts = vec![self.workload.name().to_owned()];
        parts.push(match (self.load, self.clients) {
            (Load::Part(part), _) => format!("{part} % load"),
            (Load::Rate(rate), _) => format!("{rate} a second"),
            (Load::Closed, 1) => format!("1 {}", self.workload.unit().0),
            (Load::Closed, clients) => format!("{clients} {}", self.workload.unit().1),
        });
        if self.members != usual.members {
            parts.push(format!("{} members", self.members));
        }
        if self.connections != usual.connections {
            parts.push(format!("{} connections", self.connections));
        }
        if self.tls {
            parts.push("TLS".into());
        }
        if self.in_memory {
            parts.push("in memory".into());
        }
        if self.payload() >= GIGABYTE {
            parts.push(format!("{} GB", self.payload() / GIGABYTE));
        } else {
            parts.extend((self.keys != usual.keys).then(|| format!("{} keys", self.keys)));
            parts.extend((self.value_bytes != usual.value_bytes).then(|| format!("values of {} B", self.value_bytes)));
        }
        let name = parts.join(", ");
        if self.beside == Job::Nothing { name } else { format!("{name}, during {}", self.beside.text()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_is_read_as_it_is_written() {
        for load in [Load::Closed, Load::Part(70), Load::Rate(1000)] {
            assert_eq!(load.to_string().parse::<Load>(), Ok(load));
        }
        for wrong in ["", "0", "0%", "101%", "-1", "open", "%"] {
            assert!(wrong.parse::<Load>().is_err(), "{wrong:?} was taken");
        }
    }

    #[test]
    fn a_row_is_named_by_its_non_default_settings() {
        let usual = Cell::default();
        for (cell, name) in [
            (usual, "put, 1 client"),
            (Cell { clients: 256, members: 3, tls: true, ..usual }, "put, 256 clients, 3 members, TLS"),
            (Cell { load: Load::Part(70), in_memory: true, ..usual }, "put, 70 % load, in memory"),
            (Cell { keys: 1_000_000, ..usual }, "put, 1 client, 1000000 keys"),
            (Cell { keys: 10_000, value_bytes: 9, ..usual }, "put, 1 client, 10000 keys, values of 9 B"),
            (Cell { workload: Workload::Watch, clients: 1000, ..usual }, "watch, 1000 streams"),
            (
                Cell { load: Load::Rate(500), keys: 1_000_000, value_bytes: 1024, beside: Job::Snapshot, ..usual },
                "put, 500 a second, 1 GB, during a snapshot",
            ),
        ] {
            assert_eq!(cell.name(), name);
        }
    }

    #[test]
    fn results_without_the_newer_fields_are_read() {
        let old = r#"{"workload": "get-serializable", "clients": 256, "members": 3}"#;
        let expected = Cell { workload: Workload::GetSerializable, clients: 256, members: 3, ..Cell::default() };
        assert_eq!(serde_json::from_str::<Cell>(old).unwrap(), expected);
    }

    #[test]
    fn large_data_sets_are_kept_and_the_largest_run_alone_without_restarts() {
        let of = |keys| Cell { keys, value_bytes: 1000, ..Cell::default() };
        assert!(of(100_000).kept().is_none());
        assert!(of(1_000_000).kept().is_some() && of(1_000_000).kept() == Cell { clients: 9, ..of(1_000_000) }.kept());
        assert!(of(1_000_000).kept() != Cell { tls: true, ..of(1_000_000) }.kept());
        assert!(!of(1_000_000).is_alone() && of(10_000_000).is_alone());
        assert!(!of(1_000_000).runs_on() && of(10_000_000).runs_on());
    }

    #[test]
    fn the_disk_needs_space_for_the_data_of_both_servers_and_for_its_growth() {
        let of = |keys, beside| Cell { keys, value_bytes: 900, beside, ..Cell::default() }.needed_bytes(20);
        assert_eq!(of(1_000_000, Job::Nothing), 5_500_000_000);
        assert_eq!(of(1_000_000, Job::Return), 7_250_000_000);
        assert_eq!(of(1_000_000, Job::LateWatcher), 5_675_000_000);
        assert_eq!(of(10_000_000, Job::Nothing), 19_500_000_000, "the largest data stand alone");
    }
}
