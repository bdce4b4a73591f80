//! The clock, the I/O and the checks that the promotion protocol (`quorate_core::standby::promotion`) needs from a standby's leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::{ClusterInfo, DescribeRequest, PromoteRequest, Promotion};
use quorate_api::etcdserverpb as pb;
use quorate_core::changes::{leases_hash, users_hash};
use quorate_core::log::MemberId;
use quorate_core::standby::promotion::{self, Stage};
use quorate_core::standby::{self, StandbyState, Step};

use super::error::Error;
use super::leader::{Leader, blocking};
use super::requests::{check_writable, is_source_alive};
use super::{SourceError, clients, own_info};
use crate::state::call::Call;
use crate::sys::clock::millis;

/// How long the standby may take to catch up before writes are paused.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// If a comparison of the hashes took longer, the last one follows the promotion instead of prolonging the pause.
const HASH_IN_PAUSE_MAX: Duration = Duration::from_millis(500);
/// A token that expires this often is shorter than the checks before a promotion.
const PREPARE_ATTEMPTS: usize = 3;
const TOKEN_EXPIRED: SourceError = SourceError::Denied(quorate_api::Error::InvalidAuthToken);
const ONLY_AN_ALARM: &str = "the source is below feature level 12, as during a downgrade, so only an alarm fences it, which `alarm disarm` lifts";

const TTLS_NOT_READ: &str = "there were too many leases to read all TTLs while writes were paused: if a client of the source reused a lease ID during the promotion, and attached no key, grant that lease again";

/// The result of the checks before the pause.
pub struct Prepared {
    warnings: Vec<String>,
    verified_revision: i64,
    hashes_again: bool,
    ttls_again: bool,
    paused: Instant,
}

impl promotion::Leader for Leader<'_> {
    type Error = Error;
    type Prepared = Prepared;

    fn state(&self) -> Arc<StandbyState> {
        self.role().state
    }

    async fn until(&self, wanted: impl Fn(&StandbyState, i64) -> bool) -> Arc<StandbyState> {
        self.store.standby().until(|role| wanted(&role.state, role.revision)).await.state
    }

    async fn step(&self, step: Step) -> Result<(), Error> {
        if let Step::Replay(chunk) = &step {
            Box::pin(self.await_users_at(chunk.versions.last().map_or(chunk.after, |last| last.revision))).await?;
        }
        Leader::step(self, step).await
    }

    async fn alarm(&self, request: pb::AlarmRequest) -> Result<(Vec<MemberId>, i64), Error> {
        let (alarms, revision) = self.source.alarm(request).await?;
        Ok((alarms.into_iter().map(|alarm| alarm.member_id).collect(), revision))
    }

    async fn change_fence(&self, change: FenceKind) -> Result<Option<i64>, Error> {
        Ok(self.source.with_session(|session| async move { session.change_fence(change).await }).await?)
    }

    fn describe(&self) -> ClusterInfo {
        own_info(self.store)
    }

    fn source_endpoints(&self) -> Vec<String> {
        self.source.endpoint_names()
    }

    async fn is_source_alive(&self) -> bool {
        let survey = self.source.survey().await;
        survey.rival.is_some() || is_source_alive(self.source, &survey.found).await
    }

    fn is_superseded(&self) -> bool {
        self.store.serving_state().is_superseded()
    }

    async fn prepare(&self, request: PromoteRequest) -> Result<Prepared, Error> {
        // A JWT can expire between two calls of one session. The next attempt logs in again.
        for _ in 1..PREPARE_ATTEMPTS {
            match Box::pin(self.prepare_once(request)).await {
                Err(Error::Source(error)) if error == TOKEN_EXPIRED => {}
                prepared => return prepared,
            }
        }
        Box::pin(self.prepare_once(request)).await
    }

    async fn reconcile(&self, prepared: &Prepared) -> Result<(), Error> {
        self.lease_copier.lock().await.copy_fenced(self, prepared.ttls_again).await?;
        if prepared.hashes_again {
            self.verify().await?;
        }
        self.check_source_is_primary().await?;
        self.verified_session().await?;
        if let Some(info) = self.source.describe(DescribeRequest { with_leases: true, ..Default::default() }).await? {
            let view = self.store.reader(Call::internal()).view()?;
            if blocking(move || Ok(leases_hash(&*view)?)).await? != info.leases_hash {
                return Err(Error::LeasesDiffer);
            }
        }
        let checked = self.state().request.and_then(|request| request.users_hash);
        if checked.is_some_and(|checked| checked != users_hash(&self.store.auth())) {
            return Err(Error::UsersChanged);
        }
        match self.has_current_users().await? {
            Some(false) => Err(promotion::Error::Changed.into()),
            Some(true) | None => Ok(()),
        }
    }

    fn record(&self, prepared: Prepared, revision: i64) -> Promotion {
        let Prepared { warnings, verified_revision, hashes_again, paused, .. } = prepared;
        let verified_revision = if hashes_again { revision } else { verified_revision };
        Promotion { verified_revision, pause_ms: millis(paused.elapsed()), warnings, ..Default::default() }
    }

    fn random(&self) -> u32 {
        rand::random_range(1..=u32::MAX)
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    async fn timeout<T>(&self, duration: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::time::timeout(duration, work).await.ok()
    }

    fn reached(&self, stage: Stage<'_>) {
        match stage {
            Stage::BeforeFence { attempt } => {
                tracing::info!(attempt, "fencing the source");
                fail::fail_point!("standby::before_fence");
            }
            Stage::AfterFence => {
                fail::fail_point!("standby::after_fence");
            }
            Stage::BeforePromotion => {
                fail::fail_point!("standby::before_promotion");
            }
            Stage::BeforeAbort { attempt, failure } => {
                tracing::warn!(attempt, error = failure, "aborting the promotion")
            }
            Stage::BeforeDisarm => {
                fail::fail_point!("standby::before_disarm");
            }
            Stage::AfterDisarm => {
                tracing::info!("disarmed the fence of an aborted promotion; the source accepts writes again");
            }
        }
    }
}

impl Leader<'_> {
    async fn prepare_once(&self, request: PromoteRequest) -> Result<Prepared, Error> {
        fail::fail_point!("standby::token_expires", |_| Err(Error::Source(TOKEN_EXPIRED)));
        check_writable(self.store)?;
        self.check_source_is_primary().await?;
        let (found, own) = (self.source.survey().await.found, own_info(self.store));
        if let Some(other) = found.iter().find(|peer| standby::peers::is_other_primary(&own, peer)) {
            return Err(Error::OtherPrimary(other.cluster_id));
        }
        self.check_source_is_one_cluster().await?;
        self.check_source_is_ahead().await?;
        self.adopt_epoch().await?;
        self.verified_session().await?;
        let mut warnings = if request.allow_clients { Vec::new() } else { clients::reject(self.source).await? };
        if self.source.describe(DescribeRequest::default()).await?.is_some_and(|source| !source.has_epochs) {
            warnings.push(ONLY_AN_ALARM.to_owned());
        }
        self.copy_users(true).await?;
        self.catch_up().await?;
        let began = Instant::now();
        let verified_revision = if request.skip_hash_check { 0 } else { self.verify().await? };
        // Up to version 3.5, a fenced etcd reports its hash but not its keys.
        let hashes_again =
            !request.skip_hash_check && !self.role().state.unverifiable && began.elapsed() <= HASH_IN_PAUSE_MAX;
        if !request.skip_hash_check {
            self.compare_source_members(verified_revision).await?;
        }
        let ttls_again = self.prepare_leases().await?;
        if request.allow_clients && !ttls_again {
            warnings.push(TTLS_NOT_READ.to_owned());
        }
        self.catch_up().await?;
        Ok(Prepared { warnings, verified_revision, hashes_again, ttls_again, paused: Instant::now() })
    }

    /// Fencing another standby would not stop the primary behind it.
    async fn check_source_is_primary(&self) -> Result<(), Error> {
        match self.source.standby_state().await? {
            state if standby::is_unseeded(&state) => Err(Error::SourceIsEmpty),
            state if standby::is_standby(&state) => Err(Error::SourceIsStandby),
            _ => Ok(()),
        }
    }

    /// `--force-new-cluster` and a restore keep etcd's cluster ID, and a fence would reach only one of the clusters that share it.
    async fn check_source_is_one_cluster(&self) -> Result<(), Error> {
        let lists = self.source.ask_each(|session| async move { session.members().await }).await;
        match lists.windows(2).find(|pair| pair[0].1 != pair[1].1) {
            Some([(one, _), (other, _)]) => Err(Error::SourceIsSplit { one: one.clone(), other: other.clone() }),
            _ => Ok(()),
        }
    }

    /// Copies all leases. Returns whether there is time to do that again in the pause.
    async fn prepare_leases(&self) -> Result<bool, Error> {
        let mut copier = self.lease_copier.lock().await;
        let began = Instant::now();
        copier.copy_all(self).await?;
        let fits = copier.fits_in_pause(began.elapsed());
        if !fits {
            // Otherwise the pause would include the leases that were granted or used during that long copy.
            copier.copy_new(self).await?;
        }
        Ok(fits)
    }

    async fn catch_up(&self) -> Result<(), Error> {
        let revision = self.check_source_is_ahead().await?;
        let caught_up =
            tokio::time::timeout(CATCH_UP_TIMEOUT, self.store.standby().until(|role| role.revision >= revision));
        caught_up.await.map(drop).map_err(|_| Error::Behind(revision - self.role().revision))
    }
}
