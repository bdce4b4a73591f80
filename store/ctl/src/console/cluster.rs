//! The console's API for the session, backups, load and leases.

use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_api::admin::Grouping;

use quorate_api::etcdserverpb as pb;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::{Failure, Reply, State};
use crate::Error;
use crate::client::failover::Failover;

use crate::client::Credentials;
use crate::history;
use crate::history::usage::{self, Rank, Sizes};
use crate::value::{escape, escape_line, unescape};

const SAMPLE_PERIOD: Duration = Duration::from_secs(2);
const SIZES_INTERVAL: Duration = Duration::from_secs(30);
const TOP_ROWS: usize = 25;
const LEASES_PER_PAGE: usize = 50;
const LEASE_KEYS_MAX: usize = 500;
/// Concurrent calls for the details of leases, users and roles.
pub(super) const CALLS_MAX: usize = 16;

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

pub(super) fn lease_id(text: &str) -> Result<i64, history::Error> {
    u64::from_str_radix(text.trim(), 16)
        .map(u64::cast_signed)
        .map_err(|_| history::Error::Value(text.to_owned(), "a lease id in hexadecimal"))
}

pub(super) async fn lease(console: State, Query(query): Query<LeaseQuery>) -> Reply {
    Ok(Json(lease_json(console.cluster.clone(), lease_id(&query.id)?, true).await?))
}

pub(super) async fn revoke_lease(console: State, Json(query): Json<LeaseQuery>) -> Reply {
    let request = pb::LeaseRevokeRequest { id: lease_id(&query.id)? };
    console.cluster.call(&request, |client, request| async move { client.lease().lease_revoke(request).await }).await?;
    Ok(Json(json!({})))
}
