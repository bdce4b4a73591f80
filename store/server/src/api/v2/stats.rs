//! `/v2/stats/self`, `/v2/stats/leader` and `/v2/stats/store`.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use http::request::Parts;
use http::{Response, StatusCode};
use jiff::Timestamp;
use quorate_v2::json;
use serde_json::{Map, Value, json};

use super::{JSON, V2};
use crate::api::gateway::Json;
use crate::api::http::Probe;
use crate::state::store::Store;
use crate::telemetry::link::{Appends, Link};

/// The interval over which rates are measured.
const RATE_INTERVAL: Duration = Duration::from_secs(1);

/// The statistics that depend on time.
pub(super) struct Stats {
    started: Timestamp,
    /// When this member learned of its current leader.
    leader_known: Mutex<Timestamp>,
    /// Appends and their bytes per second, received and sent.
    rates: Mutex<[[f64; 2]; 2]>,
}

impl Stats {
    pub fn new() -> Stats {
        Stats { started: Timestamp::now(), leader_known: Mutex::new(Timestamp::now()), rates: Mutex::default() }
    }

    /// Never returns.
    pub async fn follow(&self, store: &Store) {
        tokio::join!(self.follow_leader(store), self.measure_rates(store));
    }

    async fn follow_leader(&self, store: &Store) {
        loop {
            let leader = store.status().leader;
            store.health().until(|now| now.leader != leader).await;
            *self.leader_known.lock().unwrap_or_else(PoisonError::into_inner) = Timestamp::now();
        }
    }

    async fn measure_rates(&self, store: &Store) {
        loop {
            let (before, start) = (appends(store), Instant::now());
            tokio::time::sleep(RATE_INTERVAL).await;
            let (after, seconds) = (appends(store), start.elapsed().as_secs_f64());
            // The totals fall when a member is removed.
            let rate = |before: u64, after: u64| after.saturating_sub(before) as f64 / seconds;
            *self.rates.lock().unwrap_or_else(PoisonError::into_inner) = std::array::from_fn(|direction| {
                let (before, after) = (before[direction], after[direction]);
                [rate(before.count, after.count), rate(before.bytes, after.bytes)]
            });
        }
    }
}

/// The appends that were received from the current peers, and those that were sent to them.
fn appends(store: &Store) -> [Appends; 2] {
    let [mut received, mut sent] = [Appends::default(); 2];
    for link in store.peers().all_links().into_values() {
        received += link.received_appends;
        sent += link.sent_appends;
    }
    [received, sent]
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
    let since = *v2.stats.leader_known.lock().unwrap_or_else(PoisonError::into_inner);
    let uptime = format!("{}s", Timestamp::now().duration_since(since).as_secs_f64());
    let mut stats = json!({
        "name": membership.get(v2.store.identity().member_id).map_or("", |member| &member.name),
        "id": raft["id"],
        "state": raft["raftState"],
        "startTime": v2.stats.started,
        "leaderInfo": { "leader": raft["lead"], "uptime": uptime, "startTime": since },
    });
    let rates = *v2.stats.rates.lock().unwrap_or_else(PoisonError::into_inner);
    for ((direction, total), [messages, bytes]) in ["recv", "send"].into_iter().zip(appends(&v2.store)).zip(rates) {
        stats[format!("{direction}AppendRequestCnt")] = total.count.into();
        // As in etcd, an idle direction has no rates.
        if messages > 0.0 {
            stats[format!("{direction}PkgRate")] = messages.into();
            stats[format!("{direction}BandwidthRate")] = bytes.into();
        }
    }
    stats
}

/// `None` on a follower.
fn leader(store: &Store) -> Option<Value> {
    let follower = |(id, link): (u64, Link)| {
        let latency = json!({
            "current": link.round_trip.as_secs_f64() * 1e3,
            "average": link.round_trips.mean,
            "standardDeviation": link.round_trips.standard_deviation(),
            "minimum": link.round_trips.minimum,
            "maximum": link.round_trips.maximum,
        });
        let counts = json!({ "fail": link.dropped_appends, "success": link.sent_appends.count });
        (format!("{id:x}"), json!({ "latency": latency, "counts": counts }))
    };
    let followers: Map<String, Value> = store.peers().all_links().into_iter().map(follower).collect();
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
