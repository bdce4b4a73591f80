//! `migrate check` examines a cluster before a migration to Quorate. Without `check`, `migrate` is etcdutl's command for a data directory
//! of another version, which Quorate does not need.

use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use tokio::time::{Instant, timeout};

use super::Context;
use crate::Error;
use crate::client::http;
use crate::flags::{Flag, Kind, flag};
use crate::render::standby::{Examined, V2};

pub const DETAILS: &str = "\
check reads the version, size, authentication, alarms and v2 keys of the cluster at --endpoints, and estimates how long a migration takes.
It changes nothing. The flags are those of etcdutl's migrate, which only prints an alternative.";

pub const FLAGS: &[Flag] = &[
    flag("data-dir", Kind::Text(""), "path to the data directory"),
    flag("target-version", Kind::Text(""), "version to migrate to, as \"X.Y\""),
    flag("force", Kind::Bool(false), "has no effect: nothing is migrated"),
];

const UNSUPPORTED: &str = "Quorate's data directories are not migrated: a later version reads them as they are, and a downgrade is done on \
    the running cluster (quoratectl downgrade enable). To examine an etcd before a migration, run `quoratectl migrate check`";

/// The speed of a download is measured for this long.
const SAMPLE_TIME: Duration = Duration::from_secs(2);

pub fn run(_: &Context) -> Result<(), Error> {
    Err(Error::NotOffline(UNSUPPORTED))
}

/// Fails after the report if the cluster cannot be a source.
pub async fn check(context: &Context) -> Result<(), Error> {
    let status =
        context.read(async |client| client.maintenance().status(pb::StatusRequest {}).await).await?.into_inner();
    let members =
        context.read(async |client| client.cluster().member_list(pb::MemberListRequest::default()).await).await?;
    let leases = context.read(async |client| client.lease().lease_leases(pb::LeaseLeasesRequest {}).await).await?;
    // etcd 3.4 has no AuthStatus, but every version rejects a login in this way.
    let login =
        context.call(async |client| Ok(client.auth().authenticate(pb::AuthenticateRequest::default()).await)).await?;
    let is_auth_enabled = !login.is_err_and(|status| status.message() == ApiError::AuthNotEnabled.message());
    let v2 = match timeout(context.settings.command_timeout, http::get(&context.settings.client, "/v2/keys/")).await {
        Ok(Ok(root)) if root.contains("\"nodes\"") => V2::Keys,
        Ok(Ok(_)) => V2::Empty,
        // With v2 authentication, the store at least has users. A listing may also fail for its size.
        Ok(Err(error)) if ["401", "500"].iter().any(|status| error.to_string().starts_with(status)) => V2::Keys,
        _ => V2::NotServed,
    };
    let examined = Examined {
        members: members.get_ref().members.len(),
        leases: leases.get_ref().leases.len(),
        is_auth_enabled,
        v2,
        download_bytes_per_second: download_speed(context).await?,
        status,
    };
    context.print(&examined)?;
    if examined.obstacles().is_empty() { Ok(()) } else { Err(Error::Reported) }
}

/// Downloads the start of a snapshot, which also shows that the user may do so.
async fn download_speed(context: &Context) -> Result<u64, Error> {
    let mut pieces =
        context.call(async |client| client.maintenance().snapshot(pb::SnapshotRequest {}).await).await?.into_inner();
    let (began, mut bytes) = (Instant::now(), 0);
    while let Ok(piece) = tokio::time::timeout_at(began + SAMPLE_TIME, pieces.message()).await {
        let Some(piece) = piece? else { break };
        bytes += piece.blob.len() as u64;
        if began.elapsed() >= SAMPLE_TIME {
            break;
        }
    }
    Ok((bytes as f64 / began.elapsed().as_secs_f64()) as u64)
}
