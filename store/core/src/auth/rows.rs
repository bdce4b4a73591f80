//! Loads and encodes the rows of the `auth` column family.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use quorate_api::admin::SourceUsers;
use quorate_api::authpb;

use super::{Auth, User};
use crate::backend::{Family, View};
use crate::mvcc::Error;
use crate::mvcc::rows::{FORMAT, body, encode};

const STATE_KEY: &[u8] = b"s";
const USER: u8 = b'u';
const ROLE: u8 = b'r';

/// The users and roles that a change affects. Their rows are rewritten from the current state, or deleted if the user
/// or role no longer exists.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Touched {
    pub users: Vec<String>,
    pub roles: Vec<String>,
}

fn key(kind: u8, name: &str) -> Bytes {
    [&[kind][..], name.as_bytes()].concat().into()
}

/// The rows of one kind by name.
fn load_all<M: Message + Default>(view: &dyn View, kind: u8) -> Result<Vec<(String, M)>, Error> {
    let mut found = Vec::new();
    let mut cursor = view.cursor(Family::Auth, &[kind], Some(&[kind + 1]))?;
    while let Some(row) = cursor.next()? {
        let bad = |reason| Error::malformed(Family::Auth, row.key, reason);
        let name = String::from_utf8(row.key[1..].to_vec()).map_err(|_| bad("its name is not UTF-8"))?;
        let Some((&FORMAT, message)) = row.value.split_first() else {
            return Err(bad("its format is unknown to this version"));
        };
        found.push((name, M::decode(message).map_err(|_| bad("it is not a valid user or role"))?));
    }
    Ok(found)
}

impl Auth {
    /// Reads the users and roles from a view. An empty view has none.
    ///
    /// # Errors
    /// A backend error or a malformed row.
    pub fn load(view: &dyn View) -> Result<Auth, Error> {
        let mut auth = Auth::default();
        if let Some(value) = view.get(Family::Auth, STATE_KEY)? {
            let mut body = body(Family::Auth, STATE_KEY, &value, 9)?;
            auth.enabled = body.get_u8() != 0;
            auth.revision = body.get_u64();
        }
        for (name, role) in load_all(view, ROLE)? {
            auth.take_role(name, role);
        }
        for (name, user) in load_all(view, USER)? {
            auth.take_user(name, user);
        }
        Ok(auth)
    }

    /// Adds a role in etcd's format. Roles must be added before users.
    fn take_role(&mut self, name: String, role: authpb::Role) {
        let mut permissions = role.key_permission;
        permissions.sort_by(|one, other| one.key.cmp(&other.key));
        self.roles.insert(name, permissions);
    }

    /// Adds a user in etcd's format, after all roles.
    fn take_user(&mut self, name: String, user: authpb::User) {
        let authpb::User { name: _, password, roles, options } = user;
        let no_password = options.is_some_and(|options| options.no_password);
        let user = User { password, no_password, roles: roles.into_iter().collect(), ..User::default() };
        self.users.insert(name, self.compiled(user));
    }

    /// Imports a role from etcd. All roles must be imported before the first user.
    pub(crate) fn adopt_role(&mut self, name: String, role: authpb::Role) -> Touched {
        assert!(self.users.is_empty(), "roles must be imported before users, whose permissions are computed from them");
        self.take_role(name.clone(), role);
        Touched { users: Vec::new(), roles: vec![name] }
    }

    /// Imports a user from etcd.
    pub(crate) fn adopt_user(&mut self, name: String, user: authpb::User) -> Touched {
        self.take_user(name.clone(), user);
        Touched { users: vec![name], roles: Vec::new() }
    }

    /// Imports the enabled flag and the revision. Revision 0 means the first revision.
    pub(crate) fn adopt(&mut self, enabled: bool, revision: u64) {
        (self.enabled, self.revision) = (enabled, revision.max(Auth::default().revision));
    }

    /// All users and roles, for replacing those of another state.
    pub fn to_message(&self) -> SourceUsers {
        SourceUsers {
            enabled: self.enabled,
            revision: self.revision,
            roles: self.roles().filter_map(|name| self.to_role(name)).map(|role| role.encode_to_vec().into()).collect(),
            users: self.users().filter_map(|name| self.to_user(name)).map(|user| user.encode_to_vec().into()).collect(),
        }
    }

    /// The inverse of `to_message`, also for etcd's rows; `None` if one is malformed.
    pub(crate) fn from_message(message: SourceUsers) -> Option<Auth> {
        let mut auth = Auth::default();
        let name = |name: &Bytes| String::from_utf8(name.to_vec()).ok().filter(|name| !name.is_empty());
        for row in message.roles {
            let role = authpb::Role::decode(row).ok()?;
            auth.adopt_role(name(&role.name)?, role);
        }
        for row in message.users {
            let user = authpb::User::decode(row).ok()?;
            auth.adopt_user(name(&user.name)?, user);
        }
        i64::try_from(message.revision).ok()?;
        auth.adopt(message.enabled, message.revision);
        Some(auth)
    }

    /// A user as etcd stores it.
    pub fn to_user(&self, name: &str) -> Option<authpb::User> {
        let User { password, no_password, roles, .. } = self.users.get(name)?;
        Some(authpb::User {
            name: Bytes::copy_from_slice(name.as_bytes()),
            password: password.clone(),
            roles: roles.iter().cloned().collect(),
            options: Some(authpb::UserAddOptions { no_password: *no_password }),
        })
    }

    /// A role as etcd stores it.
    pub fn to_role(&self, name: &str) -> Option<authpb::Role> {
        let key_permission = self.roles.get(name)?.clone();
        Some(authpb::Role { name: Bytes::copy_from_slice(name.as_bytes()), key_permission })
    }

    /// The rows for the auth state and for the affected users and roles; `None` = delete the row.
    pub(crate) fn rows(&self, touched: &Touched) -> Vec<(Bytes, Option<Bytes>)> {
        let mut state = Vec::with_capacity(10);
        state.put_u8(FORMAT);
        state.put_u8(u8::from(self.enabled));
        state.put_u64(self.revision);
        let state = (Bytes::from_static(STATE_KEY), Some(state.into()));
        let user = |name: &String| (key(USER, name), self.to_user(name).as_ref().map(encode));
        let role = |name: &String| (key(ROLE, name), self.to_role(name).as_ref().map(encode));
        let users = touched.users.iter().map(user);
        [state].into_iter().chain(users).chain(touched.roles.iter().map(role)).collect()
    }
}
