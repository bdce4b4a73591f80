//! etcd's Auth service: users, roles and tokens. Changes are replicated. Queries read this member's applied state, after it has caught up
//! with all acknowledged writes.

use quorate_api::Error;
use quorate_api::authpb as pb_auth;
use quorate_api::etcdserverpb::{self as pb, auth_server};
use quorate_core::apply;
use quorate_core::auth::{Auth as State, Caller, Change, INVALID_HASH, Proof};
use quorate_core::command::Request as Command;
use tonic::{Request, Response, Status};

use super::request::accept;
use crate::standby::Primary;
use crate::state::auth;
use crate::state::call::Call;
use crate::state::store::Store;

/// Maximum number of password checks for one login. A check is repeated if users or roles change during it.
const CHECKS_MAX: usize = 10;

/// Maximum number of characters of a user name that are logged. In a failed login, the name can be any text.
const NAME_SHOWN_MAX: usize = 64;

/// The Auth service.
pub struct Auth {
    store: Store,
    primary: Primary,
}

impl Auth {
    pub fn new(primary: Primary) -> Auth {
        Auth { store: primary.store().clone(), primary }
    }

    /// Replicates a change, logs the user who made it, and returns the response header.
    async fn change(&self, call: &Call, change: Change) -> Result<Option<pb::ResponseHeader>, Error> {
        let (kind, subject) = (change.name(), change.subject().to_owned());
        let by = self.store.permissions(call).caller().await?.user;
        match self.primary.propose(call, Command::Auth(change)).await? {
            apply::Response::Auth(header) => {
                tracing::info!(change = kind, subject, by, "users or roles changed");
                Ok(Some(self.store.header(header.map_or(0, |header| header.revision))))
            }
            other => unreachable!("unexpected response to an auth change: {other:?}"),
        }
    }

    /// Hashes a password for storage. Hashing is expensive, so it requires the root role.
    async fn hash(&self, call: &Call, password: String) -> Result<String, Error> {
        self.query(call, |auth, caller| auth.permit_root(caller)).await?;
        self.store.access().hasher().hash(password).await
    }

    /// Runs a query on the up-to-date users and roles.
    async fn query<T>(&self, call: &Call, query: impl FnOnce(&State, &Caller) -> Result<T, Error>) -> Result<T, Error> {
        self.store.reader(call).linearizable_as_proposal().await?;
        let caller = self.store.permissions(call).caller().await?;
        query(&self.store.auth(), &caller)
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(self.store.header(0))
    }

    /// Verifies a user's password.
    async fn verify_password(&self, auth: &State, name: &str, password: &str) -> Result<(), Error> {
        if !auth.is_enabled() {
            return Err(Error::AuthNotEnabled);
        }
        let hash = match auth.proof(name).ok_or(Error::AuthFailed)? {
            Proof::Password(hash) => hash,
            Proof::NoPassword => return Err(Error::NoPasswordUser),
        };
        let is_right = self.store.access().hasher().is_right(password.to_owned(), hash).await?;
        if is_right { Ok(()) } else { Err(Error::AuthFailed) }
    }

    /// Authenticates a root user against this member's local auth state, for the purpose of rebuilding the member.
    async fn repairer(&self, name: &str, password: &str) -> Result<pb::AuthenticateResponse, Error> {
        let auth = self.store.auth();
        self.verify_password(&auth, name, password).await?;
        if !auth.is_root(name) {
            return Err(Error::PermissionDenied);
        }
        // If the member has just been rebuilt, the client must log in normally.
        let token = self.store.access().repair().let_in().ok_or(Error::AuthOldRevision)?;
        Ok(pb::AuthenticateResponse { header: self.header(), token })
    }

    /// Checks a password and issues a token. Repeats the check if users or roles changed during it, because the
    /// password may have changed too.
    async fn token(&self, call: &Call, name: String, password: String) -> Result<pb::AuthenticateResponse, Error> {
        if self.store.access().repair().is_needed() {
            return self.repairer(&name, &password).await;
        }
        self.store.reader(call).linearizable().await?;
        for _ in 0..CHECKS_MAX {
            let auth = self.store.auth();
            self.verify_password(&auth, &name, &password).await?;
            let caller = Caller { user: name.clone(), auth_revision: auth.revision() };
            let response = match self.store.access().sign(&caller) {
                Some(token) => pb::AuthenticateResponse { header: self.header(), token: token? },
                None => self.assigned(call, &name).await?,
            };
            if auth.revision() == self.store.auth().revision() {
                return Ok(response);
            }
        }
        Err(Error::AuthOldRevision)
    }

    /// Issues a simple token, which is replicated to every member.
    async fn assigned(&self, call: &Call, name: &str) -> Result<pb::AuthenticateResponse, Error> {
        let request = pb::InternalAuthenticateRequest {
            name: name.to_owned(),
            password: String::new(),
            simple_token: auth::draw(),
        };
        // The caller is not authenticated yet.
        match self.store.writer(call).propose_own(Command::Auth(Change::Authenticate(request))).await? {
            apply::Response::Authenticate(response) => {
                let revision = response.header.as_ref().map_or(0, |header| header.revision);
                Ok(pb::AuthenticateResponse { header: Some(self.store.header(revision)), ..response })
            }
            other => unreachable!("unexpected response to an authentication: {other:?}"),
        }
    }
}

/// Implements the service. The listed methods replicate their request unchanged and respond with only a header.
macro_rules! auth_service {
    ($($method:ident $change:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl auth_server::Auth for Auth {
            $(async fn $method(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                let (call, request) = accept(request);
                let header = self.change(&call, Change::$change(request)).await?;
                Ok(Response::new(pb::$response { header }))
            })*

            /// Needs no authentication, but a token that is sent must be valid.
            async fn auth_status(
                &self,
                request: Request<pb::AuthStatusRequest>,
            ) -> Result<Response<pb::AuthStatusResponse>, Status> {
                let (call, _) = accept(request);
                self.store.reader(&call).linearizable_as_proposal().await?;
                self.store.permissions(&call).caller().await?;
                let auth = self.store.auth();
                let (enabled, auth_revision) = (auth.is_enabled(), auth.revision());
                Ok(Response::new(pb::AuthStatusResponse { header: self.header(), enabled, auth_revision }))
            }

            async fn authenticate(
                &self,
                request: Request<pb::AuthenticateRequest>,
            ) -> Result<Response<pb::AuthenticateResponse>, Status> {
                let (call, request) = accept(request);
                let remote = call.share().map(|share| &*share.remote);
                let pb::AuthenticateRequest { name, password } = request;
                let user: String = name.chars().take(NAME_SHOWN_MAX).collect();
                let answer = self.token(&call, name, password).await;
                if let Err(error @ (Error::AuthFailed | Error::NoPasswordUser | Error::PermissionDenied)) = &answer {
                    tracing::warn!(user, remote, %error, "invalid authentication was requested");
                }
                Ok(Response::new(answer?))
            }

            async fn user_add(
                &self,
                request: Request<pb::AuthUserAddRequest>,
            ) -> Result<Response<pb::AuthUserAddResponse>, Status> {
                let (call, mut request) = accept(request);
                let password = std::mem::take(&mut request.password);
                request.hashed_password = match request.options {
                    Some(pb_auth::UserAddOptions { no_password: true }) => String::new(),
                    _ => self.hash(&call, password).await?,
                };
                let header = self.change(&call, Change::AuthUserAdd(request)).await?;
                Ok(Response::new(pb::AuthUserAddResponse { header }))
            }

            async fn user_change_password(
                &self,
                request: Request<pb::AuthUserChangePasswordRequest>,
            ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
                let (call, mut request) = accept(request);
                let password = std::mem::take(&mut request.password);
                // As in etcd, without a password the client's hash counts. If that is empty too, no password login succeeds.
                request.hashed_password = match password.is_empty() {
                    true => quorate_core::command::etcd::decode_hash(&request.hashed_password),
                    false => self.hash(&call, password).await?,
                };
                // An earlier version would store the marker instead of rejecting it. None is a member of a mixed cluster.
                if request.hashed_password == INVALID_HASH && !self.store.peers().is_mixed() {
                    return Err(Error::NoPasswordUser.into());
                }
                let header = self.change(&call, Change::AuthUserChangePassword(request)).await?;
                Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
            }

            /// Every user may query their own account.
            async fn user_get(
                &self,
                request: Request<pb::AuthUserGetRequest>,
            ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
                let (call, request) = accept(request);
                let name = request.name;
                let roles = self.query(&call, |auth, caller| {
                    auth.permit_root(caller).or_else(|refused| if caller.user == name { Ok(()) } else { Err(refused) })?;
                    Ok(auth.roles_of(&name)?.map(str::to_owned).collect())
                });
                let roles = roles.await?;
                Ok(Response::new(pb::AuthUserGetResponse { header: self.header(), roles }))
            }

            async fn user_list(
                &self,
                request: Request<pb::AuthUserListRequest>,
            ) -> Result<Response<pb::AuthUserListResponse>, Status> {
                let (call, _) = accept(request);
                let users = self.query(&call, |auth, caller| {
                    auth.permit_root(caller)?;
                    Ok(auth.users().map(str::to_owned).collect())
                });
                let users = users.await?;
                Ok(Response::new(pb::AuthUserListResponse { header: self.header(), users }))
            }

            /// Every user may query their own roles.
            async fn role_get(
                &self,
                request: Request<pb::AuthRoleGetRequest>,
            ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
                let (call, request) = accept(request);
                let role = request.role;
                let perm = self.query(&call, |auth, caller| {
                    let is_own = || auth.roles_of(&caller.user).is_ok_and(|mut roles| roles.any(|own| own == role));
                    auth.permit_root(caller).or_else(|refused| if is_own() { Ok(()) } else { Err(refused) })?;
                    auth.permissions_of(&role)
                });
                let perm = perm.await?;
                Ok(Response::new(pb::AuthRoleGetResponse { header: self.header(), perm }))
            }

            async fn role_list(
                &self,
                request: Request<pb::AuthRoleListRequest>,
            ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
                let (call, _) = accept(request);
                let roles = self.query(&call, |auth, caller| {
                    auth.permit_root(caller)?;
                    Ok(auth.roles().map(str::to_owned).collect())
                });
                let roles = roles.await?;
                Ok(Response::new(pb::AuthRoleListResponse { header: self.header(), roles }))
            }
        }
    };
}

auth_service! {
    auth_enable AuthEnable(AuthEnableRequest) -> AuthEnableResponse;
    auth_disable AuthDisable(AuthDisableRequest) -> AuthDisableResponse;
    user_delete AuthUserDelete(AuthUserDeleteRequest) -> AuthUserDeleteResponse;
    user_grant_role AuthUserGrantRole(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse;
    user_revoke_role AuthUserRevokeRole(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse;
    role_add AuthRoleAdd(AuthRoleAddRequest) -> AuthRoleAddResponse;
    role_delete AuthRoleDelete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse;
    role_grant_permission AuthRoleGrantPermission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse;
    role_revoke_permission AuthRoleRevokePermission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse;
}
