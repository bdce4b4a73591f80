//! Authorization of watchers: who may create one, and what happens to it when permissions change.

use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::{self as pb};
use quorate_testkit::Server;

use crate::client::{Client, bytes};
use crate::users::{QUICK, Side, both, granted, permitted, role, watch};

/// GHSA-xg4h-6gfc-h4m8: a user with permission for one key could watch all keys from that one on.
#[tokio::test]
async fn creating_a_watcher_requires_read_permission_on_its_keys() {
    let (_servers, mut sides) = both(&[QUICK]).await;
    for side in &mut sides {
        side.make_users().await;
    }
    for who in ["", "stranger", "root", "u"] {
        for (key, end) in [("r", ""), ("r", "\0"), ("a", "c"), ("a", "d"), ("", "\0"), ("", ""), ("w", ""), ("z", "")] {
            let mut replies = Vec::new();
            for side in &mut sides {
                let (_requests, mut responses) = side.watch(who, watch(key, end)).await;
                let response = responses.message().await.unwrap().unwrap();
                replies.push((response.created, response.canceled, response.watch_id, response.cancel_reason));
            }
            assert_eq!(replies[0], replies[1], "{key:?} to {end:?} by {who:?}");
        }
    }
}

#[tokio::test]
async fn a_watcher_ends_at_the_first_event_that_its_user_may_not_read() {
    let server = Server::quorate(&[QUICK]);
    let mut side = Side::new(Client::connect(&server.address()).await);
    let (_before, mut from_before) = side.watch("", watch("\0", "\0")).await;
    assert!(from_before.message().await.unwrap().unwrap().created);
    side.make_users().await;
    let (requests, mut responses) = side.watch("u", watch("a", "c")).await;
    requests.send(watch("r", "")).await.unwrap();
    for id in [0, 1] {
        let created = responses.message().await.unwrap().unwrap();
        assert_eq!((created.created, created.canceled, created.watch_id), (true, false, id), "{created:?}");
    }
    let put = |key: &str| pb::PutRequest { key: bytes(key), value: bytes("v"), ..Default::default() };
    let asked = side.ask("root", put("a"));
    side.client.kv.put(asked).await.unwrap();
    assert_eq!(responses.message().await.unwrap().unwrap().events.len(), 1);
    let revoked =
        pb::AuthRoleRevokePermissionRequest { role: "some".to_owned(), key: bytes("a"), range_end: bytes("c") };
    let asked = side.ask("root", revoked);
    side.client.auth.role_revoke_permission(asked).await.unwrap();
    // The user may still read some of its keys.
    let asked = side.ask("root", permitted("some", Type::Read, "a", ""));
    side.client.auth.role_grant_permission(asked).await.unwrap();
    let rejected = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    for (key, watch_id, reason) in [("a", 0, ""), ("b", 0, rejected), ("r", 1, "")] {
        let asked = side.ask("root", put(key));
        side.client.kv.put(asked).await.unwrap();
        let response = responses.message().await.unwrap().unwrap();
        assert_eq!(
            (response.watch_id, response.canceled, &response.cancel_reason[..]),
            (watch_id, !reason.is_empty(), reason)
        );
        let keys: Vec<_> = response.events.iter().map(|event| event.kv.as_ref().unwrap().key.clone()).collect();
        assert_eq!(keys, if reason.is_empty() { vec![bytes(key)] } else { Vec::new() });
    }
    let asked = side.ask("root", pb::AuthUserDeleteRequest { name: "u".to_owned() });
    side.client.auth.user_delete(asked).await.unwrap();
    let ended = responses.message().await.unwrap().unwrap();
    assert_eq!((ended.watch_id, ended.canceled, &ended.cancel_reason[..]), (1, true, rejected), "without an event");
    // As in etcd, a watcher from the time without authentication continues.
    for expected in ["a", "a", "b", "r"] {
        let seen = from_before.message().await.unwrap().unwrap();
        assert_eq!(seen.events[0].kv.as_ref().unwrap().key, expected);
    }
}

/// A permission is widened, or a role is replaced by another one.
#[tokio::test]
async fn a_watcher_outlives_a_gap_in_its_permission_without_events() {
    let (_servers, mut sides) = both(&[QUICK]).await;
    for side in &mut sides {
        side.make_users().await;
        let asked = side.ask("root", role("other"));
        side.client.auth.role_add(asked).await.unwrap();
        let asked = side.ask("root", permitted("other", Type::Read, "a", "c"));
        side.client.auth.role_grant_permission(asked).await.unwrap();
        let (_requests, mut responses) = side.watch("u", watch("a", "c")).await;
        assert!(responses.message().await.unwrap().unwrap().created);
        for change in ["nothing", "a permission", "a role"] {
            match change {
                "a permission" => {
                    let (key, range_end) = (bytes("a"), bytes("c"));
                    let revoked = pb::AuthRoleRevokePermissionRequest { role: "some".to_owned(), key, range_end };
                    let asked = side.ask("root", revoked);
                    side.client.auth.role_revoke_permission(asked).await.unwrap();
                    let asked = side.ask("root", permitted("some", Type::Read, "a", "c"));
                    side.client.auth.role_grant_permission(asked).await.unwrap();
                }
                "a role" => {
                    let revoked = pb::AuthUserRevokeRoleRequest { name: "u".to_owned(), role: "some".to_owned() };
                    let asked = side.ask("root", revoked);
                    side.client.auth.user_revoke_role(asked).await.unwrap();
                    let asked = side.ask("root", granted("u", "other"));
                    side.client.auth.user_grant_role(asked).await.unwrap();
                }
                _ => {}
            }
            let asked =
                side.ask("root", pb::PutRequest { key: bytes("b"), value: bytes(change), ..Default::default() });
            side.client.kv.put(asked).await.unwrap();
            let response = responses.message().await.unwrap().unwrap();
            assert!(!response.canceled, "{change}: {response:?}");
            assert_eq!(response.events[0].kv.as_ref().unwrap().value, change);
        }
    }
}
