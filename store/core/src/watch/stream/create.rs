//! Creates watchers, in three steps so that no event is missed. First the request is checked. Then the caller makes sure that the stream is
//! woken for the range. Only then the watcher is added.

use bytes::Bytes;
use quorate_api::etcdserverpb::{WatchCreateRequest, watch_create_request::FilterType};

use super::{Stream, Watcher};
use crate::watch::range::{KeyRange, RangeEmpty};

/// Why a watcher is rejected. The client gets one response that is both created and canceled. The stream continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("etcdserver: mvcc: required revision has been compacted")]
    NegativeRevision,
    #[error(transparent)]
    RangeEmpty(#[from] RangeEmpty),
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
}

/// A request that will become a watcher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    pub range: KeyRange,
    /// The stream is not woken for this range yet.
    pub unwatched: bool,
    request: WatchCreateRequest,
}

/// The state of the store when a watcher is added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The newest published revision. It includes every write that has been acknowledged.
    pub published: i64,
    /// The revision up to which streams had been woken when this stream registered the watcher's range.
    pub dispatched: i64,
}

/// A new watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Created {
    pub watch_id: i64,
    /// The revision for the header of its created response.
    pub revision: i64,
}

impl Stream {
    /// Checks a request. Changes nothing.
    ///
    /// # Errors
    /// See [`Rejection`].
    pub fn admit(&self, request: WatchCreateRequest) -> Result<Admitted, Rejection> {
        if request.start_revision < 0 {
            return Err(Rejection::NegativeRevision);
        }
        // Copy the keys: in the request they are slices of a possibly much larger frame, which they would keep in
        // memory.
        let key = Bytes::copy_from_slice(&request.key);
        let range = KeyRange::from_request(&key, &Bytes::copy_from_slice(&request.range_end))?;
        if request.watch_id != 0 && self.watchers.by_id.contains_key(&request.watch_id) {
            return Err(Rejection::DuplicateId);
        }
        let unwatched = !self.live.contains_range(&range) && !self.lagging.contains_range(&range);
        Ok(Admitted { range, unwatched, request })
    }

    /// Adds the watcher, even if it starts below the compacted revision; `cancel_compacted` then cancels it.
    pub fn create(&mut self, admitted: Admitted, now: Now) -> Created {
        let Admitted { range, unwatched: _, request } = admitted;
        let Now { published, dispatched } = now;
        let id = if request.watch_id == 0 { self.next_free_id() } else { request.watch_id };
        let start = request.start_revision;
        let next = if start == 0 { published + 1 } else { start };
        let lags = next <= published;
        let filters = &request.filters;
        let watcher = Watcher {
            id,
            range: range.clone(),
            no_put: filters.contains(&i32::from(FilterType::Noput)),
            no_delete: filters.contains(&i32::from(FilterType::Nodelete)),
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            progress_notify: request.progress_notify,
            quiet: true,
            message: 0,
            start,
            next,
            unseen_up_to: dispatched,
        };
        let slot = self.watchers.insert(watcher);
        if lags {
            self.lag(slot, &range);
        } else {
            self.live.insert(&range, slot);
        }
        Created { watch_id: id, revision: published }
    }

    fn next_free_id(&mut self) -> i64 {
        while self.watchers.by_id.contains_key(&self.next_auto_id) {
            self.next_auto_id += 1;
        }
        let id = self.next_auto_id;
        self.next_auto_id += 1;
        id
    }
}
