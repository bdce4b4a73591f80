//! Applies changes to users, and enables and disables authentication, by etcd's rules. A rejected change has no effect.

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::etcdserverpb as pb;

use super::{Auth, Change, NAME_BYTES_MAX, ROOT, Touched, User};

/// Rejects a name that is too long for a row key.
pub(super) fn check_length(name: &str) -> Result<(), Error> {
    if name.len() > NAME_BYTES_MAX { Err(Error::RequestTooLarge) } else { Ok(()) }
}

impl Auth {
    /// Applies a change. `Authenticate` changes nothing here.
    ///
    /// # Errors
    /// The same errors as in etcd.
    pub(crate) fn apply(&mut self, change: Change) -> Result<Touched, Error> {
        match change {
            Change::AuthEnable(_) => self.enable(),
            Change::AuthDisable(_) => self.disable(),
            Change::Authenticate(_) => Ok(Touched::default()),
            Change::AuthUserAdd(request) => self.add_user(request),
            Change::AuthUserDelete(request) => self.delete_user(&request.name),
            Change::AuthUserChangePassword(request) => self.change_password(request),
            Change::AuthUserGrantRole(request) => self.grant_role(request),
            Change::AuthUserRevokeRole(request) => self.revoke_role(request),
            Change::AuthRoleAdd(request) => self.add_role(request.name),
            Change::AuthRoleDelete(request) => self.delete_role(request.role),
            Change::AuthRoleGrantPermission(request) => self.grant_permission(request),
            Change::AuthRoleRevokePermission(request) => self.revoke_permission(request),
        }
    }

    /// The revision stays the same, because no permissions change.
    fn enable(&mut self) -> Result<Touched, Error> {
        if !self.enabled {
            let root = self.users.get(ROOT).ok_or(Error::RootUserNotExist)?;
            if !root.is_root() {
                return Err(Error::RootRoleNotExist);
            }
            self.enabled = true;
        }
        Ok(Touched::default())
    }

    fn disable(&mut self) -> Result<Touched, Error> {
        if self.enabled {
            self.enabled = false;
            self.revision += 1;
        }
        Ok(Touched::default())
    }

    /// Stores a changed user, computes the permissions again, and raises the revision.
    fn changed_user(&mut self, name: String, user: User) -> Touched {
        let user = self.compiled(user);
        self.users.insert(name.clone(), user);
        self.revision += 1;
        Touched { users: vec![name], roles: Vec::new() }
    }

    fn user(&self, name: &str) -> Result<User, Error> {
        self.users.get(name).cloned().ok_or(Error::UserNotFound)
    }

    fn add_user(&mut self, request: pb::AuthUserAddRequest) -> Result<Touched, Error> {
        let pb::AuthUserAddRequest { name, password: _, options, hashed_password } = request;
        if name.is_empty() {
            return Err(Error::UserEmpty);
        }
        if self.users.contains_key(&name) {
            return Err(Error::UserAlreadyExist);
        }
        check_length(&name)?;
        let no_password = options.is_some_and(|options| options.no_password);
        let password = stored_password(no_password, hashed_password)?;
        Ok(self.changed_user(name, User { password, no_password, ..User::default() }))
    }

    /// Root cannot be deleted while authentication is enabled, because no other user might be able to disable it.
    fn delete_user(&mut self, name: &str) -> Result<Touched, Error> {
        if self.enabled && name == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        self.users.remove(name).ok_or(Error::UserNotFound)?;
        self.revision += 1;
        Ok(Touched { users: vec![name.to_owned()], roles: Vec::new() })
    }

    fn change_password(&mut self, request: pb::AuthUserChangePasswordRequest) -> Result<Touched, Error> {
        let pb::AuthUserChangePasswordRequest { name, password: _, hashed_password } = request;
        let user = self.user(&name)?;
        let password = stored_password(user.no_password, hashed_password)?;
        Ok(self.changed_user(name, User { password, ..user }))
    }

    /// Grants a role. The root role can be granted even if it does not exist.
    fn grant_role(&mut self, request: pb::AuthUserGrantRoleRequest) -> Result<Touched, Error> {
        let pb::AuthUserGrantRoleRequest { user: name, role } = request;
        let mut user = self.user(&name)?;
        if role != ROOT && !self.roles.contains_key(&role) {
            return Err(Error::RoleNotFound);
        }
        if !user.roles.insert(role) {
            return Ok(Touched::default());
        }
        Ok(self.changed_user(name, user))
    }

    fn revoke_role(&mut self, request: pb::AuthUserRevokeRoleRequest) -> Result<Touched, Error> {
        let pb::AuthUserRevokeRoleRequest { name, role } = request;
        if self.enabled && name == ROOT && role == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        let mut user = self.user(&name)?;
        if !user.roles.remove(&role) {
            return Err(Error::RoleNotGranted);
        }
        Ok(self.changed_user(name, user))
    }
}

/// Stands for a `hashedPassword` that is not base64. Whether that is an error depends on the user.
pub const INVALID_HASH: &str = "\0";

fn stored_password(no_password: bool, hash: String) -> Result<Bytes, Error> {
    match &*hash {
        _ if no_password => Ok(Bytes::new()),
        INVALID_HASH => Err(Error::NoPasswordUser),
        _ => Ok(hash.into()),
    }
}
