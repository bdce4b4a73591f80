//! `Source`, what a stream needs from the store in addition to published events. It is implemented by the server's
//! store, and by an in-memory map in tests. Together with the hub, it implements the `Port` of a stream's session.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_api::Error;
use quorate_api::etcdserverpb::ResponseHeader;
use quorate_core::backend::View;
use quorate_core::mvcc;
use quorate_core::watch::{Block, EventChunk, KeyRange, Port, Ring};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Hub;
use crate::sys::memory::ReadAllowance;
use crate::sys::rate_limit;
use crate::telemetry::activity::ClientName;

pub trait Source: Clone + Send + Sync + 'static {
    type View: View;

    /// A view of the current rows, and their revisions.
    ///
    /// # Errors
    /// The database failed.
    fn view(&self) -> Result<(Self::View, mvcc::State), Error>;

    /// Distinguishes a view's database from earlier and later ones, whose logs may differ. `None` means that streams do
    /// not share reads.
    fn database(&self, _view: &Self::View) -> Option<u64> {
        None
    }

    /// A header of this member that shows exactly this revision.
    fn header(&self, revision: i64) -> ResponseHeader;

    /// See [`Port::foreign_start`].
    fn foreign_start(&self, _start: i64, _published: i64) -> Option<i64> {
        None
    }

    /// Converts a read error into the error for the client.
    fn told(&self, error: mvcc::Error) -> Error {
        error.for_client().unwrap_or_else(|| Error::Unmapped(error.to_string()))
    }

    /// Checks whether the stream's client may watch these keys, and returns its user; `None` while authentication is
    /// disabled.
    ///
    /// # Errors
    /// The same errors as for a read in etcd.
    fn authorize(&self, _key: &[u8], _range_end: &[u8]) -> impl Future<Output = Result<Option<String>, Error>> + Send {
        std::future::ready(Ok(None))
    }

    /// The stream's client, for statistics.
    fn client_name(&self) -> ClientName {
        ClientName::default()
    }

    /// Whether the user still exists. Always true if authentication is disabled.
    fn still_knows(&self, _user: &str) -> bool {
        true
    }

    /// Whether the user may still watch all these keys.
    fn still_authorizes(&self, _user: &str, _range: &KeyRange) -> bool {
        true
    }

    /// Whether the user may still read this key.
    fn still_reads(&self, _user: &str, _key: &[u8]) -> bool {
        true
    }

    /// Notified when any permissions change, before later events are published. `None` if the source never has users.
    fn permissions(&self) -> Option<watch::Receiver<u64>> {
        None
    }
}

/// The hub and the store as one stream sees them.
#[derive(Clone)]
pub(super) struct Member<S> {
    pub hub: Arc<Hub>,
    pub source: S,
    /// The stream's slot in the index.
    pub slot: usize,
    /// Cancelled when the hub stops, or the store rolls back to an earlier revision.
    pub ends: CancellationToken,
}

impl<S> Member<S> {
    /// Whether the store rolled back, so that the stream may have reported changes that never happened.
    pub fn went_back(&self) -> bool {
        let Hub { stopped, is_closed, is_discarded, .. } = &*self.hub;
        self.ends.is_cancelled()
            && !stopped.is_cancelled()
            && (is_discarded.load(Ordering::Acquire) || !is_closed.load(Ordering::Acquire))
    }
}

/// An error that ends a stream.
pub(super) enum Failed {
    /// An error that is already in its form for the client.
    Client(Error),
    /// A failed database read.
    Read(mvcc::Error),
}

impl From<mvcc::Error> for Failed {
    fn from(error: mvcc::Error) -> Failed {
        Failed::Read(error)
    }
}

impl<S: Source> Port for Member<S> {
    type View = S::View;
    type Error = Failed;

    fn ring<T>(&self, look: impl FnOnce(&Ring) -> T) -> T {
        look(self.hub.feed().ring())
    }

    fn copy(&self, revision: i64) -> Option<Arc<Block>> {
        self.hub.copies.get(revision, || self.ring(|ring| ring.range(revision, revision, 1, usize::MAX)?.pop()))
    }

    fn published(&self) -> i64 {
        self.hub.published.load(Ordering::Acquire)
    }

    fn compacted(&self) -> i64 {
        self.hub.compacted.load(Ordering::Acquire)
    }

    fn foreign_start(&self, start: i64, published: i64) -> Option<i64> {
        self.source.foreign_start(start, published)
    }

    fn dispatched(&self) -> i64 {
        self.hub.dispatched.load(Ordering::Acquire)
    }

    fn watch(&self, range: &KeyRange) -> i64 {
        self.hub.watch(self.slot, range)
    }

    fn unwatch(&self, range: &KeyRange) {
        self.hub.unwatch(self.slot, range);
    }

    fn view(&self) -> Result<(S::View, mvcc::State), Failed> {
        self.source.view().map_err(Failed::Client)
    }

    fn stretch(&self, view: &S::View, revision: mvcc::Revision) -> Option<Arc<EventChunk>> {
        self.hub.history.find(self.source.database(view)?, revision)
    }

    fn keep_stretch(&self, view: &S::View, stretch: Arc<EventChunk>) {
        if let Some(database) = self.source.database(view) {
            self.hub.history.keep(database, stretch);
        }
    }

    fn header(&self, revision: i64) -> ResponseHeader {
        self.source.header(revision)
    }

    fn room_bytes_max(&self) -> usize {
        ReadAllowance::bytes_max(&self.hub.budget)
    }

    fn report_oversized(&self, revision: i64) {
        if rate_limit::allows_client("", "oversized revision") {
            tracing::warn!(
                revision,
                bytes_max = self.room_bytes_max(),
                help = "raise --memory-budget-bytes, or change fewer keys in one request",
                "canceled a watcher as compacted, because its events of one revision exceed the memory budget"
            );
        }
    }

    fn is_memory_short(&self) -> bool {
        self.hub.budget.is_short()
    }

    fn previous_at_once(&self) -> usize {
        self.hub.settings.previous_at_once
    }

    fn fragment_bytes(&self) -> usize {
        self.hub.settings.fragment_bytes
    }

    fn is_ending(&self) -> bool {
        self.ends.is_cancelled()
    }
}
