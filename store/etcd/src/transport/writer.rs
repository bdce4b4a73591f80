//! Sends one queue of messages to a peer: on the stream that the peer has requested, or else with a request for each.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;

use super::client::{Client, in_time};
use super::{Body, Host};
use crate::codec::Stream;
use crate::message::Message;

/// As in etcd.
const QUEUE_MESSAGES_MAX: usize = 4_096;
/// A larger message fits only into an empty queue.
const QUEUE_BYTES_MAX: u32 = 32 << 20;
/// A third of the time after which etcd closes a silent stream.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(1_600);
/// Small messages are written together, up to this size.
const BATCH_BYTES: usize = 64 << 10;

type Queued = (Message, OwnedSemaphorePermit);
/// The body of the peer's newest request for the stream.
type Response = Option<mpsc::Sender<Bytes>>;

pub(super) struct Writer {
    queue: mpsc::Sender<Queued>,
    free_bytes: Arc<Semaphore>,
    response: watch::Sender<Response>,
    _task: AbortOnDropHandle<()>,
}

impl Writer {
    pub fn start<H: Host>(client: Client<H>, stream: Stream) -> Writer {
        let ((queue, queued), (response, responses)) = (mpsc::channel(QUEUE_MESSAGES_MAX), watch::channel(None));
        let task = AbortOnDropHandle::new(tokio::spawn(run(client, stream, queued, responses)));
        Writer { queue, free_bytes: Arc::new(Semaphore::new(QUEUE_BYTES_MAX as usize)), response, _task: task }
    }

    /// False if the queue is full.
    pub fn queue(&self, message: Message) -> bool {
        let bytes = u32::try_from(message.encoded_len()).unwrap_or(u32::MAX).min(QUEUE_BYTES_MAX);
        let permit = self.free_bytes.clone().try_acquire_many_owned(bytes);
        permit.is_ok_and(|permit| self.queue.try_send((message, permit)).is_ok())
    }

    /// Returns the body of a new stream, and ends the previous one.
    pub fn attach(&self) -> Body {
        let (sender, chunks) = mpsc::channel(1);
        self.response.send_replace(Some(sender));
        StreamBody::new(ReceiverStream::new(chunks).map(|chunk| Ok(Frame::data(chunk)))).boxed_unsync()
    }

    pub fn is_attached(&self) -> bool {
        self.response.borrow().as_ref().is_some_and(|response| !response.is_closed())
    }
}

async fn run<H: Host>(
    mut client: Client<H>,
    stream: Stream,
    mut queue: mpsc::Receiver<Queued>,
    mut responses: watch::Receiver<Response>,
) {
    let mut response: Response = None;
    loop {
        // A new stream interrupts a write, because the peer may have restarted or moved.
        let is_sent = tokio::select! {
            biased;
            changed = responses.changed() => {
                let Ok(()) = changed else { return };
                response = responses.borrow_and_update().clone();
                true
            }
            is_sent = send_next(&mut client, stream, response.as_ref(), &mut queue) => is_sent,
        };
        if !is_sent {
            response = None;
            // Raft sends newer messages, which these would only delay.
            (0..queue.len()).for_each(|_| drop(queue.try_recv()));
            client.local.host.report_unreachable(client.peer);
        }
    }
}

/// Sends the next messages, or a keepalive. Returns false if that has failed.
async fn send_next<H: Host>(
    client: &mut Client<H>,
    stream: Stream,
    response: Option<&mpsc::Sender<Bytes>>,
    queue: &mut mpsc::Receiver<Queued>,
) -> bool {
    let next = tokio::time::timeout(KEEPALIVE_INTERVAL, queue.recv()).await.ok().flatten();
    let Some(response) = response.filter(|response| !response.is_closed()) else {
        let Some((message, _permit)) = next else { return true };
        return client.post(&message).await.is_ok();
    };
    let mut batch = Vec::from(next.map_or_else(|| stream.keepalive(), |(message, _)| stream.encode(&message)));
    while batch.len() < BATCH_BYTES
        && let Ok((message, _)) = queue.try_recv()
    {
        batch.extend_from_slice(&stream.encode(&message));
    }
    matches!(in_time(response.send(batch.into())).await, Ok(Ok(())))
}
