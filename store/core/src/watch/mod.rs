//! Watch logic without I/O: which keys are watched, which watcher gets which events, and what has been sent on each
//! stream.
//!
//! Reading order: `range` (the keys of a watcher), `index` (the watchers of a key), `event` (an event, encoded once),
//! `ring` (the recent events that all streams share), `recent` (a cache of previous values), `feed` (publishing),
//! `dispatch` (which streams are woken), `stream` (the watchers of one client stream and their positions), `stretch`
//! (the older changes that streams share), `session` (a client's requests and responses), `queue` (messages that wait
//! for the client), `message` (the wire format). Tasks and locks are in the server's `watch_hub`; the simulator has its
//! own.
//!
//! Nothing here blocks. A session accesses the rest of the member through `session::Port`.

mod dispatch;
mod event;
mod event_chunk;
mod feed;
mod index;
mod message;
mod queue;
mod range;
mod recent;
mod ring;
mod session;
mod stream;

pub use crate::compat::in_watch::*;
pub use dispatch::{DispatchBatch, Wanted, Woken};
pub use event::{Block, Encoded};
pub use event_chunk::{EventChunk, EventChunkCache};
pub use feed::{Feed, Published, encode};
pub use index::IntervalIndex;
pub use message::{CONTROL_BYTES, Message, Picked, fragments, take_back_parts};
pub use queue::Queue;
pub use range::{KeyRange, RangeEmpty};
pub use recent::Recent;
pub use ring::{Limits, Ring};
pub use session::{Handled, Next, Port, Session};
pub use stream::{
    Admitted, Created, Delivery, MESSAGE_REVISIONS_MAX, NO_WATCH_ID, Now, Progress, Progressed, Rejection, Removed,
    Stream,
};
