//! Rewinds a backup, or replays segments on it, up to a target.
//!
//! A restore needs leases and users before keys, so segments are read twice. [`Replay::resolve`] verifies them and finds the target, before
//! anything is written; [`Replay::blocks`] sends the keys.

use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use quorate_api::admin::change::Kind;
use quorate_api::admin::state_block::Content as Block;
use quorate_api::admin::{
    Change, ChangeRecord, Position, StateBegin, StateBlock, StateCheck, StateEnd, StateRow, StateRows,
};
use quorate_api::changes::BUCKET;

use super::plan::{self, Plan, Request, Stored, describe, is_beyond};
use super::segment::{self, Content, Entry, SegmentName, chain};
use super::timeline::{Anchor, Mark, TimelineId};
use crate::log::{KEYS, SmallBuckets};
use crate::restore_plan::End;
use crate::state::{self, READS_MAX, block};
use crate::{Archive, Error, Manifest, Target, destination};

/// Reads the entries after a position. If a segment is unusable, it tries the others that cover the same positions.
struct Walk {
    archive: Archive,
    timeline: TimelineId,
    reached: Mark,
    /// No segment is read once this sequence number is reached.
    until: u64,
    segments: Vec<SegmentName>,
    unusable: Vec<SegmentName>,
    reads: Option<BoxStream<'static, (SegmentName, Result<Content, Error>)>>,
    faults: Vec<String>,
}

impl Walk {
    fn new(archive: &Archive, segments: &[SegmentName], from: Position, until: u64) -> Walk {
        let (timeline, reached, segments) = (TimelineId(from.timeline), from.into(), segments.to_vec());
        Walk {
            archive: archive.clone(),
            timeline,
            reached,
            until,
            segments,
            unusable: Vec::new(),
            reads: None,
            faults: Vec::new(),
        }
    }

    /// The entries of the next segment; `None` if there is none that continues. Each attempt rules out one segment.
    async fn next(&mut self) -> Result<Option<(SegmentName, Vec<Entry>)>, Error> {
        loop {
            let reads = self.reads.get_or_insert_with(|| {
                self.segments.retain(|name| name.after < self.until && !self.unusable.contains(name));
                let archive = self.archive.clone();
                let reads = stream::iter(chain(&self.segments, self.reached.sequence)).map(move |name| {
                    let archive = archive.clone();
                    async move { (name, Content::read(&archive, &name).await) }
                });
                reads.buffered(READS_MAX).boxed()
            });
            let next = if self.reached.sequence < self.until { reads.next().await } else { None };
            let Some((name, content)) = next else { return Ok(None) };
            match content.map(|content| content.entries_after(self.reached)) {
                Ok(Some(entries)) => {
                    self.reached = name.last;
                    return Ok(Some((name, entries)));
                }
                Ok(None) => self.faults.push(format!("{} belongs to a fork of this timeline", name.path())),
                // It may have been merged since it was listed.
                Err(Error::Place(destination::Error::Missing { .. })) => {
                    let listed = segment::list(&self.archive, self.timeline, self.reached.sequence).await?;
                    self.segments = listed.into_iter().map(|listed| listed.name).collect();
                }
                Err(error) if error.is_corruption() => {
                    self.archive.mark_corrupt(&name.marker()).await;
                    self.faults.push(error.to_string());
                }
                Err(error) => return Err(error),
            }
            self.unusable.push(name);
            self.reads = None;
        }
    }
}

/// A backup with the changes that lead from it to a target.
pub struct Replay {
    archive: Archive,
    pub manifest: Manifest,
    anchor: Anchor,
    segments: Vec<SegmentName>,
    /// The last entry that is restored completely.
    pub position: Position,
    /// The restored revision. It is above that of `position` if the target is in the middle of an entry.
    pub revision: i64,
    /// The entry that contains `revision`: `position`, or the next one.
    pub last_entry: Position,
    /// `position`, with the changes that are restored of the next entry.
    partial: Position,
    small: SmallBuckets,
    meta: Vec<StateRow>,
    compaction: Option<i64>,
    /// Why the replay ended before it had found its target; empty if it did not.
    pub faults: Vec<String>,
}

impl Replay {
    /// Finds the state at the target.
    ///
    /// # Errors
    /// A request to the destination failed; or required objects are missing or corrupt, and the request does not allow
    /// an incomplete restore.
    pub async fn resolve(archive: &Archive, plan: Plan<'_>, request: &Request) -> Result<Replay, Error> {
        let mut replay = Replay::of_backup(archive, plan).await?;
        let (target, stored) = (&request.target, plan.stored);
        if is_beyond(replay.position.into(), target) {
            replay.rewind(target).await?;
        } else if !matches!(target, Target::Name(_)) {
            let beyond =
                stored.segments.iter().filter(|name| is_beyond(name.last, target)).map(|name| name.last.sequence);
            let until = beyond.min().unwrap_or(stored.tip.sequence);
            let faults = replay.advance(plan, target, until).await?;
            let exact = Request { allow_incomplete: false, ..request.clone() };
            if let Some(faults) = faults.filter(|_| !stored.ends_at(replay.position.into(), &exact)) {
                replay.note_gap(faults, stored);
                if !stored.ends_at(replay.position.into(), request) {
                    return Err(
                        plan::Error::Incomplete { target: describe(target), reason: replay.faults.join("; ") }.into()
                    );
                }
            }
        }
        Ok(replay)
    }

    /// Replays the log after a backup for a verification: up to the next good backup, or to the tip.
    ///
    /// # Errors
    /// A request to the destination failed, or the backup itself is corrupt.
    pub async fn whole_log(archive: &Archive, plan: Plan<'_>) -> Result<Replay, Error> {
        let mut replay = Replay::of_backup(archive, plan).await?;
        // No replay reads the change records, but a rewind needs them.
        for part in replay.manifest.parts.iter().filter(|part| part.bucket == BUCKET) {
            archive.part(&part.id).await?;
        }
        let Plan { stored, base } = plan;
        let later =
            stored.bases.iter().filter(|other| !other.is_corrupt).map(|other| Mark::from(other.anchor.position));
        let next = later.filter(|mark| mark.sequence > base.anchor.position.sequence).min();
        let goal = next.unwrap_or(stored.tip);
        let faults = replay.advance(plan, &Target::Newest, goal.sequence).await?.unwrap_or_default();
        let reached = replay.position.sequence;
        // Before a later backup, `follow` may simply not have run.
        let after_gap =
            stored.segments.iter().filter(|name| name.last.sequence > reached && name.after < goal.sequence);
        let is_lost = next.is_none() || after_gap.min_by_key(|name| name.after).is_some_and(|name| !name.is_first);
        if (reached < goal.sequence && (is_lost || !faults.is_empty())) || (next.is_none() && !stored.is_tip_certain())
        {
            replay.note_gap(faults, stored);
        }
        Ok(replay)
    }

    /// The backup alone, with no changes replayed or rewound.
    ///
    /// # Errors
    /// The same as for `whole_log`.
    pub async fn of_backup(archive: &Archive, Plan { stored, base }: Plan<'_>) -> Result<Replay, Error> {
        let manifest = archive.manifest(&base.name).await?;
        // A backup of the same second and revision may have replaced the listed one.
        let anchor = manifest.anchor.filter(|anchor| anchor.position == base.anchor.position);
        let anchor = anchor.ok_or_else(|| Error::Replaced { name: base.name.clone() })?;
        let (small, meta) = state::small_buckets(archive, &manifest).await?;
        let (archive, segments, position) = (archive.clone(), stored.segments.clone(), anchor.position);
        let (revision, partial, compaction, faults) = (position.revision, position, None, Vec::new());
        Ok(Replay {
            archive,
            manifest,
            anchor,
            segments,
            position,
            last_entry: position,
            revision,
            partial,
            small,
            meta,
            compaction,
            faults,
        })
    }

    /// Whether the restored state is the backup's own.
    pub fn is_backup_alone(&self) -> bool {
        self.partial == self.anchor.position
    }

    fn note_gap(&mut self, faults: Vec<String>, stored: &Stored) {
        self.faults = faults;
        self.faults.push(stored.loss_after(self.position.into()));
    }

    /// Applies entries up to the target. Returns `None` if it has seen the change after the target, and otherwise the
    /// faults that it found.
    async fn advance(&mut self, plan: Plan<'_>, target: &Target, until: u64) -> Result<Option<Vec<String>>, Error> {
        let mut walk = Walk::new(&self.archive, &self.segments, self.position, until);
        while let Some((name, entries)) = walk.next().await? {
            if plan.stored.corrupt.contains(&name) {
                self.archive.unmark(&format!("damaged/{}", name.marker())).await;
            }
            for Entry { changes, position } in entries {
                if is_beyond(position.into(), target) {
                    self.apply_partially(&changes, position, target);
                    return Ok(None);
                }
                changes.iter().for_each(|change| self.apply(change));
                self.move_to(position);
            }
        }
        Ok(Some(walk.faults))
    }

    /// Undoes the records in the backup, the newest first, until one is not beyond the target.
    async fn rewind(&mut self, target: &Target) -> Result<(), Error> {
        let parts: Vec<String> =
            self.manifest.parts.iter().filter(|part| part.bucket == BUCKET).map(|part| part.id.clone()).collect();
        let (mut undone, mut next) = (Vec::new(), self.position);
        for id in parts.iter().rev() {
            for row in state::rows(id, self.archive.part(id).await?)?.into_iter().rev() {
                let record = ChangeRecord::decode(row.value).map_err(|_| Error::Content { id: id.clone() })?;
                let position = record.position.ok_or_else(|| Error::Content { id: id.clone() })?;
                if !is_beyond(position.into(), target) {
                    self.move_to(position);
                    self.apply_partially(&undone, next, target);
                    return Ok(());
                }
                for change in record.changes.iter().rev() {
                    if let Some(Kind::Row(row)) = &change.kind {
                        self.small.set(&row.bucket, &row.key, &row.previous);
                    }
                }
                (undone, next) = (record.changes, position);
            }
        }
        Err(Error::Content { id: parts.first().cloned().unwrap_or_default() })
    }

    fn move_to(&mut self, position: Position) {
        (self.position, self.partial, self.revision) = (position, position, position.revision);
        self.last_entry = position;
    }

    /// A revision is the state just before the next revision, which may be in the middle of an entry.
    fn apply_partially(&mut self, changes: &[Change], entry: Position, target: &Target) {
        let Target::Revision(revision) = *target else { return };
        if revision > self.position.revision {
            self.last_entry = entry;
        }
        for change in changes.iter().filter(|change| change.revision <= revision) {
            self.apply(change);
            self.partial.add(change);
        }
        (self.revision, self.partial.revision) = (revision, revision);
    }

    fn apply(&mut self, change: &Change) {
        match &change.kind {
            Some(Kind::Row(row)) => self.small.set(&row.bucket, &row.key, &row.value),
            Some(Kind::Compaction(revision)) => self.compaction = Some(*revision),
            Some(Kind::Key(_) | Kind::Commit(_)) | None => {}
        }
    }

    /// The state, in the order that `quorate snapshot restore -` expects. It ends with the hashes that the cluster has reported.
    pub fn blocks(&self) -> BoxStream<'static, Result<StateBlock, Error>> {
        let (manifest, revision) = (&self.manifest, self.revision);
        let begin = StateBegin { position: Some(Position { revision, ..self.position }), ..state::begin(manifest) };
        let mut meta = self.meta.clone();
        if let Some(compaction) = self.compaction {
            let key = bytes::Bytes::from_static(b"scheduledCompactRev");
            meta.retain(|row| row.key != key);
            meta.push(StateRow { key, value: [&compaction.to_be_bytes()[..], b"_", &[0; 8]].concat().into() });
        }
        let is_rewound = self.position.sequence < self.anchor.position.sequence;
        let keys_after = if is_rewound { self.anchor.oldest } else { self.anchor.position };
        let keys_after = Some(keys_after).filter(|after| after.sequence <= self.position.sequence);
        let check =
            StateCheck { revision, rows_hash: self.partial.rows_hash, keys_after, keys_until: Some(self.position) };
        let end = StateEnd { check: Some(check), ..state::end(manifest, revision >= manifest.revision) };
        let first = stream::iter(state::first_blocks(begin, meta, &self.small)).map(Ok);
        let keys = state::keys(self.archive.clone(), manifest, End::Revision(revision));
        first.chain(keys).chain(self.replayed_keys()).chain(stream::iter([Ok(block(Block::End(end)))])).boxed()
    }

    /// The key changes between the backup and the restored revision.
    fn replayed_keys(&self) -> BoxStream<'static, Result<StateBlock, Error>> {
        let (revision, until) =
            (self.revision, self.position.sequence + u64::from(self.revision > self.position.revision));
        let walk = Walk::new(&self.archive, &self.segments, self.anchor.position, until);
        let keys = stream::try_unfold(walk, move |mut walk| async move {
            if walk.reached.revision >= revision {
                return Ok(None);
            }
            let Some((_, entries)) = walk.next().await? else {
                let reason =
                    format!("the changes after revision {} were deleted during the restore", walk.reached.revision);
                return Err(plan::Error::Incomplete { target: describe(&Target::Revision(revision)), reason }.into());
            };
            let changes =
                entries.into_iter().flat_map(|entry| entry.changes).filter(|change| change.revision <= revision);
            let rows =
                changes.filter_map(|change| if let Some(Kind::Key(row)) = change.kind { Some(row) } else { None });
            Ok(Some((block(Block::Rows(StateRows { bucket: KEYS.to_owned(), rows: rows.collect() })), walk)))
        });
        keys.boxed()
    }
}
