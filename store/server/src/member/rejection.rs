//! Handles a permanently unusable data directory in a process that the operator started
//! (`--initial-cluster-state=await` with an Admin listener). Instead of crash-looping, the process keeps running and
//! reports the reason. Raft does not run, and the directory is left untouched. Only the metrics listener and
//! `Admin.MemberState` are served.

use std::pin::Pin;
use std::sync::Arc;

use super::serve::Early;
use super::{Error, Lifecycle};
use crate::config::Config;
use crate::telemetry::logging;

/// Whether to keep running so that the operator can query this error.
fn is_reported_to_operator(error: &Error, config: &Config) -> bool {
    error.is_permanent() && config.is_for_operator()
}

/// Reports a data directory that could not be opened, until `stop` completes.
///
/// # Errors
/// Returns `error` if there is no operator, or an error from the listeners.
pub async fn report(
    error: Error,
    config: &Config,
    log: logging::Handle,
    stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), Error> {
    if !is_reported_to_operator(&error, config) {
        return Err(error);
    }
    let lifecycle = Arc::new(Lifecycle::new(None, config, log)?);
    // Set the phase before the listeners start, so that no other phase is ever visible.
    lifecycle.reject(&error);
    let early = Early::start(config, &lifecycle).await?;
    wait(&error, early, stop).await;
    Ok(())
}

/// Reports that an open data directory is unusable, or that the other members reject its disk id, until `stop`
/// completes.
///
/// # Errors
/// Returns `error` if there is no operator.
pub async fn hold(
    error: Error,
    config: &Config,
    lifecycle: &Lifecycle,
    early: Early,
    stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), Error> {
    if !is_reported_to_operator(&error, config) {
        return Err(error);
    }
    lifecycle.reject(&error);
    wait(&error, early, stop).await;
    Ok(())
}

async fn wait(error: &Error, early: Early, stop: Pin<&mut impl Future<Output = ()>>) {
    tracing::error!(%error, "the data directory is unusable; raft is not running, and Admin.MemberState reports the reason");
    stop.await;
    early.stop().await;
}
