//! Turns that are written to the database in parts (`quorate_core::apply::Parts`), like the server's `raft/apply/parts`.
//! No simulated request is large, so turns are chosen for this at random.

use std::cell::OnceCell;

use quorate_core::apply::{self, Applied, Limits, Machine, Parts, TurnMemoryLimits, Unfinished};
use quorate_core::backend::{self, Cursor, Family, View, WriteBatch};
use quorate_core::log::{Entry, Index};
use quorate_core::memory::Memory;
use quorate_core::mvcc;

use crate::chance::Chance;

/// Memory limits for a turn that is written in parts: few bytes of rows, and either no events or any number.
const ROWS_BYTES: [usize; 2] = [0, 1_000];
const EVENTS_BYTES: [usize; 3] = [0, usize::MAX, usize::MAX];
/// Number of key changes that are rolled back in one batch.
const TAKEN_BACK_AT_ONCE: usize = 3;

/// The memory limits of a turn; `None` = it holds everything that it writes.
pub fn holds(chance: &mut Chance, percent: u64) -> Option<TurnMemoryLimits> {
    let in_parts = chance.percent(percent);
    in_parts
        .then(|| TurnMemoryLimits { rows_bytes: chance.pick(&ROWS_BYTES), events_bytes: chance.pick(&EVENTS_BYTES) })
}

/// The rows that a turn sees: those at its start, then one version for each part that it wrote.
struct Rows {
    rows: Memory,
    newer: OnceCell<Box<Rows>>,
}

impl Rows {
    fn new(rows: Memory) -> Rows {
        Rows { rows, newer: OnceCell::new() }
    }

    fn newest(&self) -> &Rows {
        let mut newest = self;
        while let Some(newer) = newest.newer.get() {
            newest = newer;
        }
        newest
    }
}

impl View for Rows {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<bytes::Bytes>, backend::Error> {
        self.newest().rows.get(family, key)
    }

    fn cursor(
        &self,
        family: Family,
        lower: &[u8],
        upper: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + '_>, backend::Error> {
        self.newest().rows.cursor(family, lower, upper)
    }
}

struct Writer<'a> {
    rows: &'a Rows,
    parts: Vec<WriteBatch>,
}

impl Parts for Writer<'_> {
    fn write(&mut self, part: WriteBatch) -> Result<(), backend::Error> {
        let newest = self.rows.newest();
        let mut rows = newest.rows.clone();
        rows.write(&part);
        newest.newer.get_or_init(|| Box::new(Rows::new(rows)));
        self.parts.push(part);
        Ok(())
    }
}

/// Applies entries to these rows. Returns the result, and the parts that were written before it.
///
/// # Errors
/// The state machine's error, with the index of the entry.
pub fn turn(
    machine: &mut Machine,
    live: &Memory,
    (limits, holds): (Limits, Option<TurnMemoryLimits>),
    entries: &[Entry],
) -> Result<(Applied, Vec<WriteBatch>), (Index, apply::Error)> {
    let rows = Rows::new(live.clone());
    let mut writer = Writer { rows: &rows, parts: Vec::new() };
    let applied = {
        let mut turn = machine.turn(&rows, limits);
        if let Some(holds) = holds {
            turn = turn.in_parts(holds, &mut writer);
        }
        for entry in entries {
            turn.entry(entry.index, entry.term, entry.data.clone()).map_err(|error| (entry.index, error))?;
        }
        turn.finish()
    };
    Ok((applied, writer.parts))
}

/// Rolls back what an unfinished turn left in these rows, and returns the batches that did so.
///
/// # Errors
/// The rows are corrupt.
pub fn take_back(rows: &mut Memory) -> Result<Vec<WriteBatch>, mvcc::Error> {
    let (mut written, mut unfinished) = (Vec::new(), Unfinished::default());
    while let Some(batch) = unfinished.take_back(rows, TAKEN_BACK_AT_ONCE)? {
        rows.write(&batch);
        written.push(batch);
    }
    Ok(written)
}
