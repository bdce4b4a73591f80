//! Members that were taken over from etcd at different indexes reach the same state.

use prost::Message;
use quorate_api::etcdserverpb as pb;
use quorate_api::{authpb, leasepb};

use super::fixture::*;
use crate::apply::{AppliedIndex, Limits};
use crate::auth::{Caller, Change, Proof};
use crate::command::Request;
use crate::feature;
use crate::membership::{Member, Membership};

const LEASE: i64 = 7;
const AUTH_REVISION: u64 = 3;

/// A member of etcd 3.4 that has applied `index`. Entry 11 grants a lease.
fn taken_over(index: u64, salt: &str) -> Store {
    let mut store = Store::new();
    let before = store.rows.clone();
    let mut turn = store.machine.turn(&before, Limits::default());
    let user = authpb::User { name: bytes("alice"), password: bytes(salt), ..Default::default() };
    turn.adopt_user(b"alice", user.encode_to_vec().into()).unwrap();
    if index >= 11 {
        let lease = leasepb::Lease { id: LEASE, ttl: 60, remaining_ttl: 0 };
        turn.adopt_lease(&LEASE.to_be_bytes(), lease.encode_to_vec().into()).unwrap();
    }
    turn.adopt_auth(false, AUTH_REVISION).unwrap();
    let membership = Membership::imported([1, 2].map(|id| Member { id, ..Default::default() }), [2, 3].into());
    let alarm = pb::AlarmMember { member_id: 9, alarm: 77 };
    turn.take_over(AppliedIndex { index, term: 1 }, membership, &[alarm]);
    store.rows.write(&turn.finish().batch);
    store
}

fn password(hash: &str) -> Request {
    let (name, hashed_password) = ("alice".to_owned(), hash.to_owned());
    let request = pb::AuthUserChangePasswordRequest { name, hashed_password, ..Default::default() };
    Request::Auth(Change::AuthUserChangePassword(request))
}

#[test]
fn members_that_stopped_at_different_indexes_are_equal_once_the_level_is_set() {
    let (mut ahead, mut behind) = (taken_over(11, "one"), taken_over(10, "other"));
    behind.grant(LEASE);
    for store in [&mut ahead, &mut behind] {
        assert_eq!(store.machine.feature_level(), 0);
        store.apply_for(&Caller::MEMBER, password("one")).unwrap();
        store.apply(Request::FeatureLevel(feature::KNOWN)).unwrap();
        store.turn(vec![(0..2_001).map(|_| put("k", "v")).collect()]);
    }
    assert_eq!(ahead.machine, behind.machine);
    let machine = &behind.machine;
    assert_eq!(machine.auth().revision(), AUTH_REVISION);
    assert_eq!(machine.auth().proof("alice"), Some(Proof::Password(bytes("one"))));
    assert_eq!(machine.integrity().report().points.len(), 2, "the members' hashes are compared again");
    assert_eq!((machine.conf_state().voters, machine.membership().removed().count()), (vec![1], 2));
    assert_eq!(machine.alarms().iter().count(), 1);
}

#[test]
fn a_password_change_in_etcds_log_and_any_later_one_raises_the_auth_revision() {
    let mut store = taken_over(10, "one");
    store.apply(password("two")).unwrap();
    store.apply(Request::FeatureLevel(feature::KNOWN)).unwrap();
    store.apply_for(&Caller::MEMBER, password("three")).unwrap();
    store.grant(LEASE);
    assert_eq!(store.machine.auth().revision(), AUTH_REVISION + 2);
    assert_eq!(store.machine.leases()[&LEASE].grant_index, 14);
}
