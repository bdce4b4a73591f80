//! The responses that are queued for a client's watch stream. Events are encoded once, and shared by all watchers.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::message;
use quorate_api::etcdserverpb as pb;
use tonic::Status;

use crate::proxy::grpc::wire;

/// The field of `WatchResponse`.
const EVENTS_FIELD: u32 = 11;
/// Shorter events are copied, so that many responses share one write. Longer ones are not, so that streams share their memory.
const COPIED_BYTES_MAX: usize = 4 << 10;

/// The events of one response of a member.
#[derive(Debug)]
pub(super) struct Batch {
    pub header: pb::ResponseHeader,
    encoded: Bytes,
    /// The revision of each event, and its offset in `encoded`. Never empty.
    events: Vec<(i64, usize)>,
}

impl Batch {
    /// `None` for a response without events.
    pub fn new(response: &pb::WatchResponse) -> Option<Batch> {
        let mut encoded = Vec::with_capacity(message::encoded_len_repeated(EVENTS_FIELD, &response.events));
        let mut events = Vec::new();
        for event in &response.events {
            events.push((event.kv.as_ref().map_or(0, |kv| kv.mod_revision), encoded.len()));
            message::encode(EVENTS_FIELD, event, &mut encoded);
        }
        (!events.is_empty()).then(|| Batch {
            header: response.header.unwrap_or_default(),
            encoded: encoded.into(),
            events,
        })
    }

    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    pub fn count(&self) -> usize {
        self.events.len()
    }

    pub fn last_revision(&self) -> i64 {
        self.events.last().map_or(0, |(revision, _)| *revision)
    }

    /// The position of the first event at or after this revision.
    pub fn position(&self, revision: i64) -> usize {
        self.events.partition_point(|(own, _)| *own < revision)
    }

    fn offset(&self, position: usize) -> usize {
        self.events.get(position).map_or(self.encoded.len(), |(_, offset)| *offset)
    }
}

#[derive(Debug)]
pub(super) enum Outgoing {
    /// The events of a batch from this position on.
    Events {
        watch_id: i64,
        batch: Arc<Batch>,
        from: usize,
        may_fragment: bool,
    },
    Other(Box<pb::WatchResponse>),
}

/// Encodes responses as the chunks of a body.
pub(super) struct Chunks {
    ready: VecDeque<Bytes>,
    open: BytesMut,
    fragment_bytes: usize,
}

impl Chunks {
    pub fn new(fragment_bytes: usize) -> Chunks {
        Chunks { ready: VecDeque::new(), open: BytesMut::new(), fragment_bytes }
    }

    pub fn next(&mut self) -> Option<Bytes> {
        self.close();
        self.ready.pop_front()
    }

    /// Gives the buffer away, so that an idle stream has none.
    fn close(&mut self) {
        if !self.open.is_empty() {
            self.ready.push_back(std::mem::take(&mut self.open).freeze());
        }
    }

    pub fn add(&mut self, outgoing: &Outgoing) -> Result<(), Status> {
        let (watch_id, batch, mut from, may_fragment) = match outgoing {
            Outgoing::Other(response) => return self.message(response, &Bytes::new(), 0..0),
            Outgoing::Events { watch_id, batch, from, may_fragment } => (*watch_id, batch, *from, *may_fragment),
        };
        while from < batch.count() {
            let start = batch.offset(from);
            let fits = |end: &usize| !may_fragment || batch.offset(*end) - start <= self.fragment_bytes;
            from = if fits(&batch.count()) {
                batch.count()
            } else {
                (from + 1..batch.count()).take_while(fits).last().unwrap_or(from + 1)
            };
            let head = pb::WatchResponse {
                header: Some(batch.header),
                watch_id,
                fragment: from < batch.count(),
                ..Default::default()
            };
            self.message(&head, &batch.encoded, start..batch.offset(from))?;
        }
        Ok(())
    }

    fn message(
        &mut self,
        head: &pb::WatchResponse,
        encoded: &Bytes,
        events: std::ops::Range<usize>,
    ) -> Result<(), Status> {
        self.open.put_slice(&wire::prefix(head.encoded_len() + events.len())?);
        head.encode_raw(&mut self.open);
        if events.len() <= COPIED_BYTES_MAX {
            self.open.put_slice(&encoded[events]);
        } else {
            self.close();
            self.ready.push_back(encoded.slice(events));
        }
        Ok(())
    }
}
