//! Ships the legacy log: collects the events of a watch on all keys, and writes them as segments.

pub use crate::compat::in_follow::*;

use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use prost::Message;
use quorate_api::mvccpb::event::EventType;
use quorate_api::mvccpb::{Event, KeyValue};

use crate::archive::Archive;
use crate::log::{KEYS, Segment, SmallBuckets};
use crate::manifest::main_revision;
use crate::merged::Written;
use crate::merger::{Inbox, Merger};
use crate::restore_plan::{End, RevisionRange, Target, chain, choose};
use crate::{Error, Manifest, state};

/// Delay between attempts to write a segment. Each attempt includes the destination client's own retries.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A change of a key, used to check that a cluster still has the history that is in the log.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    pub key: Bytes,
    pub revision: i64,
    /// `None` if the key was deleted.
    pub kv: Option<KeyValue>,
}

impl Change {
    pub fn of(event: &Event) -> Option<Change> {
        let kv = event.kv.as_ref()?;
        let put = (event.r#type() == EventType::Put).then(|| kv.clone());
        Some(Change { key: kv.key.clone(), revision: kv.mod_revision, kv: put })
    }

    /// The last change at this revision, if a segment of the log ends there.
    ///
    /// # Errors
    /// A request to the destination failed.
    pub async fn last(archive: &Archive, revision: i64) -> Result<Option<Change>, Error> {
        let log = archive.log_beyond(revision - 1).await?;
        let Some(last) = log.iter().find(|stretch| stretch.last == revision && stretch.after < revision) else {
            return Ok(None);
        };
        let blocks = state::segment(archive, last).await?.into_iter().flat_map(|(_, blocks)| blocks);
        let rows = blocks.filter(|(_, found)| found.bucket == KEYS).flat_map(|(_, found)| found.rows);
        Ok(rows.filter(|row| main_revision(&row.key) == revision).last().and_then(|row| {
            let kv = KeyValue::decode(row.value).ok()?;
            Some(Change { key: kv.key.clone(), revision, kv: (!row.key.ends_with(b"t")).then_some(kv) })
        }))
    }
}

/// The highest revision in the archive's backups without a timeline and in its legacy log.
///
/// # Errors
/// A request to the destination failed.
pub async fn highest_legacy_revision(archive: &Archive) -> Result<Option<i64>, Error> {
    let Some(newest) = archive.fulls().await?.iter().map(|backup| backup.revision).max() else { return Ok(None) };
    Ok(Some(archive.log_beyond(newest).await?.iter().map(|stretch| stretch.last).fold(newest, i64::max)))
}

/// Collects events and writes them as segments of the log.
pub struct Shipper {
    archive: Archive,
    segment: Segment,
    /// The leases and users as of the last segment; `None` before the first one.
    logged: Option<SmallBuckets>,
    inbox: Option<Inbox>,
}

impl Shipper {
    /// Ships the changes after this revision.
    pub fn new(archive: Archive, after: i64) -> Shipper {
        Shipper { archive, segment: Segment::after(after), logged: None, inbox: None }
    }

    /// Returns a merger to run concurrently with this shipper. Call it before the first segment is written.
    pub fn merger(&mut self) -> Merger {
        let (inbox, merger) = Merger::new(self.archive.clone(), self.segment.last());
        self.inbox = Some(inbox);
        merger
    }

    /// The newest revision received, or the revision after which the shipper started.
    pub fn last(&self) -> i64 {
        self.segment.last()
    }

    pub fn is_empty(&self) -> bool {
        self.segment.is_empty()
    }

    /// Whether these leases and users differ from those in the log.
    pub fn is_news(&self, small: &SmallBuckets) -> bool {
        self.logged.as_ref() != Some(small)
    }

    /// Number of buffered bytes that are not written yet.
    pub fn bytes(&self) -> usize {
        self.segment.bytes()
    }

    /// Adds events that arrived at this time, in watch order. `are_late` means that they may have been committed long
    /// before.
    pub fn add(&mut self, events: Vec<Event>, at: Timestamp, are_late: bool) {
        if are_late { self.segment.add_late(events, at) } else { self.segment.add(events, at) }
    }

    /// Writes the buffered events together with `small`, which should have been read after the last event. Retries
    /// until the destination accepts the segment, which delays only the log. After each failure, `should_retry` decides
    /// whether to try again.
    ///
    /// # Errors
    /// The error is not retryable, or `should_retry` returned false.
    pub async fn ship(
        &mut self,
        small: SmallBuckets,
        mut should_retry: impl FnMut(&Error) -> bool,
    ) -> Result<RevisionRange, Error> {
        let (logged, until) = (self.logged.as_ref(), Timestamp::now());
        let next = Segment::after(self.segment.last());
        let (stretch, content) = std::mem::replace(&mut self.segment, next).end(logged, &small, until);
        self.logged = Some(small);
        loop {
            match self.archive.put(&stretch.path(), content.clone()).await {
                Ok(()) => break,
                Err(error @ Error::Place(_)) if should_retry(&error) => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        if let Some(inbox) = &self.inbox {
            inbox.take(Written { stretch, content: content.into() });
        }
        Ok(stretch)
    }
}

/// Checks, by object names alone, that the log is still contiguous from the newest backup to a revision that was
/// stored.
///
/// # Errors
/// `Gap` if it is not, or an error of the destination.
pub async fn check_no_gap(archive: &Archive, stored: i64) -> Result<(), Error> {
    let newest = newest_backup(archive).await?;
    let reached = match newest {
        Some(newest) if newest < stored => {
            let log = archive.log_beyond(newest).await?;
            chain(newest, &log, End::Whole).last().map(|last| last.last)
        }
        newest => newest,
    };
    // If a new backup has appeared, the log before it may have been pruned between the two listings. The next check
    // decides.
    if reached.is_some_and(|reached| reached >= stored) || newest_backup(archive).await? != newest {
        return Ok(());
    }
    Err(Error::Gap { url: archive.destination.url().to_owned() })
}

/// The highest revision in the names of the backups.
async fn newest_backup(archive: &Archive) -> Result<Option<i64>, Error> {
    let backups = archive.destination.list(&archive.path("full")).await?;
    Ok(backups.iter().filter_map(|found| Manifest::read_name(&found.name)).map(|(_, revision)| revision).max())
}

/// The revision up to which an archive can restore everything; `None` if it has no good backup to start from.
///
/// # Errors
/// A request to the destination failed.
pub async fn reached(archive: &Archive) -> Result<Option<i64>, Error> {
    let backups = archive.fulls().await?;
    // The newest state has the highest revision. The log before that backup is not needed.
    let newest = backups.iter().filter(|backup| !backup.is_damaged).map(|backup| backup.revision).max();
    let Some(newest) = newest else { return Ok(None) };
    // After a downgrade the legacy log needs a backup that is newer than those of the timelines, or retention would delete its start.
    let made = backups.iter().map(|backup| backup.time).max();
    let all = archive.backups().await?.into_iter().filter_map(|backup| backup.manifest.ok());
    if all.filter(|manifest| manifest.anchor.is_some()).any(|manifest| Some(manifest.time) > made) {
        return Ok(None);
    }
    let log = archive.whole(archive.log_beyond(newest).await?).await?;
    let Ok(chosen) = choose(&Target::Newest, &backups, &log) else { return Ok(None) };
    let revision = backups.iter().find(|backup| backup.name == chosen.name).map(|backup| backup.revision);
    Ok(chosen.log.last().map(|stretch| stretch.last).or(revision))
}
