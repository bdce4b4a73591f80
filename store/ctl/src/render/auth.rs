//! Renders the responses of the Auth service.

use std::borrow::Cow;

use bytes::Bytes;
use prost::Message;
use quorate_api::authpb::Permission;
use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::{
    AuthRoleAddResponse, AuthRoleDeleteResponse, AuthRoleGetResponse, AuthRoleGrantPermissionResponse,
    AuthRoleListResponse, AuthRoleRevokePermissionResponse, AuthStatusResponse, AuthUserAddResponse,
    AuthUserChangePasswordResponse, AuthUserDeleteResponse, AuthUserGetResponse, AuthUserGrantRoleResponse,
    AuthUserListResponse, AuthUserRevokeRoleResponse, ResponseHeader,
};

use super::{Render, Style, header_fields, header_json};
use crate::client::prefix_end;
use crate::go::json::{Object, string};
use crate::go::quote::quote;

/// A response that only confirms success, with the line to print in the simple format.
pub struct Done<R> {
    line: Vec<u8>,
    response: R,
}

impl<R> Done<R> {
    pub fn new(line: impl Into<Vec<u8>>, response: tonic::Response<R>) -> Done<R> {
        Done { line: line.into(), response: response.into_inner() }
    }
}

/// A message with nothing but a header.
pub trait Headed: Message {
    fn header(&self) -> &Option<ResponseHeader>;
}

macro_rules! headed {
    ($($response:ty),* $(,)?) => {
        $(impl Headed for $response {
            fn header(&self) -> &Option<ResponseHeader> {
                &self.header
            }
        })*
    };
}

headed!(
    AuthRoleAddResponse,
    AuthRoleDeleteResponse,
    AuthRoleGrantPermissionResponse,
    AuthRoleRevokePermissionResponse,
    AuthUserAddResponse,
    AuthUserChangePasswordResponse,
    AuthUserDeleteResponse,
    AuthUserGrantRoleResponse,
    AuthUserRevokeRoleResponse,
);

impl<R: Headed> Render for Done<R> {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.line);
        out.push(b'\n');
    }

    fn json(&self, _: Style) -> String {
        Object::new().optional("header", header_json(self.response.header())).finish()
    }

    fn fields(&self, style: Style, out: &mut String) {
        header_fields(self.response.header(), style, out);
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

/// The line about a revoked permission; `key` is as the user gave it.
pub fn revoked(role: &str, key: &[u8], range_end: &[u8]) -> Vec<u8> {
    let (what, keys) = if range_end.is_empty() { ("key", key.to_vec()) } else { ("range", interval(key, range_end)) };
    [format!("Permission of {what} ").as_bytes(), &keys, format!(" is revoked from role {role}").as_bytes()].concat()
}

/// `[a, b)`, or `[a, <open ended>` without a closing bracket, as in etcdctl.
fn interval(key: &[u8], range_end: &[u8]) -> Vec<u8> {
    match range_end {
        [0] => [&b"["[..], key, b", <open ended>"].concat(),
        end => [&b"["[..], key, b", ", end, b")"].concat(),
    }
}

impl Render for AuthStatusResponse {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        let text = format!("Authentication Status: {}\nAuthRevision: {}\n", self.enabled, self.auth_revision);
        out.extend_from_slice(text.as_bytes());
    }

    fn json(&self, _: Style) -> String {
        Object::new()
            .optional("header", header_json(&self.header))
            .boolean("enabled", self.enabled)
            .number("authRevision", self.auth_revision)
            .finish()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

/// A user with the roles it has.
pub struct User {
    pub name: String,
    pub response: AuthUserGetResponse,
}

impl Render for User {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        let roles: String = self.response.roles.iter().map(|role| format!(" {role}")).collect();
        out.extend_from_slice(format!("User: {}\nRoles:{roles}\n", self.name).as_bytes());
    }

    fn json(&self, _: Style) -> String {
        names_json(&self.response.header, "roles", &self.response.roles)
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

fn names_json(header: &Option<ResponseHeader>, what: &str, names: &[String]) -> String {
    Object::new().optional("header", header_json(header)).list(what, names.iter().map(|name| string(name))).finish()
}

fn lines(names: &[String], out: &mut Vec<u8>) {
    out.extend(names.iter().flat_map(|name| format!("{name}\n").into_bytes()));
}

impl Render for AuthUserListResponse {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        lines(&self.users, out);
    }

    fn json(&self, _: Style) -> String {
        names_json(&self.header, "users", &self.users)
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

impl Render for AuthRoleListResponse {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        lines(&self.roles, out);
    }

    fn json(&self, _: Style) -> String {
        names_json(&self.header, "roles", &self.roles)
    }

    fn fields(&self, style: Style, out: &mut String) {
        header_fields(&self.header, style, out);
        let roles: String = self.roles.iter().map(|role| format!(" {}", quote(role.as_bytes()))).collect();
        out.push_str(&format!("\"Roles\" :{roles}\n"));
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.encode_to_vec())
    }
}

/// A role with its permissions.
pub struct Role {
    pub name: String,
    pub response: AuthRoleGetResponse,
}

impl Role {
    /// The root role has all permissions, even if none were granted to it.
    fn permissions(&self) -> Cow<'_, [Permission]> {
        if self.name != "root" || !self.response.perm.is_empty() {
            return Cow::Borrowed(&self.response.perm);
        }
        let (key, range_end) = (Bytes::new(), Bytes::from_static(&[0]));
        Cow::Owned(vec![Permission { perm_type: Type::Readwrite.into(), key, range_end }])
    }
}

impl Render for Role {
    fn simple(&self, _: Style, out: &mut Vec<u8>) {
        out.extend_from_slice(format!("Role {}\n", self.name).as_bytes());
        let permissions = self.permissions();
        for (heading, kind) in [("KV Read:\n", Type::Read), ("KV Write:\n", Type::Write)] {
            out.extend_from_slice(heading.as_bytes());
            for permission in permissions.iter().filter(|p| [kind, Type::Readwrite].contains(&p.perm_type())) {
                permission_line(permission, out);
            }
        }
    }

    fn json(&self, _: Style) -> String {
        let permission = |permission: &Permission| {
            Object::new()
                .number("permType", permission.perm_type)
                .bytes("key", &permission.key)
                .bytes("range_end", &permission.range_end)
                .finish()
        };
        Object::new()
            .optional("header", header_json(&self.response.header))
            .list("perm", self.response.perm.iter().map(permission))
            .finish()
    }

    fn fields(&self, style: Style, out: &mut String) {
        header_fields(&self.response.header, style, out);
        for permission in &self.response.perm {
            // The two spaces are etcdctl's.
            let kind = permission.perm_type().as_str_name();
            let (key, range_end) = (quote(&permission.key), quote(&permission.range_end));
            out.push_str(&format!("\"PermType\" :  {kind}\n\"Key\" : {key}\n\"RangeEnd\" : {range_end}\n"));
        }
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(self.response.encode_to_vec())
    }
}

fn permission_line(Permission { key, range_end, .. }: &Permission, out: &mut Vec<u8>) {
    out.push(b'\t');
    if range_end.is_empty() {
        out.extend_from_slice(key);
    } else {
        out.extend(interval(key, range_end));
        if !key.is_empty() && prefix_end(key) == *range_end {
            out.extend([&b" (prefix "[..], key, b")"].concat());
        }
    }
    out.push(b'\n');
}
