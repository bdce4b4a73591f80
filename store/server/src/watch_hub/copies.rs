//! A copy of the newest revision for each thread on which many streams want it. Otherwise each of them would take the ring's lock and count a reference to
//! the same events, and processors would wait for each other.

use std::sync::{Arc, Mutex};

use quorate_core::watch::Block;

use super::lock;
use crate::places::Places;

/// The stream that asks for a revision as this one on its thread copies it.
const ASKED_MIN: usize = 8;
/// A larger revision is not copied: to send it takes far longer than the waiting does.
const BYTES_MAX: usize = 16 << 10;

/// See the module.
#[derive(Default)]
pub(super) struct Copies(Places<Mutex<Newest>>);

#[derive(Default)]
struct Newest {
    revision: i64,
    asked: usize,
    copy: Option<Arc<Block>>,
}

impl Copies {
    /// This thread's copy of a revision, if it has one. `original` is called when it is time to make it.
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
