//! The queue of messages that a stream's client has not yet read. It provides backpressure: above its limits, no more
//! events are prepared and no more requests are accepted.

use std::collections::VecDeque;

use super::message::Message;

/// With this many bytes queued, a stream gets no more events until its client reads some. This plus one chunk of events
/// is all the memory that a client can hold by not reading. The bytes of events are shared between streams.
const WAITING_BYTES_MAX: usize = 256 << 10;

/// Number of queued responses (created, canceled) at which no further request is read.
const WAITING_RESPONSES_MAX: usize = 1024;

/// Capacity that an emptied queue retains. Otherwise a burst would leave thousands of slots allocated for the life of
/// the stream.
const CAPACITY_KEPT: usize = 16;

/// The outgoing messages of one stream.
#[derive(Debug, Default)]
pub struct Queue {
    messages: VecDeque<Message>,
    bytes: usize,
    responses: usize,
    /// The client has read a fragment of a message, but not the final one. The remaining fragments are next in the
    /// queue.
    is_within_message: bool,
}

fn is_response(message: &Message) -> bool {
    message.head.created || message.head.canceled
}

impl Queue {
    pub fn push(&mut self, message: Message) {
        self.bytes += message.charge();
        self.responses += usize::from(is_response(&message));
        if self.messages.capacity() == 0 {
            // Most clients have only one message queued, and the deque would otherwise hold four slots for the life of
            // the stream.
            self.messages.reserve_exact(1);
        }
        self.messages.push_back(message);
    }

    pub fn pop(&mut self) -> Option<Message> {
        let message = self.messages.pop_front()?;
        self.bytes -= message.charge();
        self.responses -= usize::from(is_response(&message));
        self.is_within_message = message.head.fragment;
        if self.messages.is_empty() && self.messages.capacity() > CAPACITY_KEPT {
            self.messages.shrink_to(CAPACITY_KEPT);
        }
        Some(message)
    }

    /// Drops the queued events of a canceled watcher, except for the remaining fragments of a partly read message:
    /// etcd's Go client drops messages for other watchers until the final fragment arrives. Returns the number of
    /// dropped events.
    pub fn purge(&mut self, watch_id: i64) -> usize {
        self.purge_each(watch_id, |_| ())
    }

    /// Like `purge`, and calls `see` with each dropped message.
    pub fn purge_each(&mut self, watch_id: i64, mut see: impl FnMut(&Message)) -> usize {
        let mut dropped = 0;
        let mut is_rest = self.is_within_message;
        self.messages.retain(|message| {
            let keep = is_rest || is_response(message) || message.head.watch_id != watch_id;
            is_rest &= message.head.fragment;
            if !keep {
                see(message);
                self.bytes -= message.charge();
                dropped += message.events.len();
            }
            keep
        });
        dropped
    }

    /// Drops all messages. Returns the number of their events.
    pub fn clear(&mut self) -> usize {
        let dropped = self.events();
        *self = Queue::default();
        dropped
    }

    /// Size of the waiting messages.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The queued messages, in sending order.
    pub fn messages(&self) -> impl Iterator<Item = &Message> {
        self.messages.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Number of waiting events.
    pub fn events(&self) -> usize {
        self.messages.iter().map(|message| message.events.len()).sum()
    }

    pub fn has_capacity(&self) -> bool {
        self.bytes < WAITING_BYTES_MAX
    }

    pub fn takes_requests(&self) -> bool {
        self.responses < WAITING_RESPONSES_MAX
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_api::etcdserverpb as pb;

    use super::*;
    use crate::watch::Picked;

    fn message(watch_id: i64, canceled: bool, bytes: usize) -> Message {
        let events = vec![Picked { body: Bytes::from(vec![0; bytes]), previous: None }];
        let events = if canceled { Vec::new() } else { events };
        Message { head: pb::WatchResponse { watch_id, canceled, ..Default::default() }, events }
    }

    #[test]
    fn a_purge_drops_the_events_of_one_watcher_and_keeps_its_responses() {
        let mut queue = Queue::default();
        let all = [message(1, false, 5), message(2, false, 5), message(1, true, 0), message(1, false, 5)];
        all.iter().cloned().for_each(|message| queue.push(message));
        assert_eq!(queue.purge(1), 2);
        assert_eq!((queue.pop(), queue.pop(), queue.pop()), (Some(all[1].clone()), Some(all[2].clone()), None));
        assert_eq!((queue.bytes, queue.responses), (0, 0));
    }

    #[test]
    fn a_purge_keeps_the_remaining_fragments_of_a_partly_read_message() {
        let part = |fragment| {
            let Message { head, events } = message(1, false, 5);
            Message { head: pb::WatchResponse { fragment, ..head }, events }
        };
        let all = [part(true), part(true), part(false), message(2, false, 5), part(true), part(false)];
        for (taken, dropped, left) in
            [(0, 5, 3..4), (1, 2, 1..4), (2, 2, 2..4), (3, 2, 3..4), (4, 2, 4..4), (5, 0, 5..6)]
        {
            let mut queue = Queue::default();
            all.iter().cloned().for_each(|message| queue.push(message));
            (0..taken).for_each(|_| _ = queue.pop());
            assert_eq!(queue.purge(1), dropped, "{taken} taken");
            let rest: Vec<Message> = std::iter::from_fn(|| queue.pop()).collect();
            assert_eq!(rest, all[left], "{taken} taken");
        }
    }

    #[test]
    fn a_queue_releases_its_memory_after_a_burst() {
        let mut queue = Queue::default();
        (0..1_000).for_each(|_| queue.push(message(1, false, 5)));
        while queue.pop().is_some() {}
        assert!(queue.messages.capacity() <= CAPACITY_KEPT, "{}", queue.messages.capacity());
    }

    #[test]
    fn a_full_queue_accepts_events_again_once_the_client_has_read() {
        let mut queue = Queue::default();
        queue.push(message(1, false, WAITING_BYTES_MAX));
        assert!(!queue.has_capacity() && queue.takes_requests());
        queue.pop();
        assert!(queue.has_capacity());
        (0..WAITING_RESPONSES_MAX).for_each(|_| queue.push(message(1, true, 0)));
        assert!(!queue.takes_requests());
    }
}
