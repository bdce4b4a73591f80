//! Decides whether a cluster may add to its timeline in an archive, and where its log continues.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_api::admin::{Position, StateBegin};

use super::catalog::Catalog;
use super::segment::{self, Builder, Listed, SegmentName, chain};
use super::takeover::Objection;
use super::timeline::{HEADS, Head, Mark, Timeline};
use crate::{Archive, Destination, Error, Key};

/// The cluster's response to a lookup of a position on its timeline (`Backup.ReadChanges`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    /// The cluster was at this position, and has the changes after it.
    Found(Position),
    /// The cluster was at this position, but has compacted the changes after it.
    Compacted,
    /// The cluster has never been at this position.
    Diverged,
}

/// How the log of a timeline continues.
#[derive(Debug)]
pub struct Resume {
    pub builder: Builder,
    /// Whether the stored backups and segments lead to the builder's position. If not, the log needs a new backup.
    pub is_restorable: bool,
    /// The head to store, with the current tip.
    pub head: Head,
}

impl Resume {
    /// Compares the cluster's history with the archive's. `lookup` asks the cluster about the last stored position. `None` below feature
    /// level 6.
    ///
    /// # Errors
    /// `RolledBack` if the cluster does not have the stored history; or an error of the destination or of `lookup`.
    pub async fn of<E: From<Error>>(
        destination: &Arc<Destination>,
        key: Option<&Key>,
        begin: &StateBegin,
        lookup: impl AsyncFnOnce(Position) -> Result<Lookup, E>,
    ) -> Result<Option<Resume>, E> {
        let Some((timeline, position)) = Timeline::of(begin) else { return Ok(None) };
        let catalog = match Catalog::inspect(destination, key).await {
            Err(Error::Empty { .. }) => Catalog::default(),
            catalog => catalog?,
        };
        let head = Head { timeline, generation: catalog.next_generation(), tip: position.into() };
        let restart = |head: Head| Resume { builder: Builder::new(position, true), is_restorable: false, head };
        let Some(stored) = catalog.get(timeline.id) else { return Ok(Some(restart(head))) };
        let after = match lookup(stored.tip.on(timeline.id)).await? {
            Lookup::Found(after) => after,
            // No object holds the cluster's position yet, so the head must not name it.
            Lookup::Compacted => return Ok(Some(restart(Head { tip: stored.tip, ..head }))),
            Lookup::Diverged => return Err(rolled_back(destination, stored.tip).into()),
        };
        let archive = crate::history::archive_of(destination, key, begin, jiff::Timestamp::now()).await?;
        // A cluster that has lost the destination to another cluster continues in its own archive.
        let current = catalog.timelines.iter().find(|other| other.cluster == archive.cluster());
        let is_restorable = current.is_some_and(|current| current.timeline.id == timeline.id) && stored.is_complete();
        let generation = if is_restorable { stored.generation } else { head.generation };
        let is_first = !stored.segments.iter().any(|name| name.last == stored.tip);
        let head = Head { timeline, generation, tip: stored.tip };
        Ok(Some(Resume { builder: Builder::new(after, is_first), is_restorable, head }))
    }
}

/// Only the comparison of [`Resume::of`], which reads no segment.
///
/// # Errors
/// As `Resume::of`.
pub async fn ensure_not_rolled_back<E: From<Error>>(
    destination: &Arc<Destination>,
    key: Option<&Key>,
    begin: &StateBegin,
    lookup: impl AsyncFnOnce(Position) -> Result<Lookup, E>,
) -> Result<(), E> {
    let Some((timeline, _)) = Timeline::of(begin) else { return Ok(()) };
    let catalog = match Catalog::load(destination, key).await {
        Err(Error::Empty { .. }) => return Ok(()),
        catalog => catalog?,
    };
    let Some(stored) = catalog.get(timeline.id) else { return Ok(()) };
    match lookup(stored.tip.on(timeline.id)).await? {
        Lookup::Diverged => Err(rolled_back(destination, stored.tip).into()),
        Lookup::Found(_) | Lookup::Compacted => Ok(()),
    }
}

/// The error for a cluster that has never been at this stored position.
pub fn rolled_back(destination: &Destination, stored: Mark) -> Error {
    Error::RolledBack { url: destination.url().to_owned(), sequence: stored.sequence, revision: stored.revision }
}

/// Checks that the segments after the backup at sequence number `after` are still there. Returns the last position that any process has stored.
///
/// # Errors
/// `Gap` if no backup and segments lead to `head.tip` any more, or an error of the destination.
pub async fn audit(archive: &Archive, head: &Head, after: u64) -> Result<Mark, Error> {
    let listed = segment::list(archive, head.timeline.id, after).await?;
    let names: Vec<_> = listed.into_iter().map(|listed| listed.name).collect();
    let reached = chain(&names, after).last().map_or(after, |name| name.last.sequence);
    let tip = names.iter().map(|name| name.last).fold(head.tip, Mark::max);
    if reached >= head.tip.sequence && !archive.destination.list(&archive.path("full")).await?.is_empty() {
        return Ok(tip);
    }
    // The segments before a newer backup may have been pruned.
    let catalog = Catalog::of(std::slice::from_ref(archive)).await?;
    match catalog.get(head.timeline.id) {
        Some(stored) if stored.is_complete() && stored.tip.sequence >= head.tip.sequence => Ok(tip),
        _ => Err(Error::Gap { url: archive.destination.url().to_owned() }),
    }
}

/// The sequence number of the newest good backup of a timeline; 0 if there is none.
///
/// # Errors
/// A request to the destination failed.
pub async fn newest_backup(archive: &Archive, head: &Head) -> Result<u64, Error> {
    let catalog = Catalog::of(std::slice::from_ref(archive)).await?;
    let base = catalog.get(head.timeline.id).and_then(|stored| stored.bases.iter().rfind(|base| !base.is_corrupt));
    Ok(base.map_or(0, |base| base.anchor.position.sequence))
}

/// The periodic check of a running `follow`. It remembers the newest backup, because reading all manifests is expensive.
#[derive(Debug, Default)]
pub struct Auditor {
    /// The name and sequence number of that backup.
    base: Option<(String, u64)>,
    /// The manifests, and the heads of other timelines, when `base` was found. Any new backup or owner changes these.
    listed: Vec<(String, jiff::Timestamp)>,
    /// The segments after `base` that were read, with their size and modification time.
    read: BTreeSet<(SegmentName, u64, jiff::Timestamp)>,
}

impl Auditor {
    /// Reads the new and the changed segments after the backup, and marks those that are corrupt. Returns all of them.
    async fn read_segments(&mut self, archive: &Archive, head: &Head) -> Result<Vec<Listed>, Error> {
        let after = match self.base {
            Some((_, after)) => after,
            None => newest_backup(archive, head).await?,
        };
        let listed = segment::list(archive, head.timeline.id, after).await?;
        let current: BTreeSet<_> = listed.iter().map(|listed| (listed.name, listed.bytes, listed.modified)).collect();
        for (name, ..) in current.difference(&self.read) {
            if archive.is_corrupt(*name).await? {
                archive.mark_corrupt(&name.marker()).await;
            }
        }
        self.read = current;
        Ok(listed)
    }

    /// Checks that a restore of the newest state reaches `head.tip`. Returns the last position that any process has stored.
    ///
    /// # Errors
    /// `Gap` if a needed object is lost, `TimelineTaken`, or an error of the destination.
    pub async fn check(&mut self, archive: &Archive, head: &Head) -> Result<Mark, Error> {
        let (id, destination) = (head.timeline.id, &archive.destination);
        let segments = self.read_segments(archive, head).await?;
        let mut objects = destination.list(&archive.path(HEADS)).await?;
        objects.retain(|found| found.name != id.to_string());
        objects.extend(destination.list(&archive.path("full")).await?);
        let listed: Vec<_> = objects.into_iter().map(|found| (found.name, found.modified)).collect();
        if let Some((name, after)) = self.base.as_ref().filter(|_| listed == self.listed)
            && Head::load(archive, id).await?.is_some()
            && archive.is_intact_from(name, &segments).await?
        {
            return audit(archive, head, *after).await;
        }
        let catalog = Catalog::of(&[archive.inspected().await?]).await?;
        match catalog.timelines.first() {
            Some(owner) if owner.timeline.id != id && catalog.get(id).is_some() => {
                Err(Objection::Replaced.error(archive, owner))
            }
            Some(stored)
                if stored.timeline.id == id && stored.is_complete() && stored.tip.sequence >= head.tip.sequence =>
            {
                let base = stored.bases.iter().rfind(|base| !base.is_corrupt);
                (self.base, self.listed) =
                    (base.map(|base| (base.name.clone(), base.anchor.position.sequence)), listed);
                Ok(stored.tip)
            }
            _ => Err(Error::Gap { url: destination.url().to_owned() }),
        }
    }
}
