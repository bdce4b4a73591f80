//! The Downgrade RPC: validates, enables or cancels a downgrade to the previous version.

use quorate_api::Error;
use quorate_api::etcdserverpb::{self as pb, downgrade_request::DowngradeAction};
use quorate_core::command::Request;
use quorate_core::{apply, feature};

use crate::state::call::Call;
use crate::state::downgrade;
use crate::state::store::Store;
use crate::version;

const UNKNOWN_ACTION: &str = "etcdserver: unknown method";
const ETCDS_DOWNGRADE: &str =
    "etcdserver: cancel the downgrade of a mixed cluster through a member that runs etcd, while such a member leads";

/// Returns the cluster version at the time of the request, without its patch, as etcd does.
///
/// # Errors
/// etcd's errors, in etcd's order, and then an error that names what prevents this cluster from downgrading.
pub(super) async fn serve(store: &Store, call: &Call, request: pb::DowngradeRequest) -> Result<String, Error> {
    let before = execute(store, call, request).await?;
    Ok(version::minor(&before).to_owned())
}

async fn execute(store: &Store, call: &Call, request: pb::DowngradeRequest) -> Result<String, Error> {
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => Ok(validate(store, call, &request.version).await?.before),
        Ok(DowngradeAction::Enable) => {
            let Step { before, target } = validate(store, call, &request.version).await?;
            store.writer(call).propose(Request::Downgrade { target: target.clone() }).await?;
            tracing::info!(target_version = target, "enabled downgrade");
            Ok(before)
        }
        Ok(DowngradeAction::Cancel) => {
            store.reader(call).linearizable().await?;
            let status = store.status();
            if status.mixed_downgrade_target().is_some() {
                return Err(Error::Unmapped(ETCDS_DOWNGRADE.to_owned()));
            } else if status.is_downgrading() {
                downgrade::cancel(store, call).await?;
            } else {
                tracing::warn!(error = %Error::NoInflightDowngrade, "failed to cancel downgrade");
            }
            Ok(status.cluster_version().to_owned())
        }
        Err(_) => Err(Error::Unmapped(UNKNOWN_ACTION.to_owned())),
    }
}

/// The cluster versions before and after a downgrade.
struct Step {
    before: String,
    target: String,
}

async fn validate(store: &Store, call: &Call, version: &str) -> Result<Step, Error> {
    let (major, minor) = parse(version).ok_or(Error::WrongDowngradeVersionFormat)?;
    store.reader(call).linearizable().await?;
    let status = store.status();
    let before = status.cluster_version().to_owned();
    if parse(&before) != Some((major, minor.saturating_add(1))) {
        return Err(Error::InvalidDowngradeTargetVersion);
    }
    if status.is_downgrading() {
        return Err(Error::DowngradeInProcess);
    }
    if status.feature_level < feature::DOWNGRADES {
        // A member of an older version could not read the command.
        return Err(Error::NotCapable);
    }
    // Without self-repair, that member's alarm would stop all writes.
    if store.health().repair_policy().metadata
        && let Some(id) = store.health().member_in_repair().await
    {
        return Err(Error::Unmapped(format!(
            "cannot downgrade while member {id:x} is corrupt: wait for its repair, or replace it"
        )));
    }
    match apply::newer_in_use(&store.auth(), &store.membership()) {
        Some(reason) => Err(Error::Unmapped(reason.to_owned())),
        None => Ok(Step { before, target: format!("{major}.{minor}.0") }),
    }
}

/// Parses the major and minor number of a version that etcd accepts: two or three numbers, with optional semver
/// suffixes.
fn parse(version: &str) -> Option<(i64, i64)> {
    parse_three(version).or_else(|| parse_three(&format!("{version}.0")))
}

fn parse_three(version: &str) -> Option<(i64, i64)> {
    let (version, metadata) = version.split_once('+').unwrap_or((version, ""));
    let (numbers, pre_release) = version.split_once('-').unwrap_or((version, ""));
    let is_identifier = |text: &str| {
        let is_part = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        text.is_empty() || text.split('.').all(is_part)
    };
    let mut numbers = numbers.splitn(3, '.').map(|number| number.parse::<i64>().ok());
    let (major, minor, _patch) = (numbers.next()??, numbers.next()??, numbers.next()??);
    (is_identifier(pre_release) && is_identifier(metadata)).then_some((major, minor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed_as_by_etcd() {
        for version in ["3.6", "3.6.0", "3.6.12", "03.6.1", "3.6.0-rc.1", "3.6.0+build.7", "3.6.0-a+b"] {
            assert_eq!(parse(version), Some((3, 6)), "{version}");
        }
        for version in ["", "3", "3.", "3.x", "v3.6", " 3.6", "3.6.1.2", "3,6", "3.6.0-rc_1", "-3.6", "3.6.0+a..b"] {
            assert_eq!(parse(version), None, "{version}");
        }
    }
}
