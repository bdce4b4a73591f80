//! Users, roles and permissions, as in etcd. The state machine changes this value, and every member reads it.
//!
//! [`Auth`] is the state and [`Change`] a replicated change to it. `check` decides what a [`Caller`] may do, and
//! [`Ranges`] holds the keys that a user's roles allow. Rows of the `auth` column family: `s` → the enabled flag and
//! the revision; `r` ∥ name → a role; `u` ∥ name → a user, both in etcd's encoding.
//!
//! The revision counts changes to users and roles. A client whose token predates the last change must authenticate
//! again before it can access keys.

mod change;
mod check;
mod go_sort;
mod inverted;
mod managed;
mod ranges;
mod roles;
mod rows;
mod users;

pub use change::Change;
pub use check::Caller;
pub use ranges::Ranges;
pub use users::INVALID_HASH;

pub(crate) use rows::Touched;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::{Error, authpb};

/// The user that must exist before authentication is enabled, and the role that has all permissions.
pub const ROOT: &str = "root";

/// Maximum length of a user or role name, in bytes: the key size limit of etcd's database.
pub const NAME_BYTES_MAX: usize = 32_768;

/// The auth state: users, roles, and whether authentication is enabled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Auth {
    enabled: bool,
    /// Starts at 1.
    revision: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Role>,
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct User {
    /// The bcrypt hash; empty for a user without a password.
    password: Bytes,
    /// The user has no password and can only authenticate by a certificate or a token.
    no_password: bool,
    roles: BTreeSet<String>,
    /// The keys that the user may read, computed from the roles. Invariant: recomputed whenever one of the roles changes.
    read: Ranges,
    write: Ranges,
}

/// A role's permissions, sorted by key and then in grant order. Only a role from etcd has two for exactly the same range.
type Role = Vec<authpb::Permission>;

impl Default for Auth {
    fn default() -> Auth {
        Auth { enabled: false, revision: 1, users: BTreeMap::new(), roles: BTreeMap::new() }
    }
}

/// How a user authenticates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// With the password that has this hash.
    Password(Bytes),
    /// Without a password.
    NoPassword,
}

impl Auth {
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Increases with every change to users and roles.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The names of all users, ascending.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.users.keys().map(String::as_str)
    }

    /// The names of all roles, ascending.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.keys().map(String::as_str)
    }

    /// The roles of a user, ascending.
    ///
    /// # Errors
    /// UserNotFound.
    pub fn roles_of(&self, user: &str) -> Result<impl Iterator<Item = &str>, Error> {
        let user = self.users.get(user).ok_or(Error::UserNotFound)?;
        Ok(user.roles.iter().map(String::as_str))
    }

    /// How a user can authenticate; `None` if there is no such user.
    pub fn proof(&self, user: &str) -> Option<Proof> {
        let user = self.users.get(user)?;
        Some(if user.no_password { Proof::NoPassword } else { Proof::Password(user.password.clone()) })
    }

    /// Whether a user has the root role.
    pub fn is_root(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(User::is_root)
    }
}

impl User {
    fn is_root(&self) -> bool {
        self.roles.contains(ROOT)
    }
}
