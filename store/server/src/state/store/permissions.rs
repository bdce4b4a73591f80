//! Authentication and authorization of a call.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::{Error as ApiError, MANAGED_USER_PREFIX};
use quorate_core::apply::each_attached;
use quorate_core::auth::{Auth, Caller};
use quorate_core::command::Request;
use quorate_core::feature;

use super::Store;
use crate::state::auth::Identified;
use crate::state::call::Call;
use crate::state::serving::Operation;
use crate::telemetry::activity::ClientName;

/// Permission for a read, with the users and roles that granted it (`None` if authentication was disabled). The read's
/// result may be used only if they have not changed since.
#[must_use = "the permit must be confirmed after the read"]
pub struct Permit(Option<Arc<Auth>>);

impl Permit {
    /// # Errors
    /// AuthOldRevision: users or roles changed during the read, and the client must retry.
    pub fn confirm(&self, store: &Store) -> Result<(), ApiError> {
        if !store.access().has_users() {
            return Ok(());
        }
        let now = store.auth();
        let is_same = self.0.as_ref().is_some_and(|auth| auth.revision() == now.revision());
        if !now.is_enabled() || is_same { Ok(()) } else { Err(ApiError::AuthOldRevision) }
    }
}

/// Decides what the client of one call may do.
#[derive(Clone, Copy)]
pub(crate) struct Permissions<'a> {
    pub(super) store: &'a Store,
    pub(super) call: &'a Call,
}

impl Permissions<'_> {
    /// The caller, who is anonymous if authentication is disabled.
    ///
    /// # Errors
    /// InvalidAuthToken.
    pub async fn caller(self) -> Result<Caller, ApiError> {
        if !self.store.access().has_users() {
            return Ok(Caller::default());
        }
        self.identify().await
    }

    /// Records whether the call's connection is anonymous. This grants no permission.
    pub fn classify(self) {
        let Some(share) = self.call.share() else { return };
        share.authenticate(self.store.access().has_users(), || {
            let identified = self.store.access().identify(&self.call.credentials);
            matches!(identified, Ok(Identified::Caller(caller)) if caller != Caller::default())
        });
    }

    /// The name of the client in statistics. This grants no permission.
    pub fn client_name(self) -> ClientName {
        let credentials = &self.call.credentials;
        let user = match self.store.access().identify(credentials) {
            Ok(Identified::Caller(Caller { user, .. })) if !user.is_empty() => user.into(),
            _ => credentials.common_name.clone().unwrap_or_default(),
        };
        ClientName { user, address: self.call.share().map(|share| share.host().into()).unwrap_or_default() }
    }

    /// Returns the caller if it may make this request. Permissions are checked again at apply time; this check keeps
    /// commands that would be denied out of the log.
    pub async fn authorize(self, request: &Request) -> Result<Caller, ApiError> {
        let lacks_users = || self.store.status().feature_level < feature::USERS && !self.store.peers().is_mixed();
        if matches!(request, Request::Auth(_)) && lacks_users() {
            return Err(ApiError::NotCapable);
        }
        if !self.store.access().has_users() {
            return Ok(Caller::default());
        }
        let caller = self.caller().await?;
        // For requests that touch keys, an alarm takes precedence over a denial, and is reported at apply time.
        let touches_keys =
            !matches!(request, Request::LeaseGrant(_) | Request::Compact(_) | Request::Alarm(_) | Request::Auth(_));
        let is_deferred = touches_keys && !self.store.status().alarms.is_empty() && !self.store.access().is_stricter();
        if is_deferred || self.store.auth().permit(&caller, request).is_ok() {
            return Ok(caller);
        }
        // A newly granted permission may not have been applied here yet.
        self.store.reader(self.call).linearizable().await?;
        let caller = self.caller().await?;
        self.store.auth().permit(&caller, request)?;
        Ok(caller)
    }

    /// Resolves credentials to a caller.
    ///
    /// # Errors
    /// InvalidAuthToken, a time-out without a quorum, or this cluster no longer learns of the caller's revocation.
    pub async fn identify(self) -> Result<Caller, ApiError> {
        let caller = self.resolve_credentials().await?;
        if caller.user.starts_with(MANAGED_USER_PREFIX) {
            self.store.serving_state().check(Operation::AdmitManagedUser)?;
        }
        Ok(caller)
    }

    /// If the token was assigned at an index that this member has not applied yet, waits for it.
    async fn resolve_credentials(self) -> Result<Caller, ApiError> {
        // Read this first: a token is registered before its index counts as applied.
        let status = self.store.status();
        // etcd's tokens name the entry before their own.
        let applied = status.applied.saturating_sub(u64::from(status.etcd.is_some()));
        match self.store.0.access.identify(&self.call.credentials)? {
            Identified::Caller(caller) => return Ok(caller),
            Identified::Unknown { assigned_at } if assigned_at.is_some_and(|index| index > applied) => {}
            Identified::Unknown { .. } => return Err(ApiError::InvalidAuthToken),
        }
        self.store.reader(self.call).linearizable().await?;
        match self.store.0.access.identify(&self.call.credentials)? {
            Identified::Caller(caller) => Ok(caller),
            Identified::Unknown { .. } => Err(ApiError::InvalidAuthToken),
        }
    }

    /// Checks whether the call may perform a read.
    ///
    /// # Errors
    /// InvalidAuthToken, or the error from `check`.
    pub async fn permit(self, check: impl FnOnce(&Auth, &Caller) -> Result<(), ApiError>) -> Result<Permit, ApiError> {
        if !self.store.access().has_users() {
            return Ok(Permit(None));
        }
        let caller = self.identify().await?;
        let auth = self.store.auth();
        check(&auth, &caller)?;
        Ok(Permit(auth.is_enabled().then_some(auth)))
    }

    /// Like `permit`, for a user that `caller` identified earlier (`known`).
    ///
    /// # Errors
    /// The error from `check`.
    pub fn permit_known(
        self,
        user: &str,
        check: impl FnOnce(&Auth, &Caller) -> Result<(), ApiError>,
    ) -> Result<Permit, ApiError> {
        if !self.store.access().has_users() {
            return Ok(Permit(None));
        }
        let auth = self.store.auth();
        check(&auth, &Store::known_to(&auth, user))?;
        Ok(Permit(auth.is_enabled().then_some(auth)))
    }

    /// Denies the call unless its caller has the root role.
    ///
    /// # Errors
    /// InvalidAuthToken, UserEmpty, PermissionDenied.
    pub async fn require_root(self) -> Result<(), ApiError> {
        self.permit(|auth, caller| auth.permit_root(caller)).await.map(drop)
    }

    /// Denies the call unless its caller is authenticated.
    ///
    /// # Errors
    /// As `require_root`.
    pub async fn require_user(self) -> Result<(), ApiError> {
        self.permit(|auth, caller| auth.permit_user(caller)).await.map(drop)
    }

    /// Denies the renewal unless the caller may write every key that is attached to the lease.
    ///
    /// # Errors
    /// InvalidAuthToken, UserEmpty, AuthOldRevision, PermissionDenied, or a database error.
    pub async fn permit_renewal(self, lease: i64) -> Result<(), ApiError> {
        if !self.store.access().has_users() {
            return Ok(());
        }
        let caller = self.identify().await?;
        let auth = self.store.auth();
        auth.permit_user(&caller)?;
        if auth.permit_root(&caller).is_ok() {
            return Ok(());
        }
        self.each_attached(lease, |key| auth.permit_write(&caller, key, &[]))
    }

    /// Denies the call unless its caller may read all these keys, which another member reported.
    ///
    /// # Errors
    /// As `permit_renewal`, or a time-out without a quorum.
    pub async fn permit_keys(self, keys: &[Bytes]) -> Result<(), ApiError> {
        if keys.is_empty() {
            return Ok(());
        }
        // That member may have applied newer users and roles than this one.
        self.store.reader(self.call).linearizable().await?;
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
    pub async fn limited_reader(self) -> Result<Option<(Arc<Auth>, Caller)>, ApiError> {
        let caller = self.caller().await?;
        let auth = self.store.auth();
        auth.permit_user(&caller)?;
        let may_read_all = auth.permit_root(&caller).is_ok();
        Ok((!may_read_all).then_some((auth, caller)))
    }

    /// Calls `check` for each key attached to the lease, and stops at the first error.
    fn each_attached(self, lease: i64, mut check: impl FnMut(&[u8]) -> Result<(), ApiError>) -> Result<(), ApiError> {
        let mut outcome = Ok(());
        let visited = each_attached(&self.store.reader(self.call).served_view()?, lease, &[], |key| {
            outcome = check(key);
            Ok(outcome.is_ok())
        });
        visited.map_err(|error| ApiError::Unmapped(error.to_string()))?;
        outcome
    }
}
