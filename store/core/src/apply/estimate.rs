//! Estimates how much a write will read for its response, before it is proposed. Once committed, it must be applied
//! however large the response is.
//!
//! Ranges at the current revision are measured from their small rows in `keys`. Single keys are measured separately,
//! and only when memory may run short, because nearly every Kubernetes write returns one.

use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};

use crate::backend::View;
use crate::command::Request;
use crate::mvcc::txn::{self, branch, next_of};
use crate::mvcc::{Error, Interval, State, read, walk};

/// Whether a write reads ranges for its response.
pub fn reads_ranges(request: &Request) -> bool {
    match request {
        Request::DeleteRange(delete) => reads(delete),
        Request::Txn(txn) => any_reads(txn),
        _ => false,
    }
}

fn reads(delete: &pb::DeleteRangeRequest) -> bool {
    delete.prev_kv && !delete.range_end.is_empty()
}

fn reads_range(range: &pb::RangeRequest) -> bool {
    !range.range_end.is_empty() && !range.count_only
}

fn any_reads(txn: &pb::TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(Op::RequestRange(range)) => reads_range(range),
        Some(Op::RequestDeleteRange(delete)) => reads(delete),
        Some(Op::RequestTxn(nested)) => any_reads(nested),
        Some(Op::RequestPut(_)) | None => false,
    })
}

/// Visits the single keys whose values the response of a write may contain, in either branch.
pub fn each_returned_key(request: &Request, visit: &mut impl FnMut(&[u8])) {
    match request {
        Request::Put(put) if put.prev_kv => visit(&put.key),
        Request::DeleteRange(delete) if delete.prev_kv && delete.range_end.is_empty() => visit(&delete.key),
        Request::Txn(txn) => each_key_of_txn(txn, visit),
        _ => {}
    }
}

fn each_key_of_txn(txn: &pb::TxnRequest, visit: &mut impl FnMut(&[u8])) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Op::RequestRange(range)) if range.range_end.is_empty() && read::reads_values(range) => {
                visit(&range.key)
            }
            Some(Op::RequestPut(put)) if put.prev_kv => visit(&put.key),
            Some(Op::RequestDeleteRange(delete)) if delete.prev_kv && delete.range_end.is_empty() => visit(&delete.key),
            Some(Op::RequestTxn(nested)) => each_key_of_txn(nested, visit),
            _ => {}
        }
    }
}

/// The current size of those keys with their values. An unreadable row counts as empty; applying the write reports it.
pub fn returned_bytes(view: &dyn View, request: &Request) -> usize {
    let mut bytes = 0;
    each_returned_key(request, &mut |key| {
        bytes += read::lookup(view, key).ok().flatten().map_or(0, |row| row.row_bytes as usize)
    });
    bytes
}

/// Charges the ranges of the response to `View::admits`, as reading them would.
///
/// # Errors
/// `NoRoom`, or a store error.
pub fn admit_response(view: &dyn View, request: &Request) -> Result<(), Error> {
    match request {
        Request::DeleteRange(delete) if reads(delete) => {
            admit(view, &Interval::new(&delete.key, &delete.range_end), usize::MAX, true)
        }
        Request::Txn(request) => {
            let mut path = txn::Path::new();
            txn::decide(view, request, &mut path)?;
            admit_txn(view, request, &mut path.into_iter())
        }
        _ => Ok(()),
    }
}

fn admit_txn(view: &dyn View, request: &pb::TxnRequest, path: &mut impl Iterator<Item = bool>) -> Result<(), Error> {
    for op in branch(request, next_of(path)) {
        match &op.request {
            Some(Op::RequestRange(range)) if reads_range(range) => admit_range(view, range)?,
            Some(Op::RequestDeleteRange(delete)) if reads(delete) => {
                admit(view, &Interval::new(&delete.key, &delete.range_end), usize::MAX, true)?;
            }
            Some(Op::RequestTxn(nested)) => admit_txn(view, nested, path)?,
            _ => {}
        }
    }
    Ok(())
}

fn admit_range(view: &dyn View, range: &pb::RangeRequest) -> Result<(), Error> {
    if range.revision <= 0 && !read::picks(range) {
        let interval = Interval::new(&range.key, &range.range_end);
        return admit(view, &interval, read::fetch_max(range), read::reads_values(range));
    }
    // The rows of `keys` describe only the current revision, and do not show which keys would be selected.
    match read::range_uncounted(view, &State::load(view)?, range) {
        // The command itself will return this error.
        Err(Error::Compacted | Error::FutureRevision) => Ok(()),
        other => other.map(drop),
    }
}

fn admit(view: &dyn View, interval: &Interval, keys_max: usize, values: bool) -> Result<(), Error> {
    let mut left = keys_max;
    walk::walk_keys(view, interval, |key, row| {
        let bytes = if values { row.row_bytes as usize } else { key.len() };
        if !view.admits(size_of::<quorate_api::mvccpb::KeyValue>() + bytes) {
            return Err(Error::NoRoom);
        }
        left -= 1;
        Ok(left > 0)
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use bytes::Bytes;
    use quorate_api::etcdserverpb::range_request::{SortOrder, SortTarget};

    use super::*;
    use crate::apply::tests::fixture::*;
    use crate::backend::{self, Cursor, Family};

    /// A view with a memory budget for reads, in bytes.
    struct Budgeted<'a>(&'a dyn View, Cell<usize>);

    impl View for Budgeted<'_> {
        fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, backend::Error> {
            self.0.get(family, key)
        }

        fn cursor(
            &self,
            family: Family,
            lower: &[u8],
            upper: Option<&[u8]>,
        ) -> Result<Box<dyn Cursor + '_>, backend::Error> {
            self.0.cursor(family, lower, upper)
        }

        fn admits(&self, bytes: usize) -> bool {
            let left = self.1.get().checked_sub(bytes);
            self.1.set(left.unwrap_or(0));
            left.is_some()
        }
    }

    #[test]
    fn only_ranges_on_the_path_that_will_be_taken_are_counted() {
        let mut store = Store::new();
        store.turn(vec![(0..100).map(|number| put(&format!("k{number}"), &"v".repeat(100))).collect()]);
        let fits = |request: &Request, bytes| admit_response(&Budgeted(&store.rows, Cell::new(bytes)), request).is_ok();
        let reading = |ops: Vec<pb::RequestOp>, others| Request::Txn(txn(vec![], ops, others));
        let some = |range: pb::RangeRequest| reading(vec![op(Op::RequestRange(range))], vec![]);
        let limited = pb::RangeRequest { limit: 3, ..range("k", "l") };
        let sorted = pb::RangeRequest { sort_order: SortOrder::Descend.into(), ..limited.clone() };
        let filtered = pb::RangeRequest { min_mod_revision: 1, ..limited.clone() };
        let filtered_by_nothing = pb::RangeRequest { min_mod_revision: 1, ..range("k", "l") };
        let of_before = pb::RangeRequest { revision: store.state().revision, ..range("k", "l") };
        let previous = pb::DeleteRangeRequest { prev_kv: true, ..delete_request("k", "l") };
        for (request, expected) in [
            (reading(vec![op_put("x", "y"), op_range("k", "l")], vec![]), false),
            (reading(vec![op_put("x", "y")], vec![op_range("k", "l")]), true),
            (reading(vec![op(Op::RequestTxn(txn(vec![], vec![op_range("k", "l")], vec![])))], vec![]), false),
            (some(limited), true),
            (some(sorted), true),
            (some(filtered), true),
            (some(filtered_by_nothing), false),
            (some(of_before), false),
            (reading(vec![op_range("k1", "")], vec![]), true),
            (Request::DeleteRange(previous), false),
            (delete("k", "l"), true),
        ] {
            assert_eq!(fits(&request, 4_000), expected, "{request:?}");
            assert!(fits(&request, 100_000), "{request:?}");
            assert!(expected || reads_ranges(&request), "{request:?}");
        }
    }

    #[test]
    fn the_estimate_matches_the_bytes_read() {
        let mut store = Store::new();
        store.turn(vec![(0..100).map(|number| put(&format!("k{number}"), &"v".repeat(100))).collect()]);
        let request =
            |range: &pb::RangeRequest| Request::Txn(txn(vec![], vec![op(Op::RequestRange(range.clone()))], vec![]));
        for range in [
            range("k", "l"),
            pb::RangeRequest { limit: 10, ..range("k", "l") },
            pb::RangeRequest { keys_only: true, ..range("k", "l") },
            pb::RangeRequest { keys_only: true, sort_target: SortTarget::Value.into(), ..range("k", "l") },
            pb::RangeRequest { sort_order: SortOrder::Descend.into(), ..range("k", "l") },
            pb::RangeRequest { limit: 10, sort_order: SortOrder::Descend.into(), ..range("k", "l") },
        ] {
            let counted = Budgeted(&store.rows, Cell::new(1 << 20));
            admit_response(&counted, &request(&range)).unwrap();
            let read = Budgeted(&store.rows, Cell::new(1 << 20));
            crate::mvcc::range(&read, &store.state(), &range).unwrap();
            let (counted, read) = ((1 << 20) - counted.1.get(), (1 << 20) - read.1.get());
            assert!(counted >= read && counted <= read + read / 5, "{counted} for {read} bytes: {range:?}");
        }
    }

    #[test]
    fn a_limited_range_needs_memory_only_for_the_returned_keys_in_any_sort_order() {
        let mut store = Store::new();
        // The order of revisions differs from that of the keys, and each value is used three times.
        let key = |number: usize| format!("k{:02}", (number * 37 + 50) % 100);
        store.turn(vec![(0..100).map(|number| put(&key(number), &format!("{:0100}", number / 3))).collect()]);
        store.put("other", "v");
        let state = store.state();
        let orders = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend];
        let targets = [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value];
        for (order, target) in orders.into_iter().flat_map(|order| targets.map(|target| (order, target))) {
            for (limit, revision, keys_only) in
                [(1, 0, false), (9, 0, false), (9, 0, true), (9, state.revision - 1, false)]
            {
                // With a filter all keys are read, whatever the order.
                let all = pb::RangeRequest {
                    sort_order: order.into(),
                    sort_target: target.into(),
                    min_mod_revision: 12,
                    revision,
                    keys_only,
                    ..range("k", "l")
                };
                let expected = crate::mvcc::range(&store.rows, &state, &all).unwrap();
                let some = pb::RangeRequest { limit, ..all };
                let found = crate::mvcc::range(&Budgeted(&store.rows, Cell::new(3_000)), &state, &some).unwrap();
                let limit = usize::try_from(limit).unwrap();
                assert_eq!((found.count, found.more), (100, true), "{some:?}");
                assert_eq!(found.kvs, expected.kvs[..limit], "{some:?}");
            }
        }
        let oldest = pb::RangeRequest { max_mod_revision: 6, ..range("k", "l") };
        let found = crate::mvcc::range(&Budgeted(&store.rows, Cell::new(3_000)), &state, &oldest).unwrap();
        assert_eq!((found.kvs.len(), found.count, found.more), (5, 100, false));
    }

    #[test]
    fn a_list_part_ends_at_its_size_or_memory_limit_and_the_next_part_resumes() {
        let mut store = Store::new();
        store.turn(vec![(0..100).map(|number| put(&format!("k{number:02}"), &"v".repeat(100))).collect()]);
        let state = store.state();
        let before = state.revision - 1;
        for (allowance, bytes_max, revision) in [(4_000, 1 << 20, 0), (1 << 20, 4_000, 0), (4_000, 1 << 20, before)] {
            let mut rest = pb::RangeRequest { revision, ..range("k", "l") };
            let all = crate::mvcc::range(&store.rows, &state, &rest).unwrap();
            let mut joined = Vec::new();
            loop {
                let read = |total| {
                    crate::mvcc::range_part(
                        &Budgeted(&store.rows, Cell::new(allowance)),
                        &state,
                        &rest,
                        bytes_max,
                        total,
                    )
                    .unwrap()
                };
                let part = read(false);
                assert!((1..30).contains(&part.kvs.len()), "{} keys", part.kvs.len());
                assert_eq!(part.count, read::to_count(part.kvs.len()));
                assert_eq!(read(true).count, all.count - read::to_count(joined.len()), "the number of remaining keys");
                joined.extend(part.kvs);
                if !part.more {
                    break;
                }
                rest.key = [&joined[joined.len() - 1].key[..], b"\0"].concat().into();
            }
            assert_eq!(joined, all.kvs);
        }
        let none = Budgeted(&store.rows, Cell::new(50));
        let rejected = crate::mvcc::range_part(&none, &state, &range("k", "l"), 4_000, false);
        assert!(matches!(rejected, Err(Error::NoRoom)), "empty parts would repeat forever");
    }

    #[test]
    fn a_list_fails_when_it_exceeds_the_memory_budget() {
        let mut store = Store::new();
        store.turn(vec![(0..100).map(|number| put(&format!("k{number}"), &"v".repeat(100))).collect()]);
        let state = store.state();
        for request in [range("k", "l"), pb::RangeRequest { revision: state.revision - 1, ..range("k", "l") }] {
            let read = |bytes| crate::mvcc::range(&Budgeted(&store.rows, Cell::new(bytes)), &state, &request);
            assert!(matches!(read(4_000), Err(Error::NoRoom)));
            assert!(read(100_000).is_ok());
            let list = |bytes| crate::mvcc::list(&Budgeted(&store.rows, Cell::new(bytes)), &state, &request);
            assert!(matches!(list(4_000), Err(Error::NoRoom)));
            assert!(list(100_000).is_ok());
        }
        let keys = pb::RangeRequest { keys_only: true, revision: state.revision - 1, ..range("k", "l") };
        assert!(
            crate::mvcc::range(&Budgeted(&store.rows, Cell::new(12_000)), &state, &keys).is_ok(),
            "values are not held"
        );
    }
}
