//! The console's API for users, roles and permissions.

use axum::Json;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_api::admin::ReadableRequest;
use quorate_api::authpb::permission::Type;
use quorate_api::authpb::{Permission, UserAddOptions};
use quorate_api::etcdserverpb as pb;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cluster::CALLS_MAX;
use super::{Reply, State};
use crate::Error;
use crate::client::failover::Failover;
use crate::client::prefix_end;
use crate::history::{self, Keys};
use crate::value::{escape, unescape};

fn scope(key: &[u8], end: &[u8]) -> &'static str {
    match end {
        [] => "key",
        [0] if matches!(key, [] | [0]) => "all",
        _ if *end == prefix_end(key) => "prefix",
        [0] => "from",
        _ => "range",
    }
}

/// The ranges that the user may read, in key order; `None` if it has the root role, or if an earlier version does not report them.
pub(super) async fn readable_keys(cluster: &Failover) -> Result<Option<Vec<Keys>>, Error> {
    let found = match history::readable(cluster, &ReadableRequest {}).await {
        Err(Error::History(history::Error::Unsupported)) => return Ok(None),
        found => found?,
    };
    let mut ranges: Vec<Keys> =
        found.ranges.into_iter().map(|range| Keys { key: range.key, range_end: range.range_end }).collect();
    ranges.sort_by_key(|range| (range.key.clone(), range.range_end.clone()));
    ranges.dedup();
    Ok(found.is_restricted.then_some(ranges))
}

pub(super) async fn readable(console: State) -> Reply {
    let range = |Keys { key, range_end }: &Keys| json!({ "scope": scope(key, range_end), "key": escape(key), "end": escape(range_end) });
    let ranges = readable_keys(&console.cluster).await?;
    Ok(Json(json!({ "ranges": ranges.map(|ranges| ranges.iter().map(range).collect::<Vec<_>>()) })))
}

async fn user_json(cluster: Failover, name: String) -> Result<Value, Error> {
    let request = pb::AuthUserGetRequest { name };
    let user = cluster.call(&request, |client, request| async move { client.auth().user_get(request).await }).await?;
    Ok(
        json!({ "name": escape(request.name.as_bytes()), "roles": user.roles.iter().map(|role| escape(role.as_bytes())).collect::<Vec<_>>() }),
    )
}

async fn role_json(cluster: Failover, role: String) -> Result<Value, Error> {
    let request = pb::AuthRoleGetRequest { role };
    let role = cluster.call(&request, |client, request| async move { client.auth().role_get(request).await }).await?;
    let permissions = role.perm.iter().map(|permission| {
        let (key, end) = (&permission.key, &permission.range_end);
        let (read, write) = (permission.perm_type() != Type::Write, permission.perm_type() != Type::Read);
        json!({ "scope": scope(key, end),  "key": escape(key), "end": escape(end), "read": read, "write": write })
    });
    Ok(json!({ "name": escape(request.role.as_bytes()), "permissions": permissions.collect::<Vec<_>>() }))
}

pub(super) async fn access(console: State) -> Reply {
    let cluster = &console.cluster;
    let (status, users, roles) = tokio::try_join!(
        cluster
            .call(&pb::AuthStatusRequest {}, |client, request| async move { client.auth().auth_status(request).await }),
        cluster
            .call(&pb::AuthUserListRequest {}, |client, request| async move { client.auth().user_list(request).await }),
        cluster
            .call(&pb::AuthRoleListRequest {}, |client, request| async move { client.auth().role_list(request).await }),
    )?;
    let users: Vec<Value> = stream::iter(users.users)
        .map(|user| user_json(cluster.clone(), user))
        .buffered(CALLS_MAX)
        .try_collect()
        .await?;
    let roles: Vec<Value> = stream::iter(roles.roles)
        .map(|role| role_json(cluster.clone(), role))
        .buffered(CALLS_MAX)
        .try_collect()
        .await?;
    Ok(Json(json!({ "enabled": status.enabled, "users": users, "roles": roles })))
}

/// Names and keys are escaped as in the listing.
#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
pub(super) enum Change {
    /// Without a password, the user can log in only with a certificate.
    AddUser {
        user: String,
        password: String,
    },
    SetPassword {
        user: String,
        password: String,
    },
    DeleteUser {
        user: String,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole {
        role: String,
    },
    DeleteRole {
        role: String,
    },
    GrantPermission {
        role: String,
        key: String,
        scope: String,
        access: String,
    },
    RevokePermission {
        role: String,
        key: String,
        end: String,
    },
}

fn permission(key: &str, scope: &str, access: &str) -> Result<Permission, Error> {
    let Keys { key, range_end } = match (scope, key.is_empty()) {
        ("all", true) | ("prefix", false) => Keys::with_prefix(unescape(key)),
        ("key", false) => Keys::one(unescape(key)),
        _ => return Err(Error::Arguments("enter a key or a prefix, or leave it empty and choose all keys")),
    };
    let kind =
        Type::from_str_name(&access.to_ascii_uppercase()).ok_or(Error::Arguments("choose read, write or readwrite"))?;
    Ok(Permission { perm_type: kind.into(), key, range_end })
}

pub(super) async fn change(console: State, Json(change): Json<Change>) -> Reply {
    macro_rules! call {
        ($method:ident, $request:expr) => {{
            console
                .cluster
                .call(&$request, |client, request| async move { client.auth().$method(request).await })
                .await?;
        }};
    }
    let name = |text: String| String::from_utf8_lossy(&unescape(&text)).into_owned();
    match change {
        Change::AddUser { user, password } => {
            let options = Some(UserAddOptions { no_password: password.is_empty() });
            call!(user_add, pb::AuthUserAddRequest { name: name(user), password, options, ..Default::default() });
        }
        Change::SetPassword { password, .. } if password.is_empty() => {
            return Err(Error::Arguments("the password is empty").into());
        }
        Change::SetPassword { user, password } => call!(
            user_change_password,
            pb::AuthUserChangePasswordRequest { name: name(user), password, ..Default::default() }
        ),
        Change::DeleteUser { user } => call!(user_delete, pb::AuthUserDeleteRequest { name: name(user) }),
        Change::GrantRole { user, role } => {
            call!(user_grant_role, pb::AuthUserGrantRoleRequest { user: name(user), role: name(role) })
        }
        Change::RevokeRole { user, role } => {
            call!(user_revoke_role, pb::AuthUserRevokeRoleRequest { name: name(user), role: name(role) })
        }
        Change::AddRole { role } => call!(role_add, pb::AuthRoleAddRequest { name: name(role) }),
        Change::DeleteRole { role } => call!(role_delete, pb::AuthRoleDeleteRequest { role: name(role) }),
        Change::GrantPermission { role, key, scope, access } => {
            let perm = Some(permission(&key, &scope, &access)?);
            call!(role_grant_permission, pb::AuthRoleGrantPermissionRequest { name: name(role), perm });
        }
        Change::RevokePermission { role, key, end } => call!(
            role_revoke_permission,
            pb::AuthRoleRevokePermissionRequest { role: name(role), key: unescape(&key), range_end: unescape(&end) }
        ),
    }
    Ok(Json(json!({})))
}
