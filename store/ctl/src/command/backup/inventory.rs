//! The backups that a destination holds, as reported to the operator, which cannot list them itself.

use std::time::Instant;

use quorate_backup::Place;
use quorate_backup::archive::backup_names;

use crate::go::json::{Object, string};

/// This many names fit into a report of 4096 bytes, next to those of the pruned backups.
const NEWEST_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Inventory {
    names: Vec<String>,
    started: Instant,
}

impl Inventory {
    /// `None` if the destination cannot be listed, which proves no loss. Writes meet and report the same error.
    pub(super) async fn list(place: &Place) -> Option<Inventory> {
        let started = Instant::now();
        Some(Inventory { names: backup_names(place).await.ok()?, started })
    }

    pub(super) fn json(&self) -> String {
        let newest = self.names.iter().skip(self.names.len().saturating_sub(NEWEST_MAX));
        Object::new()
            .optional("oldest", self.names.first().map(|name| string(name)))
            .list("newest", newest.map(|name| string(name)))
            .always("ageSeconds", self.started.elapsed().as_secs())
            .finish()
    }
}
