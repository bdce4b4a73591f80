//! The leader's side of a promotion: it checks the preconditions, fences the source, drains it, and takes over.
//!
//! Invariant: the fence is raised only after the phase `Fencing` is committed, and disarmed only after the attempt's abort is committed.
//! An attempt is either promoted or aborted, so the two clusters never accept writes at the same time.

use std::time::{Duration, Instant};

use quorate_api::admin::{Attempt, PromoteRequest, Promotion};
use quorate_api::etcdserverpb::{self as pb, AlarmType};
use quorate_core::integrity::corrupt;
use quorate_core::standby::{self, Phase, Step};

use super::clients;
use super::error::Error;
use super::leader::Leader;
use super::requests::{check_writable, is_source_alive};
use crate::sys::clock::millis;

/// How long the standby may take to catch up before writes are paused.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// The attempt is aborted after this pause, before clients with etcdctl's timeout of 5 s give up.
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// If a comparison of the hashes took longer, the last one follows the promotion instead of prolonging the pause.
const HASH_IN_PAUSE_MAX: Duration = Duration::from_millis(500);
/// If there are more leases, only the TTLs of new ones are read during the pause.
const LEASES_IN_PAUSE_MAX: usize = 512;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How often the source is checked for the fence of an aborted attempt, which a delayed request may have raised.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

impl Leader<'_> {
    /// Performs the requested promotions. Never returns.
    pub(super) async fn promote_when_requested(&self) {
        loop {
            let role =
                self.store.standby().until(|role| matches!(role.phase(), Phase::Checking | Phase::Fencing)).await;
            let number = role.state.attempt;
            let result = match role.phase() {
                Phase::Checking => self.attempt(number, role.state.request.unwrap_or_default()).await,
                // Clients have already waited for an election.
                _ => Err(Error::LeaderChanged),
            };
            let Err(error) = result else { continue };
            tracing::warn!(attempt = number, %error, "aborting the promotion");
            let abort = Attempt { number, failure: error.to_string(), ..Default::default() };
            while self.step(Step::Abort(abort.clone())).await.is_err()
                && !standby::is_aborted(&self.role().state, number)
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn attempt(&self, number: u32, request: PromoteRequest) -> Result<(), Error> {
        if request.force {
            return match is_source_alive(self.store).await {
                true => Err(Error::SourceAlive),
                false => self.step(Step::Promote(Promotion { forced: true, ..Default::default() })).await,
            };
        }
        check_writable(self.store)?;
        self.check_source_is_primary().await?;
        self.disarm_aborted().await?;
        self.check_alarms(None).await?;
        let warnings = if request.allow_clients { Vec::new() } else { clients::reject(self.source).await? };
        self.copy_users(true).await?;
        self.catch_up().await?;
        let began = Instant::now();
        let verified_revision = if request.skip_hash_check { 0 } else { self.verify().await? };
        let hashes_again = !request.skip_hash_check && began.elapsed() <= HASH_IN_PAUSE_MAX;
        // Little must remain for the pause.
        self.forget_ttls(usize::MAX).await;
        self.copy_leases().await?;
        self.catch_up().await?;
        tracing::info!(attempt = number, "fencing the source");
        let paused = Instant::now();
        let drained = tokio::time::timeout(PAUSE_MAX, self.fence_and_drain(number, hashes_again)).await;
        let revision = drained.unwrap_or(Err(Error::Slow(PAUSE_MAX.as_secs())))?;
        let verified_revision = if hashes_again { revision } else { verified_revision };
        let pause_ms = millis(paused.elapsed());
        fail::fail_point!("standby::before_promotion");
        self.step(Step::Promote(Promotion {
            attempt: number,
            revision,
            forced: false,
            verified_revision,
            pause_ms,
            warnings,
        }))
        .await
    }

    /// Returns the source's last revision, once the standby has everything.
    async fn fence_and_drain(&self, number: u32, hashes: bool) -> Result<i64, Error> {
        self.step(Step::Fence(Attempt { number, fence_owner: rand::random_range(1..=u32::MAX), ..Default::default() }))
            .await?;
        fail::fail_point!("standby::before_fence");
        let fence = standby::fence_id(
            self.store.standby().until(|role| role.phase() == Phase::Fencing).await.state.fence_owner,
            number,
        );
        let (_, revision) = self.source.alarm(corrupt(fence, true)).await?;
        fail::fail_point!("standby::after_fence");
        self.store.standby().until(|role| role.revision >= revision).await;
        self.forget_ttls(LEASES_IN_PAUSE_MAX).await;
        self.copy_leases().await?;
        if hashes {
            self.verify().await?;
        }
        self.check_source_is_primary().await?;
        // Both clusters see the other's fence if two standbys are promoted concurrently, so at most one continues.
        let is_unchanged =
            self.has_current_users().await? != Some(false) && self.check_alarms(Some(fence)).await? == revision;
        if is_unchanged { Ok(revision) } else { Err(Error::Changed) }
    }

    /// Fencing another standby would not stop the primary behind it.
    async fn check_source_is_primary(&self) -> Result<(), Error> {
        if standby::is_standby(&self.source.standby_state().await?) { Err(Error::SourceIsStandby) } else { Ok(()) }
    }

    async fn catch_up(&self) -> Result<(), Error> {
        let revision = self.check_source_is_ahead().await?;
        let caught_up =
            tokio::time::timeout(CATCH_UP_TIMEOUT, self.store.standby().until(|role| role.revision >= revision));
        caught_up.await.map(drop).map_err(|_| Error::Behind(revision - self.role().revision))
    }

    /// The member ids of the source's CORRUPT alarms, and its revision.
    async fn corrupt_alarms(&self) -> Result<(Vec<u64>, i64), Error> {
        let (alarms, revision) =
            self.source.alarm(pb::AlarmRequest { alarm: AlarmType::Corrupt.into(), ..Default::default() }).await?;
        Ok((alarms.into_iter().map(|alarm| alarm.member_id).collect(), revision))
    }

    /// Checks that the source has exactly this CORRUPT alarm, or none. Returns the source's revision.
    async fn check_alarms(&self, fence: Option<u64>) -> Result<i64, Error> {
        let (ids, revision) = self.corrupt_alarms().await?;
        match ids.iter().find(|id| Some(**id) != fence) {
            Some(other) => Err(Error::OtherAlarm(*other)),
            None if ids.is_empty() && fence.is_some() => Err(Error::Changed),
            None => Ok(revision),
        }
    }

    /// Disarms the fences of aborted attempts.
    async fn disarm_aborted(&self) -> Result<(), Error> {
        let state = self.role().state;
        for id in self.corrupt_alarms().await?.0 {
            if standby::attempt_of(state.fence_owner, id).is_some_and(|attempt| standby::is_aborted(&state, attempt)) {
                fail::fail_point!("standby::before_disarm");
                self.source.alarm(corrupt(id, false)).await?;
                tracing::info!("disarmed the fence of an aborted promotion; the source accepts writes again");
            }
        }
        Ok(())
    }

    /// Disarms fences as soon as their attempts are aborted. Never returns.
    pub(super) async fn sweep_fences(&self) {
        let standby = self.store.standby();
        loop {
            let attempt = standby
                .until(|role| role.state.attempt > 0 && standby::is_aborted(&role.state, role.state.attempt))
                .await;
            let pause = if self.disarm_aborted().await.is_ok() { SWEEP_INTERVAL } else { RETRY_INTERVAL };
            let _ = tokio::time::timeout(pause, standby.until(|role| role.state.attempt > attempt.state.attempt)).await;
        }
    }
}
