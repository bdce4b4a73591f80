//! Finds revocations that the primary has acknowledged, and that this standby has not copied yet. The source sees only the standby's own
//! user in a forwarded request, so it cannot reject the client itself.

use prost::Message;
use quorate_api::admin::{DescribeRequest, SourceUsers};
use quorate_api::authpb;
use quorate_core::auth::Auth;
use quorate_core::changes::users_hash;
use quorate_core::standby;

use super::{Source, SourceError};

impl Source {
    /// Whether this user has less access in the primary than here. False if the source does not report its users.
    pub(super) async fn is_outdated_user(&self, name: &str) -> Result<bool, SourceError> {
        let auth = self.store.auth();
        let Some(info) = self.describe(DescribeRequest::default()).await? else { return Ok(false) };
        // A source that is a standby may have the same outdated users.
        if info.users_hash == users_hash(&auth) && !info.state.as_ref().is_some_and(standby::is_standby) {
            return Ok(false);
        }
        Ok(self.primary_users().await?.is_some_and(|current| has_lost_access(&auth, &current, name)))
    }

    /// The current users of the primary, even if the source is another standby.
    pub(super) async fn primary_users(&self) -> Result<Option<SourceUsers>, SourceError> {
        let info = self.describe(DescribeRequest { with_users: true, ..Default::default() }).await?;
        Ok(info.and_then(|info| info.users))
    }
}

/// A grant does not count, so that it delays no request.
fn has_lost_access(own: &Auth, current: &SourceUsers, name: &str) -> bool {
    if !own.is_enabled() || !current.enabled {
        return current.enabled;
    }
    let Some(user) = own.to_user(name) else { return false };
    let mut users = current.users.iter().filter_map(|row| authpb::User::decode(row.clone()).ok());
    let Some(current_user) = users.find(|other| other.name == user.name) else { return true };
    let keeps_role = |role: &String| {
        let mut roles = current.roles.iter().filter_map(|row| authpb::Role::decode(row.clone()).ok());
        let permissions = roles.find(|other| other.name == *role).unwrap_or_default().key_permission;
        let own_permissions = own.to_role(role).unwrap_or_default().key_permission;
        current_user.roles.contains(role) && own_permissions.iter().all(|permission| permissions.contains(permission))
    };
    current_user.password != user.password || !user.roles.iter().all(keeps_role)
}
