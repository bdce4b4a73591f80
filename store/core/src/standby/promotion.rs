//! The promotion protocol, as the standby's leader runs it: fence the source, drain it, and take over. The server and the simulator supply
//! the clock and the I/O through [`Leader`].
//!
//! Invariant: the fence is raised only after the phase `Fencing` is committed, and disarmed only after the attempt's abort is committed.
//! An attempt is either promoted or aborted, so the two clusters never accept writes at the same time.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::{Attempt, ClusterInfo, Epoch, PromoteRequest, Promotion};
use quorate_api::etcdserverpb::{self as pb, AlarmType};

use super::{Phase, StandbyState, Step, attempt_of, epoch, fence_id, group, is_aborted};
use crate::integrity::corrupt;
use crate::log::MemberId;

/// The attempt is aborted after this pause, before clients with etcdctl's timeout of 5 s give up.
const PAUSE_MAX: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How often the source is checked for the fence of an aborted attempt, which a delayed request may have raised.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Why the protocol aborts an attempt.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the source has a CORRUPT alarm for member {0:x}: it is corrupt, or another standby was promoted")]
    OtherAlarm(MemberId),
    #[error("the source's fence was disarmed, or its users changed, during the promotion")]
    Changed,
    #[error("the promotion took longer than {} s after writes were paused", PAUSE_MAX.as_secs())]
    Slow,
    #[error("the source still responds, so a forced promotion would leave two primaries")]
    SourceAlive,
    #[error(
        "another standby has fenced the source, or a restore of it was promoted, and may accept writes: use that cluster. If it is permanently stopped, promote with --force and --ignore-fence"
    )]
    Superseded,
    #[error("the standby's leader changed")]
    LeaderChanged,
    #[error(
        "this cluster or its source was restored or recovered, and a promotion would fence its source: run `quoratectl standby attach` first, or `quoratectl standby detach` if it is a test copy"
    )]
    Unattached,
}

/// The points of the protocol at which a leader logs, and tests inject faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage<'a> {
    BeforeFence { attempt: u32 },
    AfterFence,
    BeforePromotion,
    BeforeAbort { attempt: u32, failure: &'a str },
    BeforeDisarm,
    AfterDisarm,
}

/// What the protocol needs from the leader of one term. The leader drops the protocol's futures when it learns that its term has ended.
pub trait Leader {
    type Error: Display + From<Error>;
    /// The result of the checks before the pause.
    type Prepared;

    /// The state that this member has applied.
    fn state(&self) -> Arc<StandbyState>;
    /// Waits until the applied state and revision satisfy `wanted`.
    fn until(&self, wanted: impl Fn(&StandbyState, i64) -> bool) -> impl Future<Output = Arc<StandbyState>>;
    /// Replicates a step that is valid only in this term. After an error, the step may still be committed.
    fn step(&self, step: Step) -> impl Future<Output = Result<(), Self::Error>>;
    /// Calls the source's Alarm API. Returns the member ids of the affected alarms, and the revision at which the request was applied.
    fn alarm(&self, request: pb::AlarmRequest) -> impl Future<Output = Result<(Vec<MemberId>, i64), Self::Error>>;
    /// Calls the source's `Standby.Fence`. Returns its revision, or `None` if only an alarm can fence it.
    fn change_fence(&self, _change: FenceKind) -> impl Future<Output = Result<Option<i64>, Self::Error>> {
        async { Ok(None) }
    }
    /// This cluster, as far as this member has applied it. The default has no epochs.
    fn describe(&self) -> ClusterInfo {
        ClusterInfo::default()
    }
    /// The endpoints of `--standby-source`.
    fn source_endpoints(&self) -> Vec<String> {
        Vec::new()
    }
    fn is_source_alive(&self) -> impl Future<Output = bool>;
    /// Whether another standby has fenced the source.
    fn is_superseded(&self) -> bool {
        self.state().source_fence != 0 || group(&self.state()).successor.is_some()
    }
    /// Checks the preconditions, and catches up so that little remains for the pause.
    fn prepare(&self, request: PromoteRequest) -> impl Future<Output = Result<Self::Prepared, Self::Error>>;
    /// Copies and verifies everything besides the keys, once the fenced source's last revision is replicated.
    fn reconcile(&self, prepared: &Self::Prepared) -> impl Future<Output = Result<(), Self::Error>>;
    /// The record of a promotion at this revision.
    fn record(&self, prepared: Self::Prepared, revision: i64) -> Promotion;
    /// A random number other than 0.
    fn random(&self) -> u32;
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;
    fn timeout<T>(&self, duration: Duration, work: impl Future<Output = T>) -> impl Future<Output = Option<T>>;
    fn reached(&self, stage: Stage<'_>);
}

/// Performs the requested promotions. Never returns.
pub async fn promote_when_requested(leader: &impl Leader) {
    loop {
        let state = leader.until(|state, _| matches!(state.phase(), Phase::Checking | Phase::Fencing)).await;
        let number = state.attempt;
        let result = match state.phase() {
            Phase::Checking => attempt(leader, number, state.request.unwrap_or_default()).await,
            // Clients have already waited for an election.
            _ => Err(Error::LeaderChanged.into()),
        };
        let Err(failure) = result.map_err(|error| error.to_string()) else { continue };
        leader.reached(Stage::BeforeAbort { attempt: number, failure: &failure });
        let abort = Attempt { number, failure, ..Default::default() };
        while leader.step(Step::Abort(abort.clone())).await.is_err() && !is_aborted(&leader.state(), number) {
            leader.sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Disarms fences as soon as their attempts are aborted. Never returns.
pub async fn sweep_fences(leader: &impl Leader) {
    loop {
        let aborted = leader.until(|state, _| state.attempt > 0 && is_aborted(state, state.attempt)).await.attempt;
        let pause = if disarm_aborted(leader).await.is_ok() { SWEEP_INTERVAL } else { RETRY_INTERVAL };
        leader.timeout(pause, leader.until(|state, _| state.attempt > aborted)).await;
    }
}

/// Checks the preconditions of a forced promotion.
///
/// # Errors
/// The source, or a standby that has fenced it, may accept writes.
pub fn ensure_no_other_primary(
    request: PromoteRequest,
    is_source_alive: bool,
    is_superseded: bool,
) -> Result<(), Error> {
    if is_superseded && !request.ignore_fence {
        return Err(Error::Superseded);
    }
    if is_source_alive { Err(Error::SourceAlive) } else { Ok(()) }
}

/// The step of a forced promotion.
pub fn forced_step(own: &ClusterInfo, random: u32, source_endpoints: Vec<String>) -> Step {
    let promotion = Promotion { forced: true, ..Default::default() };
    promotion_step(own, promotion, epoch::forced(own, random), source_endpoints)
}

fn promotion_step(own: &ClusterInfo, promotion: Promotion, epoch: Epoch, mut source_endpoints: Vec<String>) -> Step {
    // A detached group may list production too.
    source_endpoints.retain(|endpoint| !epoch.detached || group(epoch::state(own)).endpoints.contains(endpoint));
    Step::Promote(match own.has_epochs {
        true => {
            Promotion { epoch: Some(epoch), previous_epoch: Some(epoch::current(own)), source_endpoints, ..promotion }
        }
        false => promotion,
    })
}

async fn attempt<L: Leader>(leader: &L, number: u32, request: PromoteRequest) -> Result<(), L::Error> {
    if group(&leader.state()).unattached {
        return Err(Error::Unattached.into());
    }
    if request.force {
        let step = forced_step(&leader.describe(), leader.random(), leader.source_endpoints());
        ensure_no_other_primary(request, leader.is_source_alive().await, leader.is_superseded())?;
        return leader.step(step).await;
    }
    disarm_aborted(leader).await?;
    check_alarms(leader, None).await?;
    let prepared = leader.prepare(request).await?;
    let revision = leader.timeout(PAUSE_MAX, fence_and_drain(leader, number, &prepared)).await.ok_or(Error::Slow)??;
    let promotion = Promotion { attempt: number, revision, forced: false, ..leader.record(prepared, revision) };
    leader.reached(Stage::BeforePromotion);
    let own = leader.describe();
    let epoch = epoch::planned(&own, fence_id(leader.state().fence_owner, number));
    leader.step(promotion_step(&own, promotion, epoch, leader.source_endpoints())).await
}

/// Returns the source's last revision, once the standby has everything.
async fn fence_and_drain<L: Leader>(leader: &L, number: u32, prepared: &L::Prepared) -> Result<i64, L::Error> {
    leader.step(Step::Fence(Attempt { number, fence_owner: leader.random(), ..Default::default() })).await?;
    leader.reached(Stage::BeforeFence { attempt: number });
    let fence = fence_id(leader.until(|state, _| state.phase() == Phase::Fencing).await.fence_owner, number);
    let last = set_fence(leader, fence, true).await?;
    leader.reached(Stage::AfterFence);
    leader.until(|_, revision| revision >= last).await;
    leader.reconcile(prepared).await?;
    // Both clusters see the other's fence if two standbys are promoted concurrently, so at most one continues.
    match check_alarms(leader, Some(fence)).await? == last {
        true => Ok(last),
        false => Err(Error::Changed.into()),
    }
}

/// Raises or lifts a provisional fence. Returns the source's revision.
async fn set_fence<L: Leader>(leader: &L, id: MemberId, raised: bool) -> Result<i64, L::Error> {
    let own = leader.describe();
    let change = if raised { FenceKind::Raise(epoch::planned(&own, id)) } else { FenceKind::Lift(id) };
    if own.has_epochs
        && let Some(revision) = leader.change_fence(change).await?
    {
        return Ok(revision);
    }
    Ok(leader.alarm(corrupt(id, raised)).await?.1)
}

/// The member ids of the source's CORRUPT alarms, and its revision.
async fn corrupt_alarms<L: Leader>(leader: &L) -> Result<(Vec<MemberId>, i64), L::Error> {
    leader.alarm(pb::AlarmRequest { alarm: AlarmType::Corrupt.into(), ..Default::default() }).await
}

/// Checks that the source has exactly this CORRUPT alarm, or none. Returns the source's revision.
async fn check_alarms<L: Leader>(leader: &L, fence: Option<MemberId>) -> Result<i64, L::Error> {
    let (ids, revision) = corrupt_alarms(leader).await?;
    match ids.iter().find(|id| Some(**id) != fence) {
        Some(other) => Err(Error::OtherAlarm(*other).into()),
        None if ids.is_empty() && fence.is_some() => Err(Error::Changed.into()),
        None => Ok(revision),
    }
}

/// Disarms the fences of aborted attempts.
async fn disarm_aborted<L: Leader>(leader: &L) -> Result<(), L::Error> {
    let state = leader.state();
    let (ids, _) = corrupt_alarms(leader).await?;
    for id in ids {
        if attempt_of(state.fence_owner, id).is_some_and(|attempt| is_aborted(&state, attempt)) {
            leader.reached(Stage::BeforeDisarm);
            set_fence(leader, id, false).await?;
            leader.reached(Stage::AfterDisarm);
        }
    }
    Ok(())
}
