//! Applies changes to roles and their permissions by etcd's rules, and computes the keys that a user's roles allow.

use bytes::Bytes;
use quorate_api::Error;
use quorate_api::authpb::{self, permission::Type};
use quorate_api::etcdserverpb as pb;

use super::users::check_length;
use super::{Auth, ROOT, Ranges, Role, Touched, User, go_sort};

/// Whether a permission covers any key: a single key, a non-empty interval, or an open range.
fn covers_any_key(permission: &authpb::Permission) -> bool {
    let authpb::Permission { key, range_end, .. } = permission;
    !key.is_empty() && (range_end.is_empty() || range_end == &[0][..] || key < range_end)
}

/// Whether a permission is for exactly this range.
fn names(permission: &authpb::Permission, key: &Bytes, range_end: &Bytes) -> bool {
    permission.key == key && permission.range_end == range_end
}

impl Auth {
    /// Computes the keys that the user may access from the current roles.
    pub(super) fn compiled(&self, user: User) -> User {
        let ranges = |allows: [Type; 2]| -> Ranges {
            let granted = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
            granted.filter(|permission| allows.map(i32::from).contains(&permission.perm_type)).collect()
        };
        let (read, write) = (ranges([Type::Read, Type::Readwrite]), ranges([Type::Write, Type::Readwrite]));
        User { read, write, ..user }
    }

    /// The permissions of a role. The root role permits everything, regardless of its grants.
    ///
    /// # Errors
    /// RoleNotFound.
    pub fn permissions_of(&self, role: &str) -> Result<Vec<authpb::Permission>, Error> {
        let permissions = self.role(role)?;
        if role != ROOT {
            return Ok(permissions);
        }
        let (key, range_end) = (Bytes::new(), Bytes::from_static(&[0]));
        Ok(vec![authpb::Permission { perm_type: Type::Readwrite.into(), key, range_end }])
    }

    /// Stores a changed role, updates all users who have it, and raises the revision.
    fn changed_role(&mut self, name: String, role: Role) -> Touched {
        self.roles.insert(name.clone(), role);
        self.compile_users_of(&name);
        self.revision += 1;
        Touched { users: Vec::new(), roles: vec![name] }
    }

    fn compile_users_of(&mut self, role: &str) {
        let having: Vec<String> =
            self.users.iter().filter(|(_, user)| user.roles.contains(role)).map(|(name, _)| name.clone()).collect();
        self.compile_users(&having);
    }

    fn compile_users(&mut self, names: &[String]) {
        for name in names {
            if let Some(user) = self.users.remove(name) {
                let user = self.compiled(user);
                self.users.insert(name.clone(), user);
            }
        }
    }

    fn role(&self, name: &str) -> Result<Role, Error> {
        self.roles.get(name).cloned().ok_or(Error::RoleNotFound)
    }

    pub(super) fn add_role(&mut self, name: String) -> Result<Touched, Error> {
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        if self.roles.contains_key(&name) {
            return Err(Error::RoleAlreadyExist);
        }
        check_length(&name)?;
        Ok(self.changed_role(name, Role::new()))
    }

    /// Deletes a role, and removes it from all users.
    pub(super) fn delete_role(&mut self, name: String) -> Result<Touched, Error> {
        if self.enabled && name == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        self.roles.remove(&name).ok_or(Error::RoleNotFound)?;
        let mut users = Vec::new();
        for (user_name, user) in &mut self.users {
            if user.roles.remove(&name) {
                users.push(user_name.clone());
            }
        }
        self.compile_users(&users);
        self.revision += 1;
        Ok(Touched { users, roles: vec![name] })
    }

    /// Grants a permission. It replaces an earlier one for exactly the same keys.
    pub(super) fn grant_permission(&mut self, request: pb::AuthRoleGrantPermissionRequest) -> Result<Touched, Error> {
        self.grant(request, false)
    }

    /// Like `grant_permission`, but only the first permission with the same start key can be replaced. A role from etcd may therefore have
    /// several for the same keys.
    pub(crate) fn grant_permission_as_etcd(
        &mut self,
        request: pb::AuthRoleGrantPermissionRequest,
    ) -> Result<Touched, Error> {
        self.grant(request, true)
    }

    fn grant(&mut self, request: pb::AuthRoleGrantPermissionRequest, is_etcds: bool) -> Result<Touched, Error> {
        let pb::AuthRoleGrantPermissionRequest { name, perm } = request;
        let permission = perm.ok_or(Error::PermissionNotGiven)?;
        if !covers_any_key(&permission) {
            return Err(Error::InvalidAuthMgmt);
        }
        let mut role = self.role(&name)?;
        let candidates = if is_etcds { 1 } else { usize::MAX };
        let mut same_start = role.iter_mut().filter(|known| known.key == permission.key).take(candidates);
        match same_start.find(|known| names(known, &permission.key, &permission.range_end)) {
            Some(known) => *known = permission,
            None if is_etcds => {
                role.push(permission);
                go_sort::sort(&mut role, |left, right| left.key < right.key);
            }
            None => role.insert(role.partition_point(|known| known.key <= permission.key), permission),
        }
        Ok(self.changed_role(name, role))
    }

    pub(super) fn revoke_permission(&mut self, request: pb::AuthRoleRevokePermissionRequest) -> Result<Touched, Error> {
        let pb::AuthRoleRevokePermissionRequest { role: name, key, range_end } = request;
        let mut role = self.role(&name)?;
        // A role from etcd may have several permissions for these keys.
        if role.extract_if(.., |known| names(known, &key, &range_end)).count() == 0 {
            return Err(Error::PermissionNotGranted);
        }
        Ok(self.changed_role(name, role))
    }
}
