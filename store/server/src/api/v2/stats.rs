//! `/v2/stats/self`, `/v2/stats/leader` and `/v2/stats/store`.

use std::sync::{Mutex, PoisonError};

use http::request::Parts;
use http::{Response, StatusCode};
use jiff::Timestamp;
use quorate_v2::json;
use serde_json::{Map, Value, json};

use super::{JSON, V2};
use crate::api::gateway::Json;
use crate::api::http::Probe;
use crate::state::store::Store;

/// When this member started, and when it learned of its current leader.
pub(super) struct Times {
    started: Timestamp,
    leader_known: Mutex<Timestamp>,
}

impl Times {
    pub fn new() -> Times {
        Times { started: Timestamp::now(), leader_known: Mutex::new(Timestamp::now()) }
    }

    /// Never returns.
    pub async fn follow(&self, store: &Store) {
        loop {
            let leader = store.status().leader;
            store.health().until(|now| now.leader != leader).await;
            *self.leader_known.lock().unwrap_or_else(PoisonError::into_inner) = Timestamp::now();
        }
    }
}

pub(super) fn serve(v2: &V2, parts: &Parts, name: &str) -> Response<Json> {
    let body = match name {
        "self" => Some(own(v2)),
        "leader" => leader(&v2.store),
        "store" => Some(store(&v2.store)),
        _ => return v2.not_found(),
    };
    v2.reject_method(&parts.method, "GET").unwrap_or_else(|| match body {
        Some(body) => v2.respond(StatusCode::OK, JSON, json::encode(&body)),
        None => v2.message(StatusCode::FORBIDDEN, "not current leader"),
    })
}

fn own(v2: &V2) -> Value {
    let (raft, membership) = (v2.store.raft(), v2.store.membership());
    let since = *v2.times.leader_known.lock().unwrap_or_else(PoisonError::into_inner);
    let uptime = format!("{}s", Timestamp::now().duration_since(since).as_secs_f64());
    json!({
        "name": membership.get(v2.store.identity().member_id).map_or("", |member| &member.name),
        "id": raft["id"],
        "state": raft["raftState"],
        "startTime": v2.times.started,
        "leaderInfo": { "leader": raft["lead"], "uptime": uptime, "startTime": since },
    })
}

/// `None` on a follower.
fn leader(store: &Store) -> Option<Value> {
    let latency = |(id, link): (u64, crate::telemetry::link::Link)| {
        (format!("{id:x}"), json!({ "latency": { "current": link.round_trip.as_secs_f64() * 1e3 } }))
    };
    let followers: Map<String, Value> = store.peers().all_links().into_iter().map(latency).collect();
    store.is_leader().then(|| json!({ "leader": format!("{:x}", store.identity().member_id), "followers": followers }))
}

fn store(store: &Store) -> Value {
    let metrics = &store.metrics().v2;
    let mut stats = json!({ "expireCount": metrics.expired.get(), "watchers": metrics.watchers.get() });
    let mut add = |name: &str, [succeeded, failed]: [u64; 2]| {
        stats[format!("{name}Success")] = succeeded.into();
        stats[format!("{name}Fail")] = failed.into();
    };
    add("gets", metrics.reads());
    add("sets", metrics.writes("set"));
    for action in ["delete", "update", "create", "compareAndSwap", "compareAndDelete"] {
        add(action, metrics.writes(action));
    }
    stats
}
