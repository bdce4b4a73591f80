//! Decides which archive belongs to a cluster. Clusters can have the same id, if they were started with the same flags or restored from the
//! same backup. The disks of their members distinguish them, because disk ids are random. Members are replaced one by one, so an archive
//! that knows one of the cluster's disks is the cluster's own. Any other cluster begins a new archive; whether it may is for [`crate::owner`].

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use quorate_api::admin::StateBegin;
use ring::digest;

use crate::archive::{Archive, Folder};
use crate::choice::CLOCKS_APART_SECONDS;
use crate::place::Found;
use crate::{Error, Key, Manifest, Place};

/// Length of the hash that stands for a disk. The disk id itself stays among the members.
const DISK_BYTES: usize = 8;

fn hashed(disk: &str) -> String {
    hex::encode(&digest::digest(&digest::SHA256, disk.as_bytes()).as_ref()[..DISK_BYTES])
}

/// What stands for the disks of the cluster whose state has this beginning.
pub(crate) fn disks_of(begin: &StateBegin) -> BTreeSet<String> {
    begin.disks.iter().map(|disk| hashed(disk)).collect()
}

/// Whether an archive with these marks has known one of these disks. The name of its folder has the first one, and stays when a rule of the bucket
/// has deleted the marks, which are as old as the archive.
pub(crate) fn has_known(folder: &Folder, marks: &[Found], disks: &BTreeSet<String>) -> bool {
    disks.contains(&folder.disk) || marks.iter().any(|found| disks.contains(&found.name))
}

/// The archive of the cluster that had a state with this beginning at this time. It may be a new one, which exists from [`enter`] on.
///
/// # Errors
/// An error of the place; or there are encrypted archives and no key is given; or there is a key, and there are backups without one; or the archive
/// has contained newer revisions than this state for some time.
pub async fn archive_of(
    place: &Arc<Place>,
    key: Option<&Key>,
    begin: &StateBegin,
    time: Timestamp,
) -> Result<Archive, Error> {
    let disks = disks_of(begin);
    let first = disks.first().ok_or(Error::Unfinished)?.clone();
    let folders: Vec<Folder> = place.folders().await?.iter().filter_map(|name| Folder::parse(name)).collect();
    let key_id = key.map(Key::id);
    let is_encrypted = folders.iter().any(|folder| folder.key.is_some());
    if is_encrypted && (key_id.is_none() || folders.iter().all(|folder| folder.key != key_id)) {
        return Err(Error::NoKey { url: place.url().to_owned() });
    }
    let ours = folders.iter().filter(|folder| folder.cluster_id == begin.cluster_id && folder.key == key_id);
    let new = Folder { cluster_id: begin.cluster_id, disk: first, key: key_id.clone() };
    let (mut archive, mut is_new) = (Archive::in_folder(place, &new, key), true);
    for folder in ours {
        let candidate = Archive::in_folder(place, folder, key);
        let found = place.list(&candidate.path("disks")).await?;
        if has_known(folder, &found, &disks) {
            (archive, is_new) = (candidate, false);
            break;
        }
    }
    if is_new && key.is_some() {
        refuse_plain(place, &folders).await?;
    }
    // With a change log, hashes show this (`changes::ship`), and a new timeline may have lower revisions.
    if begin.position.is_none() {
        refuse_set_back(&archive, begin.revision, time).await?;
    }
    Ok(archive)
}

/// Marks an archive as that of the cluster whose state has this beginning, before anything else is written there.
///
/// # Errors
/// The place's.
pub async fn enter(archive: &Archive, begin: &StateBegin) -> Result<(), Error> {
    let known = archive.place.list(&archive.path("disks")).await?;
    let known: BTreeSet<String> = known.into_iter().map(|found| found.name).collect();
    for disk in disks_of(begin).difference(&known) {
        archive.place.put(&archive.path(&format!("disks/{disk}")), Vec::new()).await?;
    }
    // Whoever writes anything else below a mount point at the moment when its volume goes does not make this folder there.
    archive.place.expect(&archive.path("disks"));
    Ok(())
}

/// Encrypted backups begin in a place without others: a `follow` that runs without the key would go on there, and no restore reads both.
async fn refuse_plain(place: &Place, folders: &[Folder]) -> Result<(), Error> {
    for folder in folders.iter().filter(|folder| folder.key.is_none()) {
        if !place.list(&format!("{}/full", folder.cluster())).await?.is_empty() {
            return Err(Error::Plain { url: place.url().to_owned() });
        }
    }
    Ok(())
}

/// Notes a further disk of an archive's cluster, so that it is known by that when all others are replaced.
///
/// # Errors
/// The place's.
pub async fn note_disk(archive: &Archive, disk: &str) -> Result<(), Error> {
    Ok(archive.place.put(&archive.path(&format!("disks/{}", hashed(disk))), Vec::new()).await?)
}

/// At this time a cluster cannot have been behind its own older backups, unless its disks were replaced by older copies. What was shipped since then
/// says nothing: a slow place may have taken minutes to get here.
async fn refuse_set_back(archive: &Archive, revision: i64, time: Timestamp) -> Result<(), Error> {
    let until = time.as_second() - CLOCKS_APART_SECONDS;
    let backups = archive.place.list(&archive.path("full")).await?;
    let backups = backups.iter().filter_map(|found| Manifest::read_name(&found.name));
    let log = archive.log_beyond(revision).await?.into_iter().map(|stretch| (stretch.until, stretch.last));
    let before = backups.chain(log).filter(|(time, _)| time.as_second() < until);
    match before.map(|(_, revision)| revision).max() {
        Some(held) if held > revision => Err(Error::SetBack { url: archive.place.url().to_owned(), held, revision }),
        _ => Ok(()),
    }
}
