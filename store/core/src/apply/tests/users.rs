//! Tests changes to users and roles, and the permission checks on commands.

use prost::Message;
use quorate_api::Error as ApiError;
use quorate_api::authpb::{Permission, UserAddOptions, permission::Type};
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};

use super::fixture::*;
use crate::apply::{AdoptError, Limits, Machine, Response, TokenChange};
use crate::auth::{Caller, Change, Proof};
use crate::command::Request;

fn add_user(name: &str) -> Change {
    let hashed_password = format!("hash of {name}");
    Change::AuthUserAdd(pb::AuthUserAddRequest { name: name.to_owned(), hashed_password, ..Default::default() })
}

fn add_role(name: &str) -> Change {
    Change::AuthRoleAdd(pb::AuthRoleAddRequest { name: name.to_owned() })
}

fn grant_role(user: &str, role: &str) -> Change {
    Change::AuthUserGrantRole(pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() })
}

fn revoke_role(user: &str, role: &str) -> Change {
    Change::AuthUserRevokeRole(pb::AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() })
}

fn permit(role: &str, allowed: Type, key: &str, end: &str) -> Change {
    let perm = Some(Permission { perm_type: allowed.into(), key: bytes(key), range_end: bytes(end) });
    Change::AuthRoleGrantPermission(pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm })
}

fn forbid(role: &str, key: &str, end: &str) -> Change {
    let (key, range_end) = (bytes(key), bytes(end));
    Change::AuthRoleRevokePermission(pb::AuthRoleRevokePermissionRequest { role: role.to_owned(), key, range_end })
}

fn delete_user(name: &str) -> Change {
    Change::AuthUserDelete(pb::AuthUserDeleteRequest { name: name.to_owned() })
}

fn delete_role(role: &str) -> Change {
    Change::AuthRoleDelete(pb::AuthRoleDeleteRequest { role: role.to_owned() })
}

fn enable() -> Change {
    Change::AuthEnable(pb::AuthEnableRequest {})
}

fn disable() -> Change {
    Change::AuthDisable(pb::AuthDisableRequest {})
}

/// A caller with this name, authenticated at the current auth revision.
fn user(store: &Store, name: &str) -> Caller {
    Caller { user: name.to_owned(), auth_revision: store.machine.auth().revision() }
}

/// A store with `root`, and a user `u` who can read and write from `a` to `c`, read `r` and write `w`.
fn with_users() -> Store {
    let mut store = Store::new();
    for change in [
        add_user("root"),
        grant_role("root", "root"),
        add_user("u"),
        add_role("some"),
        permit("some", Type::Readwrite, "a", "c"),
        permit("some", Type::Read, "r", ""),
        permit("some", Type::Write, "w", ""),
        grant_role("u", "some"),
        enable(),
    ] {
        store.apply(Request::Auth(change)).unwrap();
    }
    store
}

/// The rows of etcd's buckets `authRoles` and `authUsers`.
fn etcds_rows(store: &Store) -> [Vec<(String, Vec<u8>)>; 2] {
    let auth = store.machine.auth();
    let roles = auth.roles().map(|name| (name.to_owned(), auth.to_role(name).unwrap().encode_to_vec()));
    let users = auth.users().map(|name| (name.to_owned(), auth.to_user(name).unwrap().encode_to_vec()));
    [roles.collect(), users.collect()]
}

#[test]
fn users_and_roles_are_imported_from_etcds_rows() {
    let before = with_users();
    let [roles, users] = etcds_rows(&before);
    let auth = before.machine.auth();
    let mut after = Store::new();
    let rows = after.rows.clone();
    let mut turn = after.machine.turn(&rows, Limits::default());
    roles.iter().try_for_each(|(name, role)| turn.adopt_role(name.as_bytes(), role.clone().into())).unwrap();
    users.iter().try_for_each(|(name, user)| turn.adopt_user(name.as_bytes(), user.clone().into())).unwrap();
    turn.adopt_auth(auth.is_enabled(), auth.revision()).unwrap();
    for wrong in [turn.adopt_user(b"x", users[0].1.clone().into()), turn.adopt_user(b"u", bytes("?"))] {
        assert!(matches!(wrong, Err(AdoptError::Malformed { bucket: "authUsers", .. })), "{wrong:?}");
    }
    assert!(matches!(turn.adopt_auth(true, u64::MAX), Err(AdoptError::Revision { .. })));
    after.rows.write(&turn.finish().batch);
    assert_eq!(after.machine.auth(), before.machine.auth());
    assert_eq!(after.machine.feature_level(), crate::feature::USERS, "versions without authentication cannot join");
    assert_eq!(Machine::open(&after.rows).unwrap(), after.machine, "reopening gives the same state");
    let u = user(&after, "u");
    after.apply_for(&u, put("a", "1")).unwrap();
    assert_eq!(after.apply_for(&u, put("z", "1")), Err(ApiError::PermissionDenied));
}

#[test]
fn importing_an_etcd_without_users_changes_nothing() {
    let mut store = Store::new();
    let rows = store.rows.clone();
    let mut turn = store.machine.turn(&rows, Limits::default());
    turn.adopt_auth(false, 1).unwrap();
    store.rows.write(&turn.finish().batch);
    assert_eq!((store.machine.auth(), store.machine.feature_level()), (Store::new().machine.auth(), 0));
}

#[test]
fn changes_follow_etcds_rules_and_increment_the_auth_revision() {
    let mut store = Store::new();
    let mut longest = "n".repeat(crate::auth::NAME_BYTES_MAX);
    for (change, expected, revision) in [
        (enable(), Err(ApiError::RootUserNotExist), 1),
        (disable(), Ok(()), 1),
        (add_user("root"), Ok(()), 2),
        (add_user("root"), Err(ApiError::UserAlreadyExist), 2),
        (add_user(""), Err(ApiError::UserEmpty), 2),
        (add_user(&longest), Ok(()), 3),
        (delete_user(&longest), Ok(()), 4),
        (
            {
                longest.push('n');
                add_user(&longest)
            },
            Err(ApiError::RequestTooLarge),
            4,
        ),
        (enable(), Err(ApiError::RootRoleNotExist), 4),
        (grant_role("root", "root"), Ok(()), 5),
        (grant_role("root", "root"), Ok(()), 5),
        (grant_role("root", "r"), Err(ApiError::RoleNotFound), 5),
        (grant_role("x", "root"), Err(ApiError::UserNotFound), 5),
        (add_role(""), Err(ApiError::RoleEmpty), 5),
        (add_role("r"), Ok(()), 6),
        (add_role("r"), Err(ApiError::RoleAlreadyExist), 6),
        (revoke_role("root", "r"), Err(ApiError::RoleNotGranted), 6),
        (permit("x", Type::Read, "a", ""), Err(ApiError::RoleNotFound), 6),
        (permit("r", Type::Read, "", ""), Err(ApiError::InvalidAuthMgmt), 6),
        (permit("r", Type::Read, "b", "a"), Err(ApiError::InvalidAuthMgmt), 6),
        (permit("r", Type::Read, "b", "\0"), Ok(()), 7),
        (permit("r", Type::Write, "b", "\0"), Ok(()), 8),
        (forbid("r", "b", ""), Err(ApiError::PermissionNotGranted), 8),
        (forbid("r", "b", "\0"), Ok(()), 9),
        (grant_role("root", "r"), Ok(()), 10),
        (delete_role("r"), Ok(()), 11),
        (delete_role("r"), Err(ApiError::RoleNotFound), 11),
        (enable(), Ok(()), 11),
    ] {
        let text = format!("{change:?}");
        let text = &text[..text.len().min(200)];
        assert_eq!(store.apply(Request::Auth(change)).map(|_| ()), expected, "{text}");
        assert_eq!(store.machine.auth().revision(), revision, "{text}");
    }
    let auth = store.machine.auth();
    assert_eq!(
        auth.roles_of("root").unwrap().collect::<Vec<_>>(),
        ["root"],
        "a deleted role is revoked from all users"
    );
    let root = user(&store, "root");
    for change in [delete_user("root"), delete_role("root"), revoke_role("root", "root")] {
        assert_eq!(store.apply_for(&root, Request::Auth(change)), Err(ApiError::InvalidAuthMgmt));
    }
    store.apply_for(&root, Request::Auth(disable())).unwrap();
    assert_eq!(store.machine.auth().revision(), 12);
}

#[test]
fn a_permission_for_the_same_keys_is_replaced() {
    let mut store = with_users();
    let root = user(&store, "root");
    store.apply_for(&root, Request::Auth(permit("some", Type::Read, "a", "c"))).unwrap();
    let names = |permission: &Permission| (permission.key.clone(), permission.perm_type);
    let permissions = store.machine.auth().permissions_of("some").unwrap();
    let (read, write) = (i32::from(Type::Read), i32::from(Type::Write));
    let expected = [(bytes("a"), read), (bytes("r"), read), (bytes("w"), write)];
    assert_eq!(permissions.iter().map(names).collect::<Vec<_>>(), expected);
    let u = user(&store, "u");
    assert_eq!(store.apply_for(&u, put("a", "1")), Err(ApiError::PermissionDenied));
}

#[test]
fn reads_and_writes_need_permission_on_their_keys() {
    let mut store = with_users();
    let put_prev = |key| Request::Put(pb::PutRequest { prev_kv: true, ..put_request(key, "v") });
    let delete_prev =
        |key, end| Request::DeleteRange(pb::DeleteRangeRequest { prev_kv: true, ..delete_request(key, end) });
    let u = user(&store, "u");
    for (request, may) in [
        (put("a", "1"), true),
        (put("b", "1"), true),
        (put("c", "1"), false),
        (put("r", "1"), false),
        (put("w", "1"), true),
        (put_prev("a"), true),
        (put_prev("w"), false),
        (delete("a", "c"), true),
        (delete("a", "d"), false),
        (delete("a", "\0"), false),
        (delete_prev("a", "c"), true),
        (delete("w", ""), true),
        (delete_prev("w", ""), false),
    ] {
        let text = format!("{request:?}");
        let expected = if may { Ok(()) } else { Err(ApiError::PermissionDenied) };
        assert_eq!(store.apply_for(&u, request.clone()).map(|_| ()), expected, "{text}");
        assert_eq!(store.apply_for(&user(&store, "root"), request.clone()).map(|_| ()), Ok(()), "{text}");
        assert_eq!(store.apply_for(&user(&store, "x"), request.clone()).map(|_| ()), Err(ApiError::PermissionDenied));
        assert_eq!(store.apply(request).map(|_| ()), Err(ApiError::UserEmpty), "{text}");
    }
}

/// CVE-2026-33343: nested transactions were not checked. CVE-2026-44283: nor were `prev_kv` and the lease of a put in a
/// transaction.
#[test]
fn a_transaction_is_checked_in_both_branches_at_every_depth() {
    let mut store = with_users();
    let root = user(&store, "root");
    store.apply_for(&root, grant(7)).unwrap();
    store.apply_for(&root, put_leased("z", 7)).unwrap();
    let u = user(&store, "u");
    let op_put_with = |put: pb::PutRequest| op(Op::RequestPut(put));
    let compare = |key: &str| pb::Compare { key: bytes(key), ..Default::default() };
    let nested = |inner: pb::TxnRequest| txn(vec![], vec![op(Op::RequestTxn(inner))], vec![]);
    for (bad, good) in [
        (txn(vec![], vec![op_put("z", "1")], vec![]), txn(vec![], vec![op_put("a", "1")], vec![])),
        (txn(vec![], vec![], vec![op_range("z", "")]), txn(vec![], vec![], vec![op_range("r", "")])),
        (txn(vec![], vec![op_range("a", "\0")], vec![]), txn(vec![], vec![op_range("a", "c")], vec![])),
        (txn(vec![], vec![op_delete("a", "z")], vec![]), txn(vec![], vec![op_delete("a", "b")], vec![])),
        (txn(vec![compare("w")], vec![], vec![]), txn(vec![compare("r")], vec![], vec![])),
        (
            txn(vec![], vec![op_put_with(pb::PutRequest { prev_kv: true, ..put_request("w", "1") })], vec![]),
            txn(vec![], vec![op_put_with(pb::PutRequest { prev_kv: true, ..put_request("a", "1") })], vec![]),
        ),
        (
            txn(vec![], vec![op_put_with(pb::PutRequest { lease: 7, ..put_request("a", "1") })], vec![]),
            txn(vec![], vec![op_put("a", "1")], vec![]),
        ),
    ] {
        for (bad, good) in [
            (bad.clone(), good.clone()),
            (nested(bad.clone()), nested(good.clone())),
            (nested(nested(bad)), nested(nested(good))),
        ] {
            let text = format!("{bad:?}");
            assert_eq!(store.apply_for(&u, Request::Txn(bad)), Err(ApiError::PermissionDenied), "{text}");
            assert!(store.apply_for(&u, Request::Txn(good)).is_ok(), "{text}");
        }
    }
    assert_eq!(store.apply(Request::Txn(txn(vec![], vec![], vec![]))), Err(ApiError::UserEmpty));
}

/// CVE-2026-33413: leases, alarms and compactions needed no authentication.
#[test]
fn leases_alarms_and_compactions_need_authentication() {
    let mut store = with_users();
    let alarm = |action| Request::Alarm(pb::AlarmRequest { action, member_id: 1, alarm: 1 });
    let compact = Request::Compact(pb::CompactionRequest { revision: 1, physical: false });
    let revoke = |id| Request::LeaseRevoke { id, expiry: None };
    for request in [grant(1), revoke(1), alarm(0), alarm(1), alarm(2), compact.clone(), Request::Auth(disable())] {
        assert_eq!(store.apply(request.clone()), Err(ApiError::UserEmpty), "{request:?}");
    }
    let (root, u) = (user(&store, "root"), user(&store, "u"));
    for request in [alarm(1), alarm(2), compact.clone(), Request::Auth(disable())] {
        assert_eq!(store.apply_for(&u, request.clone()), Err(ApiError::PermissionDenied), "{request:?}");
        assert_eq!(store.apply_for(&user(&store, "x"), request), Err(ApiError::UserNotFound));
    }
    store.apply_for(&u, alarm(0)).unwrap();
    store.apply_for(&u, grant(1)).unwrap();
    store.apply_for(&u, put_leased("a", 1)).unwrap();
    store.apply_for(&root, put_leased("z", 1)).unwrap();
    assert_eq!(store.apply_for(&u, put_leased("b", 1)), Err(ApiError::PermissionDenied), "the lease holds `z`");
    assert_eq!(store.apply_for(&u, revoke(1)), Err(ApiError::PermissionDenied));
    store.apply_for(&root, revoke(1)).unwrap();
    store.apply_for(&root, compact).unwrap();
}

/// GHSA-xg4h-6gfc-h4m8: permission to read one key allowed watching all keys from that key onwards.
#[test]
fn permission_on_one_key_does_not_cover_the_open_range_from_it() {
    let store = with_users();
    let auth = store.machine.auth();
    for (key, end, may) in
        [("r", "", true), ("r", "\0", false), ("r", "r\0", true), ("r", "s", false), ("", "\0", false)]
    {
        assert_eq!(auth.may_read("u", key.as_bytes(), end.as_bytes()), may, "{key:?} {end:?}");
        assert!(auth.may_read("root", key.as_bytes(), end.as_bytes()));
    }
}

#[test]
fn an_auth_change_invalidates_earlier_authentication() {
    let mut store = with_users();
    let (root, u) = (user(&store, "root"), user(&store, "u"));
    store.apply_for(&u, put("a", "1")).unwrap();
    let applied = store.turn_for(&root, vec![vec![Request::Auth(forbid("some", "a", "c")), put("a", "2")]]);
    assert_eq!(applied.outcomes[1].result, Err(ApiError::AuthOldRevision), "in the same entry, and root too");
    assert_eq!(applied.auth.as_ref(), Some(store.machine.auth()));
    assert_eq!(store.apply_for(&u, put("a", "2")), Err(ApiError::AuthOldRevision));
    assert_eq!(store.apply_for(&user(&store, "u"), put("a", "2")), Err(ApiError::PermissionDenied));
    // Administrative requests do not check the auth revision, and a member needs no permission.
    store.apply_for(&root, Request::Auth(add_role("more"))).unwrap();
    store.apply_for(&Caller::MEMBER, put("a", "3")).unwrap();
    assert_eq!(&store.get("a").unwrap().value[..], b"3");
}

#[test]
fn a_token_is_assigned_through_the_log_and_revoked_with_its_user() {
    let mut store = with_users();
    let authenticate = |name: &str| {
        let (name, simple_token) = (name.to_owned(), "abc".to_owned());
        Request::Auth(Change::Authenticate(pb::InternalAuthenticateRequest {
            name,
            simple_token,
            ..Default::default()
        }))
    };
    let applied = store.turn_for(&Caller::MEMBER, vec![vec![authenticate("u")]]);
    let index = applied.at.index;
    let token = format!("abc.{index}");
    let Ok(Response::Authenticate(response)) = &applied.outcomes[0].result else { panic!("{applied:?}") };
    assert_eq!(response.token, token);
    assert_eq!(applied.tokens, [TokenChange::Assigned { user: "u".to_owned(), token, index }]);
    assert!(applied.auth.is_none(), "nothing changed");
    assert_eq!(store.apply_for(&Caller::MEMBER, authenticate("x")), Err(ApiError::AuthFailed));

    let root = user(&store, "root");
    let options = Some(UserAddOptions { no_password: true });
    let add = Change::AuthUserAdd(pb::AuthUserAddRequest { name: "n".to_owned(), options, ..Default::default() });
    store.apply_for(&root, Request::Auth(add)).unwrap();
    assert_eq!(store.machine.auth().proof("n"), Some(Proof::NoPassword));
    assert_eq!(store.apply_for(&Caller::MEMBER, authenticate("n")), Err(ApiError::NoPasswordUser));

    let change = Change::AuthUserChangePassword(pb::AuthUserChangePasswordRequest {
        name: "u".to_owned(),
        hashed_password: "other".to_owned(),
        ..Default::default()
    });
    let revoked = TokenChange::Revoked { user: "u".to_owned() };
    for (change, expected) in
        [(change, revoked.clone()), (delete_user("u"), revoked), (disable(), TokenChange::RevokedAll)]
    {
        let applied = store.turn_for(&root, vec![vec![Request::Auth(change)]]);
        assert_eq!(applied.tokens, [expected]);
    }
    assert_eq!(store.apply_for(&Caller::MEMBER, authenticate("root")), Err(ApiError::AuthNotEnabled));
}
