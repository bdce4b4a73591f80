//! Writes a request that is too large for memory in parts (`quorate_core::apply::Parts`). Each part may have to wait for flushes and
//! compactions, so only the storage thread does this.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_core::apply::{Parts, TurnMemoryLimits};
use quorate_core::backend::{Error, WriteBatch};
use quorate_core::node::Event;

use super::backpressure::Pace;
use super::{Blocking, Storage};
use crate::peer::inbox::Input;
use crate::state::store::Store;
use crate::storage::rocksdb::{Backend, WRITE_RETRY_INTERVAL};

/// How much one turn may hold in memory before it writes a part. A usual turn is made of 1 MiB of entries and writes less than three times
/// as much. The watchers' ring keeps no more events than this.
pub(super) fn holds(budget_bytes: usize) -> TurnMemoryLimits {
    let rows_bytes = (budget_bytes / 8).clamp(8 << 20, 32 << 20);
    TurnMemoryLimits { rows_bytes, events_bytes: 2 * rows_bytes }
}

/// Why a turn was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GivenUp {
    /// This thread may not block, so the storage thread must run the turn. Nothing was written.
    Elsewhere,
    /// The member is stopping. Its next start rolls back the parts that were written.
    Stopped,
    /// A snapshot waits to replace the database, and contains what the turn would write.
    ForSnapshot,
}

pub(super) struct Writer {
    store: Store,
    backend: Arc<Backend>,
    snapshot_waits: Arc<AtomicBool>,
    may_wait: bool,
    began: bool,
    pace: Pace,
    pub given_up: Option<GivenUp>,
}

impl Writer {
    pub fn new(storage: &Storage) -> Writer {
        Writer {
            store: storage.store.clone(),
            backend: storage.backend.clone(),
            snapshot_waits: storage.snapshot_waits.clone(),
            may_wait: storage.blocking == Blocking::OnAnything,
            began: false,
            pace: Pace::default(),
            given_up: None,
        }
    }

    fn give_up(&mut self, why: GivenUp) -> Error {
        self.given_up = Some(why);
        Error { operation: "write in parts", family: "all", reason: "the turn was aborted".to_owned() }
    }

    fn wait(&mut self, pause: Duration) -> Result<(), Error> {
        if self.store.is_stopping() {
            return Err(self.give_up(GivenUp::Stopped));
        }
        if self.snapshot_waits.load(Ordering::Acquire) {
            return Err(self.give_up(GivenUp::ForSnapshot));
        }
        std::thread::sleep(pause);
        Ok(())
    }

    fn takes(&self, part: &WriteBatch) -> Result<bool, Error> {
        Ok(!self.backend.is_stuck() && self.backend.try_write(part)?)
    }
}

impl Parts for Writer {
    fn write(&mut self, part: WriteBatch) -> Result<(), Error> {
        if !self.may_wait {
            return Err(self.give_up(GivenUp::Elsewhere));
        }
        // Check for shutdown even if the database accepts every part immediately.
        self.wait(Duration::ZERO)?;
        while !self.began {
            self.began = self.backend.begin_parts();
            if !self.began {
                self.wait(WRITE_RETRY_INTERVAL)?;
            }
        }
        let mut tried = Instant::now();
        while !self.takes(&part)? {
            self.wait(WRITE_RETRY_INTERVAL)?;
            self.backend.flush_again(&mut tried)?;
        }
        self.store.inbox().push(Input::Event(Event::Applying));
        fail::fail_point!("apply::between_parts");
        self.pace.wrote(part.bytes(), &self.backend, Instant::now());
        while let Some(left) = self.pace.left(Instant::now()) {
            self.wait(left)?;
        }
        Ok(())
    }
}
