//! Brings a standby to the state of a snapshot of its source: at first, after an interrupted seeding, or after the source has compacted
//! revisions that the standby lacks.
//!
//! In each case only the snapshot's versions above the standby's revision are written. A key whose version here is missing from the
//! snapshot was overwritten or deleted in the compacted history, so it is deleted in the first of these revisions. The compaction at the
//! end hides that revision.

use std::collections::HashSet;

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::{KeyVersion, Seeded, SourceLeases};
use quorate_api::mvccpb::KeyValue;
use quorate_core::apply::read_row_key;
use quorate_core::backend::{Family, View};
use quorate_core::mvcc::{self, KeyRow};
use quorate_core::standby::{Batcher, Phase, Step};
use tokio::sync::mpsc;

use super::continuity;
use super::copy::LEASES_PER_STEP;
use super::error::Error;
use super::leader::{Leader, blocking};
use super::snapshot::Snapshot;
use crate::state::store::ReadView;

/// Steps that are read ahead of the one that is being replicated.
const READ_AHEAD: usize = 2;

impl Leader<'_> {
    pub(super) async fn seed(&self) -> Result<(), Error> {
        let cluster_id = self.source.session().await?.cluster_id;
        tracing::info!(source_cluster_id = format!("{cluster_id:x}"), "downloading a snapshot of the source");
        // The standby stays promotable until the download is complete.
        let snapshot = Snapshot::download(self).await?;
        let before = (self.role().phase() != Phase::Seeding).then(|| self.store.view()).transpose()?;
        let checked = blocking(move || {
            before.map_or(Ok(()), |view| continuity::check_snapshot(&snapshot, &view.past_the_cache()))?;
            Ok(snapshot)
        });
        let snapshot = match checked.await {
            Err(reason @ Error::OtherHistory(_)) => return Err(self.diverge(reason).await),
            checked => checked?,
        };
        let _users = self.copying_users.lock().await;
        let compacted =
            snapshot.number("meta", "scheduledCompactRev")?.max(snapshot.number("meta", "finishedCompactRev")?);
        self.step(Step::Seed(cluster_id)).await?;
        let view = self.store.view()?.past_the_cache();
        tracing::info!(
            bytes = snapshot.bytes(),
            after_revision = view.state.revision,
            "seeding the standby from the snapshot"
        );
        let (steps, mut received) = mpsc::channel(READ_AHEAD);
        let read = blocking(move || {
            read(&snapshot, &view, compacted, &mut |step| steps.blocking_send(step).map_err(|_| Error::LeaderChanged))
        });
        let replicate = async move {
            while let Some(step) = received.recv().await {
                self.step(step).await?;
            }
            Ok(())
        };
        futures::try_join!(replicate, read)?;
        tracing::info!(revision = self.role().revision, "the standby is seeded, and follows its source");
        Ok(())
    }
}

/// Produces the steps from the state of `view` to that of the snapshot, which is compacted at `compacted`.
fn read(
    snapshot: &Snapshot,
    view: &ReadView,
    compacted: i64,
    emit: &mut dyn FnMut(Step) -> Result<(), Error>,
) -> Result<(), Error> {
    emit(Step::Users(snapshot.users()?))?;
    for granted in snapshot.leases()?.chunks(LEASES_PER_STEP) {
        emit(Step::Leases(SourceLeases { granted: granted.to_vec(), revoked: Vec::new() }))?;
    }
    let after = view.state.revision;
    let mut batcher = Batcher::new(after, rand::random());
    let mut push = |version| batcher.push(version).map_or(Ok(()), |chunk| emit(Step::Replay(chunk)));
    let mut survivors = Some(Survivors::default());
    let (mut revision, mut unverifiable) = (compacted.max(1), false);
    let mut rows = snapshot.buckets()?.rows("key")?;
    while let Some((key, value)) = rows.next()? {
        let (at, deleted) = read_row_key(key).ok_or(Error::Row("key"))?;
        let sub = u32::try_from(at.sub).map_err(|_| Error::Row("key"))?;
        let version = KeyVersion { revision: at.main, sub, deleted, kv: Bytes::copy_from_slice(value) };
        revision = revision.max(at.main);
        // `etcdutl snapshot restore --bump-revision` leaves a row without a key.
        if value.is_empty() {
            unverifiable = true;
            continue;
        }
        if at.main > after + 1
            && let Some(survivors) = survivors.take()
        {
            survivors.delete_others(view, &mut push)?;
        }
        if let Some(survivors) = &mut survivors {
            survivors.add(&version, after)?;
        }
        if at.main > after {
            push(version)?;
        }
    }
    if revision < after {
        return Err(Error::OldSnapshot);
    }
    if let Some(survivors) = survivors.filter(|_| revision > after) {
        survivors.delete_others(view, &mut push)?;
    }
    if let Some(chunk) = batcher.finish() {
        emit(Step::Replay(chunk))?;
    }
    emit(Step::Seeded(Seeded { revision, compact_revision: compacted, unverifiable }))
}

/// The snapshot's versions up to the revision after the standby's.
#[derive(Default)]
struct Survivors {
    /// The positions up to the standby's revision, ascending.
    versions: Vec<(i64, u32)>,
    /// The keys that the next revision changes.
    changed: HashSet<Bytes>,
    next_sub: u32,
}

impl Survivors {
    fn add(&mut self, version: &KeyVersion, after: i64) -> Result<(), Error> {
        if version.revision <= after {
            self.versions.push((version.revision, version.sub));
        } else {
            self.changed.insert(KeyValue::decode(version.kv.clone()).map_err(|_| Error::Row("key"))?.key);
            self.next_sub = version.sub + 1;
        }
        Ok(())
    }

    /// Deletes the standby's keys whose versions have not survived, in the revision after its own.
    fn delete_others(
        mut self,
        view: &ReadView,
        push: &mut dyn FnMut(KeyVersion) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut keys = view.cursor(Family::Keys, &[0], None).map_err(mvcc::Error::from)?;
        while let Some(row) = keys.next().map_err(mvcc::Error::from)? {
            let modified = KeyRow::decode(row.key, row.value)?.modified;
            let survives =
                u32::try_from(modified.sub).is_ok_and(|sub| self.versions.binary_search(&(modified.main, sub)).is_ok());
            if !survives && !self.changed.contains(row.key) {
                let kv = KeyValue { key: Bytes::copy_from_slice(row.key), ..Default::default() }.encode_to_vec().into();
                push(KeyVersion { revision: view.state.revision + 1, sub: self.next_sub, deleted: true, kv })?;
                self.next_sub += 1;
            }
        }
        Ok(())
    }
}
