//! Derives the steps that bring a standby to the state of a snapshot of its source.
//!
//! Only the snapshot's versions above the standby's revision are written. A key whose version here is missing from the snapshot was
//! overwritten or deleted in the compacted history, so it is deleted in the first of these revisions. The compaction at the end hides that
//! revision.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::{KeyVersion, Seeded, StagedStep};
use quorate_api::mvccpb::KeyValue;

use super::{Batcher, Phase, StandbyStep, Step};
use crate::apply::read_row_key;
use crate::backend::{Family, View};
use crate::mvcc::{self, KeyRow};

/// Why a snapshot cannot seed a standby.
#[derive(Debug, thiserror::Error)]
pub enum SeedError {
    #[error("the source's snapshot has a malformed row in the bucket key")]
    Row,
    #[error("the source's snapshot is older than the standby's state; retrying")]
    OldSnapshot,
    #[error(transparent)]
    Standby(#[from] mvcc::Error),
}

/// Whether the snapshot must come from a member that has applied the source's last compaction. An interrupted seeding has left gaps where
/// its snapshot was compacted. A lagging member's snapshot may predate that compaction, and the standby would then serve the gaps.
pub fn needs_linearizable_snapshot(phase: Phase, revision: i64) -> bool {
    phase == Phase::Seeding && revision > 1
}

/// The step that repeats the source's compaction at `compacted`, unless that is done or the revision was not replicated yet.
pub fn compaction_step(local: mvcc::State, compacted: i64) -> Option<Step> {
    (local.compact_revision + 1..=local.revision).contains(&compacted).then_some(Step::Compact(compacted))
}

/// Wraps the steps of a seeding, so that the standby stores all of them before it changes its data.
pub struct Stager(StagedStep);

impl Stager {
    /// `after` is the standby's revision. `id` must differ from that of an earlier seeding whose steps may still arrive.
    pub fn new(after: i64, id: u64) -> Stager {
        Stager(StagedStep { seed: id, after, ..Default::default() })
    }

    /// Records that the seed may not descend from the standby's data.
    pub fn set_unproven(&mut self, unproven: bool) {
        self.0.unproven = unproven;
    }

    pub fn wrap(&mut self, step: Step) -> Step {
        let last = matches!(step, Step::Seeded(_));
        let staged =
            StagedStep { step: StandbyStep { term: 0, kind: Some(step) }.encode_to_vec().into(), last, ..self.0 };
        self.0.number += 1;
        Step::Stage(staged)
    }
}

/// Consumes the rows of a snapshot's bucket `key` in order, and passes the resulting steps to `emit`.
pub struct Seeder<'v, F> {
    view: &'v dyn View,
    emit: F,
    batcher: Batcher,
    /// The revision of `view`.
    after: i64,
    /// `None` once the keys that did not survive are deleted.
    survivors: Option<Survivors>,
    seeded: Seeded,
}

/// The snapshot's versions up to the revision after the standby's.
#[derive(Default)]
struct Survivors {
    /// The positions up to the standby's revision, ascending.
    versions: Vec<(i64, u32)>,
    /// The keys that the next revision changes.
    changed: BTreeSet<Bytes>,
    next_sub: u32,
}

impl<'v, E: From<SeedError>, F: FnMut(Step) -> Result<(), E>> Seeder<'v, F> {
    /// `view` is the standby's state, and `batcher` starts at its revision. The snapshot is compacted at `compact_revision`.
    pub fn new(view: &'v dyn View, batcher: Batcher, compact_revision: i64, emit: F) -> Self {
        let seeded = Seeded { revision: compact_revision.max(1), compact_revision, ..Default::default() };
        Seeder { view, emit, after: batcher.revision(), batcher, survivors: Some(Survivors::default()), seeded }
    }

    /// # Errors
    /// The row is malformed, the standby's rows are unreadable, or `emit` fails.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), E> {
        let (at, deleted) = read_row_key(key).ok_or(SeedError::Row)?;
        let sub = u32::try_from(at.sub).map_err(|_| SeedError::Row)?;
        self.seeded.revision = self.seeded.revision.max(at.main);
        // `etcdutl snapshot restore --bump-revision` leaves a row without a key.
        if value.is_empty() {
            self.seeded.unverifiable = true;
            return Ok(());
        }
        if at.main > self.after + 1 {
            self.delete_others()?;
        }
        if at.main <= self.after {
            self.survivors.iter_mut().for_each(|survivors| survivors.versions.push((at.main, sub)));
            return Ok(());
        }
        if let Some(survivors) = &mut self.survivors {
            survivors.changed.insert(KeyValue::decode(value).map_err(|_| SeedError::Row)?.key);
            survivors.next_sub = sub + 1;
        }
        self.write(KeyVersion { revision: at.main, sub, deleted, kv: Bytes::copy_from_slice(value) })
    }

    /// Emits the remaining versions, and the step that ends the seeding.
    ///
    /// # Errors
    /// The snapshot is older than the standby, the standby's rows are unreadable, or `emit` fails.
    pub fn finish(mut self) -> Result<(), E> {
        if self.seeded.revision < self.after {
            return Err(SeedError::OldSnapshot.into());
        }
        if self.seeded.revision > self.after {
            self.delete_others()?;
        }
        if let Some(chunk) = self.batcher.finish() {
            (self.emit)(Step::Replay(chunk))?;
        }
        (self.emit)(Step::Seeded(Seeded { after: self.batcher.revision(), ..self.seeded }))
    }

    fn write(&mut self, version: KeyVersion) -> Result<(), E> {
        self.batcher.push(version).map_or(Ok(()), |chunk| (self.emit)(Step::Replay(chunk)))
    }

    /// Deletes the standby's keys whose versions have not survived, in the revision after its own.
    fn delete_others(&mut self) -> Result<(), E> {
        let Some(Survivors { versions, changed, mut next_sub }) = self.survivors.take() else { return Ok(()) };
        let unreadable = |error| SeedError::Standby(mvcc::Error::Backend(error));
        let mut keys = self.view.cursor(Family::Keys, &[0], None).map_err(unreadable)?;
        while let Some(row) = keys.next().map_err(unreadable)? {
            let modified = KeyRow::decode(row.key, row.value).map_err(SeedError::Standby)?.modified;
            let survives =
                u32::try_from(modified.sub).is_ok_and(|sub| versions.binary_search(&(modified.main, sub)).is_ok());
            if !survives && !changed.contains(row.key) {
                let kv = KeyValue { key: Bytes::copy_from_slice(row.key), ..Default::default() }.encode_to_vec().into();
                self.write(KeyVersion { revision: self.after + 1, sub: next_sub, deleted: true, kv })?;
                next_sub += 1;
            }
        }
        Ok(())
    }
}
