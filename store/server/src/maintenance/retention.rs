//! Advances the oldest revision that this member retains, as the history ages or grows, and drops history when the disk runs short.

use std::time::Duration;

use quorate_core::command::Request;
use quorate_core::history::{self, RetentionLimits, RetentionSetting, RetentionSettings};
use quorate_core::{feature, mvcc};

use crate::config::{BootstrapMode, Config, HistoryRetention};
use crate::state::call::Call;
use crate::state::store::{ReadView, Store};
use crate::sys::clock::{millis, unix_millis};
use crate::sys::volume::Volume;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// History expires in steps of this fraction of its maximum age, but at least once a minute, so that there are few sweeps.
const STEPS: u32 = 60;
const STEP_MAX: Duration = Duration::from_secs(60);
/// History must leave this fraction of the volume free, up to `RESERVE_BYTES_MAX`, for the WAL, flushes and RocksDB compactions.
const RESERVE_PART: u64 = 5;
const RESERVE_BYTES_MAX: u64 = 4 << 30;
/// Dropping less than this fraction of the reserve is not worth a defragmentation.
const RECLAIMED_PART: u64 = 16;

/// A RocksDB compaction rewrites up to about half of this before it frees anything, and writes continue during it.
const REWRITE_HEADROOM_BYTES: u64 = 512 << 20;

/// The result of one check.
struct Decision {
    retain_from: i64,
    retained_bytes: u64,
    /// How much history must be dropped for lack of disk space.
    dropped_bytes: u64,
    is_worth_reclaiming: bool,
}

/// The retention that this member asks the cluster for. Under the operator a missing flag is deliberate, because the spec is complete.
pub(crate) fn requested(config: &Config) -> Option<HistoryRetention> {
    let is_explicit = config.has_history_retention_flag || matches!(config.founding, BootstrapMode::Await);
    config.history_retention.or(is_explicit.then_some(HistoryRetention { age: Duration::ZERO, bytes_max: None }))
}

/// Keeps this member's setting in the replicated state, until the member stops.
pub(crate) async fn replicate(store: Store, HistoryRetention { age, bytes_max }: HistoryRetention) {
    let own =
        RetentionSetting { member: store.identity().member_id, age_ms: millis(age), bytes_max: bytes_max.unwrap_or(0) };
    while !store.is_stopping() {
        store.wait_status(|status| status.feature_level >= feature::REPLICATED_RETENTION && status.leader != 0).await;
        let stored = store.reader(Call::internal()).view().ok().and_then(|view| RetentionSettings::load(&view).ok());
        if stored.is_some_and(|stored| stored.with(own, &store.membership()) != stored)
            && let Err(error) = store.writer(Call::internal()).propose_own(Request::HistoryRetention(own)).await
        {
            tracing::debug!(%error, "cannot record the retention of history; will retry");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Runs until the member stops.
pub(crate) async fn run(store: Store) {
    let mut retained_bytes = 0;
    while !store.is_stopping() {
        let of_task = store.clone();
        let decided = tokio::task::spawn_blocking(move || {
            let view = of_task.reader(Call::internal()).served_view().ok()?;
            decide(&of_task, &view, retained_bytes).map_err(|error| of_task.health().report_read_error(&error)).ok()
        });
        if let Ok(Some(decision)) = decided.await {
            retained_bytes = decision.retained_bytes;
            store.retention().set_retain_from(decision.retain_from);
            store.metrics().mvcc.retained_bytes.set(i64::try_from(retained_bytes).unwrap_or(i64::MAX));
            if decision.dropped_bytes > 0 {
                let dropped_bytes = decision.dropped_bytes;
                tracing::warn!(
                    dropped_bytes,
                    retained_bytes,
                    "dropping retained history because the disk is nearly full"
                );
            }
            // The space returns only when the files are rewritten. Waiting for that keeps the next check from dropping more.
            if decision.is_worth_reclaiming {
                // The defragmentation logs its failure.
                let _ = store.defragment().await;
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn decide(store: &Store, view: &ReadView, retained_before: u64) -> Result<Decision, mvcc::Error> {
    let nothing =
        |retain_from| Decision { retain_from, retained_bytes: 0, dropped_bytes: 0, is_worth_reclaiming: false };
    // If another member enables retention, nothing is swept until the next check.
    let Some((age, bytes_max)) = store.retention_limits(view)? else { return Ok(nothing(-1)) };
    let (state, oldest) = (&view.state, store.readable(view)?.oldest);
    if store.status_ref().feature_level < feature::AUTHORS {
        return Ok(nothing(state.revision));
    }
    let retain = |bytes_max: u64| {
        let limits = RetentionLimits { since_ms: expired_ms(unix_millis(), age), bytes_max };
        let from = history::retain_from(view, state, oldest, limits)?;
        Ok::<_, mvcc::Error>((from, history::retained_bytes(view, state, from)?))
    };
    let (retain_from, retained_bytes) = retain(bytes_max)?;
    let volume = Volume::of(store.backend().path()).ok();
    let Some((allowed, reserve)) = volume.and_then(|volume| allowed_when_short(volume, retained_bytes)) else {
        return Ok(Decision { retain_from, retained_bytes, dropped_bytes: 0, is_worth_reclaiming: false });
    };
    let (retain_from, left) =
        if allowed == 0 { (retain_from.max(state.compact_revision), 0) } else { retain(allowed)? };
    // History that was compacted just now would have been swept anyway.
    let is_worth_reclaiming = retained_before.saturating_sub(left) >= reserve / RECLAIMED_PART;
    Ok(Decision {
        retain_from,
        retained_bytes: left,
        dropped_bytes: retained_bytes.saturating_sub(left),
        is_worth_reclaiming,
    })
}

/// The time before which history has expired, rounded down to a step.
fn expired_ms(now_ms: i64, age: Duration) -> i64 {
    let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let expired = now_ms.saturating_sub(millis(age));
    expired - expired.rem_euclid(millis((age / STEPS).min(STEP_MAX)).max(1))
}

/// If the volume has less than its reserve, the size of the history that may stay, and the reserve. At least half of the history is
/// dropped, so that a volume at its limit is not defragmented continuously.
fn allowed_when_short(volume: Volume, retained_bytes: u64) -> Option<(u64, u64)> {
    // On a small volume, a single RocksDB compaction may rewrite the whole history, at any time.
    let headroom = retained_bytes.saturating_mul(2).min(REWRITE_HEADROOM_BYTES).min(volume.size_bytes);
    let reserve = (volume.size_bytes / RESERVE_PART).min(RESERVE_BYTES_MAX).max(headroom);
    let missing = reserve.checked_sub(volume.free_bytes).filter(|missing| *missing > 0)?;
    // The defragmentation copies the history that stays before it frees anything.
    let copyable = if volume.free_bytes < REWRITE_HEADROOM_BYTES { volume.free_bytes / 4 } else { u64::MAX };
    Some((retained_bytes.saturating_sub(missing).min(retained_bytes / 2).min(copyable), reserve))
}

/// After a restore or an upgrade, makes the leader commit an entry, whose time is recorded for the current revision. Otherwise that state
/// could not be found by time, and the first mistake could be undone only by revision.
pub(crate) async fn record_first_time(store: Store) {
    while !store.is_stopping() {
        store.wait_status(|status| status.feature_level >= feature::AUTHORS && status.leader != 0).await;
        let has_time = |view: ReadView| {
            let readable = history::Readable { oldest: view.state.revision, newest: view.state.revision };
            view.state.revision == 1 || !matches!(history::oldest_time_ms(&view, readable), Ok(None))
        };
        if store.standby().is_standby() || store.reader(Call::internal()).view().is_ok_and(has_time) {
            return;
        }
        if store.is_leader()
            && store.writer(Call::internal()).propose_own(Request::CommitTime { unix_ms: unix_millis() }).await.is_ok()
        {
            return;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn history_expires_in_steps_and_never_early() {
        let hour = Duration::from_secs(3_600);
        assert_eq!(expired_ms(3_600_000 + 119_999, hour), 60_000);
        assert_eq!(expired_ms(3_600_000 + 120_000, hour), 120_000);
        assert_eq!(expired_ms(24 * 3_600_000 + 60_001, 24 * hour), 60_000);
        assert_eq!(expired_ms(10, Duration::from_millis(1)), 9);
    }

    #[test]
    fn history_is_dropped_only_when_the_volume_has_less_than_its_reserve() {
        let allowed = |size, free, retained| {
            allowed_when_short(Volume { size_bytes: size * GIB, free_bytes: free * GIB }, retained * GIB)
                .map(|(allowed, _)| allowed / GIB)
        };
        assert_eq!(allowed(10, 2, 6), None);
        assert_eq!(allowed(10, 1, 6), Some(3));
        assert_eq!(allowed(1_000, 4, 6), None);
        assert_eq!(allowed(1_000, 1, 4), Some(1));
        assert_eq!(allowed(1_000, 0, 3), Some(0));
        let small = Volume { size_bytes: 700 << 20, free_bytes: 240 << 20 };
        assert_eq!(allowed_when_short(small, 120 << 20), None);
        assert_eq!(allowed_when_short(small, 130 << 20), Some((60 << 20, 260 << 20)));
        assert_eq!(allowed(0, 0, 3), None, "the file system reports no size");
    }
}
