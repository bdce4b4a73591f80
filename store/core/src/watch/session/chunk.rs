//! Turns events into messages. They come from the ring, or from the log for watchers that are too far behind. Also adds the previous values
//! that watchers asked for.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_api::etcdserverpb as pb;

use super::Port;
use crate::backend::View;
use crate::mvcc::{self, Change, EventKind, EventLimits, Interest, Revision};
use crate::watch::event::{Block, Encoded};
use crate::watch::event_chunk::EventChunk;
use crate::watch::feed::encode;
use crate::watch::message::{Message, Picked, fragments};
use crate::watch::range::KeyRange;
use crate::watch::ring::Ring;
use crate::watch::stream::{Delivery, MESSAGE_REVISIONS_MAX, Removed, Stream};

/// Maximum revisions taken from the ring per chunk for live watchers. A stream's requests are handled between chunks.
const RING_REVISIONS_MAX: usize = 256;

/// A chunk ends after this many bytes of wanted events, which limits the message size for a lagging client.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// The same while memory is short. A client that reads nothing holds about three chunks.
const SHORT_CHUNK_BYTES_MAX: usize = 16 << 10;

/// A log read ends with the stretch in which it has read or examined this many rows, whether or not their events are
/// needed. The stream's requests and live watchers wait during the read.
pub(super) const LOG_ROWS_MAX: usize = 16_000;

/// The limit for the first read after a new watcher needs the log. A client that creates many watchers in sequence
/// waits for such a read each time. It is large enough for a message to carry as many revisions as one from the ring.
pub(super) const LOG_ROWS_MIN: usize = 2 * MESSAGE_REVISIONS_MAX;

fn chunk_bytes_max<P: Port>(port: &P) -> usize {
    if port.is_memory_short() { SHORT_CHUNK_BYTES_MAX } else { CHUNK_BYTES_MAX }
}

/// Events and their watchers, before they become messages.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    blocks: Vec<Arc<Block>>,
    deliveries: Vec<Delivery>,
}

impl Chunk {
    /// Number of previous values that have to be looked up for the messages. Watchers that want the same one share it.
    pub fn lookups(&self) -> usize {
        let missing = |event: &Encoded| !event.is_create() && event.previous().is_none();
        let with_previous = self.deliveries.iter().filter(|delivery| delivery.prev_kv);
        let wanted = with_previous.flat_map(|delivery| delivery.events.iter().copied());
        let mut lookups: Vec<_> = wanted.filter(|position| missing(self.event(*position))).collect();
        lookups.sort_unstable();
        lookups.dedup();
        lookups.len()
    }

    /// An upper bound on the size of the messages.
    pub fn bytes(&self) -> usize {
        let positions = self.deliveries.iter().flat_map(|delivery| delivery.events.iter().copied());
        positions.map(|position| self.event(position).bytes()).sum()
    }

    fn event(&self, (block, event): (u32, u32)) -> &Encoded {
        &self.blocks[block as usize].events[event as usize]
    }

    pub fn into_messages<P: Port>(self, port: &P, stream: &mut Stream) -> Result<Vec<Message>, P::Error> {
        messages(port, stream, &self.blocks, self.deliveries)
    }
}

/// The result of reading the log.
#[derive(Default)]
pub(super) struct CaughtUp {
    pub messages: Vec<Message>,
    /// Canceled watchers, each with the revision at which a new one may start.
    pub removed: Vec<(Removed, i64)>,
    /// Other reads use the memory that the next revision needs.
    pub lacks_memory: bool,
}

/// Delivers the next chunk of the ring to the live watchers.
pub(super) fn live<P: Port>(port: &P, stream: &mut Stream) -> Chunk {
    let Some((from, to)) = stream.live() else { return Chunk::default() };
    let copy = (from == to).then(|| port.copy(from)).flatten();
    let blocks = copy.map(|block| vec![block]).or_else(|| {
        let bytes_max = chunk_bytes_max(port);
        port.ring(|ring| ring.range(from, to, RING_REVISIONS_MAX, bytes_max))
    });
    match blocks {
        Some(blocks) => {
            let was_published = !blocks.is_empty() || port.is_ending();
            assert!(was_published, "revision {from} was dispatched, so it was published");
            let deliveries = stream.deliver_live(&blocks).deliveries;
            Chunk { blocks, deliveries }
        }
        None => {
            stream.fall_behind();
            Chunk::default()
        }
    }
}

/// Delivers the next chunk of the ring to lagging watchers, if it has one for any. Also returns whether the current
/// round needs the log.
pub(super) fn lagging<P: Port>(port: &P, stream: &mut Stream) -> (Option<Chunk>, bool) {
    let Some(from) = stream.lagging() else { return (Some(Chunk::default()), false) };
    if let Some(chunk) = from_ring(port, stream, from) {
        return (Some(chunk), false);
    }
    // A watcher that is only slightly behind, such as that of a lock, does not wait for the round to finish reading the
    // log.
    let near = from.max(port.ring(Ring::tail)) + 1;
    (stream.ahead_of_round(near, |stream, first| from_ring(port, stream, first)), true)
}

/// `None` if the watchers of the round need events of this revision that are not in the ring.
fn from_ring<P: Port>(port: &P, stream: &mut Stream, from: i64) -> Option<Chunk> {
    let (blocks, head) = port.ring(|ring| {
        let head = ring.head();
        (ring.range(from, head, MESSAGE_REVISIONS_MAX, usize::MAX), head)
    });
    let mut blocks = blocks?;
    let held = blocks.iter().take_while(|block| !stream.lagging_lacks(block)).count();
    if held == 0 && !blocks.is_empty() {
        return None;
    }
    blocks.truncate(held);
    blocks.truncate(one_chunk(stream, &blocks, chunk_bytes_max(port)));
    let through = blocks.last().map_or(head, |block| block.revision);
    let deliveries = stream.deliver_lagging(&blocks, through).deliveries;
    Some(Chunk { blocks, deliveries })
}

/// How many of the blocks form one chunk for the watchers that are behind. Events that no watcher wants do not count, so that other writes
/// do not split a watcher's messages, and the last one shows the newest revision.
fn one_chunk(stream: &Stream, blocks: &[Arc<Block>], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = blocks.iter().take_while(|block| {
        let wanted = |event: &Encoded| match stream.lagging_wants(block.revision, event.key(), event.is_delete()) {
            Interest::Nothing => 0,
            Interest::Event => event.body().len(),
            Interest::WithPrevious => event.bytes(),
        };
        let wanted_bytes = block.events.iter().map(wanted).sum::<usize>();
        let fits = wanted_bytes == 0 || bytes < bytes_max;
        bytes += wanted_bytes;
        fits
    });
    fits.count()
}

/// Reads the next chunk of the log for the lagging watchers, up to about `rows_max` rows. If there is no memory for it
/// and `may_wait` is set, nothing changes and the call can be retried.
pub(super) fn catch_up<P: Port>(
    port: &P,
    stream: &mut Stream,
    rows_max: usize,
    may_wait: bool,
) -> Result<CaughtUp, P::Error> {
    let (view, state) = port.view()?;
    // Revisions that are in the rows but not published yet must wait, because a header must not show a revision that the cursor cannot
    // reach.
    let published = port.published().min(state.revision);
    let compacted = state.compact_revision;
    let removed = stream.cancel_compacted(compacted).into_iter().map(|removed| (removed, compacted)).collect();
    let mut caught_up = CaughtUp { removed, ..CaughtUp::default() };
    let Some(from) = stream.lagging().filter(|from| *from <= published) else { return Ok(caught_up) };
    let read = read_shared(port, (&view, &state), stream, from..=published, rows_max);
    let Some(Found { blocks, through }) = Found::of(read)? else {
        // This also releases the memory that it has reserved.
        drop(view);
        one_by_one(port, stream, from, may_wait, &mut caught_up)?;
        return Ok(caught_up);
    };
    let deliveries = stream.deliver_lagging(&blocks, through).deliveries;
    caught_up.messages = messages(port, stream, &blocks, deliveries)?;
    // The view holds the memory reservation for the events until the messages are built.
    drop(view);
    Ok(caught_up)
}

fn is_delete(change: &Change<'_>) -> bool {
    change.kind == EventKind::Delete
}

/// The events that were read from the log: all needed events of the revisions up to `through`.
struct Found {
    blocks: Vec<Arc<Block>>,
    through: i64,
}

impl Found {
    /// `None` if there was no memory for all of the first revision.
    fn of(read: Result<mvcc::Events, mvcc::Error>) -> Result<Option<Found>, mvcc::Error> {
        let read = match read {
            Err(mvcc::Error::NoRoom) => return Ok(None),
            read => read?,
        };
        let block = |(revision, events): (i64, Vec<Encoded>)| Arc::new(Block::new(revision, events));
        let blocks = encode(read.events).into_iter().map(block).collect();
        Ok(Some(Found { blocks, through: read.next_main - 1 }))
    }
}

/// Reads the events that the lagging watchers want from the start of these revisions, using the stretches that all
/// streams share.
fn read_shared<P: Port>(
    port: &P,
    (view, state): (&P::View, &mvcc::State),
    stream: &Stream,
    revisions: RangeInclusive<i64>,
    rows_max: usize,
) -> Result<mvcc::Events, mvcc::Error> {
    let (from, to) = revisions.into_inner();
    let (mut next, end) = (Revision::new(from, 0), Revision::new(to + 1, 0));
    let ranges: Vec<&KeyRange> = stream.lagging_ranges().collect();
    let limits = EventLimits { events_max: MESSAGE_REVISIONS_MAX, bytes_max: chunk_bytes_max(port) };
    let mut collector = mvcc::Collector::new(view, from, limits);
    // The number of rows that were read or examined, and of all rows passed, including skipped ones.
    let (mut work, mut passed) = (0, 0);
    'stretches: while next < end {
        // The sweep deletes rows of the compact revision, too.
        let is_shared = next.main > state.compact_revision;
        let kept = is_shared.then(|| port.stretch(view, next)).flatten();
        let serves = kept.as_ref().is_some_and(|stretch| stretch.serves(&ranges));
        // Keep streams together once they reach the end of the cached stretches. If each read further, the last would
        // be too far ahead to share.
        if next.sub == 0 && (if serves { work } else { passed }) >= rows_max {
            break;
        }
        let stretch = match kept {
            Some(stretch) if serves => stretch,
            _ => {
                let stretch = Arc::new(EventChunk::read(view, next, to)?);
                if is_shared {
                    port.keep_stretch(view, Arc::clone(&stretch));
                }
                work += stretch.rows();
                stretch
            }
        };
        let revisions = next..stretch.end().min(end);
        let mut visited = 0;
        for change in stretch.changes(revisions.clone(), &ranges) {
            if !collector.take(&change, stream.lagging_wants(change.revision.main, change.key, is_delete(&change)))? {
                break 'stretches;
            }
            visited += 1;
        }
        work += ranges.len().min(stretch.rows()).max(visited);
        passed += stretch.rows();
        next = revisions.end;
    }
    Ok(collector.finish(next.main))
}

/// Reads the wanted events of one revision.
fn read_one(
    view: &dyn View,
    revision: i64,
    mut wanted: impl FnMut(&Change<'_>) -> Interest,
) -> Result<Option<Found>, mvcc::Error> {
    let whole = EventLimits { events_max: usize::MAX, bytes_max: usize::MAX };
    Found::of(mvcc::events_where(view, Revision::new(revision, 0), revision, whole, &mut wanted))
}

/// Serves the watchers one at a time, because their combined events for a revision do not fit in memory, and a message
/// must hold all events of a revision. A watcher whose own events exceed this member's memory limit is canceled, and
/// restarts after that revision as if it were compacted.
fn one_by_one<P: Port>(
    port: &P,
    stream: &mut Stream,
    revision: i64,
    may_wait: bool,
    caught_up: &mut CaughtUp,
) -> Result<(), P::Error> {
    let (view, state) = port.view()?;
    if state.compact_revision > revision {
        // The next call cancels them.
        return Ok(());
    }
    let mut wanted_bytes: BTreeMap<u32, usize> = BTreeMap::new();
    read_one(&view, revision, |change| {
        stream.each_lagging(revision, change.key, is_delete(change), |slot, interest| {
            *wanted_bytes.entry(slot).or_default() += change.held_bytes(interest);
        });
        Interest::Nothing
    })?;
    stream.pass(revision, |slot| !wanted_bytes.contains_key(&slot));
    let bytes_max = port.room_bytes_max();
    let too_many: Vec<u32> =
        wanted_bytes.iter().filter(|(_, bytes)| **bytes > bytes_max).map(|(slot, _)| *slot).collect();
    let cancel = |stream: &mut Stream, slot: u32| {
        port.report_oversized(revision);
        (stream.remove(slot), revision + 1)
    };
    caught_up.removed.extend(too_many.iter().map(|slot| cancel(stream, *slot)));
    let Some(slot) = wanted_bytes.into_keys().find(|slot| !too_many.contains(slot)) else { return Ok(()) };
    let wanted = |change: &Change<'_>| stream.wants_alone(slot, revision, change.key, is_delete(change));
    match read_one(&view, revision, wanted)? {
        Some(Found { blocks, .. }) => {
            let delivery = stream.deliver_alone(slot, &blocks[0]);
            caught_up.messages = messages(port, stream, &blocks, vec![delivery])?;
        }
        None if may_wait => caught_up.lacks_memory = true,
        None => caught_up.removed.push(cancel(stream, slot)),
    }
    Ok(())
}

fn messages<P: Port>(
    port: &P,
    stream: &mut Stream,
    blocks: &[Arc<Block>],
    deliveries: Vec<Delivery>,
) -> Result<Vec<Message>, P::Error> {
    let mut previous = Previous { port, view: None, compacted: port.compacted() };
    let mut made = Vec::with_capacity(deliveries.len());
    for delivery in deliveries {
        let Delivery { watch_id, prev_kv, fragment, revision, events } = delivery;
        let mut picked = Vec::with_capacity(events.len());
        for (block, event) in events {
            let block = &blocks[block as usize];
            let event = &block.events[event as usize];
            let previous = if prev_kv { previous.of(block.revision, event)? } else { None };
            picked.push(Picked { body: event.body().clone(), previous });
        }
        stream.show(revision);
        let header = Some(port.header(revision));
        let message = Message { head: pb::WatchResponse { header, watch_id, ..Default::default() }, events: picked };
        if fragment {
            made.extend(fragments(message, port.fragment_bytes()));
        } else {
            made.push(message);
        }
    }
    Ok(made)
}

/// Looks up previous values. One view serves all events of a chunk; it is created when it is first needed.
struct Previous<'a, P: Port> {
    port: &'a P,
    view: Option<(P::View, mvcc::State)>,
    compacted: i64,
}

impl<P: Port> Previous<'_, P> {
    /// The key's row at the revision before that of the event, and never an earlier change of the same revision. `None` if that earlier
    /// revision is compacted by now, even if its rows still exist.
    fn of(&mut self, revision: i64, event: &Encoded) -> Result<Option<Bytes>, P::Error> {
        let before = revision - 1;
        if event.is_create() || before < self.compacted {
            return Ok(None);
        }
        if let Some(kept) = event.previous() {
            return Ok(kept.clone());
        }
        let (view, state) = match &mut self.view {
            Some(view) => view,
            none => none.insert(self.port.view()?),
        };
        if before < state.compact_revision {
            return Ok(None);
        }
        let row = match event.replaced() {
            Some(replaced) => mvcc::value_before(view, event.key(), revision, replaced)?,
            None => None,
        };
        let row = row.map(|kv| Bytes::from(kv.encode_to_vec()));
        event.keep_previous(&row);
        Ok(row)
    }
}
