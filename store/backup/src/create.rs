//! Creates a backup from the state that a member streams. Only the parts that are being uploaded are in memory, however
//! large the state is. If a backup is interrupted, the next attempt writes only the missing parts.

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt};
use jiff::Timestamp;
use prost::Message;
use quorate_api::admin::state_block::Content;
use quorate_api::admin::{ChangeRecord, Position, StateBlock, StateRow, StateRows};
use quorate_api::changes::BUCKET;
use tokio::task::JoinSet;

use crate::archive::{Archive, CREATED, Parts};
use crate::changes::catalog::Catalog;
use crate::changes::plan::Stored;
use crate::changes::takeover::Objection;
use crate::changes::timeline::{self, Anchor, Head, Timeline, TimelineId};
use crate::history::{archive_of, enter};
use crate::log::KEYS;
use crate::manifest::{FORMAT, Manifest, Part, main_revision};
use crate::prune::{CLEANING_MAX, UNUSED_KEPT};
use crate::reservation::{Reservation, reserve};
use crate::{Destination, Error, Key, chunking};

/// Number of concurrent part uploads: enough that the next part is ready when an upload finishes.
const UPLOADS_MAX: usize = 4;
/// Interval between checks whether another process is still pruning.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A newly created backup.
pub struct Created {
    pub archive: Archive,
    pub name: String,
    pub manifest: Manifest,
    /// The number of parts that were not stored yet, and their size.
    pub parts_written: usize,
    pub bytes_written: u64,
}

/// The error of a member's stream of blocks.
pub type SourceError = Box<dyn std::error::Error + Send + Sync>;

/// Creates a backup from `blocks`, the stream of `quorate.v1.Backup`, whose first block arrived at `time`. `progress`
/// is called with the number of row bytes received so far.
///
/// # Errors
/// The destination or the stream failed, or the stream ended before the state was complete.
pub async fn create(
    destination: &Arc<Destination>,
    key: Option<&Key>,
    time: Timestamp,
    blocks: impl Stream<Item = Result<StateBlock, SourceError>>,
    progress: impl FnMut(u64),
) -> Result<Created, Error> {
    let owner = match Catalog::load(destination, key).await {
        Err(Error::Empty { .. }) => None,
        catalog => catalog?.owner(),
    };
    create_after_check(destination, key, owner, time, blocks, progress).await
}

/// Like [`create`], for a caller that may take the destination over only from `owner`.
///
/// # Errors
/// As `create`, or another timeline has become the owner.
pub async fn create_after_check(
    destination: &Arc<Destination>,
    key: Option<&Key>,
    owner: Option<TimelineId>,
    time: Timestamp,
    blocks: impl Stream<Item = Result<StateBlock, SourceError>>,
    mut progress: impl FnMut(u64),
) -> Result<Created, Error> {
    let mut blocks = pin!(blocks);
    let mut next = async || -> Result<Content, Error> {
        let block = blocks.next().await.ok_or(Error::Unfinished)?.map_err(Error::Source)?;
        block.content.ok_or(Error::Unfinished)
    };
    let Content::Begin(begin) = next().await? else { return Err(Error::Unfinished) };
    let archive = archive_of(destination, key, &begin, time).await?;
    enter(&archive, &begin).await?;
    archive.destination.remove_leftovers(&archive.path(""), UNUSED_KEPT).await;
    let stored = archive.parts().await?;
    let mut writer = Writer::new(archive.clone(), Existing { trusted: archive.trusted_parts(&stored).await?, stored });
    let mut oldest = Oldest::default();
    let end = loop {
        match next().await? {
            Content::Rows(rows) => {
                oldest.note(&rows, begin.compact_revision);
                writer.add(rows).await?;
            }
            Content::End(end) => break end,
            Content::Begin(_) => return Err(Error::Unfinished),
        }
        progress(writer.bytes);
    };
    writer.finish().await?;
    let Writer { parts, parts_written, bytes_written, .. } = writer;
    let (mut anchor, mut head, mut taken) = (None, None, Vec::new());
    let (catalog, own) = (Catalog::load(destination, key).await?, Timeline::of(&begin));
    let allowed = [owner, own.map(|(timeline, _)| timeline.id)];
    if let Some(new) = catalog.timelines.first().filter(|now| !allowed.contains(&Some(now.timeline.id))) {
        return Err(Objection::Replaced.error(&archive, new));
    }
    // Commit times come from the members' clocks, so the time of a backup does too.
    let mut time = if begin.time_ms > 0 { timeline::time(begin.time_ms) } else { time };
    if let Some((timeline, position)) = own {
        let generation = catalog.next_generation();
        let (oldest, oldest_revision) = oldest.position.zip(oldest.revision).unwrap_or((position, position.revision));
        anchor = Some(Anchor { timeline, generation, position, oldest, oldest_revision });
        let stored = catalog.get(timeline.id).filter(|stored| stored.cluster == archive.cluster());
        let tip = stored.map_or(position.into(), |stored| stored.tip.max(position.into()));
        head = Some(Head { timeline, generation, tip });
        let bases = catalog.timelines.iter().flat_map(|stored| &stored.bases);
        taken.extend(bases.filter(|base| base.anchor.position != position).map(|base| base.name.clone()));
    } else if let Some(current) = catalog.timelines.first() {
        // Only its time shows that a backup without a timeline is the newer one, and a clock may have been corrected.
        time = time.max(timeline::time(current.last_time().as_millisecond().saturating_add(1)));
    }
    let manifest = Manifest {
        format: FORMAT,
        time,
        version: begin.version,
        revision: begin.revision,
        compact_revision: begin.compact_revision,
        hash: end.hash,
        keys: end.keys,
        parts,
        anchor,
    };
    let json = serde_json::to_vec(&manifest).expect("a struct of numbers and strings serialises");
    let Reservation { name, marker } = reserve(&archive, &manifest, &json, taken).await?;
    let vanished = vanished(&archive, &marker, &manifest).await?;
    if vanished == 0 {
        // A verification result exists if the same state was backed up in the same second.
        if archive.verification(&name).await?.is_some() {
            archive.destination.delete(&archive.path(&format!("verified/{name}"))).await?;
        }
        let path = format!("full/{name}");
        archive.put(&path, json).await?;
        if let Some(first) = head.filter(|head| catalog.get(head.timeline.id).is_none()) {
            // Of two timelines that claim the destination concurrently, at least one sees the other's manifest here.
            let is_rival =
                |other: &&Stored| other.generation >= first.generation && !allowed.contains(&Some(other.timeline.id));
            if let Some(rival) = Catalog::load(destination, key).await?.timelines.iter().find(is_rival) {
                archive.destination.delete(&archive.path(&path)).await?;
                archive.unmark(&format!("making/{marker}")).await;
                return Err(Objection::Running.error(&archive, rival));
            }
        }
        match head {
            Some(head) => head.store(&archive).await,
            None => archive.destination.put(&archive.path(&format!("{CREATED}/{name}")), Vec::new()).await?,
        }
    }
    archive.unmark(&format!("making/{marker}")).await;
    if vanished > 0 {
        return Err(Error::Vanished { count: vanished });
    }
    Ok(Created { archive, name, manifest, parts_written, bytes_written })
}

/// The oldest position that the change records in a state can rewind to.
#[derive(Default)]
struct Oldest {
    revision: Option<i64>,
    /// The first position that is not compacted.
    position: Option<Position>,
}

impl Oldest {
    fn note(&mut self, rows: &StateRows, compact_revision: i64) {
        if rows.bucket != BUCKET || self.position.is_some() {
            return;
        }
        let mut positions = rows.rows.iter().filter_map(|row| ChangeRecord::decode(row.value.clone()).ok()?.position);
        self.position = positions.find(|position| {
            self.revision.get_or_insert(position.revision.max(compact_revision));
            position.revision >= compact_revision
        });
    }
}

/// The number of parts that are missing or corrupt, counted after all running prunes have finished. A prune reads the
/// manifests first, and may have done so before this manifest was written. A prune that starts now sees this manifest.
async fn vanished(archive: &Archive, marker: &str, manifest: &Manifest) -> Result<usize, Error> {
    let written = archive.destination.list(&archive.path("making")).await?;
    let now = written.iter().find(|found| found.name == marker).map_or(Timestamp::MAX, |found| found.modified);
    let (began, mut is_reported) = (Instant::now(), false);
    loop {
        let cleaning = archive.destination.list(&archive.path("cleaning")).await?;
        // A killed process leaves its marker behind.
        let is_under_way = |since: Timestamp| {
            let ms = u64::try_from(now.as_millisecond() - since.as_millisecond()).unwrap_or(0);
            Duration::from_millis(ms) + began.elapsed() < CLEANING_MAX
        };
        if !cleaning.iter().any(|found| is_under_way(found.modified)) {
            break;
        }
        if !std::mem::replace(&mut is_reported, true) {
            let minutes = CLEANING_MAX.as_secs() / 60;
            archive.destination.report(&format!(
                "Waiting for another process to finish deleting old backups (up to {minutes} minutes if it was \
                 killed)"
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(archive.lost_parts(manifest.parts.clone()).await?.len())
}

/// The parts in the archive at the start of a backup.
struct Existing {
    stored: Parts,
    /// The others are read before they are reused.
    trusted: HashSet<String>,
}

/// Splits rows into parts, and uploads the parts that are not stored yet.
struct Writer {
    archive: Archive,
    existing: Arc<Existing>,
    uploads: JoinSet<Result<Upload, Error>>,
    /// Their ids are filled in after the uploads.
    parts: Vec<Part>,
    parts_written: usize,
    bytes_written: u64,
    /// Bytes of all rows so far.
    bytes: u64,
    /// The part that is being filled.
    bucket: String,
    content: Vec<u8>,
    first_revision: i64,
}

struct Upload {
    index: usize,
    id: String,
    stored_bytes: u64,
    /// False if the part was already stored.
    is_written: bool,
}

impl Writer {
    fn new(archive: Archive, existing: Existing) -> Writer {
        Writer {
            archive,
            existing: Arc::new(existing),
            uploads: JoinSet::new(),
            parts: Vec::new(),
            parts_written: 0,
            bytes_written: 0,
            bytes: 0,
            bucket: String::new(),
            content: Vec::new(),
            first_revision: 0,
        }
    }

    async fn add(&mut self, StateRows { bucket, rows }: StateRows) -> Result<(), Error> {
        if bucket != self.bucket {
            self.cut().await?;
            self.bucket = bucket;
        }
        for row in rows {
            self.row(&row).await?;
        }
        Ok(())
    }

    async fn row(&mut self, row: &StateRow) -> Result<(), Error> {
        let before = self.content.len();
        if before == 0 {
            self.first_revision = if self.bucket == KEYS { main_revision(&row.key) } else { 0 };
        }
        row.encode_length_delimited(&mut self.content).expect("a Vec grows as needed");
        let row_bytes = self.content.len() - before;
        self.bytes += row_bytes as u64;
        if chunking::ends(self.content.len(), &row.key, row_bytes) { self.cut().await } else { Ok(()) }
    }

    /// Finishes the current part and starts its upload.
    async fn cut(&mut self) -> Result<(), Error> {
        if self.content.is_empty() {
            return Ok(());
        }
        while self.uploads.len() >= UPLOADS_MAX {
            self.settle().await?;
        }
        let content = std::mem::take(&mut self.content);
        let (index, bytes) = (self.parts.len(), content.len() as u64);
        let (bucket, first_revision) = (self.bucket.clone(), self.first_revision);
        self.parts.push(Part { bucket, id: String::new(), bytes, first_revision, stored_bytes: None });
        self.uploads.spawn(upload(self.archive.clone(), self.existing.clone(), index, content));
        Ok(())
    }

    /// Waits until one part is uploaded.
    async fn settle(&mut self) -> Result<(), Error> {
        let Some(done) = self.uploads.join_next().await else { return Ok(()) };
        let Upload { index, id, stored_bytes, is_written } = done??;
        if is_written {
            self.parts_written += 1;
            self.bytes_written += stored_bytes;
        }
        self.parts[index].id = id;
        self.parts[index].stored_bytes = Some(stored_bytes);
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), Error> {
        self.cut().await?;
        while !self.uploads.is_empty() {
            self.settle().await?;
        }
        Ok(())
    }
}

async fn upload(archive: Archive, existing: Arc<Existing>, index: usize, content: Vec<u8>) -> Result<Upload, Error> {
    let seal = archive.seal.clone();
    let (id, content) = tokio::task::spawn_blocking(move || (seal.part_id(&content), content)).await?;
    let path = Archive::part_path(&id);
    if let Some(found) = existing.stored.whole.get(&id) {
        if existing.trusted.contains(&id) || archive.is_readable(&path).await? {
            return Ok(Upload { index, id, stored_bytes: found.bytes, is_written: false });
        }
        archive.destination.report(&format!("The stored part {id} is corrupt or unreadable, so it is written again"));
    }
    let (seal, at) = (archive.seal.clone(), archive.path(&path));
    let object = tokio::task::spawn_blocking(move || seal.close(&at, &content)).await??;
    let stored_bytes = object.len() as u64;
    archive.destination.put(&archive.path(&path), object).await?;
    if existing.stored.corrupt_parts.contains(&id) {
        // This also repairs older backups that use this part.
        archive.destination.delete(&archive.path(&format!("damaged/{id}"))).await?;
    }
    Ok(Upload { index, id, stored_bytes, is_written: true })
}
