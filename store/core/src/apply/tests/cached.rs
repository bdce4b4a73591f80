//! Tests which turns are recognized as reading only cached rows. `Store::turn_for` checks in all other tests that such a turn reads nothing
//! else.

use quorate_api::etcdserverpb::{self as pb, compare::TargetUnion, request_op::Request as Op};

use super::fixture::{Store, delete, op, put, put_request, range};
use crate::command::Request;

/// An update as kube-apiserver sends it.
fn update(key: &'static str, revision: i64) -> Request {
    let compare = pb::Compare {
        key: key.into(),
        target: pb::compare::CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    };
    let (success, failure) = (op(Op::RequestPut(put_request(key, "v"))), op(Op::RequestRange(range(key, ""))));
    Request::Txn(pb::TxnRequest { compare: vec![compare], success: vec![success], failure: vec![failure] })
}

#[test]
fn only_small_updates_of_cached_keys_need_no_database() {
    for (requests, expected, case) in [
        (vec![put("a", "v"), put("a", "v")], true, "puts"),
        (vec![update("a", 2), update("b", 3)], true, "updates"),
        (vec![update("a", 1)], false, "a conflict returns the value"),
        (vec![update("a", 2), update("a", 2)], false, "the second one conflicts with the first"),
        (vec![put("new", "v")], false, "the key may be in the database"),
        (vec![Request::Put(pb::PutRequest { prev_kv: true, ..put_request("a", "v") })], false, "the previous value"),
        (vec![delete("a", "c")], false, "a range"),
        (vec![put("a", &"v".repeat(20_000))], false, "a large value"),
        (vec![put("a", "v"); 9], false, "many puts"),
    ] {
        let mut store = Store::new();
        assert_eq!([store.put("a", "v"), store.put("b", "v")], [2, 3]);
        store.turn(vec![requests]);
        assert_eq!(store.has_read_only_cached, expected, "{case}");
    }
}
