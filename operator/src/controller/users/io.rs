//! The I/O of a reconcile of users: the API server and the members.

use k8s_openapi::api::core::v1::Secret;
use kube::{Resource as _, ResourceExt as _};
use quorate_api::admin::{CompareUsersResponse, SetUsersRequest};
use serde_json::json;

use crate::act::{self, Context};
use crate::controller::{Shared, rbac};
use crate::crd::user::QuorateUser;
use crate::kubernetes::plain;
use crate::observe;
use crate::reason::UserReason;
use crate::users::Problem;
use crate::users::pass::{CallError, Io};

pub(super) struct Live<'a> {
    pub shared: &'a Shared,
    pub context: Context<'a>,
    /// Whether a call has failed that may succeed soon.
    pub has_failed: bool,
}

fn unavailable(error: impl std::fmt::Display) -> Problem {
    Problem::new(UserReason::SecretUnavailable, format!("cannot access the Secret: {}", plain(&error)))
}

impl Live<'_> {
    fn report(&mut self, error: &act::Error) -> CallError {
        if error.is_unsupported() {
            return CallError::Unsupported;
        }
        tracing::warn!(cluster = self.context.desired.owner_name(), error = plain(error), "user reconcile failed");
        self.shared.metrics.failure("users");
        self.has_failed = true;
        CallError::Failed
    }
}

impl Io for Live<'_> {
    /// First obtains the permission, if that is missing.
    async fn read_secrets(&mut self, user: &QuorateUser) -> Result<Vec<Option<Secret>>, Problem> {
        match observe::users::secrets(self.context.client, user).await {
            Err(error) if rbac::is_missing(&error) => {
                self.shared.check_lease().map_err(unavailable)?;
                let metadata = json!({"name": format!("{}-user", user.name_any()), "namespace": user.namespace(), "ownerReferences": [user.owner_ref(&())]});
                rbac::bind(self.context.client, metadata).await.map_err(unavailable)?;
                Err(Problem::new(
                    UserReason::AwaitCluster,
                    "waiting for the operator's permission to write Secrets in this namespace",
                ))
            }
            read => read.map_err(unavailable),
        }
    }

    async fn write_secret(&mut self, live: Option<&Secret>, wanted: &Secret) -> Result<(), Problem> {
        self.shared.check_lease().map_err(unavailable)?;
        let written = act::users::write_secret(self.context.client, live, wanted).await;
        self.has_failed |= matches!(&written, Err(kube::Error::Api(status)) if status.code == 409);
        written.map_err(unavailable)?;
        tracing::info!(namespace = wanted.namespace(), secret = wanted.name_any(), "wrote the Secret of a QuorateUser");
        Ok(())
    }

    async fn set_users(&mut self, request: SetUsersRequest) -> Result<bool, CallError> {
        self.shared.check_lease().map_err(|_| CallError::Failed)?;
        act::users::set(&self.context, request).await.map_err(|error| self.report(&error))
    }

    async fn compare_users(&mut self, request: SetUsersRequest) -> Result<CompareUsersResponse, CallError> {
        act::users::compare(&self.context, request).await.map_err(|error| self.report(&error))
    }

    async fn serve_clients(&mut self) {
        if self.shared.check_lease().is_ok()
            && let Err(error) = act::users::serve_clients(&self.context).await
        {
            self.report(&error);
        }
    }
}
