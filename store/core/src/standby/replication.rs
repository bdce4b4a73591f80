//! Replication, as the standby's leader runs it: seed, follow the source with a watch of all keys, and copy its leases. The server and the
//! simulator supply the I/O through [`Replicator`].

use std::collections::BTreeSet;
use std::ops::DerefMut;
use std::time::Duration;

use quorate_api::admin::{SourceLease, SourceLeases};
use quorate_api::etcdserverpb as pb;

use super::forwarded::update_leases;
use super::promotion::Leader;
use super::{Batcher, Gap, Phase, Step, group, is_unstaging};

/// Bounds of the exponential backoff after a failure.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The upper bound after a failed seeding, because every try downloads a snapshot.
const SEED_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// About 200 kB.
pub const LEASES_PER_STEP: usize = 10_000;
/// Concurrent TimeToLive calls, below etcd's default limit of streams in older versions.
const TTL_CALLS_MAX: usize = 128;
/// All TTLs are read while writes are paused if there are at most this many leases, or if reading them took at most this long.
const LEASES_IN_PAUSE_MAX: usize = 512;
const TTLS_IN_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The errors that replication distinguishes.
pub trait ReplicationError: From<Gap> {
    /// The source has compacted revisions that the standby lacks. True for a [`Gap`].
    fn is_compacted(&self) -> bool;
    /// No request has reached the source, so a retry is cheap.
    fn is_unreachable(&self) -> bool;
}

/// What replication needs from the leader of one term.
pub trait Replicator: Leader<Error: ReplicationError> {
    /// A watch on one member of the source.
    type Watch;

    /// The revision that this member has applied.
    fn revision(&self) -> i64;
    /// The ids of the leases that this member has applied.
    fn leases(&self) -> Vec<i64>;
    /// The leases that the source has attached keys to since the last copy. The guard is never held across an await.
    fn used_leases(&self) -> impl DerefMut<Target = BTreeSet<i64>>;
    /// Waits until this member has applied every committed step.
    fn linearizable(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// Records why the source is not followed, so that every member can report it. An empty text clears the problem.
    fn report(&self, problem: String) -> impl Future<Output = ()>;
    /// A batcher with a random id.
    fn batcher(&self, after: i64) -> Batcher;
    /// Brings the standby to the state of a snapshot of the source.
    fn seed(&self) -> impl Future<Output = Result<(), Self::Error>>;
    /// Checks that the source's history continues the standby's, and watches all keys.
    fn watch(&self, start_revision: i64) -> impl Future<Output = Result<Self::Watch, Self::Error>>;
    /// A response that has already arrived. The end of the watch is an error, unless a compaction has caused it.
    fn try_receive(&self, watch: &mut Self::Watch) -> Result<Option<pb::WatchResponse>, Self::Error>;
    /// Like `try_receive`, but waits. Returns `None` if the watch should move to another member.
    fn receive(&self, watch: &mut Self::Watch) -> impl Future<Output = Result<Option<pb::WatchResponse>, Self::Error>>;
    /// The ids of the source's leases, read linearizably: a lease that is not listed is deleted from the standby.
    fn source_leases(&self) -> impl Future<Output = Result<Vec<i64>, Self::Error>>;
    /// The granted TTLs according to the source's leader, or 0 for a lease that does not exist.
    fn source_ttls(&self, ids: &[i64]) -> impl Future<Output = Result<Vec<SourceLease>, Self::Error>>;
}

/// Seeds and follows. Never returns.
pub async fn replicate(leader: &impl Replicator) {
    let mut backoff = BACKOFF_MIN;
    loop {
        let state = leader.until(|state, _| !state.diverged || is_unstaging(state)).await;
        if let Some(seed) = group(&state).seed.filter(|_| is_unstaging(&state)) {
            if leader.step(Step::Unstage(seed.applied)).await.is_err() {
                leader.sleep(BACKOFF_MIN).await;
            }
            continue;
        }
        let mut is_seeding = state.phase() == Phase::Seeding;
        let before = leader.revision();
        let mut result = if is_seeding { leader.seed().await } else { follow(leader).await };
        if result.as_ref().is_err_and(ReplicationError::is_compacted) {
            (is_seeding, result) = (true, leader.seed().await);
        }
        let Err(error) = result else { continue };
        // A single failure after progress is normal when a member of the source restarts.
        if leader.revision() > before && !is_seeding {
            backoff = BACKOFF_MIN;
        } else {
            let is_cheap = !is_seeding || error.is_unreachable();
            backoff = (backoff * 2).min(if is_cheap { BACKOFF_MAX } else { SEED_BACKOFF_MAX });
            if !leader.state().diverged {
                leader.report(error.to_string()).await;
            }
        }
        leader.sleep(backoff).await;
    }
}

/// Replicates the events of one watch as the standby's own revisions. Returns `Ok` if the watch should move to another member.
async fn follow<L: Replicator>(leader: &L) -> Result<(), L::Error> {
    // A step whose outcome was unknown may have been committed since.
    leader.linearizable().await?;
    let mut batcher = leader.batcher(leader.revision());
    let mut watch = leader.watch(batcher.revision() + 1).await?;
    let mut is_whole = true;
    loop {
        // Responses that have already arrived share one step.
        let mut response = leader.try_receive(&mut watch)?;
        if response.is_none() {
            if is_whole && let Some(chunk) = batcher.finish() {
                leader.step(Step::Replay(chunk)).await?;
            }
            response = leader.receive(&mut watch).await?;
        }
        let Some(response) = response else { return Ok(()) };
        if response.compact_revision > 0 {
            return Err(Gap.into());
        }
        if response.created {
            leader.report(String::new()).await;
        }
        is_whole = !response.fragment;
        leader.used_leases().extend(response.events.iter().filter_map(|event| event.kv.as_ref()).map(|kv| kv.lease));
        for event in response.events {
            if let Some(chunk) = batcher.push_event(event)? {
                leader.step(Step::Replay(chunk)).await?;
            }
        }
    }
}

/// Copies the source's leases during one term. Its leader keeps it behind a lock, so that an older list cannot replace a newer one.
#[derive(Debug, Default)]
pub struct LeaseCopier {
    /// The leases whose TTLs were copied.
    copied: BTreeSet<i64>,
}

impl LeaseCopier {
    /// Makes the set of leases equal to the source's, and copies the TTLs of new and recently used ones.
    ///
    /// # Errors
    /// A call to the source or a step failed.
    pub async fn copy_new<L: Replicator>(&mut self, leader: &L) -> Result<(), L::Error> {
        // No API reports that an id was revoked and granted again with another TTL. But the revocation deletes the lease's keys, so
        // every key that depends on the new TTL has an event.
        let used = std::mem::take(&mut *leader.used_leases());
        self.copied.retain(|id| !used.contains(id));
        let lease_changes = || leader.describe().has_epochs.then(|| group(&leader.state()).lease_changes);
        let (seen, local) = (lease_changes(), BTreeSet::from_iter(leader.leases()));
        let listed: BTreeSet<i64> = leader.source_leases().await?.into_iter().collect();
        self.copied.retain(|id| listed.contains(id) && local.contains(id));
        let revoked: Vec<i64> = local.into_iter().filter(|id| !listed.contains(id)).collect();
        for revoked in revoked.chunks(LEASES_PER_STEP) {
            leader
                .step(update_leases(SourceLeases { granted: Vec::new(), revoked: revoked.to_vec() }, seen, false))
                .await?;
        }
        let new: Vec<i64> = listed.difference(&self.copied).copied().collect();
        for ids in new.chunks(TTL_CALLS_MAX) {
            let seen = lease_changes();
            let mut granted = leader.source_ttls(ids).await?;
            granted.retain(|lease| lease.ttl > 0);
            leader
                .step(update_leases(SourceLeases { granted: granted.clone(), revoked: Vec::new() }, seen, false))
                .await?;
            self.copied.extend(granted.iter().map(|lease| lease.id));
        }
        Ok(())
    }

    /// Like `copy_new`, but reads all TTLs, which also corrects reused ids without keys.
    ///
    /// # Errors
    /// As for `copy_new`.
    pub async fn copy_all<L: Replicator>(&mut self, leader: &L) -> Result<(), L::Error> {
        self.copied.clear();
        self.copy_new(leader).await
    }

    /// Whether a `copy_all` that took this long can be repeated while writes are paused.
    pub fn fits_in_pause(&self, took: Duration) -> bool {
        self.copied.len() <= LEASES_IN_PAUSE_MAX || took <= TTLS_IN_PAUSE_MAX
    }

    /// The last copy before a promotion, from the fenced source.
    ///
    /// # Errors
    /// As for `copy_new`.
    pub async fn copy_fenced<L: Replicator>(&mut self, leader: &L, all_ttls: bool) -> Result<(), L::Error> {
        // A Quorate leader that is behind in applying entries renews leases until it applies the fence. It responds to a lease query only
        // after that, and a later leader applies the fence before its first renewal.
        leader.source_ttls(&[0]).await?;
        if all_ttls { self.copy_all(leader).await } else { self.copy_new(leader).await }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_skips_ttls_only_if_they_are_many_and_slow_to_read() {
        for (leases, took_ms, expected) in [(512, 3_000, true), (10_000, 500, true), (513, 501, false)] {
            let copier = LeaseCopier { copied: (1..=leases).collect() };
            assert_eq!(copier.fits_in_pause(Duration::from_millis(took_ms)), expected, "{leases} in {took_ms} ms");
        }
    }
}
