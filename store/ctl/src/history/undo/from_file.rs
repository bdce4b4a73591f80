//! Plans an import: the writes that give a prefix the content of a file.

use bytes::Bytes;
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::mvccpb::KeyValue;

use super::from_backup::State;
use super::planner::{Planner, Wanted};
use super::{LostLease, Options, Plan};
use crate::Error;
use crate::client::failover::Failover;
use crate::history::{self, Keys};
use crate::transfer::Entries;

/// A key that exists keeps its lease. With `prune`, the keys that `entries` lacks are deleted.
pub(crate) async fn plan(cluster: &Failover, prefix: &Bytes, entries: Entries, prune: bool) -> Result<Plan, Error> {
    let keys = Keys::with_prefix(prefix.clone());
    let header =
        history::kv_range(cluster, &RangeRequest { key: keys.key.clone(), count_only: true, ..Default::default() })
            .await?
            .header;
    let State(mut current) = State::of_cluster(cluster, &keys, header.unwrap_or_default().revision).await?;
    let mut planner =
        Planner::new(cluster, Options { force: false, lost_lease: LostLease::Skip, namespace: None }).await?;
    for (name, value) in entries {
        let key = Bytes::from([&prefix[..], &name].concat());
        if !keys.contains(&key) {
            return Err(history::Error::Value(crate::value::escape(&key), "a valid key").into());
        }
        let now = current.remove(&key);
        let lease = now.as_ref().map_or(0, |now| now.content.lease);
        planner.add(&key, Wanted::Version(KeyValue { value, lease, ..Default::default() }), now.as_ref(), None).await?;
    }
    if prune {
        for (key, now) in &current {
            planner.add(key, Wanted::Absent, Some(now), None).await?;
        }
    }
    planner.finish().await
}
