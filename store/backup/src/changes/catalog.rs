//! Lists what a destination holds of each timeline.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use quorate_api::changes::BUCKET;

use super::plan::{Base, Stored};
use super::segment::{SEGMENTS, SegmentName};
use super::timeline::{HEADS, Head, Mark, TimelineId};
use crate::{Archive, Destination, Error, Key, Manifest};

/// The timelines in a destination, and its backups without a timeline.
#[derive(Default)]
pub struct Catalog {
    /// Sorted by descending generation, so the current timeline is first. A timeline is listed once for each archive
    /// that has a part of it: after all data directories of a cluster were replaced, its timeline continues in another
    /// archive.
    pub timelines: Vec<Stored>,
    archives: BTreeMap<String, Archive>,
    /// Time and revision of the newest backup without a timeline, with its cluster.
    pub(crate) legacy: Option<(Timestamp, i64, String)>,
    /// The same for the end of the legacy log. A `follow` of an earlier release may extend it alongside a timeline.
    pub(crate) legacy_log: Option<(Timestamp, i64, String)>,
}

impl Catalog {
    /// Reads all archives that the key can read.
    ///
    /// # Errors
    /// A request to the destination failed, or the destination has no such archive.
    pub async fn load(destination: &Arc<Destination>, key: Option<&Key>) -> Result<Catalog, Error> {
        Catalog::of(&Archive::all(destination, key).await?).await
    }

    /// Like `load`, but missing and truncated objects count as corrupt. A restore needs no such check, because it reads them.
    ///
    /// # Errors
    /// As `load`.
    pub async fn inspect(destination: &Arc<Destination>, key: Option<&Key>) -> Result<Catalog, Error> {
        let mut archives = Archive::all(destination, key).await?;
        for archive in &mut archives {
            *archive = archive.inspected().await?;
        }
        Catalog::of(&archives).await
    }

    /// All archives that were read.
    pub fn archives(&self) -> impl Iterator<Item = &Archive> {
        self.archives.values()
    }

    pub(crate) async fn of(archives: &[Archive]) -> Result<Catalog, Error> {
        let mut catalog = Catalog::default();
        for archive in archives {
            catalog.add(archive).await?;
        }
        catalog.timelines.sort_by_key(|stored| Reverse((stored.generation, stored.timeline.start.time_ms)));
        let mut tips: BTreeMap<TimelineId, Mark> = BTreeMap::new();
        let forks: Vec<(TimelineId, Mark)> =
            catalog.timelines.iter().filter_map(|stored| stored.timeline.fork).collect();
        for stored in &mut catalog.timelines {
            // The end of an earlier part is not the end of the timeline.
            stored.tip = stored.tip.max(*tips.entry(stored.timeline.id).or_insert(stored.tip));
            stored.is_continued =
                forks.iter().any(|(parent, fork)| *parent == stored.timeline.id && fork.sequence > stored.tip.sequence);
        }
        Ok(catalog)
    }

    /// Keeps later plans from using a backup that has turned out to be corrupt. A read-only destination cannot record that.
    pub fn exclude(&mut self, timeline: TimelineId, name: &str) {
        let parts = self.timelines.iter_mut().filter(|stored| stored.timeline.id == timeline);
        parts.flat_map(|stored| &mut stored.bases).for_each(|base| base.is_corrupt |= base.name == name);
    }

    /// The archive of one of its timelines.
    pub fn archive(&self, stored: &Stored) -> &Archive {
        &self.archives[&stored.cluster]
    }

    /// The current timeline.
    pub(crate) fn owner(&self) -> Option<TimelineId> {
        self.timelines.first().map(|current| current.timeline.id)
    }

    /// The last revision that was stored without a timeline. It may not be restorable.
    pub fn legacy_revision(&self) -> Option<i64> {
        self.legacy.iter().chain(&self.legacy_log).map(|(_, revision, _)| *revision).max()
    }

    pub(crate) fn get(&self, id: TimelineId) -> Option<&Stored> {
        self.timelines.iter().find(|stored| stored.timeline.id == id)
    }

    /// The generation for a new backup or timeline.
    pub(crate) fn next_generation(&self) -> u64 {
        self.timelines.first().map_or(1, |current| current.generation + 1)
    }

    /// Reads the heads first. A head is written after the objects that it refers to, so the later listings contain them
    /// unless they were lost.
    async fn add(&mut self, archive: &Archive) -> Result<(), Error> {
        let mut timelines: BTreeMap<TimelineId, Stored> = BTreeMap::new();
        let new = |head: Head| Stored::new(head, archive.cluster());
        for id in archive
            .destination
            .list(&archive.path(HEADS))
            .await?
            .iter()
            .filter_map(|found| TimelineId::parse(&found.name))
        {
            timelines.extend(Head::load(archive, id).await?.map(|head| (id, new(head))));
        }
        let heads: Vec<TimelineId> = timelines.keys().copied().collect();
        let legacy_log = archive.log().await?.into_iter().map(|segment| (segment.until, segment.last)).max();
        let legacy_log = legacy_log.map(|(time, revision)| (time, revision, archive.cluster().to_owned()));
        self.legacy_log = self.legacy_log.take().max(legacy_log);
        let (mut unreadable, corrupt) = (archive.lost_manifests().await?, archive.corrupt_parts().await?);
        for backup in archive.backups().await? {
            let has_failed = backup.verification.is_some_and(|verification| verification.damage.is_some());
            match backup.manifest {
                Ok(Manifest { anchor: Some(mut anchor), time, parts, .. }) => {
                    let (records, state): (Vec<_>, Vec<_>) =
                        parts.iter().filter(|part| corrupt.contains(&part.id)).partition(|part| part.bucket == BUCKET);
                    let is_corrupt = has_failed || !state.is_empty();
                    if !records.is_empty() {
                        // Only rewinding needs the change records.
                        (anchor.oldest, anchor.oldest_revision) = (anchor.position, anchor.position.revision);
                    }
                    let head =
                        Head { timeline: anchor.timeline, generation: anchor.generation, tip: anchor.position.into() };
                    let stored = timelines.entry(anchor.timeline.id).or_insert_with(|| new(head));
                    (stored.generation, stored.tip) =
                        (stored.generation.max(head.generation), stored.tip.max(head.tip));
                    stored.bases.push(Base { name: backup.name, time, anchor, is_corrupt });
                }
                Ok(Manifest { time, revision, .. }) => {
                    self.legacy = self.legacy.take().max(Some((time, revision, archive.cluster().to_owned())));
                }
                Err(_) => unreadable.extend(Manifest::read_name(&backup.name)),
            }
        }
        for found in archive.destination.list(&archive.path(SEGMENTS)).await? {
            let Some(name) = SegmentName::parse_path(&found.name) else { continue };
            let Some(stored) = timelines.get_mut(&name.timeline) else { continue };
            stored.tip = stored.tip.max(name.last);
            stored.segments.push(name);
            stored.uploads.push((name.last.time(), found.modified));
            stored.corrupt.extend(corrupt.contains(&name.marker()).then_some(name));
        }
        for mut stored in timelines.into_values() {
            stored.has_head = heads.contains(&stored.timeline.id);
            stored.bases.sort_by_key(|base| (base.anchor.position.sequence, base.time));
            // The name of an unreadable manifest is all that is known of it.
            let newest = stored.bases.iter().map(|base| base.time.as_second()).max().unwrap_or(i64::MIN);
            let later = unreadable
                .iter()
                .filter(|(time, revision)| time.as_second() >= newest && *revision > stored.tip.revision);
            stored.unreadable_revision = later.map(|(_, revision)| *revision).max();
            self.timelines.push(stored);
        }
        self.archives.insert(archive.cluster().to_owned(), archive.clone());
        Ok(())
    }
}
