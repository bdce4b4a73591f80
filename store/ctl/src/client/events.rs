//! A watch from a revision that survives broken streams, without missing or repeating an event.

use std::time::Duration;

use bytes::Bytes;
use quorate_api::Error as Api;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use tokio_stream::StreamExt;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status, Streaming};

use super::{Client, Options, is_transient, reconnect};

/// Delay before a broken stream is reopened. Retries continue until the user interrupts them: a watch outlives any
/// outage.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);

/// Asks the member to close the stream if it loses its leader, instead of going silent.
pub fn require_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    request
}

/// The reason why the server canceled a watch.
pub fn end_reason(response: &WatchResponse) -> &str {
    match (response.compact_revision, response.cancel_reason.as_str()) {
        (1.., _) => Api::Compacted.message(),
        (_, "") => Api::FutureRev.message(),
        (_, reason) => reason,
    }
}

/// The events of a key, or of the keys in `[key, range_end)`.
pub struct Events {
    client: Client,
    options: Options,
    key: Bytes,
    range_end: Bytes,
    includes_v2_keys: bool,
    /// The start revision of the next stream.
    next_revision: i64,
    /// The store's revision when the stream started.
    began_at: i64,
    /// The number of streams opened so far.
    streams: u64,
    stream: Option<Streaming<WatchResponse>>,
}

impl Events {
    /// `first_revision` is at least 1. No request is sent before [`Events::next`].
    pub fn new(client: &Client, options: &Options, key: Bytes, range_end: Bytes, first_revision: i64) -> Events {
        let (client, options) = (client.clone(), options.clone());
        Events {
            client,
            options,
            key,
            range_end,
            includes_v2_keys: false,
            next_revision: first_revision,
            began_at: 0,
            streams: 0,
            stream: None,
        }
    }

    /// The events of all keys, including those that store v2 data.
    pub(crate) fn of_all_keys(client: &Client, options: &Options, first_revision: i64) -> Events {
        let all = || Bytes::from_static(&[0]);
        Events { includes_v2_keys: true, ..Events::new(client, options, all(), all(), first_revision) }
    }

    /// Waits indefinitely for the next response with events. Fails when the server cancels the watch, with OUT_OF_RANGE
    /// if its revision was compacted.
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        loop {
            match self.receive().await {
                Ok(response) if response.canceled => {
                    let code = if response.compact_revision > 0 { Code::OutOfRange } else { Code::Cancelled };
                    return Err(Status::new(code, end_reason(&response)));
                }
                Ok(response) => {
                    self.seen(&response);
                    if !response.events.is_empty() {
                        return Ok(response);
                    }
                }
                Err(status) if is_transient(&status) => {
                    self.stream = None;
                    tokio::time::sleep(REOPEN_PAUSE).await;
                    reconnect(&mut self.client, &mut self.options).await;
                }
                Err(status) => return Err(status),
            }
        }
    }

    /// Whether this response has an event that was committed before the stream started, possibly long before.
    pub fn is_late(&self, response: &WatchResponse) -> bool {
        let mut revisions = response.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision));
        revisions.any(|revision| revision <= self.began_at)
    }

    /// The number of the stream that the last response came from.
    pub fn stream(&self) -> u64 {
        self.streams
    }

    /// Reopens the stream at the current revision, for a caller that has not read it for a while. Events since then
    /// count as late.
    pub fn reopen(&mut self) {
        self.stream = None;
    }

    async fn receive(&mut self) -> Result<WatchResponse, Status> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => {
                // The watch lasts only as long as its request stream, so that stream never ends.
                let requests = tokio_stream::once(self.create()).chain(tokio_stream::pending());
                let mut request = require_leader(requests);
                if self.includes_v2_keys {
                    request.metadata_mut().insert(quorate_v2::layout::ALL_KEYS, MetadataValue::from_static("true"));
                }
                let response = self.client.watch().watch(request).await?;
                self.stream.insert(response.into_inner())
            }
        };
        stream.message().await?.ok_or_else(|| Status::unavailable("the stream of events ended"))
    }

    fn create(&self) -> WatchRequest {
        let create = WatchCreateRequest {
            key: self.key.clone(),
            range_end: self.range_end.clone(),
            start_revision: self.next_revision,
            // Progress notifications advance the revision while idle, so that the next stream does not start at a
            // compacted one.
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    }

    fn seen(&mut self, response: &WatchResponse) {
        if response.created {
            self.began_at = response.header.as_ref().map_or(0, |header| header.revision);
            self.streams += 1;
        }
        let last_event = response.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision)).max();
        // The creation response carries the store's revision, which is ahead of the events still to come.
        let progress = response.header.as_ref().map(|header| header.revision).filter(|_| !response.created);
        if let Some(seen) = last_event.or(progress) {
            self.next_revision = self.next_revision.max(seen + 1);
        }
    }
}
