//! Runs of a mixed cluster, which starts as an etcd cluster and in which some members then run Quorate.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use quorate_harness::{Process, has_cluster_version};

use super::cluster::{BACK_WITHIN, Cluster};
use super::nemesis::Struck;
use crate::crash::process::server_binary;

/// Which members keep running etcd.
#[derive(Debug, Clone)]
pub struct Mix {
    /// etcd's binary. Its file name starts with `etcd`.
    pub etcd: PathBuf,
    /// The first so many members run it.
    pub etcd_members: usize,
}

/// The flags with which this binary keeps so little of its log that a member which was stopped or cut off sometimes needs a snapshot.
pub(super) fn short_log_flags(binary: &Path) -> [&'static str; 2] {
    let is_3_5 = || {
        Command::new(binary).arg("--version").output().is_ok_and(|run| run.stdout.starts_with(b"etcd Version: 3.5."))
    };
    match is_etcd(binary) {
        false => ["--snapshot-catchup-entries=50", "--wal-keep-bytes=1"],
        true if is_3_5() => ["--experimental-snapshot-catchup-entries=50", "--snapshot-count=500"],
        true => ["--snapshot-catchup-entries=50", "--snapshot-count=500"],
    }
}

pub(super) fn is_etcd(binary: &Path) -> bool {
    binary.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"etcd"))
}

impl Cluster {
    /// Restarts the members that `mix` leaves to Quorate, one at a time.
    pub(super) async fn convert(&mut self, mix: &Mix) -> Struck {
        let started = Instant::now();
        while !self
            .members
            .iter()
            .all(|member| has_cluster_version(&std::fs::read_to_string(member.log()).unwrap_or_default()))
        {
            if started.elapsed() > BACK_WITHIN {
                return Err(self.late("etcd's cluster version", BACK_WITHIN));
            }
            tokio::time::sleep(Process::POLL_INTERVAL).await;
        }
        for index in mix.etcd_members..self.members.len() {
            self.members[index].kill();
            self.members[index].set_binary(&server_binary()?);
            self.members[index].start()?;
            if let Err(violation) = self.all_back().await {
                return Ok(Err(violation));
            }
        }
        Ok(Ok(()))
    }
}
