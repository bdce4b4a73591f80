//! Tests turns that are written in parts: they produce the same rows as a single batch, and an interrupted one leaves
//! nothing behind.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message;
use quorate_api::Error as ApiError;
use quorate_api::mvccpb::KeyValue;

use super::fixture::*;
use super::model::Model;
use super::random::{history, run};
use crate::apply::{Applied, Limits, Machine, Parts, Response, TurnMemoryLimits, Unfinished};
use crate::backend::{self, Cursor, Family, Row, View, WriteBatch};
use crate::command::{BatchBuilder, Command, CommandId, Request};
use crate::memory::Memory;
use crate::mvcc::rows::etcd_row_key;
use crate::mvcc::{LeftOut, Revision};

/// Rows that a view and a writer share, as in a database.
#[derive(Clone, Default)]
struct Live(Rc<RefCell<Memory>>);

impl View for Live {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, backend::Error> {
        self.0.borrow().get(family, key)
    }

    fn cursor(
        &self,
        family: Family,
        lower: &[u8],
        upper: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + '_>, backend::Error> {
        let rows = self.0.borrow();
        let (mut found, mut cursor) = (Vec::new(), rows.cursor(family, lower, upper)?);
        while let Some(row) = cursor.next()? {
            found.push((row.key.to_vec(), row.value.to_vec()));
        }
        Ok(Box::new(Copied { rows: found, at: None }))
    }
}

/// The rows at the time the cursor was created. `at` counts both rows and the gaps between them, starting with the gap
/// before the first row.
struct Copied {
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    at: Option<usize>,
}

impl Copied {
    fn stand(&mut self, row: Option<usize>, beyond: usize) -> Result<Option<Row<'_>>, backend::Error> {
        let row = row.filter(|row| *row < self.rows.len());
        self.at = Some(row.map_or(beyond, |row| 2 * row + 1));
        Ok(row.map(|row| Row { key: &self.rows[row].0, value: &self.rows[row].1 }))
    }
}

impl Cursor for Copied {
    fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, backend::Error> {
        let row = self.rows.iter().position(|(at, _)| &at[..] >= key);
        self.stand(row, 2 * self.rows.len())
    }

    fn seek_back(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, backend::Error> {
        let row = self.rows.iter().rposition(|(at, _)| &at[..] <= key);
        self.stand(row, 0)
    }

    fn next(&mut self) -> Result<Option<Row<'_>>, backend::Error> {
        self.stand(Some(self.at.map_or(0, |at| at.div_ceil(2))), 2 * self.rows.len())
    }

    fn back(&mut self) -> Result<Option<Row<'_>>, backend::Error> {
        self.stand(self.at.map_or(self.rows.len(), |at| at / 2).checked_sub(1), 0)
    }
}

/// Writes parts and records the rows after each. Fails after a given number of parts.
struct Writer {
    live: Live,
    after: Vec<Memory>,
    parts_max: usize,
}

impl Parts for Writer {
    fn write(&mut self, part: WriteBatch) -> Result<(), backend::Error> {
        if self.after.len() == self.parts_max {
            return Err(backend::Error { operation: "write", family: "all", reason: "the test ends it".to_owned() });
        }
        self.live.0.borrow_mut().write(&part);
        self.after.push(self.live.0.borrow().clone());
        Ok(())
    }
}

const EACH_KEY_ALONE: TurnMemoryLimits = TurnMemoryLimits { rows_bytes: 0, events_bytes: usize::MAX };

/// A store whose turns are written in parts.
struct Parted {
    live: Live,
    machine: Machine,
    holds: TurnMemoryLimits,
    limits: Limits,
    counter: u64,
}

impl Parted {
    fn new(holds: TurnMemoryLimits) -> Parted {
        let live = Live::default();
        let machine = Machine::open(&live).unwrap();
        Parted { live, machine, holds, limits: Limits::default(), counter: 0 }
    }

    fn entry(&mut self, requests: &[Request]) -> Bytes {
        let mut batch = BatchBuilder::default();
        for request in requests {
            self.counter += 1;
            let id = CommandId { member: 1, boot: 1, counter: self.counter };
            batch.push(&Command::anonymous(id, request.clone()));
        }
        batch.finish()
    }

    /// Applies entries in one turn, and returns the rows after each part.
    fn turn(&mut self, entries: &[Vec<Request>]) -> (Applied, Vec<Memory>) {
        let entries: Vec<Bytes> = entries.iter().map(|requests| self.entry(requests)).collect();
        let mut writer = Writer { live: self.live.clone(), after: Vec::new(), parts_max: usize::MAX };
        let view = self.live.clone();
        let mut index = self.machine.applied().index;
        let mut turn = self.machine.turn(&view, self.limits).in_parts(self.holds, &mut writer);
        for entry in entries {
            index += 1;
            turn.entry(index, 1, entry).unwrap();
        }
        let applied = turn.finish();
        self.live.0.borrow_mut().write(&applied.batch);
        (applied, writer.after)
    }

    fn rows(&self) -> Memory {
        self.live.0.borrow().clone()
    }

    fn apply(&mut self, request: Request) -> Result<Response, ApiError> {
        self.turn(&[vec![request]]).0.outcomes.remove(0).result
    }
}

/// Undoes the parts of an interrupted turn.
fn undone(mut rows: Memory, changes_max: usize) -> Memory {
    let mut unfinished = Unfinished::default();
    while let Some(batch) = unfinished.take_back(&rows, changes_max).unwrap() {
        rows.write(&batch);
    }
    rows
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn parts_produce_the_same_rows_and_a_turn_interrupted_anywhere_is_undone(
        history in history(),
        changes_max in 1usize..5,
    ) {
        let (mut whole, mut model) = (Store::new(), Model::new());
        let mut parted = Parted::new(EACH_KEY_ALONE);
        for turn in &history {
            let entries = run(&mut whole, &mut model, turn);
            let before = parted.rows();
            let (applied, after) = parted.turn(&entries);
            for rows in after {
                prop_assert_eq!(Machine::open(&rows).unwrap().revision(), Machine::open(&before).unwrap().revision());
                prop_assert_eq!(undone(rows, changes_max), before.clone());
            }
            prop_assert_eq!(parted.rows(), whole.rows.clone());
            prop_assert_eq!(&parted.machine, &whole.machine);
            prop_assert!(applied.left_out.is_empty());
            let left = Unfinished::default().take_back(&parted.rows(), changes_max).unwrap();
            prop_assert!(left.is_none(), "a turn that ended leaves nothing to undo");
        }
    }
}

const KEYS: usize = 3_000;

/// A store with this many keys, all attached to one lease.
fn leased(holds: TurnMemoryLimits) -> Parted {
    let mut store = Parted::new(holds);
    store.apply(grant(7)).unwrap();
    let puts: Vec<Request> = (0..KEYS).map(|number| put_leased(&format!("k{number:06}"), 7)).collect();
    store.turn(&[puts]);
    store
}

#[test]
fn revoking_a_lease_and_deleting_a_range_stay_within_the_memory_limit_for_any_number_of_keys() {
    let holds = TurnMemoryLimits { rows_bytes: 256 << 10, events_bytes: 64 << 10 };
    for request in [Request::LeaseRevoke { id: 7, expiry: None }, delete("k", "l")] {
        let mut store = leased(holds);
        let (applied, parts) = store.turn(&[vec![request.clone()]]);
        assert!(applied.outcomes[0].result.is_ok(), "{request:?}");
        assert!(parts.len() > 5, "{} parts for {KEYS} keys", parts.len());
        assert!(applied.batch.bytes() < 256 << 10, "{} bytes in the last part", applied.batch.bytes());
        assert!(applied.events.is_empty(), "watchers read so many events from the log");
        let (first, last) = (bytes("k000000"), bytes(&format!("k{:06}", KEYS - 1)));
        assert_eq!(applied.left_out, [LeftOut { revision: store.machine.revision(), first, last }]);
        assert_eq!(store.rows().rows(Family::Keys).count(), 1, "the applied row is left");
        assert_eq!(store.machine.revision(), 1 + KEYS as i64 + 1, "one revision for all of them");
    }
}

/// Commit 7852fcb knows these kinds of configuration rows, and rejects any other between `i` and `s`.
fn is_rejected_by_released_versions(rows: &Memory) -> bool {
    let known = |key: &[u8]| matches!(key, [b'i' | b'j'] | [b'm' | b'r', ..]);
    rows.rows(Family::Members).any(|(key, _)| (&b"i"[..]..&b"s"[..]).contains(&&key[..]) && !known(key))
}

#[test]
fn versions_that_cannot_undo_a_partial_turn_reject_it_until_it_is_undone_or_finished() {
    let mut store = leased(EACH_KEY_ALONE);
    assert!(!is_rejected_by_released_versions(&store.rows()));
    let (_, parts) = store.turn(&[vec![delete("k0000", "k0001")]]);
    let (first, last) = (parts[0].clone(), parts[parts.len() - 1].clone());
    assert!(is_rejected_by_released_versions(&first) && is_rejected_by_released_versions(&last));
    assert!(!is_rejected_by_released_versions(&undone(last, 100)));
    assert!(!is_rejected_by_released_versions(&store.rows()));
}

/// Records how far `log` was scanned.
struct Ends<'a>(&'a Memory, RefCell<Vec<Option<Vec<u8>>>>);

impl View for Ends<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, backend::Error> {
        self.0.get(family, key)
    }

    fn cursor(
        &self,
        family: Family,
        lower: &[u8],
        upper: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + '_>, backend::Error> {
        if family == Family::Log {
            self.1.borrow_mut().push(upper.map(<[u8]>::to_vec));
        }
        self.0.cursor(family, lower, upper)
    }
}

#[test]
fn undone_rows_are_not_scanned_again() {
    let mut store = leased(EACH_KEY_ALONE);
    let (_, parts) = store.turn(&[vec![delete("k0000", "k0001")]]);
    let mut rows = parts[parts.len() - 1].clone();
    let mut unfinished = Unfinished::default();
    for batches in 0.. {
        let view = Ends(&rows, RefCell::default());
        let Some(batch) = unfinished.take_back(&view, 10).unwrap() else {
            assert!(batches >= 10, "100 keys were deleted");
            break;
        };
        let end = view.1.into_inner().remove(0);
        let last = rows.rows(Family::Log).last().unwrap().0;
        assert!(batches == 0 || end.is_some_and(|end| end[..] > last[..]), "batch {batches}");
        rows.write(&batch);
    }
}

#[test]
fn undoing_a_delete_does_not_attach_the_key_to_a_lease_that_no_longer_exists() {
    let mut store = Parted::new(EACH_KEY_ALONE);
    let kv =
        KeyValue { key: "k".into(), create_revision: 2, mod_revision: 2, version: 1, lease: 9, ..Default::default() };
    let view = store.live.clone();
    let mut turn = store.machine.turn(&view, Limits::default());
    let row_key = etcd_row_key(Revision::new(2, 0), &mut [0; 18], false).to_vec();
    turn.adopt_version(&mut Revision::default(), &row_key, kv.encode_to_vec().into()).unwrap();
    store.live.0.borrow_mut().write(&turn.finish().batch);
    let before = store.rows();
    let (_, parts) = store.turn(&[vec![delete("k", "")]]);
    assert_eq!(undone(parts[0].clone(), 1), before);
}

#[test]
fn a_response_over_the_memory_limit_is_an_error_and_the_next_response_succeeds() {
    let mut store = Parted::new(EACH_KEY_ALONE);
    store.turn(&[(0..100).map(|number| put(&format!("k{number}"), "a value")).collect()]);
    store.limits = Limits { answer_bytes: Some(2_000), ..Limits::default() };
    let with_previous = Request::DeleteRange(quorate_api::etcdserverpb::DeleteRangeRequest {
        prev_kv: true,
        ..delete_request("k", "l")
    });
    let read = |key, end| Request::Txn(txn(vec![], vec![op_put("x", "y"), op_range(key, end)], vec![]));
    let (applied, _) = store.turn(&[vec![read("k", "l"), read("k1", ""), with_previous]]);
    let responses: Vec<_> = applied.outcomes.into_iter().map(|outcome| outcome.result).collect();
    let Err(lost) = &responses[0] else { panic!("{:?}", responses[0]) };
    assert!(lost.message().contains("was applied") && lost.message().contains("2000 bytes"), "{lost}");
    let Ok(Response::Txn(reported)) = &responses[1] else { panic!("{:?}", responses[1]) };
    assert!(matches!(&reported.responses[1].response,
        Some(quorate_api::etcdserverpb::response_op::Response::ResponseRange(range)) if range.kvs.len() == 1));
    assert!(responses[2].is_err());
    assert_eq!(store.rows().rows(Family::Keys).count(), 2, "all of them were carried out");
}

#[test]
fn another_members_command_reads_nothing_for_its_response_and_makes_the_same_changes() {
    let entries = |store: &mut Parted| {
        store.turn(&[vec![put("k", "v")]]);
        let applied =
            store.turn(&[vec![Request::Txn(txn(vec![], vec![op_range("k", ""), op_delete("k", "")], vec![]))]]).0;
        let Ok(Response::Txn(response)) = applied.outcomes[0].result.clone() else { panic!("{applied:?}") };
        (response, store.rows())
    };
    let (mut here, mut elsewhere) = (Parted::new(EACH_KEY_ALONE), Parted::new(EACH_KEY_ALONE));
    here.limits.answers_to = Some((1, 1));
    elsewhere.limits.answers_to = Some((2, 1));
    let ((reported, rows), (unreported, same)) = (entries(&mut here), entries(&mut elsewhere));
    assert_eq!(rows, same);
    assert_ne!(reported, unreported, "only one of them read the key");
}
