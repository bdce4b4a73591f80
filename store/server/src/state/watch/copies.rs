//! Per-thread copies of the newest revision, for threads on which many streams read it. Otherwise every stream would
//! take the ring's lock and update the same reference count, and CPUs would contend.

use std::sync::{Arc, Mutex};

use quorate_core::watch::Block;

use super::lock;
use crate::sys::per_thread::PerThread;

/// A revision is copied on this many requests for it on one thread.
const ASKED_MIN: usize = 8;
/// Larger revisions are not copied, because sending them takes far longer than the contention.
const BYTES_MAX: usize = 16 << 10;

/// Each thread's copy of the newest revision.
#[derive(Default)]
pub(super) struct Copies(PerThread<Mutex<Newest>>);

#[derive(Default)]
struct Newest {
    revision: i64,
    asked: usize,
    copy: Option<Arc<Block>>,
}

impl Copies {
    /// This thread's copy of a revision, if it has one. `original` is called to make the copy.
    pub fn get(&self, revision: i64, original: impl FnOnce() -> Option<Arc<Block>>) -> Option<Arc<Block>> {
        let mut newest = lock(self.0.here());
        if revision < newest.revision {
            return None;
        }
        if revision > newest.revision {
            *newest = Newest { revision, ..Newest::default() };
        }
        newest.asked += 1;
        if newest.asked == ASKED_MIN {
            newest.copy = original().and_then(|block| block.copy_within(BYTES_MAX)).map(Arc::new);
        }
        newest.copy.clone()
    }

    /// Must be called after the ring was reset and before the next revision is published, which may have the number of an earlier one.
    pub fn forget(&self) {
        self.0.all().for_each(|newest| *lock(newest) = Newest::default());
    }
}
