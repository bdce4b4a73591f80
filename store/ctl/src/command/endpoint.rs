//! `endpoint status|health|hashkv`: queries each endpoint separately.

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::{
    AlarmRequest, AlarmType, HashKvRequest, MemberListRequest, RangeRequest, StatusRequest,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::Context;
use crate::Error;
use crate::client::{self, Client, Options};
use crate::flags::{Flag, Kind, flag};
use crate::render::endpoint::{Hash, Hashes, Health, Healths, Statuses};

const CLUSTER: Flag = flag("cluster", Kind::Bool(false), "use all endpoints from the cluster member list");
const REV: Flag = flag("rev", Kind::Int(0), "hash up to this revision (0 = the newest)");

pub const FLAGS: &[Flag] = &[CLUSTER];
pub const HASH_KV: &[Flag] = &[REV];

pub async fn status(context: &Context) -> Result<(), Error> {
    context.settings.format.ensure_not_protobuf()?;
    let mut statuses = Vec::new();
    let mut failed = false;
    for (endpoint, options) in endpoints(context, &CLUSTER).await? {
        match context.call_with(&options, async |client| client.maintenance().status(StatusRequest {}).await).await {
            Ok(response) => statuses.push((endpoint, response.into_inner())),
            Err(error) if applies_to_all(&error) => return Err(error),
            Err(error) => {
                failed = true;
                eprintln!("Failed to get the status of endpoint {endpoint} ({error})");
            }
        }
    }
    if !statuses.is_empty() {
        context.print(&Statuses(statuses))?;
    }
    if failed { Err(Error::Reported) } else { Ok(()) }
}

pub async fn hash_kv(context: &Context) -> Result<(), Error> {
    context.settings.format.ensure_not_protobuf()?;
    let request = HashKvRequest { revision: context.parsed.int(&REV) };
    let mut hashes = Vec::new();
    let mut failure = None;
    for (endpoint, options) in endpoints(context, &CLUSTER).await? {
        match context.call_with(&options, async |client| client.maintenance().hash_kv(request).await).await {
            Ok(response) => hashes.push(Hash { endpoint, response: response.into_inner() }),
            Err(error) if applies_to_all(&error) => return Err(error),
            Err(error) => {
                eprintln!("Failed to get the hash of endpoint {endpoint} ({error})");
                failure = Some(error);
            }
        }
    }
    if !hashes.is_empty() {
        context.print(&Hashes(hashes))?;
    }
    failure.map_or(Ok(()), Err)
}

/// Whether every other endpoint would fail in the same way, as with a wrong password.
fn applies_to_all(error: &Error) -> bool {
    match error {
        Error::Client(client::Error::Authenticate(status)) => !client::is_transient(status),
        other => matches!(other, Error::Client(_)),
    }
}

/// Checks all endpoints concurrently, so that a dead one does not delay the others. Results are printed in the given
/// order.
pub async fn health(context: &Context) -> Result<(), Error> {
    context.settings.format.ensure_not_protobuf()?;
    let timeout = context.settings.command_timeout;
    let mut checks = JoinSet::new();
    for (position, (endpoint, options)) in endpoints(context, &CLUSTER).await?.into_iter().enumerate() {
        checks.spawn(async move {
            let start = Instant::now();
            let error = check(&options, start + timeout).await.err().map(|error| error.to_string());
            (position, Health { endpoint, took: start.elapsed(), error })
        });
    }
    let mut healths = checks.join_all().await;
    healths.sort_by_key(|(position, _)| *position);
    let healths = Healths(healths.into_iter().map(|(_, health)| health).collect());
    context.print(&healths)?;
    for line in healths.unhealthy_lines(context.settings.format) {
        eprintln!("{line}");
    }
    if healths.0.iter().any(|health| health.error.is_some()) { Err(Error::Unhealthy) } else { Ok(()) }
}

/// An endpoint is healthy if it serves a linearizable read (or denies it to this user) and has no alarm.
async fn check(options: &Options, deadline: Instant) -> Result<(), Error> {
    let ask = async {
        let client = Client::connect_until(options, deadline, |_| ()).await?;
        let request = RangeRequest { key: "health".into(), ..RangeRequest::default() };
        if let Err(status) = client.kv().range(request).await
            && status.message() != quorate_api::Error::PermissionDenied.message()
        {
            return Err(Error::Rpc(status));
        }
        let request = AlarmRequest { action: AlarmAction::Get.into(), ..AlarmRequest::default() };
        let alarms = client.maintenance().alarm(request).await?.into_inner().alarms;
        let active = alarms.iter().map(|alarm| alarm.alarm()).filter(|alarm| *alarm != AlarmType::None);
        let names: String = active.map(|alarm| format!("{} ", alarm.as_str_name())).collect();
        if names.is_empty() { Ok(()) } else { Err(Error::ActiveAlarms(names)) }
    };
    timeout_at(deadline, ask).await.unwrap_or(Err(Error::DeadlineExceeded))
}

/// Each endpoint of `--endpoints` with options that reach only it; with `cluster` the client URLs of every member.
pub async fn endpoints(context: &Context, cluster: &Flag) -> Result<Vec<(String, Options)>, Error> {
    let options = &context.settings.client;
    let names =
        if context.parsed.bool(cluster) { client_urls(context).await? } else { context.settings.endpoints.clone() };
    if names.is_empty() {
        return Err(client::Error::NoEndpoints.into());
    }
    let alone = |name: String| (name.clone(), Options { endpoints: vec![name], ..options.clone() });
    Ok(names.into_iter().map(alone).collect())
}

async fn client_urls(context: &Context) -> Result<Vec<String>, Error> {
    let request = MemberListRequest { linearizable: true };
    let response = context
        .read(async |client| client.cluster().member_list(request).await)
        .await
        .map_err(|error| Error::ClusterEndpoints(error.into()))?;
    let mut urls = Vec::new();
    for url in response.into_inner().members.into_iter().flat_map(|member| member.client_ur_ls) {
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    Ok(urls)
}
