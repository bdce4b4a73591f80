//! Deletes what is not needed any more: backups according to their [`Retention`], parts that no backup uses, the log before the first backup,
//! and segments that were merged.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use jiff::Timestamp;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::time::timeout;

use crate::archive::Archive;
use crate::changes::catalog::Catalog;
use crate::changes::timeline::Head;
use crate::changes::{merge, segment};
use crate::choice::Stretch;
use crate::merged::{Listed, due};
use crate::merger::superfluous;
use crate::owner::SIGNS;
use crate::retention::{Known, Retention};
use crate::{Error, Manifest, Verdict, place, seal};

/// Longest time for deleting after the manifests were read; the rest waits for the next time. A process that makes a backup waits as long
/// for one that was killed while it deleted.
pub const CLEANING_MAX: Duration = Duration::from_secs(600);
/// How long parts are kept that belong to no backup: to one that is being made, perhaps, or that was interrupted and will be continued. Those of a
/// deleted backup go with it. Whoever relies on them while making another one notices that, and writes them again. Incomplete files may still be
/// written to.
pub(crate) const UNUSED_KEPT: Duration = Duration::from_secs(24 * 3_600);
/// Objects that are deleted at the same time.
const DELETES_MAX: usize = 8;

/// What was deleted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pruned {
    pub backups: Vec<String>,
    pub parts: usize,
    pub segments: usize,
}

/// Deletes what is not needed in an archive. After `stops` is set, it begins no further deletion.
///
/// # Errors
/// An error of the place, or an unreadable manifest of a backup that is kept: nobody knows which parts it needs.
pub async fn prune(archive: &Archive, retention: Retention, stops: &AtomicBool) -> Result<Pruned, Error> {
    let token = token()?;
    let mark = format!("cleaning/{token}");
    archive.place.put(&archive.path(&mark), Vec::new()).await?;
    let cleaner = Cleaner { archive, began: Instant::now(), stops };
    let cleaned = cleaner.clean(retention, &token).await;
    archive.unmark(&mark).await;
    cleaned
}

/// The name of a mark that no other process has.
pub(crate) fn token() -> Result<String, Error> {
    let mut token = [0; 8];
    SystemRandom::new().fill(&mut token).map_err(|_| seal::Error::Random)?;
    Ok(hex::encode(token))
}

/// Whether whoever wrote an object has given up by now, on the place's clock.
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

struct Cleaner<'a> {
    archive: &'a Archive,
    began: Instant,
    stops: &'a AtomicBool,
}

impl Cleaner<'_> {
    async fn clean(&self, retention: Retention, token: &str) -> Result<Pruned, Error> {
        let archive = self.archive;
        archive.place.remove_leftovers(&archive.path(""), UNUSED_KEPT).await;
        let marks = archive.place.list(&archive.path("cleaning")).await?;
        // The present time on the place's clock.
        let Some(now) = marks.iter().find(|found| found.name == token).map(|found| found.modified) else {
            return Ok(Pruned::default());
        };
        // Marks and signs of processes that were killed.
        let signs = archive.place.list(&archive.path(SIGNS)).await?;
        let left = marks.iter().map(|found| ("cleaning", found)).chain(signs.iter().map(|found| (SIGNS, found)));
        let left = left.filter(|(_, found)| is_old(found.modified, now));
        let mut given_up: Vec<String> = left.map(|(folder, found)| format!("{folder}/{}", found.name)).collect();
        // Backups that are being made are read first. If one is finished meanwhile, it is among the others.
        let mut needed = self.being_made(now, &mut given_up).await?;
        let (gone, manifests, given_back) = self.sorted_out(retention, now).await?;
        needed.extend(manifests.iter().flat_map(|manifest| &manifest.parts).map(|part| part.id.clone()));
        let mut parts = archive.place.list(&archive.path("parts")).await?;
        parts.retain(|found| {
            let id = found.name.rsplit('/').next().unwrap_or_default();
            !needed.contains(id) && (given_back.contains(id) || is_old(found.modified, now))
        });
        // Some places keep each object for a time. So those come first that may go.
        parts.sort_by_key(|found| found.modified);
        let parts = parts.iter().map(|found| format!("parts/{}", found.name)).collect();
        let is_needed = |stretch: &Stretch| {
            manifests.iter().any(|manifest| stretch.last > manifest.revision || stretch.is_after(manifest.time))
        };
        let log = archive.log_from(0).await?.into_iter();
        let (kept, log): (Vec<Listed>, Vec<Listed>) =
            log.partition(|listed| manifests.is_empty() || is_needed(&listed.stretch));
        let log = log.iter().map(|listed| listed.stretch.path()).collect();
        // Without its manifest a backup does not exist, so manifests are deleted first. The rest waits until all of them are gone.
        let deleted = self.delete(gone.iter().map(|name| format!("full/{name}")).collect()).await?;
        let deleted: Vec<String> = gone.into_iter().filter(|name| deleted.contains(&format!("full/{name}"))).collect();
        let beside = deleted.iter().flat_map(|name| [format!("verified/{name}"), format!("etcd/{name}.db")]);
        self.sweep(beside.collect()).await;
        self.sweep(given_up).await;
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

    /// The parts of backups that are being made. Adds those that were given up to `given_up`.
    async fn being_made(&self, now: Timestamp, given_up: &mut Vec<String>) -> Result<HashSet<String>, Error> {
        let (archive, mut needed) = (self.archive, HashSet::new());
        for found in archive.place.list(&archive.path("making")).await? {
            let path = format!("making/{}", found.name);
            if is_old(found.modified, now) {
                given_up.push(path);
                continue;
            }
            match archive.manifest_at(&path).await {
                Ok(manifest) => needed.extend(manifest.parts.into_iter().map(|part| part.id)),
                Err(Error::Place(place::Error::Missing { .. })) => {}
                Err(source) => return Err(Error::Unreadable { name: path, source: Box::new(source) }),
            }
        }
        Ok(needed)
    }

    /// The names of the backups that go, the manifests of the others, and the parts of those that go.
    async fn sorted_out(
        &self,
        retention: Retention,
        now: Timestamp,
    ) -> Result<(Vec<String>, Vec<Manifest>, HashSet<String>), Error> {
        let (mut known, mut manifests, mut unread) = (Vec::new(), Vec::new(), Vec::new());
        // Parts are listed after the manifests, because they are written before them.
        let (backups, stored) = (self.archive.backups().await?, self.archive.parts().await?.whole);
        for mut backup in backups {
            let parts = backup.manifest.iter().flat_map(|manifest| &manifest.parts);
            backup.damaged_parts = parts.filter(|part| !stored.contains(&part.id)).count();
            let (name, verdict) = (backup.name.clone(), backup.verdict());
            match (backup.manifest, Manifest::read_name(&name)) {
                (Ok(manifest), _) => {
                    let Manifest { time, revision, .. } = manifest;
                    known.push(Known { name: name.clone(), time, revision, verdict });
                    manifests.push((name, manifest));
                }
                // Its name says whether it would go if it were good. Then nobody has to know its parts.
                (Err(source), Some((time, revision))) => {
                    known.push(Known { name: name.clone(), time, revision, verdict: Verdict::Unknown });
                    unread.push((name, source));
                }
                (Err(source), None) => return Err(Error::Unreadable { name, source: Box::new(source) }),
            }
        }
        let gone = retention.superfluous_by(known, now, |backup| generation(backup, &manifests));
        if let Some((name, source)) = unread.into_iter().find(|(name, _)| !gone.contains(name)) {
            return Err(Error::Unreadable { name, source: Box::new(source) });
        }
        let (others, kept): (Vec<_>, Vec<_>) = manifests.into_iter().partition(|(name, _)| gone.contains(name));
        let given_back = others.into_iter().flat_map(|(_, manifest)| manifest.parts).map(|part| part.id).collect();
        Ok((gone, kept.into_iter().map(|(_, manifest)| manifest).collect(), given_back))
    }

    /// Deletes what was merged and is still there, because the place kept it for a time or whoever merged it was killed. Returns how many
    /// segments these were.
    async fn delete_merged(&self, log: &[Listed], now: Timestamp) -> usize {
        let mut deleted = 0;
        for (merged, inputs) in due(log, now).0 {
            let steps = match timeout(self.left(), superfluous(self.archive, &merged, inputs)).await {
                Ok(Ok(steps)) => steps,
                Ok(Err(error)) if error.is_damage() => continue,
                _ => return deleted,
            };
            for inputs in steps {
                let gone = self.sweep(inputs.iter().map(Stretch::path).collect()).await;
                deleted += gone;
                if gone < inputs.len() {
                    return deleted;
                }
            }
        }
        deleted
    }

    /// The time for further deletions.
    fn left(&self) -> Duration {
        if self.stops.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        // The other half of the time is for requests that a server still carries out after the client has given up.
        (CLEANING_MAX / 2).saturating_sub(self.began.elapsed())
    }

    /// Deletes what no backup needs, and returns how much of it is gone. The next time deletes what is left, which does no harm. So this is no
    /// failure.
    async fn sweep(&self, paths: Vec<String>) -> usize {
        match self.delete(paths).await {
            Ok(deleted) => deleted.len(),
            Err(error) => {
                self.archive.place.tell(&format!("Superfluous objects stay for now: {error}"));
                0
            }
        }
    }

    /// Deletes objects while there is time, and returns those that are deleted. Every deletion that has begun is awaited, because a process
    /// that makes a backup checks its parts as soon as the mark is gone.
    async fn delete(&self, paths: Vec<String>) -> Result<Vec<String>, Error> {
        let has_failed = &AtomicBool::new(false);
        let deletes = stream::iter(paths).map(|path| async move {
            let left = self.left();
            if left.is_zero() || has_failed.load(Ordering::Relaxed) {
                return Ok(None);
            }
            match timeout(left, self.archive.place.delete(&self.archive.path(&path))).await {
                Ok(Ok(())) => Ok(Some(path)),
                Ok(Err(error)) => {
                    has_failed.store(true, Ordering::Relaxed);
                    Err(error)
                }
                Err(_) => Ok(None),
            }
        });
        let deleted: Vec<Result<Option<String>, place::Error>> = deletes.buffered(DELETES_MAX).collect().await;
        let deleted: Result<Vec<Option<String>>, place::Error> = deleted.into_iter().collect();
        Ok(deleted?.into_iter().flatten().collect())
    }
}
