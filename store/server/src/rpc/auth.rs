//! etcd's Auth service: users, roles and tokens. Changes are replicated. Queries read this member's applied state, after it has caught up
//! with all acknowledged writes.

use quorate_api::Error;
use quorate_api::authpb as pb_auth;
use quorate_api::etcdserverpb::{self as pb, auth_server};
use quorate_core::apply;
use quorate_core::auth::{Auth as State, Caller, Change, Proof};
use quorate_core::command::Request as Command;
use tonic::{Request, Response, Status};

use super::router::Remote;
use crate::access;
use crate::store::Store;

/// How often a password is checked anew because users or roles changed meanwhile.
const CHECKS_MAX: usize = 10;

/// Longest part of a user name that is logged. With a wrong password, the name can be any text.
const NAME_SHOWN_MAX: usize = 64;

/// The service.
pub struct Auth {
    store: Store,
}

impl Auth {
    pub fn new(store: Store) -> Auth {
        Auth { store }
    }

    /// Replicates a change; its answer is a header. The member's log tells who made it.
    async fn change(&self, change: Change) -> Result<Option<pb::ResponseHeader>, Error> {
        let (kind, subject) = (change.name(), change.subject().to_owned());
        let by = self.store.caller().await?.user;
        match self.store.propose(Command::Auth(change)).await? {
            apply::Response::Auth(header) => {
                tracing::info!(change = kind, subject, by, "users and roles were changed");
                Ok(Some(self.store.header(header.map_or(0, |header| header.revision))))
            }
            other => unreachable!("a change of users and roles is answered with {other:?}"),
        }
    }

    /// The text to keep of a password. Only a root may make this member work for one.
    async fn hash(&self, password: String) -> Result<String, Error> {
        self.look(|auth, caller| auth.permit_root(caller)).await?;
        self.store.access().hasher().hash(password).await
    }

    /// Looks at the users and roles as they are now.
    async fn look<T>(&self, look: impl FnOnce(&State, &Caller) -> Result<T, Error>) -> Result<T, Error> {
        self.store.agreed().await?;
        let caller = self.store.caller().await?;
        look(&self.store.auth(), &caller)
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(self.store.header(0))
    }

    /// Refuses who does not give the password of a user.
    async fn prove(&self, auth: &State, name: &str, password: &str) -> Result<(), Error> {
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

    /// Lets a root in to have this member rebuilt, by the users that it knows.
    async fn repairer(&self, name: &str, password: &str) -> Result<pb::AuthenticateResponse, Error> {
        let auth = self.store.auth();
        self.prove(&auth, name, password).await?;
        if !auth.is_root(name) {
            return Err(Error::PermissionDenied);
        }
        // It was rebuilt just now: the client is to log in as usual.
        let token = self.store.access().repair().let_in().ok_or(Error::AuthOldRevision)?;
        Ok(pb::AuthenticateResponse { header: self.header(), token })
    }

    /// Checks a password and gives out a token; again when users or roles changed meanwhile, because the password may have, too.
    async fn token(&self, name: String, password: String) -> Result<pb::AuthenticateResponse, Error> {
        if self.store.access().repair().is_needed() {
            return self.repairer(&name, &password).await;
        }
        self.store.linearizable().await?;
        for _ in 0..CHECKS_MAX {
            let auth = self.store.auth();
            self.prove(&auth, &name, &password).await?;
            let caller = Caller { user: name.clone(), auth_revision: auth.revision() };
            let response = match self.store.access().sign(&caller) {
                Some(token) => pb::AuthenticateResponse { header: self.header(), token: token? },
                None => self.assigned(&name).await?,
            };
            if auth.revision() == self.store.auth().revision() {
                return Ok(response);
            }
        }
        Err(Error::AuthOldRevision)
    }

    /// A simple token, which every member learns with the command.
    async fn assigned(&self, name: &str) -> Result<pb::AuthenticateResponse, Error> {
        let request = pb::InternalAuthenticateRequest {
            name: name.to_owned(),
            password: String::new(),
            simple_token: access::draw(),
        };
        // The caller need not be anybody yet.
        match self.store.propose_own(Command::Auth(Change::Authenticate(request))).await? {
            apply::Response::Authenticate(response) => {
                let revision = response.header.as_ref().map_or(0, |header| header.revision);
                Ok(pb::AuthenticateResponse { header: Some(self.store.header(revision)), ..response })
            }
            other => unreachable!("an authentication is answered with {other:?}"),
        }
    }
}

/// The service: those listed hand their request on as it is, and answer with a header.
macro_rules! auth_service {
    ($($method:ident $change:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl auth_server::Auth for Auth {
            $(async fn $method(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                let header = self.change(Change::$change(request.into_inner())).await?;
                Ok(Response::new(pb::$response { header }))
            })*

            /// Anybody may know, but whoever brings a token brings a good one.
            async fn auth_status(
                &self,
                _: Request<pb::AuthStatusRequest>,
            ) -> Result<Response<pb::AuthStatusResponse>, Status> {
                self.store.agreed().await?;
                self.store.caller().await?;
                let auth = self.store.auth();
                let (enabled, auth_revision) = (auth.is_enabled(), auth.revision());
                Ok(Response::new(pb::AuthStatusResponse { header: self.header(), enabled, auth_revision }))
            }

            async fn authenticate(
                &self,
                request: Request<pb::AuthenticateRequest>,
            ) -> Result<Response<pb::AuthenticateResponse>, Status> {
                let remote = request.extensions().get::<Remote>().map(|remote| remote.0.clone());
                let pb::AuthenticateRequest { name, password } = request.into_inner();
                let user: String = name.chars().take(NAME_SHOWN_MAX).collect();
                let answer = self.token(name, password).await;
                if let Err(error @ (Error::AuthFailed | Error::NoPasswordUser | Error::PermissionDenied)) = &answer {
                    tracing::warn!(user, remote = remote.as_deref(), %error, "invalid authentication was requested");
                }
                Ok(Response::new(answer?))
            }

            async fn user_add(
                &self,
                request: Request<pb::AuthUserAddRequest>,
            ) -> Result<Response<pb::AuthUserAddResponse>, Status> {
                let mut request = request.into_inner();
                let password = std::mem::take(&mut request.password);
                request.hashed_password = match request.options {
                    Some(pb_auth::UserAddOptions { no_password: true }) => String::new(),
                    _ => self.hash(password).await?,
                };
                let header = self.change(Change::AuthUserAdd(request)).await?;
                Ok(Response::new(pb::AuthUserAddResponse { header }))
            }

            async fn user_change_password(
                &self,
                request: Request<pb::AuthUserChangePasswordRequest>,
            ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
                let mut request = request.into_inner();
                let password = std::mem::take(&mut request.password);
                // As in etcd an empty one is none, with which nobody gets in.
                request.hashed_password = if password.is_empty() { String::new() } else { self.hash(password).await? };
                let header = self.change(Change::AuthUserChangePassword(request)).await?;
                Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
            }

            /// Everybody may ask about themselves.
            async fn user_get(
                &self,
                request: Request<pb::AuthUserGetRequest>,
            ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
                let name = request.into_inner().name;
                let roles = self.look(|auth, caller| {
                    auth.permit_root(caller).or_else(|refused| if caller.user == name { Ok(()) } else { Err(refused) })?;
                    Ok(auth.roles_of(&name)?.map(str::to_owned).collect())
                });
                let roles = roles.await?;
                Ok(Response::new(pb::AuthUserGetResponse { header: self.header(), roles }))
            }

            async fn user_list(
                &self,
                _: Request<pb::AuthUserListRequest>,
            ) -> Result<Response<pb::AuthUserListResponse>, Status> {
                let users = self.look(|auth, caller| {
                    auth.permit_root(caller)?;
                    Ok(auth.users().map(str::to_owned).collect())
                });
                let users = users.await?;
                Ok(Response::new(pb::AuthUserListResponse { header: self.header(), users }))
            }

            /// Everybody may ask about the roles that they have.
            async fn role_get(
                &self,
                request: Request<pb::AuthRoleGetRequest>,
            ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
                let role = request.into_inner().role;
                let perm = self.look(|auth, caller| {
                    let is_own = || auth.roles_of(&caller.user).is_ok_and(|mut roles| roles.any(|own| own == role));
                    auth.permit_root(caller).or_else(|refused| if is_own() { Ok(()) } else { Err(refused) })?;
                    auth.permissions_of(&role)
                });
                let perm = perm.await?;
                Ok(Response::new(pb::AuthRoleGetResponse { header: self.header(), perm }))
            }

            async fn role_list(
                &self,
                _: Request<pb::AuthRoleListRequest>,
            ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
                let roles = self.look(|auth, caller| {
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
