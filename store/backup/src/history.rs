//! Finds the archive that belongs to a cluster. Clusters can have the same id if they were started with the same flags
//! or restored from the same backup. Their members' disk ids distinguish them, because these are random. Members are
//! replaced one at a time, so an archive that lists one of the cluster's disk ids belongs to the cluster. Any other
//! cluster starts a new archive, if [`crate::owner`] allows it.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use quorate_api::admin::StateBegin;
use ring::digest;

use crate::archive::{Archive, ArchiveDir};
use crate::destination::ObjectInfo;
use crate::restore_plan::CLOCKS_APART_SECONDS;
use crate::{Destination, Error, Key, Manifest};

/// Length of a hashed disk id. The disk id itself is never stored in the destination.
const DISK_BYTES: usize = 8;

fn hashed(disk: &str) -> String {
    hex::encode(&digest::digest(&digest::SHA256, disk.as_bytes()).as_ref()[..DISK_BYTES])
}

/// The hashed disk ids in the first block of a cluster's state.
pub(crate) fn disks_of(begin: &StateBegin) -> BTreeSet<String> {
    begin.disks.iter().map(|disk| hashed(disk)).collect()
}

/// Whether an archive with these markers has recorded one of these disks. The directory name contains the first disk
/// id, and survives a lifecycle rule that deletes the markers, which are as old as the archive.
pub(crate) fn has_known(dir: &ArchiveDir, marks: &[ObjectInfo], disks: &BTreeSet<String>) -> bool {
    disks.contains(&dir.disk) || marks.iter().any(|found| disks.contains(&found.name))
}

/// Whether an archive has recorded one of the disks of the cluster that sent `begin`.
///
/// # Errors
/// A request to the destination failed.
pub async fn belongs_to(archive: &Archive, begin: &StateBegin) -> Result<bool, Error> {
    let Some(dir) = ArchiveDir::parse(archive.cluster()) else { return Ok(false) };
    Ok(has_known(&dir, &archive.destination.list(&archive.path("disks")).await?, &disks_of(begin)))
}

/// The archive of the cluster that sent `begin` at this time. It may be a new archive, which [`enter`] creates.
///
/// # Errors
/// The destination failed; or there are encrypted archives and no key is given; or a key is given and there are
/// unencrypted backups; or the archive has held newer revisions than this state for some time.
pub async fn archive_of(
    destination: &Arc<Destination>,
    key: Option<&Key>,
    begin: &StateBegin,
    time: Timestamp,
) -> Result<Archive, Error> {
    let first = disks_of(begin).pop_first().ok_or(Error::Unfinished)?;
    let dirs: Vec<ArchiveDir> = destination.dirs().await?.iter().filter_map(|name| ArchiveDir::parse(name)).collect();
    let key_id = key.map(Key::id);
    let is_encrypted = dirs.iter().any(|dir| dir.key.is_some());
    if is_encrypted && (key_id.is_none() || dirs.iter().all(|dir| dir.key != key_id)) {
        return Err(Error::NoKey { url: destination.url().to_owned() });
    }
    let ours = dirs.iter().filter(|dir| dir.cluster_id == begin.cluster_id && dir.key == key_id);
    let new = ArchiveDir { cluster_id: begin.cluster_id, disk: first, key: key_id.clone() };
    let (mut archive, mut is_new) = (Archive::in_dir(destination, &new, key), true);
    for dir in ours {
        let candidate = Archive::in_dir(destination, dir, key);
        if belongs_to(&candidate, begin).await? {
            (archive, is_new) = (candidate, false);
            break;
        }
    }
    if is_new && key.is_some() {
        reject_unencrypted(destination, &dirs).await?;
    }
    // With a change log, hashes show this (`changes::ship`), and a new timeline may have lower revisions.
    if begin.position.is_none() {
        reject_rollback(&archive, begin.revision, time).await?;
    }
    Ok(archive)
}

/// Records the cluster's disk ids in an archive. Call it before writing anything else there.
///
/// # Errors
/// A request to the destination failed.
pub async fn enter(archive: &Archive, begin: &StateBegin) -> Result<(), Error> {
    let known = archive.destination.list(&archive.path("disks")).await?;
    let known: BTreeSet<String> = known.into_iter().map(|found| found.name).collect();
    for disk in disks_of(begin).difference(&known) {
        archive.destination.put(&archive.path(&format!("disks/{disk}")), Vec::new()).await?;
    }
    // Another process that writes below the mount point just as the volume is unmounted does not create this directory
    // there.
    archive.destination.expect(&archive.path("disks"));
    Ok(())
}

/// Encrypted backups must start in a destination without unencrypted ones: a `follow` that runs without the key would
/// keep writing there, and no restore reads both.
async fn reject_unencrypted(destination: &Destination, dirs: &[ArchiveDir]) -> Result<(), Error> {
    for dir in dirs.iter().filter(|dir| dir.key.is_none()) {
        if !destination.list(&format!("{}/full", dir.cluster())).await?.is_empty() {
            return Err(Error::Plain { url: destination.url().to_owned() });
        }
    }
    Ok(())
}

/// Records another disk id of the archive's cluster, so that the cluster is still recognized after all other disks are
/// replaced.
///
/// # Errors
/// A request to the destination failed.
pub async fn note_disk(archive: &Archive, disk: &str) -> Result<(), Error> {
    Ok(archive.destination.put(&archive.path(&format!("disks/{}", hashed(disk))), Vec::new()).await?)
}

/// Detects a rollback: at `time`, a cluster cannot have been behind its own older backups unless its data directories
/// were replaced by older copies. Objects shipped since then are ignored, because a slow destination may have delayed
/// this check by minutes.
async fn reject_rollback(archive: &Archive, revision: i64, time: Timestamp) -> Result<(), Error> {
    let until = time.as_second() - CLOCKS_APART_SECONDS;
    let backups = archive.destination.list(&archive.path("full")).await?;
    let backups = backups.iter().filter_map(|found| Manifest::read_name(&found.name));
    let log = archive.log_beyond(revision).await?.into_iter().map(|stretch| (stretch.until, stretch.last));
    let before = backups.chain(log).filter(|(time, _)| time.as_second() < until);
    match before.map(|(_, revision)| revision).max() {
        Some(held) if held > revision => {
            Err(Error::SetBack { url: archive.destination.url().to_owned(), held, revision })
        }
        _ => Ok(()),
    }
}
