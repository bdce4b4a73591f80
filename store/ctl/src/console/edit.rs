//! The console's API for editing one key. The preview and the write take the same request, which names the revision that the user saw.
//!
//! Invariant: an edit is one transaction, which compares that revision, and that a new name is free.

use axum::Json;
use axum::http::StatusCode;
use bytes::Bytes;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::mvccpb::KeyValue;
use serde::Deserialize;
use serde_json::json;

use super::cluster::lease_id;
use super::keys::{lines_json, version};
use super::{Failure, Reply, State};
use crate::Error;
use crate::client::failover::Failover;
use crate::history::{self, Keys, show};
use crate::transfer::Format;
use crate::value::{escape, unescape};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Edit {
    /// The key and the revision that were shown; absent for a new key.
    original: Option<(String, i64)>,
    /// Absent for a deletion.
    result: Option<NewKey>,
}

#[derive(Deserialize)]
struct NewKey {
    key: String,
    /// Absent if the value stays, so that a masked Secret can be renamed.
    value: Option<String>,
    escaped: bool,
    /// `json` or `yaml`; empty for any value.
    validate: String,
    /// An existing lease, or else the TTL of a new one in seconds; empty and 0 for none.
    lease: String,
    ttl: u32,
}

struct Write {
    key: Bytes,
    before: Option<KeyValue>,
    after: Option<KeyValue>,
}

fn conflict(message: String) -> Failure {
    Failure(StatusCode::CONFLICT, format!("Nothing was written, because {message}."))
}

impl NewKey {
    async fn version(&self, cluster: &Failover, original: Option<&KeyValue>) -> Result<KeyValue, Error> {
        let key = unescape(&self.key);
        if !Keys::with_prefix(Bytes::new()).contains(&key) {
            return Err(history::Error::Value(self.key.clone(), "a valid key").into());
        }
        let value = match &self.value {
            Some(text) if self.escaped => unescape(text),
            Some(text) => text.clone().into(),
            None => original.map(|kv| kv.value.clone()).unwrap_or_default(),
        };
        if !self.validate.is_empty()
            && let Format::Document(syntax) = Format::parse(&self.validate)?
        {
            syntax.validate(&value)?;
        }
        let lease = if self.lease.is_empty() { 0 } else { lease_id(&self.lease)? };
        if lease != 0
            && history::time_to_live(cluster, &pb::LeaseTimeToLiveRequest { id: lease, keys: false }).await?.ttl < 0
        {
            return Err(history::Error::Value(self.lease.clone(), "an existing lease").into());
        }
        Ok(KeyValue { key, value, lease, ..Default::default() })
    }
}

impl Edit {
    async fn writes(&self, cluster: &Failover) -> Result<Vec<Write>, Failure> {
        let mut writes = Vec::new();
        if let Some((name, shown)) = &self.original {
            let key = unescape(name);
            let before = version(cluster, &key, 0, false)
                .await?
                .ok_or_else(|| conflict(format!("{name} was deleted since revision {shown}")))?;
            if before.mod_revision != *shown {
                let now = before.mod_revision;
                return Err(conflict(format!(
                    "{name} was changed at revision {now}, after the revision {shown} that you edited. Go back to copy your text, and open it again"
                )));
            }
            writes.push(Write { key, before: Some(before), after: None });
        }
        let Some(result) = &self.result else { return Ok(writes) };
        let after = result.version(cluster, writes.first().and_then(|write| write.before.as_ref())).await?;
        if let Some(same) = writes.first_mut().filter(|write| write.key == after.key) {
            same.after = Some(after);
        } else if version(cluster, &after.key, 0, false).await?.is_some() {
            return Err(conflict(format!("{} exists already", result.key)));
        } else {
            writes.push(Write { key: after.key.clone(), before: None, after: Some(after) });
        }
        Ok(writes)
    }
}

pub(super) async fn preview(console: State, Json(edit): Json<Edit>) -> Reply {
    // A value that the user has typed is no secret to the browser.
    let reveal = edit.result.as_ref().is_some_and(|result| result.value.is_some());
    let change = |Write { key, before, after }: &Write| {
        let (before, after) = (before.as_ref(), after.as_ref());
        json!({ "key": escape(key), "type": show::kind(before, after).name(), "diff": lines_json(key, before, after, reveal) })
    };
    Ok(Json(json!({ "changes": edit.writes(&console.cluster).await?.iter().map(change).collect::<Vec<_>>() })))
}

pub(super) async fn apply(console: State, Json(edit): Json<Edit>) -> Reply {
    let cluster = &console.cluster;
    let mut writes = edit.writes(cluster).await?;
    if let Some(ttl) = edit.result.map(|result| result.ttl).filter(|ttl| *ttl > 0) {
        // A server checks the permissions for a branch that it does not take, so a denied edit leaves no lease. After a conflict, that expires.
        let probe = pb::TxnRequest { failure: transaction(&writes).success, ..Default::default() };
        cluster.call(&probe, |client, probe| async move { client.kv().txn(probe).await }).await?;
        let request = pb::LeaseGrantRequest { ttl: ttl.into(), id: 0 };
        let lease =
            cluster.call(&request, |client, request| async move { client.lease().lease_grant(request).await }).await?;
        writes.iter_mut().flat_map(|write| &mut write.after).for_each(|kv| kv.lease = lease.id);
    }
    let unknown = |error: Error| match crate::client::failover::is_retriable(&error) {
        true => Failure(StatusCode::BAD_GATEWAY, format!("The write may or may not take effect: {error}")),
        false => error.into(),
    };
    let response = cluster
        .call(&transaction(&writes), |client, txn| async move { client.kv().txn(txn).await })
        .await
        .map_err(unknown)?;
    if !response.succeeded {
        // An attempt whose response was lost may have written it.
        for Write { key, after, .. } in writes {
            let content = |kv: KeyValue| (kv.value, kv.lease);
            if version(cluster, &key, 0, false).await?.map(content) != after.map(content) {
                return Err(Failure(
                    StatusCode::CONFLICT,
                    format!("Another client has just changed {}. Open it again.", escape(&key)),
                ));
            }
        }
    }
    Ok(Json(json!({})))
}

fn transaction(writes: &[Write]) -> pb::TxnRequest {
    let mut txn = pb::TxnRequest::default();
    for Write { key, before, after } in writes {
        txn.compare.push(pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(before.as_ref().map_or(0, |kv| kv.mod_revision))),
            ..Default::default()
        });
        let request = match after.clone() {
            Some(KeyValue { key, value, lease, .. }) => {
                Op::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() })
            }
            None => Op::RequestDeleteRange(pb::DeleteRangeRequest { key: key.clone(), ..Default::default() }),
        };
        txn.success.push(pb::RequestOp { request: Some(request) });
    }
    txn
}
