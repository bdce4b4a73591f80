//! Who makes a call, and whether they may, through the handle.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::Error as ApiError;
use quorate_core::apply::each_attached;
use quorate_core::auth::{Auth, Caller};
use quorate_core::command::Request;
use quorate_core::feature;

use super::Store;
use crate::access::{Access, Credentials, Identified};
use crate::memory::Share;

/// The permission for a read, with the users and roles on which it is based; `None` if there were none. The result may be used only if they
/// are still the same.
#[must_use = "the read is over when this was asked"]
pub struct Permit(Option<Arc<Auth>>);

impl Permit {
    /// # Errors
    /// AuthOldRevision: users or roles changed meanwhile, and the client is to ask again.
    pub fn confirm(&self, store: &Store) -> Result<(), ApiError> {
        if !store.access().has_users() {
            return Ok(());
        }
        let now = store.auth();
        let is_same = self.0.as_ref().is_some_and(|auth| auth.revision() == now.revision());
        if !now.is_enabled() || is_same { Ok(()) } else { Err(ApiError::AuthOldRevision) }
    }
}

impl Store {
    pub fn access(&self) -> &Access {
        &self.0.access
    }

    /// Users and roles as this member last applied them.
    pub fn auth(&self) -> Arc<Auth> {
        self.0.access.auth()
    }

    /// Who makes the call at hand; nobody while authentication is off, and outside of a call.
    ///
    /// # Errors
    /// InvalidAuthToken.
    pub async fn caller(&self) -> Result<Caller, ApiError> {
        if !self.access().has_users() {
            return Ok(Caller::default());
        }
        self.identify(&Credentials::current()).await
    }

    /// Records whether the connection of a call with these credentials is anonymous. This grants no permission.
    pub(crate) fn classify(&self, share: &Share, credentials: Option<&Credentials>) {
        share.authenticate(self.access().has_users(), || {
            let identified = credentials.map(|credentials| self.access().identify(credentials));
            matches!(identified, Some(Ok(Identified::Caller(caller))) if !caller.user.is_empty())
        });
    }

    /// A user as if they had come just now: for what is done for them long after they came, when their token may have run out.
    pub fn known(&self, user: &str) -> Caller {
        Store::known_to(&self.auth(), user)
    }

    /// As `known`, by these users and roles.
    pub fn known_to(auth: &Auth, user: &str) -> Caller {
        match user {
            "" => Caller::default(),
            user => Caller { user: user.to_owned(), auth_revision: auth.revision() },
        }
    }

    /// Who asks, if they may. It is looked at again when the command is applied; here it keeps the log free of what would come to nothing.
    pub(crate) async fn authorize(&self, request: &Request) -> Result<Caller, ApiError> {
        if matches!(request, Request::Auth(_)) && self.status().feature_level < feature::USERS {
            return Err(ApiError::NotCapable);
        }
        if !self.access().has_users() {
            return Ok(Caller::default());
        }
        let caller = self.caller().await?;
        // Of an alarm whoever touches keys is told first, when the command is applied.
        let touches_keys =
            !matches!(request, Request::LeaseGrant(_) | Request::Compact(_) | Request::Alarm(_) | Request::Auth(_));
        if self.auth().permit(&caller, request).is_ok() || (touches_keys && !self.status().alarms.is_empty()) {
            return Ok(caller);
        }
        // A permission that was just given may not have come here yet.
        self.linearizable().await?;
        let caller = self.caller().await?;
        self.auth().permit(&caller, request)?;
        Ok(caller)
    }

    /// Whom these credentials name. A token that was assigned where this member has not come to yet is waited for.
    ///
    /// # Errors
    /// InvalidAuthToken, or a time-out without a quorum.
    pub async fn identify(&self, credentials: &Credentials) -> Result<Caller, ApiError> {
        // Read first: a token is known here before it counts as applied.
        let applied = self.status().applied;
        match self.0.access.identify(credentials)? {
            Identified::Caller(caller) => return Ok(caller),
            Identified::Unknown { assigned_at } if assigned_at.is_some_and(|index| index > applied) => {}
            Identified::Unknown { .. } => return Err(ApiError::InvalidAuthToken),
        }
        self.linearizable().await?;
        match self.0.access.identify(credentials)? {
            Identified::Caller(caller) => Ok(caller),
            Identified::Unknown { .. } => Err(ApiError::InvalidAuthToken),
        }
    }

    /// Asks whether the call at hand may read something.
    ///
    /// # Errors
    /// InvalidAuthToken, or what `check` says.
    pub async fn permit(&self, check: impl FnOnce(&Auth, &Caller) -> Result<(), ApiError>) -> Result<Permit, ApiError> {
        if !self.access().has_users() {
            return Ok(Permit(None));
        }
        self.permit_as(&Credentials::current(), check).await
    }

    /// As `permit`, for what runs after its call has answered.
    ///
    /// # Errors
    /// As `permit`.
    pub async fn permit_as(
        &self,
        credentials: &Credentials,
        check: impl FnOnce(&Auth, &Caller) -> Result<(), ApiError>,
    ) -> Result<Permit, ApiError> {
        let caller = self.identify(credentials).await?;
        let auth = self.auth();
        check(&auth, &caller)?;
        Ok(Permit(auth.is_enabled().then_some(auth)))
    }

    /// As `permit`, for a user whom `caller` has named before (`known`).
    ///
    /// # Errors
    /// What `check` says.
    pub fn permit_known(
        &self,
        user: &str,
        check: impl FnOnce(&Auth, &Caller) -> Result<(), ApiError>,
    ) -> Result<Permit, ApiError> {
        if !self.access().has_users() {
            return Ok(Permit(None));
        }
        let auth = self.auth();
        check(&auth, &Store::known_to(&auth, user))?;
        Ok(Permit(auth.is_enabled().then_some(auth)))
    }

    /// Refuses the call at hand unless a root makes it.
    ///
    /// # Errors
    /// InvalidAuthToken, UserEmpty, PermissionDenied.
    pub async fn require_root(&self) -> Result<(), ApiError> {
        self.permit(|auth, caller| auth.permit_root(caller)).await.map(drop)
    }

    /// Refuses the call at hand unless a user makes it.
    ///
    /// # Errors
    /// As `require_root`.
    pub async fn require_user(&self) -> Result<(), ApiError> {
        self.permit(|auth, caller| auth.permit_user(caller)).await.map(drop)
    }

    /// Refuses who may not write every key that is attached to a lease.
    ///
    /// # Errors
    /// InvalidAuthToken, UserEmpty, AuthOldRevision, PermissionDenied, or the database's.
    pub async fn permit_renewal(&self, credentials: &Credentials, lease: i64) -> Result<(), ApiError> {
        if !self.access().has_users() {
            return Ok(());
        }
        let caller = self.identify(credentials).await?;
        let auth = self.auth();
        auth.permit_user(&caller)?;
        if auth.permit_root(&caller).is_ok() {
            return Ok(());
        }
        self.each_attached(lease, |key| auth.permit_write(&caller, key, &[]))
    }

    /// Refuses the call at hand unless its caller may read all these keys, which another member told of.
    ///
    /// # Errors
    /// As `permit_renewal`, or a time-out without a quorum.
    pub async fn permit_keys(&self, keys: &[Bytes]) -> Result<(), ApiError> {
        if keys.is_empty() {
            return Ok(());
        }
        // That one may have been ahead of the users and roles here.
        self.linearizable().await?;
        let check = |auth: &Auth, caller: &Caller| match auth.permit_root(caller) {
            Ok(()) => Ok(()),
            Err(_) => keys.iter().try_for_each(|key| auth.permit_read(caller, key, &[])),
        };
        self.permit(check).await.map(drop)
    }

    /// The caller with the users and roles that decide which keys it may read; `None` if it may read all keys.
    ///
    /// # Errors
    /// InvalidAuthToken, UserEmpty, AuthOldRevision.
    pub async fn limited_reader(&self) -> Result<Option<(Arc<Auth>, Caller)>, ApiError> {
        let caller = self.caller().await?;
        let auth = self.auth();
        auth.permit_user(&caller)?;
        let may_read_all = auth.permit_root(&caller).is_ok();
        Ok((!may_read_all).then_some((auth, caller)))
    }

    /// Until `check` refuses one.
    fn each_attached(&self, lease: i64, mut check: impl FnMut(&[u8]) -> Result<(), ApiError>) -> Result<(), ApiError> {
        let mut refused = Ok(());
        let visited = each_attached(&self.served_view()?, lease, &[], |key| {
            refused = check(key);
            Ok(refused.is_ok())
        });
        visited.map_err(|error| ApiError::Unmapped(error.to_string()))?;
        refused
    }
}
