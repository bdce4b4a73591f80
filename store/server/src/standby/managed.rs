//! The procedures of a replication group that the operator requests with one call, where an administrator runs several commands.

use std::time::Duration;

use prost::Message as _;
use quorate_api::admin::{PromoteRequest, Promotion, StartRejoinRequest};
use quorate_core::log::Term;
use quorate_core::standby::{Phase, Step, group, rejection};

use super::member_tasks::Tasks;
use super::{NotPromoted, Primary, promote, propose_step, roles};
use crate::state::call::Call;

/// The source may be down.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the cluster was promoted or has rejoined since this was requested")]
    Outdated,
    #[error("this is not the cluster {0:x}, restored and stopped")]
    NotRestored(u64),
    #[error(transparent)]
    Role(#[from] roles::Error),
    #[error(transparent)]
    Export(#[from] super::error::Error),
    #[error(transparent)]
    Promotion(#[from] NotPromoted),
}

/// Like `quoratectl standby rejoin`, but the members keep the export. This member must be the leader in `term`.
pub(crate) async fn rejoin(primary: &Primary, term: Term, request: &StartRejoinRequest) -> Result<(), Error> {
    let (tasks, role) = (Tasks { store: primary.store(), term }, primary.store().standby().role());
    if (group(&role.state).resets, role.state.attempt) != (request.resets, request.promotions) {
        return Err(Error::Outdated);
    }
    let revision = roles::rejoin(primary, Call::internal(), 0).await?.revision;
    if revision > 0 {
        tasks.export().await?;
        roles::rejoin(primary, Call::internal(), revision).await?;
    }
    Ok(())
}

pub(crate) async fn promote_restored(primary: &Primary, cluster_id: u64) -> Result<Promotion, Error> {
    let store = primary.store();
    if store.identity().cluster_id != cluster_id || !store.standby().role().state.is_restored() {
        return Err(Error::NotRestored(cluster_id));
    }
    roles::attach(store, Call::internal()).await?;
    Ok(promote(primary, Call::internal(), PromoteRequest { force: true, ..Default::default() }).await?)
}

/// Deletes these users of a standby whose source cannot report their revocation. If the source returns, its users are copied again.
///
/// # Errors
/// The source serves linearizable reads, and so still decides the users.
pub(crate) async fn delete_users(primary: &Primary, names: &[String]) -> Result<(), quorate_api::Error> {
    let (store, source) = (primary.store(), primary.source().ok_or_else(rejection)?);
    // A member that responds without a quorum can neither change the users nor report them.
    let replicated = store.standby().role().revision;
    if matches!(tokio::time::timeout(SOURCE_TIMEOUT, source.revision()).await, Ok(Ok(revision)) if revision >= replicated)
    {
        return Err(rejection());
    }
    let auth = store.auth();
    let mut message = auth.to_message();
    let kept =
        auth.users().filter(|name| names.iter().all(|deleted| deleted != name)).filter_map(|name| auth.to_user(name));
    message.users = kept.map(|user| user.encode_to_vec().into()).collect();
    propose_step(store, Call::internal(), store.status().term, Step::Users(message)).await?;
    tracing::info!(users = ?names, by = "the operator", "deleted users while the source is down or has no quorum");
    Ok(())
}

/// Whether this standby follows a source that reports the same users and roles now.
pub(crate) async fn has_users_of_source(primary: &Primary) -> bool {
    let (store, role) = (primary.store(), primary.store().standby().role());
    let follows = role.phase() == Phase::Following && !role.state.diverged && !store.serving_state().is_superseded();
    let Some(source) = primary.source().filter(|_| follows) else { return false };
    let compare = async {
        let auth = store.auth();
        Some(match source.has_users_of(&auth).await.ok()? {
            Some(is_equal) => is_equal,
            None => {
                source.auth_status().await.ok()?.is_none_or(|status| status == (auth.is_enabled(), auth.revision()))
            }
        })
    };
    tokio::time::timeout(SOURCE_TIMEOUT, compare).await == Ok(Some(true))
}
