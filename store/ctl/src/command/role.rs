//! `role add|delete|get|list|grant-permission|revoke-permission`.

use bytes::Bytes;
use quorate_api::authpb::Permission;
use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleListRequest,
    AuthRoleRevokePermissionRequest,
};

use super::{Context, text};
use crate::Error;
use crate::client::prefix_end;
use crate::flags::{Flag, Kind, Parsed, flag};
use crate::render::auth::{Done, Role, revoked};

const PREFIX: Flag = flag("prefix", Kind::Bool(false), "all keys with the given prefix");
const FROM_KEY: Flag = flag("from-key", Kind::Bool(false), "all keys greater than or equal to the given key");

pub const PERMISSION: &[Flag] = &[PREFIX, FROM_KEY];

/// As a key, the smallest possible one; as a range end, unbounded.
const ZERO: Bytes = Bytes::from_static(&[0]);

pub async fn add(context: &Context) -> Result<(), Error> {
    let [name] = context.args() else {
        return Err(Error::Arguments("role add command requires role name as its argument"));
    };
    context.settings.format.ensure_not_table()?;
    let name = text(name);
    let request = AuthRoleAddRequest { name: name.clone() };
    let response = context.call(async |client| client.auth().role_add(request.clone()).await).await?;
    context.print(&Done::new(format!("Role {name} created"), response))
}

pub async fn delete(context: &Context) -> Result<(), Error> {
    let [name] = context.args() else {
        return Err(Error::Arguments("role delete command requires role name as its argument"));
    };
    context.settings.format.ensure_not_table()?;
    let role = text(name);
    let request = AuthRoleDeleteRequest { role: role.clone() };
    let response = context.call(async |client| client.auth().role_delete(request.clone()).await).await?;
    context.print(&Done::new(format!("Role {role} deleted"), response))
}

pub async fn get(context: &Context) -> Result<(), Error> {
    let [name] = context.args() else {
        return Err(Error::Arguments("role get command requires role name as its argument"));
    };
    context.settings.format.ensure_not_table()?;
    let name = text(name);
    let request = AuthRoleGetRequest { role: name.clone() };
    let response = context.read(async |client| client.auth().role_get(request.clone()).await).await?.into_inner();
    context.print(&Role { name, response })
}

pub async fn list(context: &Context) -> Result<(), Error> {
    if !context.args().is_empty() {
        return Err(Error::Arguments("role list command requires no arguments"));
    }
    context.settings.format.ensure_not_table()?;
    let response = context.read(async |client| client.auth().role_list(AuthRoleListRequest {}).await).await?;
    context.print(response.get_ref())
}

pub async fn grant_permission(context: &Context) -> Result<(), Error> {
    let [role, kind, key, end @ ..] = context.args() else {
        return Err(Error::Arguments(
            "role grant command requires role name, permission type, and key [endkey] as its argument",
        ));
    };
    let kind = text(kind);
    let perm_type = Type::from_str_name(&kind.to_uppercase()).ok_or(Error::PermissionType(kind))?;
    let (key, range_end) = range(&context.parsed, key, end.first())?;
    context.settings.format.ensure_not_table()?;
    let name = text(role);
    let perm = Some(Permission { perm_type: perm_type.into(), key, range_end });
    let request = AuthRoleGrantPermissionRequest { name: name.clone(), perm };
    let response = context.call(async |client| client.auth().role_grant_permission(request.clone()).await).await?;
    context.print(&Done::new(format!("Role {name} updated"), response))
}

pub async fn revoke_permission(context: &Context) -> Result<(), Error> {
    let [role, given, end @ ..] = context.args() else {
        return Err(Error::Arguments(
            "role revoke-permission command requires role name and key [endkey] as its argument",
        ));
    };
    let (key, range_end) = range(&context.parsed, given, end.first())?;
    context.settings.format.ensure_not_table()?;
    let role = text(role);
    let request = AuthRoleRevokePermissionRequest { role: role.clone(), key, range_end: range_end.clone() };
    let response = context.call(async |client| client.auth().role_revoke_permission(request.clone()).await).await?;
    context.print(&Done::new(revoked(&role, given, &range_end), response))
}

/// The key range of a permission. An empty key means the smallest possible key, and any end key is then ignored, as in
/// etcdctl.
fn range(parsed: &Parsed, key: &Bytes, end: Option<&Bytes>) -> Result<(Bytes, Bytes), Error> {
    let (prefix, from_key) = (parsed.bool(&PREFIX), parsed.bool(&FROM_KEY));
    match (end.filter(|_| !key.is_empty()), prefix, from_key) {
        (None, true, true) => Err(Error::Arguments("--from-key and --prefix flags are mutually exclusive")),
        (Some(_), true, _) => Err(Error::Arguments("unexpected endkey argument with --prefix flag")),
        (Some(_), _, true) => Err(Error::Arguments("unexpected endkey argument with --from-key flag")),
        (Some(end), ..) => Ok((key.clone(), end.clone())),
        (None, false, false) if key.is_empty() => Ok((ZERO, Bytes::new())),
        (None, ..) if key.is_empty() => Ok((ZERO, ZERO)),
        (None, true, _) => Ok((key.clone(), prefix_end(key))),
        (None, _, true) => Ok((key.clone(), ZERO)),
        (None, ..) => Ok((key.clone(), Bytes::new())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::parse;

    #[test]
    fn permission_ranges_match_etcdctl() {
        let range = |line: &[&'static str]| {
            let args: Vec<Bytes> = line.iter().map(|arg| Bytes::from(*arg)).collect();
            let parsed = parse(&[PERMISSION], &args).unwrap();
            range(&parsed, &parsed.args[0], parsed.args.get(1)).map_err(|error| error.to_string())
        };
        for (line, key, end) in [
            (&["a"][..], "a", ""),
            (&["a", "c"], "a", "c"),
            (&["a", "--prefix"], "a", "b"),
            (&["a", "--from-key"], "a", "\0"),
            (&[""], "\0", ""),
            (&["", "c"], "\0", ""),
            (&["", "--prefix"], "\0", "\0"),
            (&["", "--from-key"], "\0", "\0"),
        ] {
            assert_eq!(range(line), Ok((Bytes::from(key), Bytes::from(end))), "{line:?}");
        }
        for (line, error) in [
            (&["a", "--prefix", "--from-key"][..], "--from-key and --prefix flags are mutually exclusive"),
            (&["", "--prefix", "--from-key"], "--from-key and --prefix flags are mutually exclusive"),
            (&["a", "b", "--prefix"], "unexpected endkey argument with --prefix flag"),
            (&["a", "b", "--from-key"], "unexpected endkey argument with --from-key flag"),
        ] {
            assert_eq!(range(line), Err(error.to_owned()), "{line:?}");
        }
    }
}
