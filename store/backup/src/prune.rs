//! Deletes objects that are no longer needed: backups according to their [`Retention`], parts that no backup uses, the
//! log before the first backup, and segments that were merged.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use jiff::Timestamp;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::time::timeout;

use crate::archive::{Archive, CREATED};
use crate::changes::catalog::Catalog;
use crate::changes::timeline::{Head, TimelineId};
use crate::changes::{merge, segment};
use crate::merged::{Listed, due};
use crate::merger::superfluous;
use crate::owner::HEARTBEATS;
use crate::restore_plan::RevisionRange;
use crate::retention::{Known, Retention};
use crate::{Error, Manifest, Verdict, destination, seal};

/// Time limit for deletions after the manifests were read; the rest waits for the next prune. A process that creates a
/// backup waits this long for a prune that was killed.
pub const CLEANING_MAX: Duration = Duration::from_secs(600);
/// How long parts that belong to no backup are kept: they may belong to a backup in progress, or to an interrupted one
/// that will be resumed. The parts of a deleted backup are deleted with it; a concurrent backup that relies on them
/// detects that, and writes them again. Incomplete files are kept as long, because they may still be written to.
pub(crate) const UNUSED_KEPT: Duration = Duration::from_secs(24 * 3_600);
/// Number of objects that are deleted concurrently.
const DELETES_MAX: usize = 8;

/// The result of a prune.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pruned {
    pub backups: Vec<String>,
    pub parts: usize,
    pub segments: usize,
}

/// Deletes the unneeded objects in an archive. Once `stops` is set, it starts no further deletion.
///
/// # Errors
/// A request to the destination failed, or a retained backup has an unreadable manifest, so the parts that it needs are
/// unknown.
pub async fn prune(archive: &Archive, retention: Retention, stops: &AtomicBool) -> Result<Pruned, Error> {
    prune_releasing(archive, retention, None, stops).await
}

/// Like [`prune`], but `retention` also applies to the last backup of the timeline `released`.
///
/// # Errors
/// As [`prune`].
pub async fn prune_releasing(
    archive: &Archive,
    retention: Retention,
    released: Option<TimelineId>,
    stops: &AtomicBool,
) -> Result<Pruned, Error> {
    let token = token()?;
    let mark = format!("cleaning/{token}");
    archive.destination.put(&archive.path(&mark), Vec::new()).await?;
    let cleaner = Cleaner { archive, released, began: Instant::now(), stops };
    let cleaned = cleaner.clean(retention, &token).await;
    archive.unmark(&mark).await;
    cleaned
}

/// A marker name that is unique to this process.
pub(crate) fn token() -> Result<String, Error> {
    let mut token = [0; 8];
    SystemRandom::new().fill(&mut token).map_err(|_| seal::Error::Random)?;
    Ok(hex::encode(token))
}

/// Whether an object is old enough, on the destination's clock, that its writer must have abandoned it.
fn is_old(modified: Timestamp, now: Timestamp) -> bool {
    now.as_second().saturating_sub(modified.as_second()) > UNUSED_KEPT.as_secs().cast_signed()
}

/// The generation of a backup. One without a timeline, or with an unreadable manifest, gets that of the newest backup that it follows.
fn generation(backup: &Known, manifests: &[(String, Manifest)]) -> u64 {
    let own = manifests.iter().find(|(name, _)| *name == backup.name).and_then(|(_, manifest)| manifest.anchor);
    let before = manifests.iter().filter(|(_, other)| other.time <= backup.time && other.revision <= backup.revision);
    let inherited = || before.filter_map(|(_, other)| Some(other.anchor?.generation)).max().unwrap_or(0);
    own.map_or_else(inherited, |anchor| anchor.generation)
}

/// The newest good backup of each timeline, or its newest one if all are corrupt. It may hold the only copy of acknowledged writes.
fn last_of_timelines(known: &[Known], manifests: &[(String, Manifest)]) -> BTreeMap<TimelineId, String> {
    let is_good = |name: &String| known.iter().any(|backup| backup.name == *name && backup.verdict != Verdict::Damaged);
    let mut anchored: Vec<_> = manifests.iter().filter_map(|(name, manifest)| Some((name, manifest.anchor?))).collect();
    anchored.sort_by_cached_key(|(name, anchor)| (is_good(name), anchor.position.sequence, anchor.generation));
    anchored.into_iter().map(|(name, anchor)| (anchor.timeline.id, name.clone())).collect()
}

struct Cleaner<'a> {
    archive: &'a Archive,
    released: Option<TimelineId>,
    began: Instant,
    stops: &'a AtomicBool,
}

impl Cleaner<'_> {
    async fn clean(&self, retention: Retention, token: &str) -> Result<Pruned, Error> {
        let archive = self.archive;
        archive.destination.remove_leftovers(&archive.path(""), UNUSED_KEPT).await;
        let marks = archive.destination.list(&archive.path("cleaning")).await?;
        // The current time on the destination's clock.
        let Some(now) = marks.iter().find(|found| found.name == token).map(|found| found.modified) else {
            return Ok(Pruned::default());
        };
        // Markers and heartbeats of processes that were killed.
        let heartbeats = archive.destination.list(&archive.path(HEARTBEATS)).await?;
        let left =
            marks.iter().map(|found| ("cleaning", found)).chain(heartbeats.iter().map(|found| (HEARTBEATS, found)));
        let left = left.filter(|(_, found)| is_old(found.modified, now));
        let mut abandoned: Vec<String> = left.map(|(dir, found)| format!("{dir}/{}", found.name)).collect();
        // Read the backups in progress first. One that finishes in between then appears among the finished ones.
        let mut needed = self.parts_in_progress(now, &mut abandoned).await?;
        let (gone, manifests, released) = self.apply_retention(retention, now).await?;
        needed.extend(manifests.iter().flat_map(|manifest| &manifest.parts).map(|part| part.id.clone()));
        let mut parts = archive.destination.list(&archive.path("parts")).await?;
        parts.retain(|found| {
            let id = found.name.rsplit('/').next().unwrap_or_default();
            !needed.contains(id) && (released.contains(id) || is_old(found.modified, now))
        });
        // Some destinations enforce a retention period on each object, so delete the oldest first.
        parts.sort_by_key(|found| found.modified);
        let parts = parts.iter().map(|found| format!("parts/{}", found.name)).collect();
        let is_needed = |stretch: &RevisionRange| {
            manifests.iter().any(|manifest| stretch.last > manifest.revision || stretch.is_after(manifest.time))
        };
        let log = archive.log_from(0).await?.into_iter();
        let (kept, log): (Vec<Listed>, Vec<Listed>) =
            log.partition(|listed| manifests.is_empty() || is_needed(&listed.stretch));
        let log = log.iter().map(|listed| listed.stretch.path()).collect();
        // Without its manifest a backup does not exist, so manifests are deleted first. The rest waits until all of them are gone.
        let deleted = self.delete(gone.iter().map(|name| format!("full/{name}")).collect()).await?;
        let deleted: Vec<String> = gone.into_iter().filter(|name| deleted.contains(&format!("full/{name}"))).collect();
        let beside = deleted.iter().flat_map(|name| {
            ["verified", CREATED, "with-snapshot"]
                .map(|dir| format!("{dir}/{name}"))
                .into_iter()
                .chain([format!("etcd/{name}.db")])
        });
        self.sweep(beside.collect()).await;
        self.sweep(abandoned).await;
        let parts = self.sweep(parts).await;
        let segments = self.sweep(log).await + self.delete_merged(&kept, now).await;
        let segments = segments + self.clean_timelines(now).await?;
        Ok(Pruned { backups: deleted, parts, segments })
    }

    /// Deletes the segments before the first backup of each timeline, those that were merged, and former timelines without a backup.
    /// Returns the number of deleted segments.
    async fn clean_timelines(&self, now: Timestamp) -> Result<usize, Error> {
        let archive = self.archive;
        let catalog = Catalog::of(std::slice::from_ref(archive)).await?;
        // A backup that cannot be read now may need any segment.
        let is_all_known = archive.backups().await?.iter().all(|backup| backup.manifest.is_ok());
        let (mut segments, mut heads) = (Vec::new(), Vec::new());
        for (rank, stored) in catalog.timelines.iter().enumerate() {
            let id = stored.timeline.id;
            let needed_after = match stored.bases.first() {
                Some(first) if is_all_known => first.anchor.position.sequence,
                // The first backup of the current timeline may still be running.
                None if is_all_known && rank > 0 => {
                    heads.push(Head::path(id));
                    u64::MAX
                }
                _ => 0,
            };
            let listed = segment::list(archive, id, 0).await?.into_iter();
            let (kept, old): (Vec<_>, Vec<_>) = listed.partition(|listed| listed.name.last.sequence > needed_after);
            segments.extend(old.iter().map(|listed| listed.name.path()));
            if let Ok(replaced) = timeout(self.left(), merge::replaced(archive, kept, now)).await {
                segments.extend(replaced?);
            }
        }
        let (count, deleted) = (segments.len(), self.sweep(segments).await);
        if deleted == count {
            self.sweep(heads).await;
        }
        Ok(deleted)
    }

    /// The parts of backups in progress. Adds the manifests of abandoned backups to `abandoned`.
    async fn parts_in_progress(&self, now: Timestamp, abandoned: &mut Vec<String>) -> Result<HashSet<String>, Error> {
        let (archive, mut needed) = (self.archive, HashSet::new());
        for found in archive.destination.list(&archive.path("making")).await? {
            let path = format!("making/{}", found.name);
            if is_old(found.modified, now) {
                abandoned.push(path);
                continue;
            }
            match archive.manifest_at(&path).await {
                Ok(manifest) => needed.extend(manifest.parts.into_iter().map(|part| part.id)),
                Err(Error::Place(destination::Error::Missing { .. })) => {}
                Err(source) => return Err(Error::Unreadable { name: path, source: Box::new(source) }),
            }
        }
        Ok(needed)
    }

    /// The names of the backups to delete, the manifests of the retained ones, and the parts of those to delete.
    async fn apply_retention(
        &self,
        retention: Retention,
        now: Timestamp,
    ) -> Result<(Vec<String>, Vec<Manifest>, HashSet<String>), Error> {
        let (mut known, mut manifests, mut unread) = (Vec::new(), Vec::new(), Vec::new());
        let backups = self.archive.backups().await?;
        let parts =
            backups.iter().flat_map(|backup| &backup.manifest).flat_map(|manifest| manifest.parts.clone()).collect();
        let lost = self.archive.lost_parts(parts).await?;
        for mut backup in backups {
            let parts = backup.manifest.iter().flat_map(|manifest| &manifest.parts);
            backup.damaged_parts = parts.filter(|part| lost.contains(&part.id)).count();
            let (name, verdict) = (backup.name.clone(), backup.verdict());
            match (backup.manifest, Manifest::read_name(&name)) {
                (Ok(manifest), _) => {
                    let Manifest { time, revision, .. } = manifest;
                    known.push(Known { name: name.clone(), time, revision, verdict });
                    manifests.push((name, manifest));
                }
                // Its name decides whether it would be deleted if it were good. In that case its parts need not be
                // known.
                (Err(source), Some((time, revision))) => {
                    known.push(Known { name: name.clone(), time, revision, verdict: Verdict::Unknown });
                    unread.push((name, source));
                }
                (Err(source), None) => return Err(Error::Unreadable { name, source: Box::new(source) }),
            }
        }
        let mut last = last_of_timelines(&known, &manifests);
        last.retain(|timeline, _| Some(*timeline) != self.released);
        let mut gone = retention.superfluous_by(known, now, |backup| generation(backup, &manifests));
        gone.retain(|name| !last.values().any(|last| last == name));
        if let Some((name, source)) = unread.into_iter().find(|(name, _)| !gone.contains(name)) {
            return Err(Error::Unreadable { name, source: Box::new(source) });
        }
        if !self.is_last_backup_readable(&manifests, &gone).await? {
            self.archive
                .destination
                .report("The newest backup is corrupt, so no backup is deleted: create another one");
            gone.clear();
        }
        let (others, kept): (Vec<_>, Vec<_>) = manifests.into_iter().partition(|(name, _)| gone.contains(name));
        let released = others.into_iter().flat_map(|(_, manifest)| manifest.parts).map(|part| part.id).collect();
        Ok((gone, kept.into_iter().map(|(_, manifest)| manifest).collect(), released))
    }

    /// If only one backup of a timeline would remain, reads its parts that the others lack, because a size does not show every corruption.
    async fn is_last_backup_readable(&self, manifests: &[(String, Manifest)], gone: &[String]) -> Result<bool, Error> {
        let mut timelines: BTreeMap<Option<TimelineId>, (Vec<&Manifest>, HashSet<&str>)> = BTreeMap::new();
        for (name, manifest) in manifests {
            let (kept, older_parts) = timelines.entry(manifest.anchor.map(|anchor| anchor.timeline.id)).or_default();
            match gone.contains(name) {
                true => older_parts.extend(manifest.parts.iter().map(|part| part.id.as_str())),
                false => kept.push(manifest),
            }
        }
        for (kept, older_parts) in timelines.values().filter(|(kept, older)| kept.len() == 1 && !older.is_empty()) {
            for part in kept[0].parts.iter().filter(|part| !older_parts.contains(part.id.as_str())) {
                // This also marks a corrupt part.
                match self.archive.part(&part.id).await {
                    Err(error) if error.is_corruption() => return Ok(false),
                    Err(error) if !error.is_cold() => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(true)
    }

    /// Deletes merge inputs that remain because the destination retained them or the merging process was killed.
    /// Returns their number.
    async fn delete_merged(&self, log: &[Listed], now: Timestamp) -> usize {
        let mut deleted = 0;
        for (merged, inputs) in due(log, now).0 {
            let steps = match timeout(self.left(), superfluous(self.archive, &merged, inputs)).await {
                Ok(Ok(steps)) => steps,
                Ok(Err(error)) if error.is_corruption() => continue,
                _ => return deleted,
            };
            for inputs in steps {
                let gone = self.sweep(inputs.iter().map(RevisionRange::path).collect()).await;
                deleted += gone;
                if gone < inputs.len() {
                    return deleted;
                }
            }
        }
        deleted
    }

    /// The time left for further deletions.
    fn left(&self) -> Duration {
        if self.stops.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        // The other half of the time is for requests that a server still executes after the client has timed out.
        (CLEANING_MAX / 2).saturating_sub(self.began.elapsed())
    }

    /// Deletes objects that no backup needs, and returns how many were deleted. A failure is only reported: leftovers
    /// are harmless, and the next prune deletes them.
    async fn sweep(&self, paths: Vec<String>) -> usize {
        match self.delete(paths).await {
            Ok(deleted) => deleted.len(),
            Err(error) => {
                self.archive.destination.report(&format!("Cannot delete unneeded objects for now: {error}"));
                0
            }
        }
    }

    /// Deletes objects while time is left, and returns those that were deleted. Every started deletion is awaited,
    /// because a process that creates a backup checks its parts as soon as the marker is removed.
    async fn delete(&self, paths: Vec<String>) -> Result<Vec<String>, Error> {
        let has_failed = &AtomicBool::new(false);
        let deletes = stream::iter(paths).map(|path| async move {
            let left = self.left();
            if left.is_zero() || has_failed.load(Ordering::Relaxed) {
                return Ok(None);
            }
            match timeout(left, self.archive.destination.delete(&self.archive.path(&path))).await {
                Ok(Ok(())) => Ok(Some(path)),
                Ok(Err(error)) => {
                    has_failed.store(true, Ordering::Relaxed);
                    Err(error)
                }
                Err(_) => Ok(None),
            }
        });
        let deleted: Vec<Result<Option<String>, destination::Error>> = deletes.buffered(DELETES_MAX).collect().await;
        let deleted: Result<Vec<Option<String>>, destination::Error> = deleted.into_iter().collect();
        Ok(deleted?.into_iter().flatten().collect())
    }
}
