//! The recent events of a member, for its watchers. Publishing adds events. Without open streams no events are kept.

use super::event::Encoded;
use super::ring::{Limits, Ring};
use crate::mvcc::{self, LeftOut};

/// Events by revision, ready for the ring.
pub type Published = Vec<(i64, Vec<Encoded>)>;

/// The ring of events. It is empty while there are no streams.
#[derive(Debug)]
pub struct Feed {
    ring: Ring,
    streams: usize,
}

impl Feed {
    /// Creates the feed of a store that is at `revision`.
    pub fn new(revision: i64, limits: Limits) -> Feed {
        Feed { ring: Ring::new(revision, limits), streams: 0 }
    }

    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// Number of open streams. Without any, the ring stays empty, and publishing costs nothing.
    pub fn streams(&self) -> usize {
        self.streams
    }

    /// Opens a stream. For the first stream, returns the newest published revision, up to which no stream needs to be
    /// woken.
    pub fn open(&mut self) -> Option<i64> {
        self.streams += 1;
        (self.streams == 1).then(|| self.ring.head())
    }

    /// Closes a stream. After the last one, returns the retained events, like `Ring::clear`.
    pub fn close(&mut self) -> Option<Ring> {
        assert!(self.streams > 0, "only an open stream is closed");
        self.streams -= 1;
        (self.streams == 0).then(|| self.ring.clear(self.ring.head()))
    }

    /// Publishes the events that brought the store to `revision`. They are `None` if there was no stream when they would have been encoded.
    /// A stream that was opened since then reads them from the log. `left_out` are the revisions without events, in order.
    pub fn publish(&mut self, revision: i64, events: Option<Published>, left_out: &[LeftOut]) {
        match events {
            Some(blocks) => {
                let mut left_out = left_out.iter().peekable();
                for (revision, events) in blocks {
                    while let Some(before) = left_out.next_if(|left_out| left_out.revision < revision) {
                        self.ring.leave_out(before);
                    }
                    self.ring.push(revision, events);
                }
                left_out.for_each(|left_out| self.ring.leave_out(left_out));
            }
            // Nothing is held without a stream.
            None => {
                assert!(
                    revision > self.ring.head(),
                    "{revision} after {}: revisions must not decrease",
                    self.ring.head()
                );
                drop(self.ring.clear(revision));
            }
        }
        assert_eq!(self.ring.head(), revision, "the last event is of the newest revision");
    }

    /// Resets the feed after a snapshot at `revision` replaced the store; earlier events are only in its log. If the
    /// old data was corrupt, the revision may be lower than before, and streams must not continue. Returns the retained
    /// events, like `Ring::clear`.
    pub fn reset(&mut self, revision: i64) -> Ring {
        self.ring.clear(revision)
    }
}

/// Encodes events, ascending by revision, and groups them by it.
pub fn encode(events: Vec<mvcc::Event>) -> Published {
    let mut blocks: Published = Vec::new();
    for event in events {
        let encoded = Encoded::new(event.kind == mvcc::EventKind::Delete, event.kv, event.replaced);
        match blocks.last_mut().filter(|(revision, _)| *revision == event.revision.main) {
            Some((_, block)) => block.push(encoded),
            None => blocks.push((event.revision.main, vec![encoded])),
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use quorate_api::mvccpb::KeyValue;

    use super::*;

    fn events(revision: i64) -> Published {
        let kv = KeyValue { key: "k".into(), mod_revision: revision, ..Default::default() };
        vec![(revision, vec![Encoded::new(false, kv, None)])]
    }

    #[test]
    fn the_ring_is_kept_only_while_a_stream_is_open() {
        let mut feed = Feed::new(3, Limits::DEFAULT);
        feed.publish(5, None, &[]);
        assert_eq!((feed.open(), feed.open()), (Some(5), None));
        feed.publish(6, Some(events(6)), &[]);
        assert_eq!((feed.ring().tail(), feed.ring().head()), (5, 6));
        feed.close();
        assert_eq!(feed.ring().tail(), 5, "one stream is left");
        feed.close();
        assert_eq!((feed.ring().tail(), feed.ring().head()), (6, 6));
    }

    #[test]
    fn a_snapshot_that_replaces_corrupt_data_may_lower_the_revision() {
        let mut feed = Feed::new(3, Limits::DEFAULT);
        feed.publish(9, None, &[]);
        feed.reset(5);
        assert_eq!(feed.open(), Some(5));
        feed.publish(6, Some(events(6)), &[]);
        assert_eq!((feed.ring().tail(), feed.ring().head()), (5, 6));
    }

    #[test]
    fn left_out_revisions_keep_their_position_in_the_ring() {
        let mut feed = Feed::new(3, Limits::DEFAULT);
        feed.open();
        let left_out = [4, 6, 7].map(|revision| LeftOut { revision, first: "a".into(), last: "b".into() });
        feed.publish(7, Some(events(5)), &left_out);
        let blocks = feed.ring().range(4, 7, 100, usize::MAX).unwrap();
        assert_eq!(blocks.iter().map(|block| block.left_out.is_some()).collect::<Vec<_>>(), [true, false, true, true]);
    }

    #[test]
    fn events_that_were_not_encoded_are_gone_from_the_ring() {
        let mut feed = Feed::new(3, Limits::DEFAULT);
        feed.open();
        feed.publish(4, None, &[]);
        assert!(feed.ring().range(4, 4, 1, 1).is_none());
    }
}
