//! Computes the changes that bring users and roles to the state that the operator declares.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::admin::{ManagedPermission, ManagedUser};
use quorate_api::authpb::{self, permission::Type};
use quorate_api::{MANAGED_USER_PREFIX, etcdserverpb as pb};

use super::{Auth, Change, ROOT};

/// A user's permissions by range. Two for the same range are merged, because the second would replace the first.
fn permissions(user: &ManagedUser) -> Vec<authpb::Permission> {
    let mut merged = BTreeMap::<(&Bytes, &Bytes), (bool, bool)>::new();
    for ManagedPermission { key, range_end, read, write } in &user.permissions {
        let access = merged.entry((key, range_end)).or_default();
        *access = (access.0 || *read, access.1 || *write);
    }
    let permission = |((key, range_end), access): ((&Bytes, &Bytes), _)| {
        let kind = match access {
            (true, true) => Type::Readwrite,
            (true, false) => Type::Read,
            (false, true) => Type::Write,
            (false, false) => return None,
        };
        Some(authpb::Permission { perm_type: kind.into(), key: key.clone(), range_end: range_end.clone() })
    };
    merged.into_iter().filter_map(permission).collect()
}

fn add_user(name: &str, no_password: bool, hashed_password: String) -> Change {
    let options = Some(authpb::UserAddOptions { no_password });
    Change::AuthUserAdd(pb::AuthUserAddRequest {
        name: name.to_owned(),
        options,
        hashed_password,
        ..Default::default()
    })
}

fn grant_role(user: &str, role: &str) -> Change {
    Change::AuthUserGrantRole(pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() })
}

impl Auth {
    /// The changes that enable or disable authentication.
    pub fn changes_to_enable(&self, enabled: bool) -> Vec<Change> {
        match (self.enabled, enabled) {
            (true, false) => vec![Change::AuthDisable(pb::AuthDisableRequest {})],
            (false, true) => {
                let user = (!self.users.contains_key(ROOT)).then(|| add_user(ROOT, true, String::new()));
                let role = (!self.is_root(ROOT)).then(|| grant_role(ROOT, ROOT));
                user.into_iter().chain(role).chain([Change::AuthEnable(pb::AuthEnableRequest {})]).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The changes after which the managed users are exactly `wanted`, whose names must be distinct and whose passwords must be hashed.
    /// Revocations come first. A permission that stays is never revoked in between.
    pub fn changes_to_manage(&self, wanted: &[ManagedUser]) -> Vec<Change> {
        let names: BTreeSet<&str> = wanted.iter().map(|user| user.name.as_str()).collect();
        let is_unwanted = |name: &&str| name.starts_with(MANAGED_USER_PREFIX) && !names.contains(name);
        let users = self.users().filter(is_unwanted).map(str::to_owned);
        let roles = self.roles().filter(is_unwanted).map(str::to_owned);
        let users = users.map(|name| Change::AuthUserDelete(pb::AuthUserDeleteRequest { name }));
        let mut revoked: Vec<Change> =
            users.chain(roles.map(|role| Change::AuthRoleDelete(pb::AuthRoleDeleteRequest { role }))).collect();
        let mut granted = Vec::new();
        for user in wanted {
            self.manage_role(user, &mut revoked, &mut granted);
            self.manage_user(user, &mut revoked, &mut granted);
        }
        [revoked, granted].concat()
    }

    /// The existing users whose names start with that of `limit`, and which have at most its access.
    pub fn managed_users_within(&self, limit: &ManagedUser) -> Vec<ManagedUser> {
        let managed = |permission: &authpb::Permission| ManagedPermission {
            key: permission.key.clone(),
            range_end: permission.range_end.clone(),
            read: permission.perm_type() != Type::Write,
            write: permission.perm_type() != Type::Read,
        };
        let user = |name: &str| ManagedUser {
            name: name.to_owned(),
            password: None,
            root: self.is_root(name),
            permissions: self.roles.get(name).into_iter().flatten().map(managed).collect(),
        };
        let is_within = |user: &ManagedUser| {
            limit.root || (!user.root && user.permissions.iter().all(|one| one.is_covered_by(&limit.permissions)))
        };
        self.users()
            .filter(|name| name.starts_with(MANAGED_USER_PREFIX) && name.starts_with(&limit.name))
            .map(user)
            .filter(is_within)
            .collect()
    }

    fn manage_role(&self, user: &ManagedUser, revoked: &mut Vec<Change>, granted: &mut Vec<Change>) {
        let (name, wanted) = (&user.name, permissions(user));
        let held = self.roles.get(name).map_or(&[][..], Vec::as_slice);
        if !self.roles.contains_key(name) {
            granted.push(Change::AuthRoleAdd(pb::AuthRoleAddRequest { name: name.clone() }));
        }
        let range = |permission: &authpb::Permission| (permission.key.clone(), permission.range_end.clone());
        let ranges = |all: &[authpb::Permission]| all.iter().map(range).collect::<BTreeSet<_>>();
        for (key, range_end) in ranges(held).difference(&ranges(&wanted)).cloned() {
            let request = pb::AuthRoleRevokePermissionRequest { role: name.clone(), key, range_end };
            revoked.push(Change::AuthRoleRevokePermission(request));
        }
        for permission in wanted.into_iter().filter(|permission| !held.contains(permission)) {
            let request = pb::AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(permission) };
            granted.push(Change::AuthRoleGrantPermission(request));
        }
    }

    fn manage_user(&self, wanted: &ManagedUser, revoked: &mut Vec<Change>, granted: &mut Vec<Change>) {
        let (name, mut held) = (&wanted.name, self.users.get(&wanted.name));
        // A user that was added with --no-password can never get one.
        if held.take_if(|held| held.no_password && !wanted.password().is_empty()).is_some() {
            revoked.push(Change::AuthUserDelete(pb::AuthUserDeleteRequest { name: name.clone() }));
        }
        match (held, &wanted.password) {
            (None, _) => granted.push(add_user(name, false, wanted.password().to_owned())),
            (Some(held), Some(hash)) if held.password != hash.as_bytes() => {
                let (name, hashed_password) = (name.clone(), hash.clone());
                let request = pb::AuthUserChangePasswordRequest { name, hashed_password, ..Default::default() };
                revoked.push(Change::AuthUserChangePassword(request));
            }
            _ => {}
        }
        let roles: BTreeSet<&str> = std::iter::once(name.as_str()).chain(wanted.root.then_some(ROOT)).collect();
        let held: BTreeSet<&str> = held.iter().flat_map(|held| &held.roles).map(String::as_str).collect();
        // Deleting an unwanted managed role has already removed it from its users, but the role of another wanted user remains.
        let deleted = |role: &str| {
            revoked.iter().any(|change| matches!(change, Change::AuthRoleDelete(request) if request.role == role))
        };
        let extra: Vec<String> =
            held.difference(&roles).filter(|role| !deleted(role)).map(|role| (*role).to_owned()).collect();
        let revoke = |role| Change::AuthUserRevokeRole(pb::AuthUserRevokeRoleRequest { name: name.clone(), role });
        revoked.extend(extra.into_iter().map(revoke));
        granted.extend(roles.difference(&held).map(|role| grant_role(name, role)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{Caller, Proof};

    const APP: &str = "quorate.io/app";

    fn user(name: &str, permissions: &[(&'static str, bool, bool)]) -> ManagedUser {
        let permission = |&(key, read, write): &(&'static str, _, _)| ManagedPermission {
            key: key.into(),
            range_end: Bytes::new(),
            read,
            write,
        };
        ManagedUser {
            name: name.to_owned(),
            permissions: permissions.iter().map(permission).collect(),
            ..Default::default()
        }
    }

    fn apply(auth: &mut Auth, changes: Vec<Change>) {
        changes.into_iter().for_each(|change| _ = auth.apply(change).unwrap());
    }

    fn manage(auth: &mut Auth, wanted: &[ManagedUser]) {
        let changes = auth.changes_to_manage(wanted);
        apply(auth, changes);
        assert_eq!(auth.changes_to_manage(wanted), [], "one pass is enough");
    }

    fn enabled() -> Auth {
        let mut auth = Auth::default();
        let changes = auth.changes_to_enable(true);
        apply(&mut auth, changes);
        assert!(auth.is_enabled() && auth.changes_to_enable(true).is_empty());
        auth
    }

    #[test]
    fn a_permission_that_stays_holds_after_each_change() {
        let mut auth = enabled();
        manage(&mut auth, &[user(APP, &[("a", true, false), ("a", false, true), ("b", true, true)])]);
        let may_write = |auth: &Auth| {
            auth.permit_write(&Caller { user: APP.to_owned(), auth_revision: auth.revision() }, b"a", b"").is_ok()
        };
        assert!(may_write(&auth));
        for change in auth.changes_to_manage(&[user(APP, &[("a", true, false), ("c", true, false)])]) {
            auth.apply(change).unwrap();
            assert!(auth.may_read(APP, b"a", b"") && !auth.may_read(APP, b"b", b""));
        }
        assert!(auth.may_read(APP, b"c", b"") && !may_write(&auth));
    }

    #[test]
    fn unlisted_users_stay_only_within_their_limit() {
        let (mut auth, reader) = (enabled(), user("quorate.io/shop/reader", &[("a", true, false)]));
        let root = ManagedUser { root: true, ..user("quorate.io/shop/root", &[]) };
        manage(
            &mut auth,
            &[reader.clone(), root, user("quorate.io/shop/writer", &[("a", true, true)]), user(APP, &[])],
        );
        let limit = user("quorate.io/shop/", &[("a", true, false)]);
        assert_eq!(auth.managed_users_within(&limit), [reader]);
        assert_eq!(auth.managed_users_within(&ManagedUser { root: true, ..limit }).len(), 3);
    }

    #[test]
    fn manual_changes_to_managed_users_are_reverted_and_other_users_are_kept() {
        let mut auth = enabled();
        let wanted = [ManagedUser { password: Some("hash".to_owned()), ..user(APP, &[("a", true, false)]) }];
        apply(&mut auth, vec![add_user(APP, true, String::new()), add_user("manual", true, String::new())]);
        manage(&mut auth, &[wanted[0].clone(), user("quorate.io/other", &[("b", true, true)])]);
        apply(&mut auth, vec![grant_role(APP, ROOT), grant_role(APP, "quorate.io/other")]);
        manage(&mut auth, &wanted);
        assert_eq!(auth.roles_of(APP).unwrap().collect::<Vec<_>>(), [APP]);
        manage(&mut auth, &[user(APP, &[])]);
        assert_eq!(auth.proof(APP), Some(Proof::Password("hash".into())), "an absent password is kept");
        manage(&mut auth, &[]);
        assert_eq!((auth.users().collect::<Vec<_>>(), auth.roles().count()), (vec!["manual", ROOT], 0));
    }
}
