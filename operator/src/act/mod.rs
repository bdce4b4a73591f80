//! Performs exactly one action: the only writer besides `status`.
//!
//! What the action was planned on goes along as precondition (versions, UIDs, configuration index), so that a world
//! that moved on refuses it and the next round plans afresh.

pub mod backups;
mod children;
mod members;
pub mod orders;
mod record;
mod secrets;
mod volumes;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::Client;
use kube::api::{DeleteParams, PatchParams, PostParams, Preconditions};

use crate::api;
use crate::desired::Desired;
use crate::member_client;
use crate::observe::Observation;
use crate::observed::Tracked;
use crate::plan::Action;
use crate::tls;

pub use secrets::replaced;

/// Name under which the operator owns fields.
pub const FIELD_MANAGER: &str = "quorate-operator";

/// Parameters of a write that makes the operator the owner of the written fields.
fn as_operator() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }
}

/// The same for a new object, or one that is written whole.
pub(crate) fn parameters() -> PostParams {
    PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() }
}

/// Parameters that delete an object only if it still has this UID and, if given, this version.
fn only(uid: &str, version: Option<&str>) -> DeleteParams {
    let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: version.map(str::to_owned) };
    DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() }
}

/// Why an action was not performed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("Kubernetes: {0}")]
    Kubernetes(#[from] kube::Error),
    #[error("{pod}: {source}")]
    Member { pod: String, source: member_client::Error },
    #[error("{0}")]
    Certificate(#[from] tls::Error),
    #[error(
        "{child} does not stay as the spec asks for it: an admission webhook or another controller sets {path}; exempt the object from that"
    )]
    Overruled { child: String, path: String },
    #[error("no member can be asked to do that right now")]
    NoMember,
}

impl Error {
    /// The world moved on since the action was planned: observing again is the remedy. A child that is applied has no precondition that
    /// could fail as 422; there it is a refusal.
    pub fn is_stale(&self) -> bool {
        match self {
            Self::Kubernetes(kube::Error::Api(status)) => matches!(status.code, 404 | 409 | 410 | 422),
            Self::Member { source, .. } => source.is_stale(),
            _ => false,
        }
    }

    /// The API server, or an admission controller, refuses what the spec asks for: only another spec, or another rule there, helps.
    pub fn is_refused(&self) -> bool {
        matches!(self, Self::Kubernetes(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 422))
    }

    /// Something else changes what was written.
    pub fn is_overruled(&self) -> bool {
        matches!(self, Self::Overruled { .. })
    }

    /// The member's release cannot do what was asked.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Member { source, .. } if source.is_unsupported())
    }

    /// The API server did not answer; what was asked may have been done.
    pub fn is_unanswered(&self) -> bool {
        matches!(self, Self::Kubernetes(error) if api::is_unanswered(error))
    }

    /// Label for metrics.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Kubernetes(_) => "kubernetes",
            Self::Member { .. } => "member",
            Self::Certificate(_) => "certificate",
            Self::Overruled { .. } => "overruled",
            Self::NoMember => "no_member",
        }
    }
}

/// All that an action may use.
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
        Action::DeleteStatefulSet { uid } => children::delete_statefulset(context, uid).await,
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
        Action::OwnOrder { name, uid, resource_version } => orders::own(context, name, uid, resource_version).await,
        Action::WriteOrderStatus { name, uid, resource_version, status } => {
            orders::write_status(context, name, uid, resource_version, status).await
        }
        Action::DeleteOrder { name, uid, resource_version } => {
            orders::delete(context, name, uid, resource_version).await
        }
        Action::AskBackup { name, spec } => backups::ask(context.client, &context.desired.namespace, name, spec).await,
        Action::Restore => backups::restore(context).await,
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
        | Action::Defragment { .. }
        | Action::Compact { .. }
        | Action::Disarm { .. }
        | Action::RaiseFeatureLevel { .. } => members::call(context, action).await,
    }
}

/// The process has opened the directory that is renamed, so its pod ends with it, also when an earlier attempt got no
/// further than the renaming: a pod of a removed member takes part in nothing.
async fn set_aside(context: &Context<'_>, action: &Action, ordinal: u32) -> Result<(), Error> {
    let renamed = members::call(context, action).await;
    if let Some(pod) = context.observation.observed.pods.get(&ordinal) {
        children::delete_pod(context, ordinal, &pod.uid, None).await?;
    }
    renamed
}
