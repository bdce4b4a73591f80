//! The archive of one cluster in a destination: its backups, either all encrypted with one key or all unencrypted.
//! Backups in one archive share parts; backups in different archives never do.
//!
//! | Path in the archive's directory | Content |
//! |---|---|
//! | `full/NAME` | manifests: a backup exists when its manifest does |
//! | `parts/XX/ID` | rows, named by a hash of their content |
//! | `making/NAME.TOKEN` | manifests of backups in progress, which reserve their names and protect their parts from pruning |
//! | `created/NAME` | markers of backups without a timeline, which show the loss of a manifest |
//! | `damaged/ID` | markers of corrupt parts and log segments: the next backup rewrites such parts |
//! | `disks/ID` | the cluster's past and current members ([`crate::history`]) |
//! | `verified/NAME` | the result of verifying a backup |
//! | `changes/TIMELINE/…` | segments of the change log ([`crate::changes::segment`]) |
//! | `timelines/TIMELINE` | a timeline's fork point and last stored position ([`crate::changes::timeline::Head`]) |
//! | `log/…` | segments of the legacy log ([`crate::merged`]) |
//! | `etcd/NAME.db` | a snapshot in etcd's format, if requested; neither sealed nor encrypted |
//! | `with-snapshot/NAME` | the checksum of such a snapshot, which shows its loss |
//! | `cleaning/…` | markers of running prunes |
//! | `following/…` | heartbeats of processes that ship the log ([`crate::owner`]) |

mod inspect;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::changes::segment::{SEGMENTS, SegmentName};
use crate::destination::{Destination, ObjectInfo};
use crate::log::SEGMENT_REVISIONS_MAX;
use crate::manifest::{FORMAT, Manifest};
use crate::merged::{Listed, needed};
use crate::restore_plan::{self, Full, RestorePlan, RevisionRange, Target, choose};
use crate::seal::{Key, Seal};

/// Number of small objects that are read concurrently.
const READS_MAX: usize = 8;
pub(crate) const CREATED: &str = "created";

/// The archive of one cluster. Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    pub(crate) destination: Arc<Destination>,
    dir: String,
    cluster: String,
    pub(crate) seal: Seal,
    /// The parts and segments that an inspection has found missing or corrupt. They count as if they were marked.
    lost: Arc<HashSet<String>>,
}

/// The verification status of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Verdict {
    /// The backup has never been verified.
    #[default]
    Unknown,
    Verified,
    Damaged,
}

/// The result of verifying a backup by restoring it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verification {
    pub time: Timestamp,
    /// Duration of the verification.
    pub seconds: f64,
    /// The corruption that was found; `None` if the restored data matches the cluster's.
    pub damage: Option<String>,
}

/// The parsed name of an archive's directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ArchiveDir {
    pub cluster_id: u64,
    /// Hashed disk id of a member at the time the archive was created. It distinguishes clusters with the same id.
    pub disk: String,
    /// Identifies the key that the archive is encrypted with.
    pub key: Option<String>,
}

impl ArchiveDir {
    /// Digits of an id in hexadecimal.
    const ID_DIGITS: usize = 16;

    /// `None` if this is not the name of an archive.
    pub fn parse(name: &str) -> Option<ArchiveDir> {
        let mut parts = name.splitn(3, '-');
        let mut id = || parts.next().filter(|id| id.len() == ArchiveDir::ID_DIGITS);
        let cluster_id = u64::from_str_radix(id()?, 16).ok()?;
        let disk = id()?.to_owned();
        Some(ArchiveDir { cluster_id, disk, key: parts.next().map(str::to_owned) })
    }

    /// The cluster id, followed by the hashed disk id that makes it unique.
    pub fn cluster(&self) -> String {
        format!("{:016x}-{}", self.cluster_id, self.disk)
    }
}

/// The ids of the parts in an archive.
pub(crate) struct Parts {
    /// Parts that are not known to be corrupt.
    pub whole: HashMap<String, ObjectInfo>,
    /// Parts that could not be read, or were missing.
    pub corrupt_parts: HashSet<String>,
}

/// A backup in the archive.
#[derive(Debug)]
pub struct Backup {
    pub name: String,
    /// The manifest, or why it cannot be read.
    pub manifest: Result<Manifest, Error>,
    /// The number of its parts that are corrupt.
    pub damaged_parts: usize,
    pub verification: Option<Verification>,
}

impl Backup {
    pub fn verdict(&self) -> Verdict {
        match (&self.manifest, &self.verification) {
            (Err(error), _) if error.is_corruption() => Verdict::Damaged,
            _ if self.damaged_parts > 0 => Verdict::Damaged,
            (_, None) => Verdict::Unknown,
            (_, Some(Verification { damage: Some(_), .. })) => Verdict::Damaged,
            (_, Some(_)) => Verdict::Verified,
        }
    }
}

impl Archive {
    /// The archive in this directory, which may not exist yet. The key must match the key id in the directory's name.
    pub(crate) fn in_dir(destination: &Arc<Destination>, dir: &ArchiveDir, key: Option<&Key>) -> Archive {
        let cluster = dir.cluster();
        let suffix = dir.key.as_ref().map_or(String::new(), |key| format!("-{key}"));
        Archive {
            destination: destination.clone(),
            dir: format!("{cluster}{suffix}"),
            cluster,
            seal: Seal(key.cloned()),
            lost: Arc::default(),
        }
    }

    /// All archives that can be read with this key, or without one.
    ///
    /// # Errors
    /// The destination has no archive with this encryption.
    pub async fn all(destination: &Arc<Destination>, key: Option<&Key>) -> Result<Vec<Archive>, Error> {
        let (mut found, mut keys) = (Vec::new(), Vec::new());
        for dir in destination.dirs().await?.iter().filter_map(|name| ArchiveDir::parse(name)) {
            if dir.key == key.map(Key::id) {
                found.push(Archive::in_dir(destination, &dir, key));
            } else {
                keys.push(dir.key.unwrap_or_else(|| "no key".to_owned()));
            }
        }
        if found.is_empty() {
            return Err(Error::Empty { url: destination.url().to_owned(), keys });
        }
        Ok(found)
    }

    /// The cluster that owns these backups: its id, and a suffix that distinguishes it from others with the same id.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// The path of the etcd-format snapshot that was taken with a backup.
    pub fn snapshot_path(&self, name: &str) -> String {
        self.path(&format!("etcd/{name}.db"))
    }

    /// Records that this snapshot is stored, so that its loss or replacement can be detected.
    ///
    /// # Errors
    /// A request to the destination failed.
    pub async fn record_snapshot(&self, name: &str, checksum: Vec<u8>) -> Result<(), Error> {
        self.put(&format!("with-snapshot/{name}"), checksum).await
    }

    /// `None` if no snapshot was recorded for this backup.
    ///
    /// # Errors
    /// A request to the destination failed, or the record is corrupt.
    pub async fn snapshot_checksum(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        match self.get(&format!("with-snapshot/{name}")).await {
            Err(Error::Place(crate::destination::Error::Missing { .. })) => Ok(None),
            checksum => checksum.map(Some),
        }
    }

    pub(crate) fn path(&self, path: &str) -> String {
        format!("{}/{path}", self.dir)
    }

    pub(crate) async fn put(&self, path: &str, content: Vec<u8>) -> Result<(), Error> {
        let (seal, at) = (self.seal.clone(), self.path(path));
        let object = tokio::task::spawn_blocking(move || seal.close(&at, &content)).await??;
        Ok(self.destination.put(&self.path(path), object).await?)
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Vec<u8>, Error> {
        let (seal, at) = (self.seal.clone(), self.path(path));
        let object = self.destination.get(&at).await?;
        Ok(tokio::task::spawn_blocking(move || seal.open(&at, &object)).await??)
    }

    pub(crate) fn part_path(id: &str) -> String {
        format!("parts/{}/{id}", id.get(..2).unwrap_or(id))
    }

    /// The content of a part.
    ///
    /// # Errors
    /// The part is missing or corrupt. It is then marked as corrupt, and the next backup rewrites it.
    pub(crate) async fn part(&self, id: &str) -> Result<Vec<u8>, Error> {
        let read = async {
            let content = self.get(&Archive::part_path(id)).await?;
            let (seal, id) = (self.seal.clone(), id.to_owned());
            let checked = tokio::task::spawn_blocking(move || match seal.part_id(&content) == id {
                true => Ok(content),
                false => Err(Error::Content { id }),
            });
            checked.await?
        };
        let read = read.await;
        if read.as_ref().is_err_and(Error::is_corruption) {
            self.mark_corrupt(id).await;
        }
        read
    }

    /// Reads all parts of a backup and marks each corrupt one, so that the next backup rewrites them all.
    ///
    /// # Errors
    /// The manifest cannot be read.
    pub async fn check_parts(&self, name: &str) -> Result<(), Error> {
        let parts = self.manifest(name).await?.parts;
        stream::iter(&parts).for_each_concurrent(READS_MAX, async |part| drop(self.part(&part.id).await)).await;
        Ok(())
    }

    /// Deletes a marker. Some destinations deny deletion, temporarily or permanently. Markers expire, so a failure is
    /// only reported.
    pub(crate) async fn unmark(&self, path: &str) {
        if let Err(error) = self.destination.delete(&self.path(path)).await {
            self.destination.report(&format!("Cannot delete an obsolete marker: {error}"));
        }
    }

    /// Marks a part or a log segment as corrupt, for the next backup and the next restore.
    pub(crate) async fn mark_corrupt(&self, id: &str) {
        // This fails with read-only credentials.
        let _ = self.destination.put(&self.path(&format!("damaged/{id}")), Vec::new()).await;
    }

    /// The parts and log segments that are marked as corrupt.
    pub(crate) async fn corrupt_parts(&self) -> Result<HashSet<String>, Error> {
        let marked = self.destination.list(&self.path("damaged")).await?.into_iter().map(|found| found.name);
        Ok(marked.chain(self.lost.iter().cloned()).collect())
    }

    /// The parts in the archive.
    pub(crate) async fn parts(&self) -> Result<Parts, Error> {
        let id = |found: ObjectInfo| Some((found.name.rsplit('/').next()?.to_owned(), found));
        let corrupt = self.corrupt_parts().await?;
        // An interrupted copy leaves empty files.
        let whole = self
            .destination
            .list(&self.path("parts"))
            .await?
            .into_iter()
            .filter(|found| found.bytes > 0)
            .filter_map(id);
        Ok(Parts { whole: whole.filter(|(id, _)| !corrupt.contains(id)).collect(), corrupt_parts: corrupt })
    }

    /// The manifest of a backup.
    ///
    /// # Errors
    /// The manifest is missing, corrupt, or in a newer format.
    pub async fn manifest(&self, name: &str) -> Result<Manifest, Error> {
        self.manifest_at(&format!("full/{name}")).await
    }

    pub(crate) async fn manifest_at(&self, path: &str) -> Result<Manifest, Error> {
        let json = self.get(path).await?;
        // A newer format may have different fields, so parse the format number first.
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let corrupt = |source| Error::Manifest { path: path.to_owned(), source };
        let Format { format: found } = serde_json::from_slice(&json).map_err(corrupt)?;
        if found != FORMAT {
            return Err(Error::Format { path: path.to_owned(), found, known: FORMAT });
        }
        serde_json::from_slice(&json).map_err(corrupt)
    }

    /// Time and revision of the backups without a timeline whose manifests are missing. It may include old ones that were pruned.
    pub(crate) async fn lost_manifests(&self) -> Result<Vec<(Timestamp, i64)>, Error> {
        // A marker is written after its manifest, so the markers are listed first.
        let mut markers = self.destination.list(&self.path(CREATED)).await?;
        if !markers.is_empty() {
            let manifests = self.destination.list(&self.path("full")).await?;
            markers.retain(|marker| manifests.iter().all(|manifest| manifest.name != marker.name));
        }
        Ok(markers.iter().filter_map(|marker| Manifest::read_name(&marker.name)).collect())
    }

    /// All backups, oldest first, including unreadable ones.
    ///
    /// # Errors
    /// A request to the destination failed.
    pub async fn backups(&self) -> Result<Vec<Backup>, Error> {
        let names = self.destination.list(&self.path("full")).await?;
        let verified: HashSet<String> =
            self.destination.list(&self.path("verified")).await?.into_iter().map(|found| found.name).collect();
        let corrupt = &self.corrupt_parts().await?;
        let read = stream::iter(names).map(|found| {
            let is_verified = verified.contains(&found.name);
            async move {
                let manifest = match self.manifest(&found.name).await {
                    // The destination failed, not the backup. A backup in cold storage must not hide the others.
                    Err(error @ Error::Place(_)) if !error.is_corruption() && !error.is_cold() => return Err(error),
                    manifest => manifest,
                };
                let verification = if is_verified { self.verification(&found.name).await? } else { None };
                let parts = manifest.iter().flat_map(|manifest| &manifest.parts);
                let damaged_parts = parts.filter(|part| corrupt.contains(&part.id)).count();
                Ok(Backup { name: found.name, manifest, damaged_parts, verification })
            }
        });
        read.buffered(READS_MAX).try_collect().await
    }

    /// Time and revision of the last backup or change, readable or not; `None` if there is no backup.
    ///
    /// # Errors
    /// A request to the destination failed.
    pub async fn newest(&self) -> Result<Option<(Timestamp, i64)>, Error> {
        let backups = self.destination.list(&self.path("full")).await?;
        let backup = backups.iter().filter_map(|found| Manifest::read_name(&found.name)).max();
        let log = self.log().await?.into_iter().map(|stretch| (stretch.until, stretch.last));
        let changes = self.destination.list(&self.path(SEGMENTS)).await?;
        let changes = changes.iter().filter_map(|found| SegmentName::parse_path(&found.name));
        let changes = changes.map(|name| (name.last.time(), name.last.revision));
        Ok(backup.map(|backup| log.chain(changes).fold(backup, Ord::max)))
    }

    /// The result of the last verification; `None` if there is none or it cannot be read.
    pub(crate) async fn verification(&self, name: &str) -> Result<Option<Verification>, Error> {
        match self.get(&format!("verified/{name}")).await {
            Ok(json) => Ok(serde_json::from_slice(&json).ok()),
            Err(error) if error.is_corruption() || error.is_cold() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stores the result of a verification. A successful one clears the corruption markers of the backup's parts,
    /// because an administrator may have repaired them.
    ///
    /// # Errors
    /// A request to the destination failed.
    pub async fn note(&self, name: &str, verification: &Verification) -> Result<(), Error> {
        let corrupt = if verification.damage.is_none() { self.corrupt_parts().await? } else { HashSet::new() };
        if !corrupt.is_empty() {
            for part in self.manifest(name).await?.parts.iter().filter(|part| corrupt.contains(&part.id)) {
                self.unmark(&format!("damaged/{}", part.id)).await;
            }
        }
        let json = serde_json::to_vec(verification).expect("a struct of numbers and strings serialises");
        self.put(&format!("verified/{name}"), json).await
    }

    /// The readable backups without a timeline, on which the legacy log builds.
    ///
    /// # Errors
    /// A request to the destination failed, or the newest backup is in cold storage: an older one must not silently
    /// replace it.
    pub(crate) async fn fulls(&self) -> Result<Vec<Full>, Error> {
        let (mut fulls, mut cold) = (Vec::new(), None);
        for backup in self.backups().await? {
            let is_corrupt = backup.verdict() == Verdict::Damaged;
            match backup.manifest {
                Ok(Manifest { anchor: Some(_), .. }) => {}
                Ok(Manifest { time, revision, compact_revision, .. }) => {
                    fulls.push(Full { name: backup.name, time, revision, compact_revision, is_damaged: is_corrupt });
                }
                Err(error) if error.is_cold() => cold = Some((revision_of(&backup.name), error)),
                Err(_) => {}
            }
        }
        match cold {
            Some((revision, error)) if fulls.iter().all(|full| full.revision < revision) => Err(error),
            _ => Ok(fulls),
        }
    }

    /// Filters out the segments that are marked as corrupt or are contained in a merged segment.
    pub(crate) async fn whole(&self, mut log: Vec<RevisionRange>) -> Result<Vec<RevisionRange>, Error> {
        let corrupt = self.corrupt_parts().await?;
        log.retain(|stretch| !corrupt.contains(&stretch.name()));
        Ok(needed(log))
    }

    /// The segments of the legacy log.
    pub(crate) async fn log(&self) -> Result<Vec<RevisionRange>, Error> {
        let found = self.destination.list(&self.path("log")).await?;
        Ok(found.iter().filter_map(|found| RevisionRange::parse(&found.name)).collect())
    }

    /// All segments that end after a revision, and some earlier ones. This avoids listing the whole log, which may be
    /// far longer.
    pub(crate) async fn log_beyond(&self, revision: i64) -> Result<Vec<RevisionRange>, Error> {
        let listed = self.log_from(revision.saturating_sub(SEGMENT_REVISIONS_MAX)).await?;
        Ok(listed.into_iter().map(|listed| listed.stretch).collect())
    }

    /// The segments that start at this revision or later.
    pub(crate) async fn log_from(&self, revision: i64) -> Result<Vec<Listed>, Error> {
        // Names sort by start revision.
        let found = self.destination.list_after(&self.path("log"), &format!("{:016x}", revision.max(0))).await?;
        let listed = found.iter().filter_map(|found| {
            let stretch = RevisionRange::parse(&found.name)?;
            Some(Listed { stretch, modified: found.modified, bytes: found.bytes })
        });
        Ok(listed.collect())
    }
}

/// The highest revision of all clusters with backups in this destination, including encrypted ones.
///
/// # Errors
/// A request to the destination failed.
pub async fn highest_revision(destination: &Destination) -> Result<i64, Error> {
    let mut highest = 0;
    for dir in destination.dirs().await?.iter().filter(|name| ArchiveDir::parse(name).is_some()) {
        let backups = destination.list(&format!("{dir}/full")).await?;
        let backups = backups.iter().filter_map(|found| Manifest::read_name(&found.name)).map(|(_, revision)| revision);
        let log = destination.list(&format!("{dir}/log")).await?;
        let log = log.iter().filter_map(|found| RevisionRange::parse(&found.name)).map(|stretch| stretch.last);
        let changes = destination.list(&format!("{dir}/{SEGMENTS}")).await?;
        let changes = changes.iter().filter_map(|found| SegmentName::parse_path(&found.name));
        highest = backups.chain(log).chain(changes.map(|name| name.last.revision)).fold(highest, i64::max);
    }
    Ok(highest)
}

/// The sorted names of the backups of all clusters in this destination, including encrypted ones.
///
/// # Errors
/// The destination cannot be listed.
pub async fn backup_names(destination: &Destination) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    for dir in destination.dirs().await?.iter().filter(|name| ArchiveDir::parse(name).is_some()) {
        names.extend(destination.list(&format!("{dir}/full")).await?.into_iter().map(|found| found.name));
    }
    names.retain(|name| Manifest::read_name(name).is_some());
    names.sort();
    Ok(names)
}

/// The revision in the name of a backup; 0 if it is not such a name.
fn revision_of(name: &str) -> i64 {
    Manifest::read_name(name).map_or(0, |(_, revision)| revision)
}

/// Requires a key if the destination has encrypted archives, because those may be newer. A backup that is selected by
/// name is exempt.
///
/// # Errors
/// `NoKey`, or an error of the destination.
pub async fn require_key(destination: &Destination, key: Option<&Key>, target: &Target) -> Result<(), Error> {
    if key.is_none() && !matches!(target, Target::Name(_)) {
        let dirs = destination.dirs().await?;
        if dirs.iter().filter_map(|name| ArchiveDir::parse(name)).any(|dir| dir.key.is_some()) {
            return Err(Error::NoKey { url: destination.url().to_owned() });
        }
    }
    Ok(())
}

/// Finds the backup and legacy log segments that restore a target, in all archives that the key can read. If several
/// clusters have used this destination in succession, the latest one that can restore the target is used. The newest
/// state always comes from the latest cluster.
///
/// # Errors
/// No archive can restore the target; or some archives are encrypted, no key is given, and no backup is named; or the
/// manifest of the named backup cannot be read.
pub async fn find(
    destination: &Arc<Destination>,
    key: Option<&Key>,
    target: &Target,
) -> Result<(Archive, RestorePlan), Error> {
    let mut candidates = Vec::new();
    let archives = Archive::all(destination, key).await?;
    require_key(destination, key, target).await?;
    for archive in archives {
        let lost = archive.lost_manifests().await?;
        let names = archive.destination.list(&archive.path("full")).await?;
        let (backups, log) = (archive.fulls().await?, archive.log().await?);
        let revisions = names.iter().map(|found| revision_of(&found.name)).chain(lost.iter().map(|lost| lost.1));
        let last = revisions.chain(log.iter().map(|stretch| stretch.last)).max();
        let log = archive.whole(log).await?;
        let times: HashMap<&str, Timestamp> = backups.iter().map(|backup| (&*backup.name, backup.time)).collect();
        let made = |found: &ObjectInfo| {
            // The name of an unreadable backup still contains its time, in seconds.
            let time = times.get(&*found.name).copied().or_else(|| Some(Manifest::read_name(&found.name)?.0))?;
            // A backup cannot be stored before it is taken, so a later time comes from a clock that was ahead.
            Some(time.min(found.modified))
        };
        let newest = names.iter().filter_map(made).max();
        if let Target::Name(name) = target
            && names.iter().any(|found| found.name == *name)
            && backups.iter().all(|backup| backup.name != *name)
        {
            // Fails with the reason why the manifest is unreadable.
            archive.manifest(name).await?;
        }
        let mut chosen = choose(target, &backups, &log).map_err(|error| error.asked_at(Timestamp::now()));
        if let Ok(chosen) = &mut chosen
            && *target == Target::Newest
        {
            // A newer backup, or the end of the log, may be corrupt.
            let reached = chosen.log.last().map_or(revision_of(&chosen.name), |last| last.last);
            // Users and leases change without a revision.
            let end = chosen.log.last().map(|last| (last.until, reached)).max(Manifest::read_name(&chosen.name));
            let has_lost_later = lost.iter().any(|lost| lost.1 == reached && Some(*lost) > end);
            chosen.unreached = last.filter(|last| *last > reached || has_lost_later);
        }
        candidates.push((newest, archive, chosen));
    }
    candidates.sort_by_key(|(newest, ..)| std::cmp::Reverse(*newest));
    let mut first_error: Option<restore_plan::Error> = None;
    for (newest, archive, chosen) in candidates {
        match chosen {
            Ok(chosen) => return Ok((archive, chosen)),
            Err(error) if *target == Target::Newest && newest.is_some() => return Err(error.into()),
            Err(error) => {
                // This was the latest cluster at the target time, so do not fall back to an earlier cluster.
                let is_last = matches!(error, restore_plan::Error::Beyond { .. } | restore_plan::Error::Future { .. });
                let error = match first_error.take() {
                    Some(later) => later.and_earlier(error),
                    None => error,
                };
                if is_last {
                    return Err(error.into());
                }
                first_error = Some(error);
            }
        }
    }
    Err(first_error.expect("there is at least one archive").into())
}

#[cfg(test)]
mod tests;
