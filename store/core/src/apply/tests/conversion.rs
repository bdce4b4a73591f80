//! Members that were taken over from etcd at different indexes reach the same state.

use prost::Message;
use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};
use quorate_api::{authpb, leasepb};

use super::fixture::*;
use crate::apply::{AppliedIndex, EtcdState, Limits};
use crate::auth::{Caller, Change, Proof};
use crate::command::Request;
use crate::command::etcd::{self, Finalize};
use crate::feature;
use crate::integrity::{self, Verdict};
use crate::membership::{Member, Membership};
use crate::standby::{StandbyStep, Step};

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

fn grant_permission(allowed: Type, end: &str) -> Request {
    let perm = Some(authpb::Permission { perm_type: allowed.into(), key: bytes("k"), range_end: bytes(end) });
    Request::Auth(Change::AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name: "r".to_owned(), perm }))
}

fn verdict(stores: [&Store; 3]) -> Verdict {
    let reports = (1..).zip(stores).map(|(id, store)| (id, store.machine.integrity().report())).collect();
    integrity::judge(
        reports,
        stores[0].machine.alarms(),
        &Membership::seeded((1..=3).map(|id| Member { id, ..Default::default() })),
    )
    .0
}

#[test]
fn members_that_stopped_at_different_indexes_are_equal_once_the_level_is_set() {
    let (mut ahead, mut behind) = (taken_over(11, "one"), taken_over(10, "other"));
    behind.grant(LEASE);
    let users = StandbyStep { term: 1, kind: Some(Step::Users(ahead.machine.auth().to_message())) };
    for store in [&mut ahead, &mut behind] {
        assert_eq!(store.machine.feature_level(), 0);
        store.apply(Request::Standby(Box::new(users.clone()))).unwrap();
        store.apply(Request::FeatureLevel(feature::KNOWN)).unwrap();
        store.apply(Request::Standby(Box::new(users.clone()))).expect_err("clients may have changed the users");
        store.turn(vec![(0..2_001).map(|_| put("k", "v")).collect()]);
        store.grant(LEASE + 1);
    }
    assert_eq!(ahead.machine, behind.machine);
    let machine = &behind.machine;
    assert_eq!(machine.auth().revision(), AUTH_REVISION);
    assert_eq!(machine.auth().proof("alice"), Some(Proof::Password(bytes("one"))));
    assert_eq!(machine.leases().values().map(|lease| lease.grant_index).collect::<Vec<_>>(), [0, 16]);
    assert_eq!(machine.integrity().report().points.len(), 3, "the digest, and two thousands");
    assert_eq!((machine.conf_state().voters, machine.membership().removed().count()), (vec![1], 2));
    assert_eq!(machine.alarms().iter().count(), 1);
}

#[test]
fn a_member_with_another_revision_is_found_before_any_write() {
    let mut stores = [(); 3].map(|()| taken_over(11, "one"));
    stores[2].put("k", "v");
    for store in &mut stores {
        store.apply(Request::FeatureLevel(feature::KNOWN)).unwrap();
    }
    assert_eq!(verdict(stores.each_ref()), Verdict::Diverged { revision: 1, members: vec![3] });
}

#[test]
fn writes_that_etcd_permits_are_not_denied_in_its_log() {
    let mut store = taken_over(11, "one");
    let (root, role) = ("root".to_owned(), "r".to_owned());
    let grant_role =
        |user: &str, role: &str| pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    let changes = [
        Change::AuthRoleAdd(pb::AuthRoleAddRequest { name: role.clone() }),
        Change::AuthUserGrantRole(grant_role("alice", &role)),
        Change::AuthUserAdd(pb::AuthUserAddRequest { name: root.clone(), ..Default::default() }),
        Change::AuthUserGrantRole(grant_role(&root, &root)),
    ];
    let mut requests = changes.map(Request::Auth).to_vec();
    // etcd appends the third permission, so the second remains.
    requests.extend([
        grant_permission(Type::Read, ""),
        grant_permission(Type::Readwrite, "kz"),
        grant_permission(Type::Read, "kz"),
    ]);
    requests.push(Request::Auth(Change::AuthEnable(pb::AuthEnableRequest {})));
    store.turn(vec![requests]);
    let alice = |store: &Store| Caller { user: "alice".to_owned(), auth_revision: store.machine.auth().revision() };
    let nested =
        || Request::Txn(txn(vec![], vec![op(Op::RequestTxn(txn(vec![], vec![op_put("x", "v")], vec![])))], vec![]));
    store.apply_for(&alice(&store), put("k1", "v")).unwrap();
    store.apply_for(&alice(&store), nested()).unwrap();
    store.apply_for(&alice(&store), put("x", "v")).unwrap_err();

    store.apply(Request::FeatureLevel(feature::KNOWN)).unwrap();
    store.apply_for(&alice(&store), nested()).unwrap_err();
    let revoke = pb::AuthRoleRevokePermissionRequest { role, key: bytes("k"), range_end: bytes("kz") };
    store.apply_for(&Caller::MEMBER, Request::Auth(Change::AuthRoleRevokePermission(revoke))).unwrap();
    assert_eq!(store.machine.auth().permissions_of("r").unwrap().len(), 1, "both permissions are revoked");
}

#[test]
fn a_mixed_cluster_is_finalized_only_if_every_member_has_promised_and_the_users_are_unchanged() {
    let mut store = Store::new();
    let before = store.rows.clone();
    let mut turn = store.machine.turn(&before, Limits::default());
    let members = Membership::imported([1, 2].map(|id| Member { id, ..Default::default() }), [].into());
    turn.take_over(AppliedIndex { index: 9, term: 1 }, members, &[]);
    turn.adopt_etcd(EtcdState { cluster_version: "3.7.0".to_owned(), ..EtcdState::default() });
    store.rows.write(&turn.finish().batch);
    let finalize = |promised: &[u64], store: &Store| {
        let users = Some(store.machine.auth().to_message());
        let finalize = Finalize { feature_level: feature::KNOWN, promised: promised.to_vec(), users };
        Request::Etcd(Box::new(etcd::Step::Finalize(finalize)))
    };
    let outdated = finalize(&[1, 2], &store);
    store.apply(Request::Auth(Change::AuthRoleAdd(pb::AuthRoleAddRequest { name: "r".to_owned() }))).unwrap();
    for rejected in [outdated, finalize(&[1], &store)] {
        assert!(store.apply(rejected).is_err() && store.machine.etcd().is_some());
    }
    store.apply(finalize(&[1, 2], &store)).unwrap();
    assert_eq!((store.machine.feature_level(), store.machine.etcd()), (feature::KNOWN, None));
}
