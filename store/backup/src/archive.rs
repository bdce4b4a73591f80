//! The archive of one cluster in a place: its backups, all encrypted with one key or not at all. Backups of one archive share parts, and
//! those of different archives never do.
//!
//! | below the cluster's folder | what |
//! |---|---|
//! | `full/NAME` | manifests: a backup exists when its manifest does |
//! | `parts/XX/ID` | rows, named by their content |
//! | `making/NAME` | manifests of backups that are being made: their parts stay |
//! | `damaged/ID` | parts, and segments of the log, that were found to be damaged: the next backup writes such parts again |
//! | `disks/ID` | members that the cluster has had ([`crate::history`]) |
//! | `verified/NAME` | the result of restoring a backup |
//! | `changes/TIMELINE/…` | segments of the change log ([`crate::changes::segment`]) |
//! | `timelines/TIMELINE` | where a timeline has forked, and how far it was stored ([`crate::changes::timeline::Head`]) |
//! | `log/…` | segments of the legacy log ([`crate::merged`]) |
//! | `etcd/NAME.db` | a snapshot in etcd's own format, if one was asked for; neither sealed nor encrypted |
//! | `cleaning/…` | marks of processes that are deleting |
//! | `following/…` | signs of processes that ship the log ([`crate::owner`]) |

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::Error;
use crate::changes::segment::{SEGMENTS, SegmentName};
use crate::choice::{self, Chosen, Full, Stretch, Target, choose};
use crate::log::SEGMENT_REVISIONS_MAX;
use crate::manifest::{FORMAT, Manifest};
use crate::merged::{Listed, needed};
use crate::place::{Found, Place};
use crate::seal::{Key, Seal};

/// Small objects that are read at the same time.
const READS_MAX: usize = 8;

/// The archive of one cluster. Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    pub(crate) place: Arc<Place>,
    folder: String,
    cluster: String,
    pub(crate) seal: Seal,
}

/// What is known about a backup apart from its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Verdict {
    /// It was never restored.
    #[default]
    Unknown,
    Verified,
    Damaged,
}

/// The result of restoring a backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verification {
    pub time: Timestamp,
    /// How long it took.
    pub seconds: f64,
    /// What is wrong; `None` if the restored data is that of the cluster.
    pub damage: Option<String>,
}

/// The parts of the name of an archive's folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Folder {
    pub cluster_id: u64,
    /// Stands for the disk of a member at the time when the archive was begun. It distinguishes clusters with the same id.
    pub disk: String,
    /// Identifies the key that the archive is encrypted with.
    pub key: Option<String>,
}

impl Folder {
    /// Digits of an id in hexadecimal.
    const ID_DIGITS: usize = 16;

    /// `None` if this is not the name of an archive.
    pub fn parse(name: &str) -> Option<Folder> {
        let mut parts = name.splitn(3, '-');
        let mut id = || parts.next().filter(|id| id.len() == Folder::ID_DIGITS);
        let cluster_id = u64::from_str_radix(id()?, 16).ok()?;
        let disk = id()?.to_owned();
        Some(Folder { cluster_id, disk, key: parts.next().map(str::to_owned) })
    }

    /// The cluster, with the disk that distinguishes it.
    pub fn cluster(&self) -> String {
        format!("{:016x}-{}", self.cluster_id, self.disk)
    }
}

/// The ids of the parts in an archive.
pub(crate) struct Parts {
    /// Parts without known damage.
    pub whole: HashSet<String>,
    /// Parts that could not be read, or were missing.
    pub damaged: HashSet<String>,
}

/// A backup in the archive.
#[derive(Debug)]
pub struct Backup {
    pub name: String,
    /// The manifest, or why it cannot be read.
    pub manifest: Result<Manifest, Error>,
    /// The number of its parts that are damaged.
    pub damaged_parts: usize,
    pub verification: Option<Verification>,
}

impl Backup {
    pub fn verdict(&self) -> Verdict {
        match (&self.manifest, &self.verification) {
            (Err(error), _) if error.is_damage() => Verdict::Damaged,
            _ if self.damaged_parts > 0 => Verdict::Damaged,
            (_, None) => Verdict::Unknown,
            (_, Some(Verification { damage: Some(_), .. })) => Verdict::Damaged,
            (_, Some(_)) => Verdict::Verified,
        }
    }
}

impl Archive {
    /// The archive in this folder, which may not exist yet. The key must be the one of the folder.
    pub(crate) fn in_folder(place: &Arc<Place>, folder: &Folder, key: Option<&Key>) -> Archive {
        let cluster = folder.cluster();
        let suffix = folder.key.as_ref().map_or(String::new(), |key| format!("-{key}"));
        Archive { place: place.clone(), folder: format!("{cluster}{suffix}"), cluster, seal: Seal(key.cloned()) }
    }

    /// All archives that can be read with this key, or without one.
    ///
    /// # Errors
    /// The place has no archive with this encryption.
    pub async fn all(place: &Arc<Place>, key: Option<&Key>) -> Result<Vec<Archive>, Error> {
        let (mut found, mut keys) = (Vec::new(), Vec::new());
        for folder in place.folders().await?.iter().filter_map(|name| Folder::parse(name)) {
            if folder.key == key.map(Key::id) {
                found.push(Archive::in_folder(place, &folder, key));
            } else {
                keys.push(folder.key.unwrap_or_else(|| "none at all".to_owned()));
            }
        }
        if found.is_empty() {
            return Err(Error::Empty { url: place.url().to_owned(), keys });
        }
        Ok(found)
    }

    /// The cluster whose backups these are: its id, and what distinguishes it from others with the same id.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Where the place has the snapshot in etcd's own format that was made with a backup.
    pub fn snapshot_path(&self, name: &str) -> String {
        self.path(&format!("etcd/{name}.db"))
    }

    pub(crate) fn path(&self, path: &str) -> String {
        format!("{}/{path}", self.folder)
    }

    pub(crate) async fn put(&self, path: &str, content: Vec<u8>) -> Result<(), Error> {
        let (seal, at) = (self.seal.clone(), self.path(path));
        let object = tokio::task::spawn_blocking(move || seal.close(&at, &content)).await??;
        Ok(self.place.put(&self.path(path), object).await?)
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Vec<u8>, Error> {
        let (seal, at) = (self.seal.clone(), self.path(path));
        let object = self.place.get(&at).await?;
        Ok(tokio::task::spawn_blocking(move || seal.open(&at, &object)).await??)
    }

    pub(crate) fn part_path(id: &str) -> String {
        format!("parts/{}/{id}", id.get(..2).unwrap_or(id))
    }

    /// The content of a part.
    ///
    /// # Errors
    /// It is missing or damaged. This is noted, and the next backup writes it again.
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
        if read.as_ref().is_err_and(Error::is_damage) {
            self.note_damage(id).await;
        }
        read
    }

    /// Reads all parts of a backup and notes each corrupt one, so that the next backup rewrites them all.
    ///
    /// # Errors
    /// The manifest cannot be read.
    pub async fn check_parts(&self, name: &str) -> Result<(), Error> {
        let parts = self.manifest(name).await?.parts;
        stream::iter(&parts).for_each_concurrent(READS_MAX, async |part| drop(self.part(&part.id).await)).await;
        Ok(())
    }

    /// Deletes a mark. Some places refuse that, for a time or for ever. No mark counts for long, so this is no failure.
    pub(crate) async fn unmark(&self, path: &str) {
        if let Err(error) = self.place.delete(&self.path(path)).await {
            self.place.tell(&format!("A mark that nobody needs any more stays: {error}"));
        }
    }

    /// Notes that a part or a segment of the log is damaged, for the next backup and the next restore.
    pub(crate) async fn note_damage(&self, id: &str) {
        // This fails if the credentials allow only reading.
        let _ = self.place.put(&self.path(&format!("damaged/{id}")), Vec::new()).await;
    }

    /// Parts and segments of the log that are noted as damaged.
    pub(crate) async fn damaged(&self) -> Result<HashSet<String>, Error> {
        Ok(self.place.list(&self.path("damaged")).await?.into_iter().map(|found| found.name).collect())
    }

    /// The parts in the archive.
    pub(crate) async fn parts(&self) -> Result<Parts, Error> {
        let id = |found: Found| found.name.rsplit('/').next().map(str::to_owned);
        let damaged = self.damaged().await?;
        // An interrupted copy leaves empty files.
        let whole =
            self.place.list(&self.path("parts")).await?.into_iter().filter(|found| found.bytes > 0).filter_map(id);
        Ok(Parts { whole: whole.filter(|id| !damaged.contains(id)).collect(), damaged })
    }

    /// The manifest of a backup.
    ///
    /// # Errors
    /// It is missing, damaged, or of a later version.
    pub async fn manifest(&self, name: &str) -> Result<Manifest, Error> {
        self.manifest_at(&format!("full/{name}")).await
    }

    pub(crate) async fn manifest_at(&self, path: &str) -> Result<Manifest, Error> {
        let json = self.get(path).await?;
        // In a later format, the other fields may be different ones.
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let damaged = |source| Error::Manifest { path: path.to_owned(), source };
        let Format { format: found } = serde_json::from_slice(&json).map_err(damaged)?;
        if found != FORMAT {
            return Err(Error::Format { path: path.to_owned(), found, known: FORMAT });
        }
        serde_json::from_slice(&json).map_err(damaged)
    }

    /// All backups, the oldest first, including unreadable ones.
    ///
    /// # Errors
    /// The place's.
    pub async fn backups(&self) -> Result<Vec<Backup>, Error> {
        let names = self.place.list(&self.path("full")).await?;
        let verified: HashSet<String> =
            self.place.list(&self.path("verified")).await?.into_iter().map(|found| found.name).collect();
        let damaged = &self.damaged().await?;
        let read = stream::iter(names).map(|found| {
            let is_verified = verified.contains(&found.name);
            async move {
                let manifest = match self.manifest(&found.name).await {
                    // The place has failed, and not the backup. One that is not at hand hides no other.
                    Err(error @ Error::Place(_)) if !error.is_damage() && !error.is_cold() => return Err(error),
                    manifest => manifest,
                };
                let verification = if is_verified { self.verification(&found.name).await? } else { None };
                let parts = manifest.iter().flat_map(|manifest| &manifest.parts);
                let damaged_parts = parts.filter(|part| damaged.contains(&part.id)).count();
                Ok(Backup { name: found.name, manifest, damaged_parts, verification })
            }
        });
        read.buffered(READS_MAX).try_collect().await
    }

    /// Time and revision of the last backup or change, readable or not; `None` if there is no backup.
    ///
    /// # Errors
    /// The place's.
    pub async fn newest(&self) -> Result<Option<(Timestamp, i64)>, Error> {
        let backups = self.place.list(&self.path("full")).await?;
        let backup = backups.iter().filter_map(|found| Manifest::read_name(&found.name)).max();
        let log = self.log().await?.into_iter().map(|stretch| (stretch.until, stretch.last));
        let changes = self.place.list(&self.path(SEGMENTS)).await?;
        let changes = changes.iter().filter_map(|found| SegmentName::parse_path(&found.name));
        let changes = changes.map(|name| (name.last.time(), name.last.revision));
        Ok(backup.map(|backup| log.chain(changes).fold(backup, Ord::max)))
    }

    /// The result of the last restore; `None` also if it cannot be read.
    pub(crate) async fn verification(&self, name: &str) -> Result<Option<Verification>, Error> {
        match self.get(&format!("verified/{name}")).await {
            Ok(json) => Ok(serde_json::from_slice(&json).ok()),
            Err(error) if error.is_damage() || error.is_cold() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Stores the result of restoring a backup. After a good one none of its parts counts as damaged any more: somebody may have put it back.
    ///
    /// # Errors
    /// The place's.
    pub async fn note(&self, name: &str, verification: &Verification) -> Result<(), Error> {
        let damaged = if verification.damage.is_none() { self.damaged().await? } else { HashSet::new() };
        if !damaged.is_empty() {
            for part in self.manifest(name).await?.parts.iter().filter(|part| damaged.contains(&part.id)) {
                self.unmark(&format!("damaged/{}", part.id)).await;
            }
        }
        let json = serde_json::to_vec(verification).expect("a struct of numbers and texts serialises");
        self.put(&format!("verified/{name}"), json).await
    }

    /// The readable backups without a timeline, on which the legacy log builds.
    ///
    /// # Errors
    /// The place's, also if the newest backup is not at hand: no older one may take its place.
    pub(crate) async fn fulls(&self) -> Result<Vec<Full>, Error> {
        let (mut fulls, mut cold) = (Vec::new(), None);
        for backup in self.backups().await? {
            let is_damaged = backup.verdict() == Verdict::Damaged;
            match backup.manifest {
                Ok(Manifest { anchor: Some(_), .. }) => {}
                Ok(Manifest { time, revision, compact_revision, .. }) => {
                    fulls.push(Full { name: backup.name, time, revision, compact_revision, is_damaged });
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

    /// The stretches of these that are not noted as damaged, and not merged into another one.
    pub(crate) async fn whole(&self, mut log: Vec<Stretch>) -> Result<Vec<Stretch>, Error> {
        let damaged = self.damaged().await?;
        log.retain(|stretch| !damaged.contains(&stretch.name()));
        Ok(needed(log))
    }

    /// The stretches of the log in the archive.
    pub(crate) async fn log(&self) -> Result<Vec<Stretch>, Error> {
        let found = self.place.list(&self.path("log")).await?;
        Ok(found.iter().filter_map(|found| Stretch::parse(&found.name)).collect())
    }

    /// All stretches that lead beyond a revision, and some before them. There may be far more others.
    pub(crate) async fn log_beyond(&self, revision: i64) -> Result<Vec<Stretch>, Error> {
        let listed = self.log_from(revision.saturating_sub(SEGMENT_REVISIONS_MAX)).await?;
        Ok(listed.into_iter().map(|listed| listed.stretch).collect())
    }

    /// The segments that begin at this revision or later.
    pub(crate) async fn log_from(&self, revision: i64) -> Result<Vec<Listed>, Error> {
        // Names sort by where a stretch begins.
        let found = self.place.list_after(&self.path("log"), &format!("{:016x}", revision.max(0))).await?;
        let listed = found.iter().filter_map(|found| {
            let stretch = Stretch::parse(&found.name)?;
            Some(Listed { stretch, modified: found.modified, bytes: found.bytes })
        });
        Ok(listed.collect())
    }
}

/// The highest revision of all clusters with backups in this place, also of encrypted ones.
///
/// # Errors
/// The place's.
pub async fn highest_revision(place: &Place) -> Result<i64, Error> {
    let mut highest = 0;
    for folder in place.folders().await?.iter().filter(|name| Folder::parse(name).is_some()) {
        let backups = place.list(&format!("{folder}/full")).await?;
        let backups = backups.iter().filter_map(|found| Manifest::read_name(&found.name)).map(|(_, revision)| revision);
        let log = place.list(&format!("{folder}/log")).await?;
        let log = log.iter().filter_map(|found| Stretch::parse(&found.name)).map(|stretch| stretch.last);
        let changes = place.list(&format!("{folder}/{SEGMENTS}")).await?;
        let changes = changes.iter().filter_map(|found| SegmentName::parse_path(&found.name));
        highest = backups.chain(log).chain(changes.map(|name| name.last.revision)).fold(highest, i64::max);
    }
    Ok(highest)
}

/// The sorted names of the backups of all clusters in this destination, including encrypted ones.
///
/// # Errors
/// The destination cannot be listed.
pub async fn backup_names(place: &Place) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    for folder in place.folders().await?.iter().filter(|name| Folder::parse(name).is_some()) {
        names.extend(place.list(&format!("{folder}/full")).await?.into_iter().map(|found| found.name));
    }
    names.retain(|name| Manifest::read_name(name).is_some());
    names.sort();
    Ok(names)
}

/// The revision in the name of a backup; 0 if it is not such a name.
fn revision_of(name: &str) -> i64 {
    Manifest::read_name(name).map_or(0, |(_, revision)| revision)
}

/// Without a key only a named backup is restored from a destination with encrypted archives, because those may be newer.
///
/// # Errors
/// `NoKey`, or an error of the destination.
pub async fn require_key(place: &Place, key: Option<&Key>, target: &Target) -> Result<(), Error> {
    if key.is_none() && !matches!(target, Target::Name(_)) {
        let folders = place.folders().await?;
        if folders.iter().filter_map(|name| Folder::parse(name)).any(|folder| folder.key.is_some()) {
            return Err(Error::NoKey { url: place.url().to_owned() });
        }
    }
    Ok(())
}

/// Finds what restores a target with the legacy log, in all archives that the key can read. If several clusters have used this place one after the other, the
/// last one that can restore the target is used. The newest state is always that of the last cluster.
///
/// # Errors
/// No archive can restore it; or some archives are encrypted, no key is given, and no backup is named; or the manifest of the named one cannot be
/// read.
pub async fn find(place: &Arc<Place>, key: Option<&Key>, target: &Target) -> Result<(Archive, Chosen), Error> {
    let mut candidates = Vec::new();
    let archives = Archive::all(place, key).await?;
    require_key(place, key, target).await?;
    for archive in archives {
        let names = archive.place.list(&archive.path("full")).await?;
        let (backups, log) = (archive.fulls().await?, archive.log().await?);
        let revisions = names.iter().map(|found| revision_of(&found.name));
        let last = revisions.chain(log.iter().map(|stretch| stretch.last)).max();
        let log = archive.whole(log).await?;
        let times: HashMap<&str, Timestamp> = backups.iter().map(|backup| (&*backup.name, backup.time)).collect();
        let made = |found: &Found| {
            // The name of an unreadable backup still contains its time, in seconds.
            let time = times.get(&*found.name).copied().or_else(|| Some(Manifest::read_name(&found.name)?.0))?;
            // None is stored before it is made: whoever says so had a clock that was ahead.
            Some(time.min(found.modified))
        };
        let newest = names.iter().filter_map(made).max();
        if let Target::Name(name) = target
            && names.iter().any(|found| found.name == *name)
            && backups.iter().all(|backup| backup.name != *name)
        {
            // This says why it cannot be read.
            archive.manifest(name).await?;
        }
        let mut chosen = choose(target, &backups, &log).map_err(|error| error.asked_at(Timestamp::now()));
        if let Ok(chosen) = &mut chosen
            && *target == Target::Newest
        {
            // A newer backup, or the end of the log, may be damaged.
            let reached = chosen.log.last().map_or(revision_of(&chosen.name), |last| last.last);
            chosen.unreached = last.filter(|last| *last > reached);
        }
        candidates.push((newest, archive, chosen));
    }
    candidates.sort_by_key(|(newest, ..)| std::cmp::Reverse(*newest));
    let mut refused: Option<choice::Error> = None;
    for (newest, archive, chosen) in candidates {
        match chosen {
            Ok(chosen) => return Ok((archive, chosen)),
            Err(error) if *target == Target::Newest && newest.is_some() => return Err(error.into()),
            Err(error) => {
                // At that time this was the last cluster. What an earlier one had then is no answer.
                let is_last = matches!(error, choice::Error::Beyond { .. } | choice::Error::Future { .. });
                let error = match refused.take() {
                    Some(later) => later.and_earlier(error),
                    None => error,
                };
                if is_last {
                    return Err(error.into());
                }
                refused = Some(error);
            }
        }
    }
    Err(refused.expect("there is one archive at least").into())
}

#[cfg(test)]
mod tests;
