//! Brings a standby to the state of a snapshot of its source: at first, after an interrupted seeding, or after the source has compacted
//! revisions that the standby lacks.

use quorate_api::admin::SourceLeases;
use quorate_core::standby::replication::LEASES_PER_STEP;
use quorate_core::standby::{Batcher, Phase, Seeder, Step};
use tokio::sync::mpsc;

use super::continuity;
use super::error::Error;
use super::leader::{Leader, blocking};
use super::snapshot::Snapshot;
use crate::state::call::Call;
use crate::state::store::ReadView;

/// Steps that are read ahead of the one that is being replicated.
const READ_AHEAD: usize = 2;

impl Leader<'_> {
    pub(super) async fn seed_from_snapshot(&self) -> Result<(), Error> {
        let cluster_id = self.source.session().await?.cluster_id;
        tracing::info!(source_cluster_id = format!("{cluster_id:x}"), "downloading a snapshot of the source");
        // The standby stays promotable until the download is complete.
        let snapshot = Snapshot::download(self).await?;
        let before =
            (self.role().phase() != Phase::Seeding).then(|| self.store.reader(Call::internal()).view()).transpose()?;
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
        let view = self.store.reader(Call::internal()).view()?.past_the_cache();
        tracing::info!(
            bytes = snapshot.bytes(),
            after_revision = view.state.revision,
            "seeding the standby from the snapshot"
        );
        let (steps, mut received) = mpsc::channel(READ_AHEAD);
        let read = blocking(move || {
            read(&snapshot, &view, compacted, &mut |step| {
                steps.blocking_send(step).map_err(|_| quorate_api::Error::Stopped.into())
            })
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
    let mut seeder = Seeder::new(view, Batcher::new(view.state.revision, rand::random()), compacted, emit);
    let mut rows = snapshot.buckets()?.rows("key")?;
    while let Some((key, value)) = rows.next()? {
        seeder.push(key, value)?;
    }
    seeder.finish()
}
