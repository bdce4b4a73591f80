//! A queue of sessions, which underlies etcd's locks and elections: the oldest key under a name holds the lock, or
//! leads. Keys and order match the `concurrency` package of etcd's Go client, so that the two clients exclude each
//! other.

pub use crate::compat::in_client_queue::*;

use bytes::Bytes;
use quorate_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_api::etcdserverpb::{PutRequest, RangeRequest, RangeResponse};
use quorate_api::mvccpb::event::EventType;
use tonic::{Code, Status};

use super::events::Events;
use super::{Client, Options, prefix_end, repeat_read};

/// The common prefix of all keys of a queue.
pub fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// The oldest key of a queue, if it has any.
pub async fn first(client: &Client, prefix: &Bytes) -> Result<RangeResponse, Status> {
    one_by_age(client, prefix, SortOrder::Ascend, 0).await
}

/// A session's entry in a queue.
pub struct QueueEntry {
    prefix: Bytes,
    key: Bytes,
    created: i64,
}

impl QueueEntry {
    /// Joins the end of the queue with a session's lease, which must not be in this queue yet.
    pub async fn take(client: &Client, lease: i64, name: &[u8], value: Bytes) -> Result<QueueEntry, Status> {
        let prefix = prefix(name);
        let key = Bytes::from([&prefix[..], format!("{lease:x}").as_bytes()].concat());
        let request = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let header = client.kv().put(request).await?.into_inner().header;
        Ok(QueueEntry { prefix, key, created: header.unwrap_or_default().revision })
    }

    /// Waits until every older key is deleted, and returns this entry's key, which is missing if the session expired
    /// during the wait.
    pub async fn reached(&self, client: &Client, options: &Options) -> Result<RangeResponse, Status> {
        // At most one iteration for each older key: no new key can be older than ours.
        loop {
            let before = one_by_age(client, &self.prefix, SortOrder::Descend, self.created - 1).await?;
            let Some(next) = before.kvs.into_iter().next() else { break };
            let revision = before.header.unwrap_or_default().revision;
            // Watch only the direct predecessor, so that a deletion wakes one waiter and not all.
            deleted(Events::new(client, options, next.key, Bytes::new(), revision + 1)).await?;
        }
        let request = RangeRequest { key: self.key.clone(), ..RangeRequest::default() };
        Ok(repeat_read(async || client.kv().range(request.clone()).await).await?.into_inner())
    }
}

/// The oldest or newest key of a queue with a create revision of at most `created_max` (0 for no limit).
async fn one_by_age(
    client: &Client,
    prefix: &Bytes,
    order: SortOrder,
    created_max: i64,
) -> Result<RangeResponse, Status> {
    let request = RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_order: order.into(),
        sort_target: SortTarget::Create.into(),
        max_create_revision: created_max,
        ..RangeRequest::default()
    };
    Ok(repeat_read(async || client.kv().range(request.clone()).await).await?.into_inner())
}

/// Waits until the key is deleted. Also returns if its history was compacted: the caller must then read the queue
/// again.
async fn deleted(mut events: Events) -> Result<(), Status> {
    loop {
        match events.next().await {
            Ok(response) if response.events.iter().any(|event| event.r#type() == EventType::Delete) => return Ok(()),
            Ok(_) => {}
            Err(status) if status.code() == Code::OutOfRange => return Ok(()),
            Err(status) => return Err(status),
        }
    }
}
