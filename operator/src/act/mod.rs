//! Performs one planned action. Apart from `status`, this is the only module that writes.
//!
//! The state that an action was planned on (resource versions, UIDs, configuration index) is sent as a precondition. If
//! that state has changed, the action fails and the next reconcile plans again.

pub mod backups;
mod children;
mod members;
mod record;
pub mod rejection;
pub mod requests;
mod secrets;
pub(crate) mod users;
mod volumes;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::Client;
use kube::api::{DeleteParams, PatchParams, Preconditions, PropagationPolicy};

use crate::desired::Desired;
use crate::kubernetes;
use crate::observe::Observation;
use crate::observed::Tracked;
use crate::plan::Action;
use crate::render::job::restore::InPlace;
use crate::{member_client, tls};

pub use crate::compat::in_act::*;
// Public because earlier releases had this path.
pub use crate::kubernetes::FIELD_MANAGER;
pub use secrets::replaced;

/// Parameters of a write that makes the operator the owner of the written fields.
fn as_operator() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }
}

/// Parameters that delete an object only if it still has this UID and, if given, this version.
fn only(uid: &str, version: Option<&str>) -> DeleteParams {
    let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: version.map(str::to_owned) };
    DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() }
}

/// Why an action was not performed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("Kubernetes: {}", crate::kubernetes::plain(.0))]
    Kubernetes(#[from] kube::Error),
    #[error("{pod}: {source}")]
    Member { pod: String, source: member_client::Error },
    #[error("{0}")]
    Certificate(#[from] tls::Error),
    #[error(
        "{child} was modified after the operator wrote it: an admission webhook or another controller sets \
         {path}; exempt the object from that webhook or controller"
    )]
    Overruled { child: String, path: String },
    #[error("{0}")]
    Source(String),
    #[error("no member is available for this request")]
    NoMember,
}

impl Error {
    /// Whether the state has changed since the action was planned, so that observing again is enough. Applying a child
    /// has no precondition that fails with 422, so for that action 422 is a rejection.
    pub fn is_stale(&self) -> bool {
        match self {
            Self::Kubernetes(kube::Error::Api(status)) => matches!(status.code, 404 | 409 | 410 | 422),
            Self::Member { source, .. } => source.is_stale(),
            _ => false,
        }
    }

    /// Whether the API server or an admission controller rejected the write. Only a change of the spec or the policy
    /// helps.
    pub fn is_rejected(&self) -> bool {
        matches!(self, Self::Kubernetes(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 422))
    }

    /// Whether a webhook or another controller modified what was written.
    pub fn is_overruled(&self) -> bool {
        matches!(self, Self::Overruled { .. })
    }

    /// Whether the member's version does not support the request.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Member { source, .. } if source.is_unsupported())
    }

    /// Whether the request to the API server timed out. It may still have been applied.
    pub fn is_timeout(&self) -> bool {
        matches!(self, Self::Kubernetes(error) if kubernetes::is_timeout(error))
    }

    /// Label for metrics.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Kubernetes(_) => "kubernetes",
            Self::Member { .. } => "member",
            Self::Certificate(_) | Self::Source(_) => "certificate",
            Self::Overruled { .. } => "overruled",
            Self::NoMember => "no_member",
        }
    }
}

/// The inputs available to an action.
pub struct Context<'a> {
    pub client: &'a Client,
    pub desired: &'a Desired,
    pub observation: &'a Observation,
}

/// Performs the action.
pub async fn act(context: &Context<'_>, action: &Action) -> Result<(), Error> {
    match action {
        Action::AddFinalizer => children::finalizer(context, true).await,
        Action::RemoveFinalizer => children::finalizer(context, false).await,
        Action::Apply(child) => children::apply(context, child).await,
        Action::SetServing { pod, uid, serving } => children::set_serving(context, pod, uid, *serving).await,
        Action::DeletePod { ordinal, uid, resource_version } => {
            children::delete_pod(context, *ordinal, uid, Some(resource_version)).await
        }
        Action::ForceDeletePod { ordinal, uid } => children::force_delete_pod(context, *ordinal, uid).await,
        Action::RetryPods { uid, resource_version } => children::retry_pods(context, uid, resource_version).await,
        Action::DeleteStatefulSet { uid } => {
            children::delete_statefulset(context, uid, PropagationPolicy::Background).await
        }
        Action::OrphanStatefulSet { uid } => {
            children::delete_statefulset(context, uid, PropagationPolicy::Orphan).await
        }
        Action::RotateCa { plane, request_uid, resource_version } => {
            secrets::rotate_ca(context, *plane, request_uid, resource_version).await
        }
        Action::LabelVolume { claim, ordinal, uid, resource_version, before } => {
            volumes::label(
                context,
                &context.desired.claim(*claim, *ordinal),
                (uid, resource_version),
                before.as_deref(),
            )
            .await
        }
        Action::DeleteAuthority { name, uid } => children::delete_secret(context, name, uid).await,
        Action::CreateRecord(record) | Action::RestoreRecord(record) => record::create(context, record).await,
        Action::Untrack(Tracked::Record) => record::untrack(context).await,
        Action::Untrack(Tracked::Authority { name, uid }) => children::untrack::<Secret>(context, name, uid).await,
        Action::Untrack(Tracked::Volume { name, uid }) => {
            children::untrack::<PersistentVolumeClaim>(context, name, uid).await
        }
        Action::WriteRecord { record, resource_version, .. } => {
            record::replace(context, record, resource_version).await
        }
        Action::ProposeTemplate { record, resource_version } => {
            children::try_template(context, record).await?;
            record::replace(context, record, resource_version).await
        }
        Action::DeleteRecord { resource_version } => record::delete(context, resource_version).await,
        Action::MarkVolume { claim, ordinal, uid, resource_version, mark } => {
            volumes::mark(context, &context.desired.claim(*claim, *ordinal), uid, resource_version, mark).await
        }
        Action::ResizeVolume { claim, ordinal, uid, resource_version, size } => {
            volumes::resize(context, &context.desired.claim(*claim, *ordinal), uid, resource_version, size).await
        }
        Action::DeleteVolume { claim, ordinal, uid, resource_version } => {
            volumes::delete(context, &context.desired.claim(*claim, *ordinal), uid, resource_version).await
        }
        Action::OwnOrder { name, uid, resource_version } => requests::own(context, name, uid, resource_version).await,
        Action::WriteOrderStatus { name, uid, resource_version, status } => {
            requests::write_status(context, name, uid, resource_version, status).await
        }
        Action::DeleteOrder { name, uid, resource_version } => {
            requests::delete(context, name, uid, resource_version).await
        }
        Action::AskBackup { name, spec } => backups::ask(context.client, &context.desired.namespace, name, spec).await,
        Action::Restore => backups::restore(context).await,
        Action::RestoreInPlace { ordinal, request_uid, restore, seen_revision } => {
            let source = restore.source();
            backups::restore_in_place(
                context,
                &InPlace { ordinal: *ordinal, request_uid, source: &source, seen_revision: *seen_revision },
            )
            .await
        }
        Action::DeleteRestoration { name, uid } => {
            backups::delete_job(context.client, &context.desired.namespace, name, uid).await
        }
        Action::SetAside { ordinal, .. } => set_aside(context, action, *ordinal).await,
        Action::Found { .. }
        | Action::Admit { .. }
        | Action::Adopt { .. }
        | Action::ChangeMembership { .. }
        | Action::Drain { .. }
        | Action::HandOver { .. }
        | Action::Fence { .. }
        | Action::Recover { .. }
        | Action::SetTimers { .. }
        | Action::SetLimits { .. }
        | Action::SetLeaderPreference { .. }
        | Action::SetLogLevel { .. }
        | Action::SetAuth { .. }
        | Action::Defragment { .. }
        | Action::Compact { .. }
        | Action::PromoteStandby { .. }
        | Action::PromoteRestored { .. }
        | Action::Rejoin(_)
        | Action::Disarm { .. }
        | Action::RaiseFeatureLevel { .. } => members::call(context, action).await,
    }
}

/// Has the member rename its data directory, then deletes the pod, whose process still has that directory open. The pod
/// is deleted even if the call fails, because an earlier attempt may have completed only the rename. This is safe: the
/// member has been removed from the cluster.
async fn set_aside(context: &Context<'_>, action: &Action, ordinal: u32) -> Result<(), Error> {
    let renamed = members::call(context, action).await;
    if let Some(pod) = context.observation.observed.pods.get(&ordinal) {
        children::delete_pod(context, ordinal, &pod.uid, None).await?;
    }
    renamed
}
