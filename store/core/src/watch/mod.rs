//! The logic of watches, without I/O: who watches what, which watcher gets which events, and what was sent on a stream so far.
//!
//! Reading order: `range` (the keys of a watcher), `index` (the watchers of a key), `event` (an event, encoded once), `ring` (the recent
//! events that all streams share), `recent` (where new events find their previous values), `feed` (publishing), `dispatch` (which streams
//! are woken), `stream` (the watchers of one client stream and their positions), `stretch` (the older changes that streams share),
//! `session` (the requests of a client and the answers), `queue` (messages that wait for the client), `message` (the wire format). Tasks and
//! locks are in `watch_hub` of the server; the simulator has its own.
//!
//! Nothing here waits. A session uses the rest of the member through `session::Port`.

mod dispatch;
mod event;
mod feed;
mod index;
mod message;
mod queue;
mod range;
mod recent;
mod ring;
mod session;
mod stream;
mod stretch;

pub use dispatch::{Look, Wanted, Woken};
pub use event::{Block, Encoded};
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
pub use stretch::{Stretch, Stretches};
