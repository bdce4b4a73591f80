//! The requests that report or change a cluster's place in its replication group, apart from promotions.

use std::collections::BTreeSet;

use quorate_api::Error as ApiError;
use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::{ClusterInfo, DescribeRequest, Epoch, RejoinResponse};
use quorate_core::changes::{self, ChangeLog};
use quorate_core::standby::{self, Phase, Step, epoch, peers};
use quorate_core::{feature, mvcc};

use super::meetings::SWITCH_TIMEOUT;
use super::{Primary, own_info, propose_step};
use crate::state::call::Call;
use crate::state::store::Store;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "this needs feature level {}: upgrade all members first, cancel any downgrade, and finalize a mixed cluster",
        feature::EPOCHS
    )]
    Level,
    #[error("this cluster is being seeded or promoted; see `quoratectl standby status`")]
    Busy,
    #[error("this member has no --standby-source: restart the members with the endpoints of the primary")]
    NoSource,
    #[error("--standby-source names no current primary: {0}")]
    NoPrimary(String),
    #[error("this standby already follows that primary, and reports no problem")]
    Following,
    #[error(
        "attach does not undo a detach: to return to the former group, run `quoratectl standby rejoin`. To replace its lost primary, see \"Restores and test copies\" in the manual"
    )]
    Detached,
    #[error("epoch {0} is not available: another standby has fenced this cluster, or it has another history")]
    EpochTaken(u64),
    #[error(transparent)]
    Api(#[from] ApiError),
}

async fn current_info(store: &Store, call: &Call) -> Result<ClusterInfo, Error> {
    store.reader(call).linearizable().await?;
    Some(own_info(store)).filter(|own| own.has_epochs).ok_or(Error::Level)
}

pub(crate) async fn describe(store: &Store, call: &Call, request: DescribeRequest) -> Result<ClusterInfo, Error> {
    if !request.serializable {
        store.reader(call).linearizable().await?;
    }
    // Only the hashes need intact rows. A cluster with corrupt data must still be fenced.
    let reader = store.reader(Call::internal());
    let needs_rows = request.revision != 0 || request.with_leases || request.with_users;
    let view = if needs_rows { reader.served_view()? } else { reader.view()? };
    // In this order, because the users are published before the revision.
    let (own, auth) = (own_info(store), store.auth());
    let read = tokio::task::spawn_blocking(move || {
        Ok::<_, mvcc::Error>(ClusterInfo {
            timeline: ChangeLog::load(&*view)?.current().map_or(0, |(_, head)| head.timeline),
            position: if request.revision > 0 { changes::position_at(&*view, request.revision)? } else { None },
            users_hash: changes::users_hash(&auth),
            leases_hash: if request.with_leases { changes::leases_hash(&*view)? } else { 0 },
            users: request.with_users.then(|| auth.to_message()),
            ..own
        })
    });
    Ok(read.await.map_err(|_| ApiError::Stopped)?.map_err(|error| store.health().client_error(error))?)
}

pub(crate) fn newest_epoch(store: &Store) -> Epoch {
    epoch::newest(&own_info(store))
}

/// Returns the revision afterwards.
pub(crate) async fn change_fence(store: &Store, call: &Call, change: FenceKind) -> Result<i64, Error> {
    let own = current_info(store, call).await?;
    let is_known = |epoch: &Epoch| {
        let newest = newest_epoch(store);
        epoch::is_same(&newest, epoch) || epoch::is_newer(&newest, epoch)
    };
    match &change {
        FenceKind::Raise(epoch) if !peers::may_reserve(&own, epoch) => return Err(Error::EpochTaken(epoch.number)),
        FenceKind::Supersede(epoch) if peers::may_switch(&own, epoch) && store.standby().settings().is_some() => {
            let _ = tokio::time::timeout(SWITCH_TIMEOUT, store.health().until(|_| is_known(epoch))).await;
        }
        _ => {}
    }
    match (propose_step(store, call, 0, peers::fence_step(change)).await, change) {
        (Ok(()), FenceKind::Supersede(epoch)) => {
            tracing::warn!(epoch = epoch.number, "another cluster was promoted, so this one is fenced")
        }
        (Err(_), FenceKind::Supersede(epoch)) if is_known(&epoch) => {}
        (Err(_), FenceKind::Raise(epoch)) if !peers::may_reserve(&own_info(store), &epoch) => {
            return Err(Error::EpochTaken(epoch.number));
        }
        (result, _) => result?,
    }
    Ok(store.status().revision)
}

pub(crate) async fn attach(store: &Store, call: &Call) -> Result<(), Error> {
    let own = current_info(store, call).await?;
    if epoch::current(&own).detached && !standby::group(epoch::state(&own)).unattached {
        return Err(Error::Detached);
    }
    if own.fences.contains(&standby::OWN_FENCE) && store.standby().settings().is_none() {
        return Err(Error::NoSource);
    }
    propose_step(store, call, 0, Step::Attach(true)).await?;
    if let Some(step) = peers::attach_primary(&own_info(store), rand::random()) {
        propose_step(store, call, 0, step).await?;
    }
    Ok(())
}

pub(crate) async fn detach(store: &Store, call: &Call) -> Result<(), Error> {
    let own = current_info(store, call).await?;
    if !matches!(epoch::state(&own).phase(), Phase::Primary | Phase::Following) {
        return Err(Error::Busy);
    }
    let epoch = epoch::detached(&own, rand::random_range(1..=u64::MAX));
    propose_step(store, call, 0, Step::Detach(epoch)).await?;
    tracing::warn!("this cluster has left its replication group, and is an independent primary");
    Ok(())
}

fn without_primary(standby: &ClusterInfo) -> String {
    format!("cluster {:x} is a standby, and no primary responds through it", standby.cluster_id)
}

/// With an `exported_revision` of 0, stops all changes to the data. Otherwise deletes the data, if it is still at that revision.
pub(crate) async fn rejoin(primary: &Primary, call: &Call, exported_revision: i64) -> Result<RejoinResponse, Error> {
    let (store, source) = (primary.store(), primary.source().ok_or(Error::NoSource)?);
    let (survey, own) = (source.survey().await, current_info(store, call).await?);
    let Some(target) = peers::rejoin_target(&own, &survey.found, survey.is_complete) else {
        let unusable = survey.found.iter().map(|peer| match standby::is_standby(epoch::state(peer)) {
            true => without_primary(peer),
            false => {
                let id = peer.cluster_id;
                format!("cluster {id:x} is fenced, older than another cluster, or detached: if it is the primary, list only its endpoints")
            }
        });
        return Err(Error::NoPrimary(Vec::from_iter(BTreeSet::from_iter(unusable.chain(survey.failures))).join("; ")));
    };
    if standby::is_standby(epoch::state(target)) && !Box::pin(source.reaches_primary(target.cluster_id)).await {
        return Err(Error::NoPrimary(without_primary(target)));
    }
    let (state, source_cluster_id) = (epoch::state(&own), target.cluster_id);
    let is_healthy = state.source_cluster_id == source_cluster_id
        && state.mismatch.is_empty()
        && state.problem.is_empty()
        && standby::group(state).fork_revision == 0;
    match state.phase() {
        Phase::Following if is_healthy && !store.serving_state().is_superseded() => return Err(Error::Following),
        Phase::Primary | Phase::Following if exported_revision == 0 => {
            propose_step(store, call, 0, peers::freeze(&own, target)).await?;
            return Ok(RejoinResponse { source_cluster_id, revision: store.status().revision });
        }
        Phase::Checking | Phase::Fencing => return Err(Error::Busy),
        // A seeding that can finish is not restarted.
        Phase::Seeding if standby::is_unseeded(state) || is_healthy => {}
        Phase::Primary | Phase::Following | Phase::Seeding => {
            propose_step(store, call, 0, peers::reset(&own, target, exported_revision)).await?;
            tracing::warn!(exported_revision, "this cluster has deleted its data, and rejoins as a standby");
        }
    }
    Ok(RejoinResponse { source_cluster_id, revision: 0 })
}
