//! The backups that a destination holds, as reported to the operator, which cannot list them itself.

use std::sync::Arc;
use std::time::Instant;

use quorate_api::admin::StateBegin;
use quorate_backup::archive::backup_names;
use quorate_backup::owner::check_ownership;
use quorate_backup::{Destination, Error};

use crate::go::json::{Object, string};

/// This many names fit into a report of 4096 bytes, next to those of the pruned backups.
const NEWEST_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Inventory {
    names: Vec<String>,
    started: Instant,
    /// The other cluster that has taken the destination over.
    pub taken_by: Option<String>,
}

impl Inventory {
    /// `None` if the destination cannot be listed, which does not prove a loss. Writes get and report the same error.
    pub(super) async fn list(destination: &Destination) -> Option<Inventory> {
        let started = Instant::now();
        Some(Inventory { names: backup_names(destination).await.ok()?, started, taken_by: None })
    }

    /// Checks whether the cluster of `begin` still owns the destination. Only a new backup can change that, so `owned_at` caches the newest
    /// backup of the last successful check.
    pub(super) async fn check_owner(
        &mut self,
        destination: &Arc<Destination>,
        begin: &StateBegin,
        before: Option<&str>,
        owned_at: &mut Option<String>,
    ) {
        if self.names.last() == owned_at.as_ref() {
            return;
        }
        match check_ownership(destination, begin, before).await {
            Ok(()) => *owned_at = self.names.last().cloned(),
            Err(Error::Taken { cluster, .. }) => {
                eprintln!(
                    "Warning: cluster {cluster} has taken the destination over, so the newest state is not this cluster's"
                );
                self.taken_by = Some(cluster);
            }
            // The next listing retries.
            Err(_) => {}
        }
    }

    pub(super) fn json(&self) -> String {
        let newest = self.names.iter().skip(self.names.len().saturating_sub(NEWEST_MAX));
        Object::new()
            .optional("oldest", self.names.first().map(|name| string(name)))
            .list("newest", newest.map(|name| string(name)))
            .optional("takenBy", self.taken_by.as_deref().map(string))
            .always("ageSeconds", self.started.elapsed().as_secs())
            .finish()
    }
}
