//! Records the commit time and author of each revision ([`crate::history`]), and applies purges and retention settings.

use quorate_api::admin::commit::Cause;

use super::{Machine, Response, Turn};
use crate::backend::Family;
use crate::command::{Origin, Request, truncated};
use crate::feature;
use crate::history::{Author, RetentionSetting, RetentionSettings, purge_index_row};

/// A standby's batch has at most a few thousand revisions. A larger step is a revision bump, which has no commits to record.
const RECORDED_STEP_MAX: i64 = 1 << 16;

/// The author of the revisions that a command may create.
pub(super) fn author<'a>(user: &'a str, origin: &'a Origin, request: &Request) -> Author<'a> {
    let origin = origin.fields();
    let cause = match request {
        Request::LeaseRevoke { expiry: Some(_), .. } => Cause::LeaseExpiry,
        Request::LeaseRevoke { expiry: None, .. } => Cause::LeaseRevoke,
        Request::Standby(_) => Cause::Replication,
        _ if origin.undo_id != 0 => Cause::Undo,
        _ => Cause::Client,
    };
    let name = if user.is_empty() { origin.name } else { truncated(user) };
    Author {
        cause,
        undo_id: origin.undo_id,
        name,
        is_certificate: user.is_empty() && !origin.is_user,
        address: origin.address,
    }
}

impl Machine {
    /// No member retains history below this revision; 0 if there was no purge.
    pub fn purged_revision(&self) -> i64 {
        self.history.purged()
    }

    /// The replicated retention of history.
    pub fn history_retention(&self) -> &RetentionSettings {
        &self.history.settings
    }
}

impl Turn<'_> {
    /// Records the revisions that a command has created after `before`.
    ///
    /// If the newest revision has no record, for example after an upgrade or a restore, it gets one without an author. That record shows
    /// from when on the state was current.
    pub(super) fn record_commits(&mut self, before: i64, author: &Author<'_>) {
        let (machine, replaced_bytes) = (&mut *self.machine, std::mem::take(&mut self.replaced_bytes));
        let (revision, recorded) = (machine.revision(), machine.history.recorded());
        if revision <= recorded || machine.feature_level() < feature::AUTHORS || machine.is_seeding() {
            return;
        }
        let Some(time_ms) = self.entry.time_ms else { return };
        let time_ms = time_ms.max(machine.change_log.head.time_ms);
        let (first, author) = match recorded == before && revision - before <= RECORDED_STEP_MAX {
            true => (before + 1, *author),
            false => (revision, Author::default()),
        };
        for one in first..=revision {
            let replaced_bytes = if one == revision { replaced_bytes } else { 0 };
            if let Some((key, value)) = machine.history.record(one, time_ms, &author, replaced_bytes) {
                self.rows.put(Family::Meta, key, value);
            }
        }
    }

    /// Raises the purge watermark, at most to the compact revision. Each member's sweep then deletes the rows.
    pub(super) fn purge_history(&mut self, revision: i64) -> Response {
        let (key, value) = self.machine.history.purge(revision.min(self.machine.compact_revision()));
        self.rows.put(Family::Meta, key, value);
        if self.machine.feature_level() >= feature::REPLICATED_RETENTION {
            let (key, value) = purge_index_row(self.machine.applied.index);
            self.rows.put(Family::Meta, key, value);
        }
        Response::Done
    }

    pub(super) fn set_history_retention(&mut self, setting: RetentionSetting) -> Response {
        let Machine { history, membership, .. } = &mut *self.machine;
        history.settings = history.settings.with(setting, membership);
        let (key, value) = history.settings.row();
        self.rows.put(Family::Meta, key, value);
        Response::Done
    }
}
