//! `migrate check` examines a cluster before or during a migration to Quorate, and `migrate finalize` ends a rolling one. Without either,
//! `migrate` is etcdutl's command for a data directory of another version, which Quorate does not need.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_api::admin::migration_member::Hash;
use quorate_api::admin::standby_state::Phase;
use quorate_api::admin::{FinalizeRequest, MigrationStatus, MigrationStatusRequest, StandbyStatusRequest};
use quorate_api::etcdserverpb as pb;
use tokio::time::{Instant, timeout};

use super::Context;
use crate::Error;
use crate::client::failover::Failover;
use crate::client::{Options, http};
use crate::doctor::metrics::Metrics;
use crate::flags::{Flag, Kind, flag};
use crate::history::member_status;
use crate::render::standby::{Examined, V2};

pub const DETAILS: &str = "\
check reads the version, size, authentication, alarms and v2 keys of the cluster at --endpoints, and estimates how long a migration takes.
It makes the checks of a promotion on each endpoint, so list all members. It changes nothing.
If an endpoint is a Quorate member of a mixed cluster, it shows instead what each member runs, whether the hashes agree, and what is left to do.
finalize ends a rolling migration when all members run Quorate. It enables all features, and etcd can no longer be a member.
The flags are those of etcdutl's migrate, which only prints an alternative.";

pub const FLAGS: &[Flag] = &[
    flag("data-dir", Kind::Text(""), "path to the data directory"),
    flag("target-version", Kind::Text(""), "version to migrate to, as \"X.Y\""),
    flag("force", Kind::Bool(false), "has no effect: nothing is migrated"),
];

const UNSUPPORTED: &str = "Quorate's data directories are not migrated: a later version reads them as they are, and a downgrade is done on \
    the running cluster (quoratectl downgrade enable). To examine an etcd before a migration, run `quoratectl migrate check`";

/// The speed of a download is measured for this long.
const SAMPLE_TIME: Duration = Duration::from_secs(2);
/// HashKV reads the whole database.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);

pub fn run(_: &Context) -> Result<(), Error> {
    Err(Error::NotOffline(UNSUPPORTED))
}

/// A client for one endpoint that does not retry.
fn member_at(context: &Context, endpoint: &str) -> Failover {
    let options = Options { endpoints: vec![endpoint.to_owned()], ..context.settings.client.clone() };
    Failover::new(options, context.settings.command_timeout).retrying_for(Duration::ZERO)
}

/// The first endpoint that runs Quorate, preferably a voter, with its status. etcd lacks the service.
async fn find_quorate(context: &Context) -> Option<(Failover, MigrationStatus)> {
    let (mut learner, cluster) =
        (None, Failover::new(context.settings.client.clone(), context.settings.command_timeout));
    if context.settings.client.credentials.is_some() {
        // Logs in at any voter, because a learner accepts only tokens. The calls below report a failure.
        let _ = member_status(&cluster).await;
    }
    for endpoint in &context.settings.client.endpoints {
        let member = cluster.to(vec![endpoint.clone()]).retrying_for(Duration::ZERO);
        let Ok(status) = migration_status(&member, false).await else { continue };
        if member_status(&member).await.is_ok_and(|status| !status.is_learner) {
            return Some((member, status));
        }
        learner = Some((member, status));
    }
    learner
}

async fn migration_status(member: &Failover, compare_hashes: bool) -> Result<MigrationStatus, Error> {
    let request = MigrationStatusRequest { compare_hashes };
    member.call(&request, |client, request| async move { client.migration().status(request).await }).await
}

pub(super) async fn finalize(context: &Context) -> Result<(), Error> {
    // Without a Quorate member, the first endpoint gives the error.
    let first = || member_at(context, context.settings.client.endpoints.first().map_or("", String::as_str));
    let member = find_quorate(context).await.map_or_else(first, |(member, _)| member).waiting_longer(HASH_TIMEOUT);
    let finalized = member
        .call(&FinalizeRequest {}, |client, request| async move {
            client.migration().finalize(request).await.map_err(|status| match status.code() {
                tonic::Code::Unimplemented => {
                    tonic::Status::failed_precondition("cannot finalize the cluster: no endpoint runs Quorate")
                }
                _ => status,
            })
        })
        .await?;
    context.print(&finalized)
}

/// Fails after the report if the cluster cannot be a source, or if a mixed cluster has no quorum, members that differ, or a CORRUPT alarm.
pub async fn check(context: &Context) -> Result<(), Error> {
    let quorate = find_quorate(context).await;
    if let Some((member, MigrationStatus { is_mixed: true, .. })) = quorate {
        return check_mixed(context, member).await;
    }
    let status =
        context.read(async |client| client.maintenance().status(pb::StatusRequest {}).await).await?.into_inner();
    let members =
        context.read(async |client| client.cluster().member_list(pb::MemberListRequest::default()).await).await?;
    let leases = context.read(async |client| client.lease().lease_leases(pb::LeaseLeasesRequest {}).await).await?;
    // etcd 3.4 has no AuthStatus, but every version rejects a login in this way.
    let login =
        context.call(async |client| Ok(client.auth().authenticate(pb::AuthenticateRequest::default()).await)).await?;
    let is_auth_enabled = !login.is_err_and(|status| status.message() == ApiError::AuthNotEnabled.message());
    let stores = v2_stores(context).await;
    let is_shown = |v2: &V2| stores.iter().any(|(_, shown)| shown == v2);
    let v2 = [V2::Keys, V2::Empty].into_iter().find(is_shown).unwrap_or(V2::NotServed);
    let mut examined = Examined {
        runs_quorate: quorate.is_some(),
        promotion_problems: Vec::new(),
        promotion_notes: Vec::new(),
        members: members.get_ref().members.len(),
        leases: leases.get_ref().leases.len(),
        is_auth_enabled,
        v2,
        download_bytes_per_second: download_speed(context).await?,
        status,
    };
    check_promotion(context, &mut examined).await?;
    context.print(&examined)?;
    if examined.obstacles().is_empty() { Ok(()) } else { Err(Error::Reported) }
}

/// What each endpoint shows through the v2 API.
async fn v2_stores(context: &Context) -> Vec<(&String, V2)> {
    let store_of = async |endpoint| {
        let options = Options { endpoints: vec![String::clone(endpoint)], ..context.settings.client.clone() };
        let store = match timeout(context.settings.command_timeout, http::get(&options, "/v2/keys/")).await {
            Ok(Ok(root)) if root.contains("\"nodes\"") => V2::Keys,
            Ok(Ok(_)) => V2::Empty,
            // With v2 authentication, the store at least has users. A listing may also fail for its size.
            Ok(Err(error)) if ["401", "500"].iter().any(|status| error.to_string().starts_with(status)) => V2::Keys,
            _ => V2::NotServed,
        };
        (endpoint, store)
    };
    futures::future::join_all(context.settings.client.endpoints.iter().map(store_of)).await
}

async fn check_mixed(context: &Context, member: Failover) -> Result<(), Error> {
    let mut status = migration_status(&member.waiting_longer(HASH_TIMEOUT), true).await?;
    let differences = differences(context).await;
    let is_equal = differences.is_empty() && status.members.iter().all(|member| member.hash() != Hash::Different);
    status.remaining.splice(0..0, differences);
    if status.cluster_version.starts_with("3.5.") {
        let served = v2_stores(context).await.into_iter().filter(|(_, v2)| *v2 != V2::NotServed);
        let step =
            |(endpoint, _)| format!("{endpoint} serves the v2 API, whose keys Quorate would lack: remove --enable-v2");
        status.remaining.splice(0..0, served.map(step));
    }
    context.print(&status)?;
    if is_equal && status.revision > 0 && !status.has_corrupt_alarm { Ok(()) } else { Err(Error::Reported) }
}

/// Finds what HashKV misses: a member that has skipped the newest write, or a change of the users. AuthStatus is linearizable, so each
/// endpoint's counters must lie between those of the first endpoint before and after.
async fn differences(context: &Context) -> Vec<String> {
    let counters = async |endpoint: &str| {
        let member = member_at(context, endpoint);
        let call = member
            .call(&pb::AuthStatusRequest {}, |client, request| async move { client.auth().auth_status(request).await });
        let status = call.await.ok()?;
        Some([status.header?.revision.unsigned_abs(), status.auth_revision])
    };
    let (mut found, mut first) = (Vec::new(), None);
    for endpoint in &context.settings.client.endpoints {
        let Some(own) = counters(endpoint).await else { continue };
        let Some((other, before)) = first.replace((endpoint, own)) else { continue };
        let Some(after) = counters(other).await else { continue };
        first = Some((other, after));
        for (at, name) in ["revision", "auth revision"].into_iter().enumerate() {
            found.extend((!(before[at]..=after[at]).contains(&own[at])).then(|| {
                format!(
                    "{endpoint} has {name} {}, but {other} has {}: replace the members that differ from the majority",
                    own[at], after[at]
                )
            }));
        }
    }
    found
}

/// Makes the checks that a standby makes of its source before it fences it.
async fn check_promotion(context: &Context, examined: &mut Examined) -> Result<(), Error> {
    let (settings, first) = (&context.settings, examined.status.header.unwrap_or_default());
    let (problems, notes) = (&mut examined.promotion_problems, &mut examined.promotion_notes);
    // Unlike the status, this call needs a quorum, as the fence does.
    if let Err(error) = context.call(async |client| client.maintenance().alarm(pb::AlarmRequest::default()).await).await
    {
        problems.push(format!("the alarms cannot be listed, so the source could not be fenced: {error}"));
    }
    let standby = context.call(async |client| client.standby().status(StandbyStatusRequest {}).await).await;
    if standby.is_ok_and(|status| status.get_ref().state.as_ref().is_some_and(|state| state.phase() != Phase::Primary))
    {
        problems.push("the cluster is itself a standby: promote it first, or use its source".to_owned());
    }
    let (mut members, mut hashes, mut first_list) = (BTreeSet::new(), BTreeMap::new(), None);
    for endpoint in &settings.client.endpoints {
        let options = Options { endpoints: vec![endpoint.clone()], ..settings.client.clone() };
        let member = member_at(context, endpoint);
        let Ok(pb::StatusResponse { header: Some(header), is_learner: false, .. }) = member_status(&member).await
        else {
            notes.push(format!("{endpoint} was not checked, because it is down or is a learner"));
            continue;
        };
        if header.cluster_id != first.cluster_id {
            problems.push(format!("{endpoint} belongs to cluster {:x}, not {:x}", header.cluster_id, first.cluster_id));
            continue;
        }
        members.insert(header.member_id);
        let request = pb::MemberListRequest::default();
        if let Ok(listed) =
            member.call(&request, |client, request| async move { client.cluster().member_list(request).await }).await
        {
            let list: BTreeMap<u64, Vec<String>> =
                listed.members.into_iter().map(|member| (member.id, member.client_ur_ls)).collect();
            let (other, expected) = first_list.get_or_insert_with(|| (endpoint, list.clone()));
            problems.extend((list != *expected).then(|| {
                format!("{other} and {endpoint} list different members, so they may be separate clusters with one ID")
            }));
        }
        let request = pb::HashKvRequest { revision: first.revision };
        match member
            .waiting_longer(HASH_TIMEOUT)
            .call(&request, |client, request| async move { client.maintenance().hash_kv(request).await })
            .await
        {
            Ok(hashed) => {
                let (other, hash) = *hashes.entry(hashed.compact_revision).or_insert((endpoint, hashed.hash));
                problems.extend((hash != hashed.hash).then(|| {
                    format!(
                        "{other} and {endpoint} have different hashes at revision {}: repair the source first",
                        first.revision
                    )
                }));
            }
            Err(error) => notes.push(format!("the hash of {endpoint} was not compared: {error}")),
        }
        notes.extend(clients(&options, settings.command_timeout).await.map(|found| format!("{endpoint} {found}")));
    }
    if members.len() < examined.members {
        notes.push(format!(
            "only {} of {} members were checked: list all of them in --endpoints and --standby-source",
            members.len(),
            examined.members
        ));
    }
    Ok(())
}

/// Describes the clients of a member that would abort a promotion, if there are any.
async fn clients(options: &Options, wait: Duration) -> Option<String> {
    let fetch = async || timeout(wait, http::get(options, "/metrics")).await.ok()?.ok().map(Metrics);
    let before = fetch().await;
    tokio::time::sleep(SAMPLE_TIME).await;
    let Some((before, after)) = before.zip(fetch().await) else {
        return Some("does not serve /metrics, so a promotion cannot find its clients".to_owned());
    };
    let calls = |metrics: &Metrics, stage: &str, method: &str| {
        let (name, label) = (format!("grpc_server_{stage}_total"), format!("grpc_method=\"{method}"));
        metrics.samples(&name).filter(|(labels, _)| labels.contains(&label)).map(|(_, value)| value as u64).sum::<u64>()
    };
    let watches = after.sum("etcd_debugging_mvcc_watch_stream_total") as u64;
    let keep_alives =
        calls(&after, "started", "LeaseKeepAlive").saturating_sub(calls(&after, "handled", "LeaseKeepAlive"));
    let reads = calls(&after, "started", "Range").saturating_sub(calls(&before, "started", "Range"));
    (watches + keep_alives + reads > 0).then(|| format!("has {watches} watch streams, {keep_alives} keep-alive streams and {reads} reads in 2 s: move these clients to the standby before its promotion"))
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
