//! The console's API for everything but keys: members, backups, load, leases, users and roles.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_api::admin::{BrowseRequest, Grouping, HistoryStatusRequest};
use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb as pb;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{Failure, Reply, State};
use crate::Error;
use crate::client::failover::Failover;
use crate::client::members::Reached;
use crate::client::{Credentials, prefix_end};
use crate::history::usage::{self, Rank, Sizes};
use crate::history::{self, show};
use crate::value::{escape, escape_line, unescape};

const SAMPLE_PERIOD: Duration = Duration::from_secs(2);
const SIZES_INTERVAL: Duration = Duration::from_secs(30);
const TOP_ROWS: usize = 25;
const LEASES_PER_PAGE: usize = 50;
const LEASE_KEYS_MAX: usize = 500;
/// Concurrent calls for the details of leases, users and roles.
const CALLS_MAX: usize = 16;

/// The last sizes by prefix, and when they were summed.
pub(super) type CachedSizes = Mutex<Option<(Grouping, Instant, Sizes)>>;

pub(super) async fn session(console: State) -> Json<Value> {
    let settings = &console.settings;
    let user = match &settings.client.credentials {
        Some(Credentials::Password { user, .. }) => Some(escape_line(user)),
        _ => None,
    };
    Json(
        json!({ "title": settings.title, "user": user, "writable": settings.allows_writes, "version": env!("CARGO_PKG_VERSION") }),
    )
}

/// The member and the type of an alarm among the errors of a status, such as `memberID:7 alarm:NOSPACE`.
fn alarm(error: &str) -> Option<(u64, &str)> {
    let (member, kind) = error.split_once("alarm:")?;
    Some((member.trim().strip_prefix("memberID:").and_then(|id| id.parse().ok()).unwrap_or(0), kind.trim()))
}

fn member_json(Reached { member, status }: &Reached) -> Value {
    let urls: Vec<String> = member.client_ur_ls.iter().map(|url| escape_line(url)).collect();
    let mut json = json!({ "id": format!("{:x}", member.id), "name": escape_line(&member.name), "urls": urls, "learner": member.is_learner });
    match status {
        Err(error) => json["error"] = error.to_string().into(),
        Ok((_, status)) => {
            json["status"] = json!({
                "leader": status.leader == member.id,
                "term": status.raft_term,
                "committed": status.raft_index,
                "applied": status.raft_applied_index,
                "revision": status.header.map_or(0, |header| header.revision),
                "size": status.db_size,
                "sizeInUse": status.db_size_in_use,
                "quota": status.db_size_quota,
                "errors": status.errors.iter().filter(|error| alarm(error).is_none()).collect::<Vec<_>>(),
            });
        }
    }
    json
}

/// Members and alarms are shown even without a quorum. The other parts are then missing.
pub(super) async fn overview(console: State) -> Reply {
    let cluster = &console.cluster;
    let count = BrowseRequest { limit: 1, ..Default::default() };
    let (members, history, count) = tokio::join!(
        console.members.reach(cluster),
        history::status(cluster, &HistoryStatusRequest {}),
        history::browse(cluster, &count)
    );
    let members = members?;
    // Listing the alarms would be a proposal, but each status has them too.
    let errors = members.iter().flat_map(|reached| &reached.status).flat_map(|(_, status)| &status.errors);
    let alarms: BTreeSet<_> = errors.filter_map(|error| alarm(error)).collect();
    let error = history.as_ref().err().map(ToString::to_string);
    let history = history.ok().map(|status| {
        json!({
            "revision": status.revision,
            "compactRevision": status.compact_revision,
            "oldestRevision": status.oldest_revision,
            "oldestTime": show::time(status.oldest_time_ms),
            "retainedBytes": status.retained_bytes,
            "retentionMs": status.retention_ms,
            "retentionBytes": status.retention_bytes,
        })
    });
    Ok(Json(json!({
        "members": members.iter().map(member_json).collect::<Vec<_>>(),
        "alarms": alarms.iter().map(|(member, kind)| json!({ "member": format!("{member:x}"), "type": kind })).collect::<Vec<_>>(),
        "history": history,
        "keys": count.ok().map(|page| page.keys),
        "error": error,
    })))
}

pub(super) async fn backups(console: State) -> Reply {
    let Some(list) = &console.settings.backups else { return Ok(Json(json!({ "backups": null }))) };
    let mut backups = list().await.map_err(|reason| Failure(StatusCode::BAD_GATEWAY, reason))?;
    backups.sort_by(|one, other| other.time.cmp(&one.time));
    Ok(Json(json!({ "backups": backups })))
}

#[derive(Deserialize)]
pub(super) struct TopQuery {
    #[serde(default)]
    prefix: String,
    depth: u32,
    sort: String,
}

pub(super) async fn top(console: State, Query(query): Query<TopQuery>) -> Reply {
    let (grouping, rank) =
        (Grouping { prefix: unescape(&query.prefix), depth: query.depth }, Rank::parse(&query.sort)?);
    let sizes = {
        let mut cached = console.sizes.lock().await;
        let fresh = match cached.take().filter(|(of, at, _)| *of == grouping && at.elapsed() < SIZES_INTERVAL) {
            Some(fresh) => fresh,
            None => (grouping.clone(), Instant::now(), usage::sizes(&console.cluster, &grouping).await?),
        };
        cached.insert(fresh).2.clone()
    };
    let mut report = usage::sample((&console.cluster, &console.members), &grouping, SAMPLE_PERIOD, &sizes).await?;
    report.rank(rank, TOP_ROWS);
    Ok(Json(json!(report)))
}

async fn lease_json(cluster: Failover, id: i64, keys: bool) -> Result<Value, Error> {
    let lease = history::time_to_live(&cluster, &pb::LeaseTimeToLiveRequest { id, keys }).await?;
    let mut keys: Vec<&Bytes> = lease.keys.iter().collect();
    keys.sort_unstable();
    let shown: Vec<String> = keys.iter().take(LEASE_KEYS_MAX).map(|key| escape(key)).collect();
    Ok(
        json!({ "id": format!("{id:x}"), "ttl": lease.ttl, "grantedTtl": lease.granted_ttl, "keys": shown, "keyCount": keys.len() }),
    )
}

#[derive(Deserialize)]
pub(super) struct LeasesQuery {
    page: usize,
}

pub(super) async fn leases(console: State, Query(query): Query<LeasesQuery>) -> Reply {
    let list = console
        .cluster
        .call(&pb::LeaseLeasesRequest {}, |client, request| async move { client.lease().lease_leases(request).await });
    let mut ids: Vec<i64> = list.await?.leases.into_iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    let total = ids.len();
    let page = stream::iter(ids.into_iter().skip(query.page.saturating_mul(LEASES_PER_PAGE)).take(LEASES_PER_PAGE));
    let leases: Vec<Value> =
        page.map(|id| lease_json(console.cluster.clone(), id, false)).buffered(CALLS_MAX).try_collect().await?;
    Ok(Json(json!({ "total": total, "pageSize": LEASES_PER_PAGE, "leases": leases })))
}

#[derive(Deserialize)]
pub(super) struct LeaseQuery {
    id: String,
}

pub(super) async fn lease(console: State, Query(query): Query<LeaseQuery>) -> Reply {
    let id =
        u64::from_str_radix(&query.id, 16).map_err(|_| history::Error::Value(query.id, "a lease id in hexadecimal"))?;
    Ok(Json(lease_json(console.cluster.clone(), id.cast_signed(), true).await?))
}

async fn user_json(cluster: Failover, name: String) -> Result<Value, Error> {
    let request = pb::AuthUserGetRequest { name };
    let user = cluster.call(&request, |client, request| async move { client.auth().user_get(request).await }).await?;
    Ok(
        json!({ "name": escape_line(&request.name), "roles": user.roles.iter().map(|role| escape_line(role)).collect::<Vec<_>>() }),
    )
}

async fn role_json(cluster: Failover, role: String) -> Result<Value, Error> {
    let request = pb::AuthRoleGetRequest { role };
    let role = cluster.call(&request, |client, request| async move { client.auth().role_get(request).await }).await?;
    let permissions = role.perm.iter().map(|permission| {
        let (key, end) = (&permission.key, &permission.range_end);
        let scope = match &end[..] {
            [] => "key",
            [0] if key.iter().all(|byte| *byte == 0) && key.len() <= 1 => "all",
            _ if *end == prefix_end(key) => "prefix",
            [0] => "from",
            _ => "range",
        };
        let (read, write) = (permission.perm_type() != Type::Write, permission.perm_type() != Type::Read);
        json!({ "scope": scope, "key": escape(key), "end": escape(end), "read": read, "write": write })
    });
    Ok(json!({ "name": escape_line(&request.role), "permissions": permissions.collect::<Vec<_>>() }))
}

pub(super) async fn access(console: State) -> Reply {
    let cluster = &console.cluster;
    let (status, users, roles) = tokio::try_join!(
        cluster
            .call(&pb::AuthStatusRequest {}, |client, request| async move { client.auth().auth_status(request).await }),
        cluster
            .call(&pb::AuthUserListRequest {}, |client, request| async move { client.auth().user_list(request).await }),
        cluster
            .call(&pb::AuthRoleListRequest {}, |client, request| async move { client.auth().role_list(request).await }),
    )?;
    let users: Vec<Value> = stream::iter(users.users)
        .map(|user| user_json(cluster.clone(), user))
        .buffered(CALLS_MAX)
        .try_collect()
        .await?;
    let roles: Vec<Value> = stream::iter(roles.roles)
        .map(|role| role_json(cluster.clone(), role))
        .buffered(CALLS_MAX)
        .try_collect()
        .await?;
    Ok(Json(json!({ "enabled": status.enabled, "users": users, "roles": roles })))
}
