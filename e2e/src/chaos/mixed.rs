//! Runs of a mixed cluster, which starts as an etcd cluster and in which some members then run Quorate.

use std::path::PathBuf;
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
