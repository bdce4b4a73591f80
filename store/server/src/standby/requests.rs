//! The side of the member that receives a request for the status or for a promotion.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_api::admin::{Attempt, ClusterInfo, PromoteRequest, Promotion, StandbyStatusResponse};
use quorate_core::standby::promotion::{self, ensure_no_other_primary};
use quorate_core::standby::{self, ATTEMPTS_MAX, Phase, StandbyState, Step};
use tokio::time::timeout;

use super::error::Error;
use super::meetings::SWITCH_TIMEOUT;
use super::verify::{Comparison, compare};
use super::{Primary, Source, SourceError, own_info, propose_step};
use crate::state::call::Call;
use crate::state::standby::Role;
use crate::state::store::Store;

/// With less free space, a new primary would raise NOSPACE as soon as its preallocated WAL is full.
const FREE_BYTES_MIN: u64 = 16 << 20;
/// How long a forced promotion waits for a response from the source.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a request for the status waits for the source. Clients give up after 5 s by default.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a cluster was not promoted.
#[derive(Debug, thiserror::Error)]
pub enum NotPromoted {
    #[error("this cluster is not a standby")]
    Primary,
    #[error("the standby is being seeded, so its data is incomplete; see `quoratectl standby status`")]
    Seeding,
    #[error("this member has no --standby-source")]
    NoSource,
    #[error(
        "the source still responds, so both clusters would accept writes: promote without --force, or stop all its members first"
    )]
    SourceAlive,
    #[error("{}", promotion::Error::Superseded)]
    Superseded,
    #[error("{}", promotion::Error::Unattached)]
    Unattached,
    #[error(
        "a standby has fenced this cluster, and may have accepted writes since: run `quoratectl standby rejoin` to follow it. If it is permanently stopped, --force with --ignore-fence makes this cluster the primary again, without those writes"
    )]
    Fenced,
    #[error(
        "the cluster at {0} is a working primary, or is being promoted: run `quoratectl standby rejoin` to follow it, or stop it first"
    )]
    Rival(String),
    #[error("this standby has used all {ATTEMPTS_MAX} attempts: recreate it")]
    Attempts,
    #[error(
        "the promotion was aborted: {0}. This cluster remains a standby, and disarms any fence that it has raised as soon as it reaches the source"
    )]
    Aborted(String),
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// # Errors
/// A timeout without a quorum.
pub async fn status(primary: &Primary, call: &Call) -> Result<StandbyStatusResponse, ApiError> {
    let store = primary.store();
    store.reader(call).linearizable().await?;
    let (role, revision) = (store.standby().role(), store.status().revision);
    let mut state = store.standby().to_message(store.identity().cluster_id);
    if let Some(error) = check_writable(store).err().filter(|_| role.is_standby() && state.problem.is_empty()) {
        state.problem = error.to_string();
    }
    // During a switchover, or after it has lost its data, the source asks for this status while it serves no reads.
    let probed = match primary
        .source()
        .filter(|_| matches!(role.phase(), Phase::Following | Phase::Checking) && !role.state.diverged)
    {
        Some(source) => match timeout(STATUS_TIMEOUT, source.revision()).await {
            Ok(revision) => revision.map_err(|error| error.to_string()),
            Err(_) => Err(format!("the source did not respond within {} s", STATUS_TIMEOUT.as_secs())),
        },
        None if role.phase() == Phase::Following && primary.source().is_none() => {
            Err(NotPromoted::NoSource.to_string())
        }
        None => Ok(0),
    };
    let (source_revision, source_error) = probed.map_or_else(|error| (0, error), |revision| (revision, String::new()));
    let warnings = primary.source().filter(|_| !role.is_standby()).map(Source::warnings).unwrap_or_default();
    let warnings = warnings.iter().map(ToString::to_string).filter(|warning| *warning != state.problem).collect();
    Ok(StandbyStatusResponse {
        state: Some(state),
        revision,
        source_revision,
        source_error,
        warnings,
        exports: Vec::new(),
    })
}

/// Requests a promotion, or joins one that is in progress, and waits for its result. On a cluster that was promoted, returns that
/// promotion again.
///
/// # Errors
/// The cluster remains a standby, or the outcome is unknown after a timeout.
pub async fn promote(primary: &Primary, call: &Call, request: PromoteRequest) -> Result<Promotion, NotPromoted> {
    let mut warnings = Vec::new();
    let mut promotion = await_promotion(primary, call, request, &mut warnings).await?;
    promotion.warnings.extend(warnings);
    promotion.warnings.extend(check_writable(primary.store()).err().map(|error| error.to_string()));
    Ok(promotion)
}

async fn await_promotion(
    primary: &Primary,
    call: &Call,
    request: PromoteRequest,
    warnings: &mut Vec<String>,
) -> Result<Promotion, NotPromoted> {
    let store = primary.store();
    store.reader(call).linearizable().await?;
    if let Some(source) = primary.source().filter(|_| !request.force && store.standby().is_standby()) {
        // Another cluster may just have become the primary.
        let _ = timeout(STATUS_TIMEOUT, source.meet_all()).await;
    }
    let mut role = store.standby().role();
    if request.force && !store.status().is_leader() && is_attempting(&role.state) {
        // Only the leader can force a promotion during an attempt, which aborts soon if the source is down.
        role = attempt_ended(store, role.state.attempt).await?;
    }
    if standby::is_unstaging(&role.state) {
        role = until(store, |role| !standby::is_unstaging(&role.state)).await?;
    }
    let own = own_info(store);
    let attempt = match role.phase() {
        Phase::Primary if role.is_ordinary() => {
            let mut promotion = role.state.promotion.clone().ok_or(NotPromoted::Primary)?;
            promotion
                .warnings
                .push("this cluster was already the primary, and this is the result of its last promotion".to_owned());
            return Ok(promotion);
        }
        Phase::Primary if !own.has_epochs => return Err(NotPromoted::Primary),
        _ if standby::group(&role.state).unattached => return Err(NotPromoted::Unattached),
        Phase::Primary if request.force && request.ignore_fence => {
            check_forced(primary, request, warnings).await?;
            return force(primary, call, &own).await;
        }
        Phase::Primary => return Err(NotPromoted::Fenced),
        _ if standby::group(&role.state).rejoining && !request.force => {
            return Err(NotPromoted::Aborted(role.state.mismatch.clone()));
        }
        Phase::Seeding => return Err(NotPromoted::Seeding),
        _ if primary.source().is_none() => return Err(NotPromoted::NoSource),
        _ if request.force
            && let Err(rejection) = check_forced(primary, request, warnings).await =>
        {
            return Err(rejection);
        }
        // Otherwise the leader checks too, because it may reach the source although this member does not.
        _ if request.force && (store.status().is_leader() || role.state.attempt == ATTEMPTS_MAX) => {
            return force(primary, call, &own).await;
        }
        Phase::Following if role.state.attempt == ATTEMPTS_MAX => return Err(NotPromoted::Attempts),
        Phase::Following => {
            let number = role.state.attempt + 1;
            let requested = Attempt { number, request: Some(request), ..Default::default() };
            // A concurrent request may have started this attempt.
            if let Err(error) = propose_step(store, call, 0, Step::Request(requested)).await
                && store.standby().role().state.attempt < number
            {
                return Err(error.into());
            }
            number
        }
        Phase::Checking | Phase::Fencing => role.state.attempt,
    };
    let state = attempt_ended(store, attempt).await?.state;
    let mut promotion = state.promotion.clone().ok_or_else(|| NotPromoted::Aborted(state.failure.clone()))?;
    // The fenced source does not change any more, so a slow comparison can follow the promotion.
    if let Some(source) = primary.source().filter(|_| {
        !request.skip_hash_check
            && !role.state.unverifiable
            && !promotion.forced
            && promotion.verified_revision < promotion.revision
    }) {
        match compare(store, source, promotion.revision).await {
            Ok(Comparison::Equal(revision)) => promotion.verified_revision = revision,
            Ok(Comparison::Compacted(_) | Comparison::Moved) => {}
            Err(error) => promotion.warnings.push(format!("the last revisions were not verified: {error}")),
        }
    }
    if let Some(source) = primary.source().filter(|_| !promotion.forced) {
        // Makes the fence final before the command returns.
        let _ = timeout(SWITCH_TIMEOUT + PROBE_TIMEOUT, source.meet_all()).await;
    }
    Ok(promotion)
}

fn is_attempting(state: &StandbyState) -> bool {
    matches!(state.phase(), Phase::Checking | Phase::Fencing)
}

/// Waits until an attempt is promoted or aborted.
async fn attempt_ended(store: &Store, attempt: u32) -> Result<Role, ApiError> {
    until(store, |role| !role.is_standby() || standby::is_aborted(&role.state, attempt)).await
}

async fn until(store: &Store, wanted: impl FnMut(&Role) -> bool) -> Result<Role, ApiError> {
    tokio::select! {
        role = store.standby().until(wanted) => Ok(role),
        () = store.lessor().stopped() => Err(ApiError::Stopped),
    }
}

/// Requests a promotion without waiting for it. The leader records the result, even of a forced one.
///
/// # Errors
/// A timeout without a quorum, or this attempt cannot start in the current phase.
pub async fn start_promotion(store: &Store, call: &Call, attempt: Attempt) -> Result<(), ApiError> {
    match attempt.number <= store.standby().role().state.attempt {
        true => Ok(()),
        false => propose_step(store, call, 0, Step::Request(attempt)).await,
    }
}

/// Fails if this cluster would reject writes as a primary.
pub(super) fn check_writable(store: &Store) -> Result<(), Error> {
    let (status, quota) = (store.status(), store.limits().quota_bytes);
    if store.backend().free_bytes() < FREE_BYTES_MIN {
        return Err(Error::NotWritable("a member's volume has less than 16 MiB of free space"));
    }
    if !status.alarms.is_empty() {
        return Err(Error::NotWritable("it has an alarm; see `quoratectl alarm list`"));
    }
    match quota.is_some_and(|quota| status.db_size_in_use >= quota) {
        true => Err(Error::NotWritable("its data exceeds --quota-backend-bytes")),
        false => Ok(()),
    }
}

/// Whether any member of the source responds, unless the source has lost replicated revisions or has a final fence.
pub(super) async fn is_source_alive(source: &Source, peers: &[ClusterInfo]) -> bool {
    let role = source.store.standby().role();
    if standby::peers::is_source_out_of_service(&own_info(&source.store), peers) {
        return false;
    }
    match timeout(PROBE_TIMEOUT, source.revision()).await {
        Ok(Ok(revision)) => revision >= role.revision,
        // A member without a quorum may regain it.
        Err(_) | Ok(Err(SourceError::Unreachable(_) | SourceError::Lost(_) | SourceError::Superseded)) => {
            source.any_member_responds().await
        }
        Ok(Err(_)) => true,
    }
}

async fn check_forced(
    primary: &Primary,
    request: PromoteRequest,
    warnings: &mut Vec<String>,
) -> Result<(), NotPromoted> {
    let (store, mut is_alive) = (primary.store(), false);
    if standby::group(&store.standby().role().state).denied {
        warnings.push(
            "the last changes to the source's users were not copied: repeat them here, especially revocations"
                .to_owned(),
        );
    }
    if let Some(source) = primary.source() {
        let survey = source.survey().await;
        if let Some(endpoint) = survey.rival {
            return Err(NotPromoted::Rival(endpoint));
        }
        // It may be a restore of the source, so it must not prevent the promotion.
        let own = own_info(store);
        let others = survey.found.iter().filter(|peer| standby::peers::is_other_primary(&own, peer));
        warnings.extend(BTreeSet::from_iter(others.map(|peer| peer.cluster_id)).into_iter().map(|id| {
            format!("--standby-source also names cluster {id:x}, which has accepted writes until now. This promotion fences it")
        }));
        is_alive = store.standby().is_standby() && is_source_alive(source, &survey.found).await;
    }
    ensure_no_other_primary(request, is_alive, store.serving_state().is_superseded()).map_err(|error| match error {
        promotion::Error::Superseded => NotPromoted::Superseded,
        _ => NotPromoted::SourceAlive,
    })
}

/// `own` must be from before the checks, so that the step is rejected if a newer epoch has become known since.
async fn force(primary: &Primary, call: &Call, own: &ClusterInfo) -> Result<Promotion, NotPromoted> {
    let (store, endpoints) = (primary.store(), primary.source().map(Source::endpoint_names).unwrap_or_default());
    propose_step(store, call, 0, promotion::forced_step(own, rand::random(), endpoints)).await?;
    store.standby().role().state.promotion.clone().ok_or(NotPromoted::Primary)
}
