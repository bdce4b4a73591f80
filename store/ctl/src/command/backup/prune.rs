//! `backup prune`: deletes the backups that `--keep` and `--keep-for` do not keep. `backup create` does the same after a backup.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_backup::changes::catalog::Catalog;
use quorate_backup::changes::plan;
use quorate_backup::changes::timeline::TimelineId;
use quorate_backup::prune::prune_releasing;
use quorate_backup::{Archive, Retention};

use super::{Context, opened, write};
use crate::Error;
use crate::command::signals::Signals;
use crate::flags::{Flag, Kind, flag};
use crate::go::duration;
use crate::go::json::Object;
use crate::render::backup::with_deleted;

pub const KEEP: Flag = flag("keep", Kind::Int(0), "number of most recent intact backups to keep");
pub const KEEP_FOR: Flag = flag("keep-for", Kind::Text(""), "keep backups up to this age, such as 7d, 12h or 1h30m");

const RELEASE: Flag =
    flag("release-timeline", Kind::Text(""), "apply the policy to the last backup of this former timeline too");
pub const FLAGS: &[Flag] = &[KEEP, KEEP_FOR, RELEASE];

pub const DETAILS: &str = "Keeps the backups that match --keep or --keep-for, and always the newest verified one, and the newest intact one of each timeline.";

/// The retention policy from the flags.
pub fn retention(context: &Context) -> Result<Retention, Error> {
    let parsed = &context.parsed;
    let (mut count, mut age) = (None, None);
    if parsed.given(&KEEP) {
        count = usize::try_from(parsed.int(&KEEP)).ok().filter(|count| *count > 0);
        count.ok_or(Error::Arguments("--keep takes the number of backups to keep: 1 or more"))?;
    }
    if parsed.given(&KEEP_FOR) {
        age = read_age(parsed.text(&KEEP_FOR)).filter(|age| !age.is_zero());
        age.ok_or(Error::Arguments("--keep-for takes a duration, such as 7d, 12h or 1h30m"))?;
    }
    Ok(Retention { count, age })
}

/// Parses weeks, days and hours. Go's durations, which other flags use, have nothing longer than hours.
fn read_age(text: &str) -> Option<Duration> {
    let (mut rest, mut whole) = (text, Duration::ZERO);
    for (unit, hours) in [('w', 7 * 24), ('d', 24)] {
        if let Some((count, behind)) = rest.split_once(unit) {
            let seconds = count.parse::<u64>().ok()?.checked_mul(hours * 3_600)?;
            whole = whole.checked_add(Duration::from_secs(seconds))?;
            rest = behind;
        }
    }
    if rest.is_empty() { Some(whole) } else { whole.checked_add(duration::parse(rest).ok()?) }
}

/// Prunes all archives, and returns the JSON report.
pub async fn run(context: &Context) -> Result<String, Error> {
    let retention = retention(context)?;
    if retention == Retention::default() {
        return Err(Error::Arguments("missing a retention policy: pass --keep, --keep-for or both"));
    }
    let (destination, key) = opened(context)?;
    let released = super::restore::timeline_in(context, &RELEASE)?;
    let is_stored = async |id| {
        Ok::<_, Error>(
            Catalog::load(&destination, key.as_ref()).await?.timelines.iter().any(|stored| stored.timeline.id == id),
        )
    };
    if let Some(id) = released
        && !is_stored(id).await?
    {
        return Err(Error::Backup(plan::Error::NoTimeline(id).into()));
    }
    let mut deleted = Vec::new();
    for archive in Archive::all(&destination, key.as_ref()).await? {
        deleted.extend(prune_archive(&archive, retention, released).await?);
    }
    if let Some(id) = released
        && is_stored(id).await?
    {
        return Err(Error::Arguments(
            "the timeline still has a backup, which the policy keeps, or which is the newest or the newest verified one of its cluster",
        ));
    }
    Ok(with_deleted(Object::new(), &deleted).finish())
}

/// Prunes one archive, and returns the names of the deleted backups. A signal stops it once the deletions in progress
/// have finished.
pub async fn prune_archive(
    archive: &Archive,
    retention: Retention,
    released: Option<TimelineId>,
) -> Result<Vec<String>, Error> {
    let (stops, mut signals) = (AtomicBool::new(false), Signals::listen()?);
    let mut pruning = pin!(prune_releasing(archive, retention, released, &stops));
    let pruned = tokio::select! {
        pruned = &mut pruning => pruned?,
        () = signals.received() => {
            // A process that is killed while it deletes leaves a marker behind, which delays the next backup. A second
            // signal still exits immediately.
            stops.store(true, Ordering::Relaxed);
            tokio::select! {
                pruned = &mut pruning => pruned?,
                () = signals.received() => return Err(Error::Interrupted),
            }
        }
    };
    let names = pruned.backups.iter().map(|name| format!("Deleted {name}\n"));
    write(names.collect::<String>().as_bytes())?;
    if stops.load(Ordering::Relaxed) { Err(Error::Interrupted) } else { Ok(pruned.backups) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_accept_days_and_weeks() {
        for (text, minutes) in [
            ("7d", 10_080),
            ("12h", 720),
            ("1h30m", 90),
            ("1d12h", 2_160),
            ("2w", 20_160),
            ("1w1d1m", 11_521),
            ("720h", 43_200),
        ] {
            assert_eq!(read_age(text), Some(Duration::from_secs(minutes * 60)), "{text}");
        }
        for text in ["7", "d", "-1d", "1d1w", "1.5d", "1y", "99999999999999999999d"] {
            assert_eq!(read_age(text), None, "{text}");
        }
    }
}
