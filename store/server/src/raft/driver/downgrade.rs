//! While a downgrade is enabled, removes data that the previous version cannot read, first from the database, then from
//! the log.

use std::time::{Duration, Instant};

use quorate_core::node::Event;

use super::{Fatal, Loop};

/// Time between two attempts. An attempt fails while the disk has no space for another segment, or while a follower
/// still needs old ones.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// When this was last tried; `None` if nothing is left to do.
#[derive(Debug, Default)]
pub(super) struct Older(Option<Instant>);

impl Loop {
    /// Called at every tick.
    pub(super) fn prepare_for_older(&mut self) -> Result<(), Fatal> {
        let status = self.store.status();
        let last = status.enabled_downgrade().map(|downgrade| downgrade.unreadable);
        let is_log_ready = last.is_some_and(|last| self.driver.log.begins_at() > last);
        // `member/upkeep.rs` creates the links that the previous version needs.
        let is_ready =
            is_log_ready && !self.store.backend().is_in_parts() && self.driver.directory.is_readable_as_flat();
        if is_ready != status.is_downgradable {
            self.store.publisher().update_status(|status| status.is_downgradable = is_ready);
        }
        if is_ready && !status.is_downgradable {
            tracing::info!("The server is ready to downgrade");
        }
        let Some(last) = last.filter(|_| !is_log_ready) else {
            self.older = Older(None);
            return Ok(());
        };
        if self.older.0.is_none_or(|tried| tried.elapsed() >= RETRY_INTERVAL) {
            self.older = Older(Some(Instant::now()));
            self.driver.log.release(last)?;
            self.events.push(Event::Flush);
        }
        Ok(())
    }
}
