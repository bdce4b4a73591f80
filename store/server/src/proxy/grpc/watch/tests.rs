//! Checks `fanout` against a member's history, under random orders of all that can happen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use bytes::{Buf, Bytes};
use prost::Message;
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::{Event, KeyValue};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::fanout::{Fanout, FeedId, NO_WATCH, QUEUE_BYTES_MAX, Started, StreamId, Topic};
use super::outgoing::{Batch, Chunks};

const FRAGMENT_BYTES: usize = 100 << 10;

/// Each of two keys has an event at every second revision.
fn has_event(key: u8, revision: i64) -> bool {
    revision % 2 == i64::from(key)
}

fn header(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader { revision, ..Default::default() })
}

struct World {
    random: ChaCha8Rng,
    fanout: Fanout,
    revision: i64,
    /// The position of each feed's watch at the member; `None` if it must resume.
    feeds: BTreeMap<FeedId, (Started, Option<i64>)>,
    /// For each watcher, its key and the first revision that its client does not know.
    clients: BTreeMap<StreamId, BTreeMap<i64, (u8, i64)>>,
    last_watch_id: i64,
}

impl World {
    fn create(&mut self, stream: StreamId) {
        let (key, past) = (self.random.random_range(0..2), self.random.random_range(1..self.revision + 3));
        let start_revision = if self.random.random_bool(0.5) { 0 } else { past };
        let next = if start_revision == 0 { self.revision + 1 } else { start_revision };
        self.last_watch_id += 1;
        let create = pb::WatchCreateRequest {
            start_revision,
            watch_id: self.last_watch_id,
            fragment: true,
            progress_notify: true,
            ..Default::default()
        };
        let topic =
            Topic { token: None, key: vec![key].into(), range_end: Bytes::new(), filters: Vec::new(), prev_kv: false };
        let created = pb::WatchResponse { header: header(self.revision), created: true, ..Default::default() };
        if let Some(started) = self.fanout.create(stream, topic, &create, created) {
            self.feeds.insert(started.0, (started, Some(next)));
        }
        self.clients.get_mut(&stream).unwrap().insert(self.last_watch_id, (key, next));
    }

    /// What the task of a feed does in one iteration.
    fn advance(&mut self, id: FeedId) {
        let ((_, topic, _), position) = self.feeds.get_mut(&id).unwrap();
        if !self.fanout.has_capacity(id) {
            return;
        }
        let Some(next) = *position else { return *position = self.fanout.restart(id) };
        let revisions = (next..=self.revision).filter(|revision| has_event(topic.key[0], *revision));
        let value = Bytes::from(vec![0; if self.random.random_bool(0.2) { QUEUE_BYTES_MAX / 12 } else { 1 }]);
        let event = |mod_revision| Event {
            kv: Some(KeyValue { mod_revision, value: value.clone(), ..Default::default() }),
            ..Default::default()
        };
        let events = revisions.take(self.random.random_range(1..8)).map(event).collect();
        match Batch::new(&pb::WatchResponse { header: header(self.revision), events, ..Default::default() }) {
            Some(batch) => {
                *position = Some(batch.last_revision() + 1);
                self.feeds
                    .extend(self.fanout.deliver(id, &Arc::new(batch)).into_iter().map(|slow| (slow.0, (slow, None))));
            }
            None if next <= self.revision + 1 => {
                *position = Some(self.revision + 1);
                self.fanout.progress(id, header(self.revision).unwrap(), self.random.random_bool(0.5));
            }
            None => {}
        }
    }

    /// Reads as a Go client does, and checks that no event is skipped or repeated, even if the client resumed now.
    fn read(&mut self, stream: StreamId) {
        let mut chunks = Chunks::new(FRAGMENT_BYTES);
        self.fanout.take(stream, Waker::noop()).unwrap().iter().for_each(|outgoing| chunks.add(outgoing).unwrap());
        let mut bytes = Bytes::from(std::iter::from_fn(|| chunks.next()).collect::<Vec<_>>().concat());
        let watchers = self.clients.get_mut(&stream).unwrap();
        while bytes.has_remaining() {
            let (_, length) = (bytes.get_u8(), bytes.get_u32() as usize);
            assert!(length < FRAGMENT_BYTES + 100);
            let response = pb::WatchResponse::decode(bytes.split_to(length)).unwrap();
            if response.canceled {
                watchers.remove(&response.watch_id).unwrap();
            } else if response.created {
                // Earlier notifications for the whole stream did not concern this watcher.
                let started = watchers.remove(&response.watch_id).unwrap();
                watchers.insert(response.watch_id, (started.0 | 2, started.1));
            }
            let mut pass = |id: i64, through: i64, expected: Vec<i64>| {
                let (key, next) = watchers.get_mut(&id).unwrap();
                assert!(through + 1 >= *next, "watcher {id} goes back from {next} to {through}");
                assert_eq!(
                    (*next..=through).filter(|revision| has_event(*key & 1, *revision)).collect::<Vec<_>>(),
                    expected
                );
                *next = through + 1;
            };
            let revisions: Vec<i64> =
                response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision).collect();
            match revisions.last() {
                _ if response.created || response.canceled => {}
                Some(last) => pass(response.watch_id, *last, revisions),
                None if response.watch_id != NO_WATCH => {
                    pass(response.watch_id, response.header.unwrap().revision, Vec::new())
                }
                None => {
                    let through = response.header.unwrap().revision;
                    for (id, (key, next)) in watchers.iter_mut().filter(|(_, (key, _))| key & 2 != 0) {
                        assert!(through + 1 >= *next, "watcher {id} goes back from {next} to {through}");
                        assert!(
                            !(*next..=through).any(|revision| has_event(*key & 1, revision)),
                            "watcher {id} skips an event"
                        );
                        *next = through + 1;
                    }
                }
            }
        }
    }

    fn live_feeds(&mut self) -> Vec<FeedId> {
        self.feeds.retain(|_, ((_, _, signals), _)| !signals.removed.is_cancelled());
        self.feeds.keys().copied().collect()
    }
}

#[test]
fn every_watcher_gets_each_event_once_and_all_end_up_on_one_feed_for_each_key() {
    for seed in 0..40 {
        println!("seed {seed}");
        let (random, fanout) = (ChaCha8Rng::seed_from_u64(seed), Fanout::default());
        let mut world =
            World { random, fanout, revision: 1, feeds: BTreeMap::new(), clients: BTreeMap::new(), last_watch_id: 0 };
        let streams = [(); 4].map(|()| world.fanout.open(false).0);
        world.clients = streams.iter().map(|stream| (*stream, BTreeMap::new())).collect();
        for _ in 0..1_000 {
            let (stream, feeds) = (streams[world.random.random_range(0..streams.len())], world.live_feeds());
            let feed = feeds.get(world.random.random_range(0..feeds.len().max(1))).copied();
            match (world.random.random_range(0..100), feed) {
                (0..3, _) => world.create(stream),
                (3..8, _) => world.fanout.cancel(stream, world.random.random_range(0..=world.last_watch_id)),
                (8..12, _) => world.fanout.request_progress(stream),
                (12..14, Some(feed)) => world.feeds.get_mut(&feed).unwrap().1 = None,
                // The first stream never reads, and must not delay the others.
                (14..40, _) if stream != streams[0] => world.read(stream),
                (40..80, Some(feed)) => world.advance(feed),
                _ => world.revision += 1,
            }
        }
        world.revision += 4;
        for readers in [&streams[1..], &streams[..]] {
            for _ in 0..2_000 {
                world.live_feeds().into_iter().for_each(|feed| world.advance(feed));
                readers.iter().for_each(|stream| world.read(*stream));
            }
            let mut watchers = readers.iter().flat_map(|stream| world.clients[stream].values());
            assert!(watchers.all(|(_, next)| *next == world.revision + 1));
        }
        assert!(world.fanout.counts().1 <= 2);
        streams.into_iter().for_each(|stream| world.fanout.close(stream));
        assert_eq!(world.fanout.counts(), (0, 0));
    }
}
