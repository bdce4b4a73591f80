//! Kubernetes writes for backups: the `QuorateBackup` objects, their status, their Jobs and the continuous backup
//! Deployment. Also creates the Job that restores the first member of a cluster.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PropagationPolicy};
use kube::{Api, Client, Resource};
use serde_json::{Value, json};

use crate::backup::{Act, Cluster};
use crate::crd::LABEL_CLUSTER;
use crate::crd::backup::{QuorateBackup, QuorateBackupSpec};
use crate::crd::schedule::QuorateBackupSchedule;
use crate::desired::restore;
use crate::kubernetes::{FIELD_MANAGER, parameters};
use crate::observed::ObjectKey;
use crate::render::job::restore::InPlace;
use crate::render::{self, job};

use super::{Context, Error, as_operator, only, volumes};

/// Performs one backup action. Without a cluster, only actions that need no pod are possible.
pub async fn act(client: &Client, namespace: &str, cluster: Option<&Cluster<'_>>, act: &Act) -> Result<(), Error> {
    match act {
        Act::Ask { name, spec } => ask(client, namespace, name, spec).await,
        Act::WriteStatus { backup, status } => {
            patch_object_status::<QuorateBackup>(client, namespace, backup, json!(status)).await
        }
        Act::WriteScheduleStatus { schedule, status } => {
            let mut status = json!(status);
            // A merge patch keeps absent fields, and a suspended schedule has no next run.
            if status.get("nextRunAt").is_none() {
                status["nextRunAt"] = Value::Null;
            }
            patch_object_status::<QuorateBackupSchedule>(client, namespace, schedule, status).await
        }
        Act::DeleteBackup { backup: ObjectKey { name, uid, resource_version } } => {
            let api: Api<QuorateBackup> = Api::namespaced(client.clone(), namespace);
            api.delete(name, &only(uid, Some(resource_version))).await?;
            Ok(())
        }
        Act::DeleteJob { job, uid } => delete_job(client, namespace, job, uid).await,
        Act::Create { backup, destination, unless_taken, archive } => {
            let Cluster { desired, template, sources, .. } = cluster.ok_or(Error::NoMember)?;
            let mut document = job::create(desired, template, backup, destination, sources, *unless_taken);
            if let Some(archive) = archive {
                job::set_archive(&mut document, archive);
            }
            create_job(client, namespace, document).await
        }
        Act::Verify { backup, destination, stored } => {
            let Cluster { desired, template, room: volume_size, .. } = cluster.ok_or(Error::NoMember)?;
            create_job(client, namespace, job::verify(desired, template, backup, destination, stored, volume_size))
                .await
        }
        Act::Ship { document } => ship(client, namespace, document).await,
        Act::StopShipping { name, uid } => {
            let api: Api<Deployment> = Api::namespaced(client.clone(), namespace);
            let background = Some(PropagationPolicy::Background);
            api.delete(name, &DeleteParams { propagation_policy: background, ..only(uid, None) }).await?;
            Ok(())
        }
    }
}

/// Applies the continuous backup Deployment.
async fn ship(client: &Client, namespace: &str, document: &Value) -> Result<(), Error> {
    let api: Api<Deployment> = Api::namespaced(client.clone(), namespace);
    let name = document["metadata"]["name"].as_str().unwrap_or_default();
    let live = api.patch(name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(document)).await?;
    // If something rewrites a field, report it instead of applying the Deployment in a loop.
    let overruled = |path| Error::Overruled { child: format!("Deployment {name}"), path };
    render::holds(&json!(live), document).map_err(overruled)
}

/// Creates a `QuorateBackup`. Fails if the name is taken.
pub async fn ask(client: &Client, namespace: &str, name: &str, spec: &QuorateBackupSpec) -> Result<(), Error> {
    let mut backup = QuorateBackup::new(name, spec.clone());
    backup.metadata.labels = Some([(LABEL_CLUSTER.to_owned(), spec.cluster.clone())].into());
    let api: Api<QuorateBackup> = Api::namespaced(client.clone(), namespace);
    api.create(&parameters(), &backup).await?;
    Ok(())
}

/// Creates the first member's PVCs, if they do not exist, and the Job that restores it.
pub async fn restore(context: &Context<'_>) -> Result<(), Error> {
    let desired = context.desired;
    let destination = restore::source(desired).ok_or(Error::NoMember)?;
    // An existing PVC is safe: `quoratectl` checks its contents and overwrites nothing.
    let claims = render::claims_of(desired, 0).into_iter().map(|(_, claim)| claim).collect();
    volumes::create(context, claims).await?;
    create_job(context.client, &desired.namespace, job::restore(desired, destination)).await
}

/// Creates the PVCs of the spare ordinal, and the Job that restores it. The Job has the last known good template, as its member will.
pub(super) async fn restore_in_place(context: &Context<'_>, request: &InPlace<'_>) -> Result<(), Error> {
    let (desired, observed) = (context.desired, &context.observation.observed);
    let destination = restore::destination_of(desired, request.source).ok_or(Error::NoMember)?;
    let template = observed.record.record().map_or(&desired.template, |record| &record.template);
    let claims = render::grown_claims(desired, observed, request.ordinal).into_iter().map(|(_, claim)| claim).collect();
    volumes::create(context, claims).await?;
    create_job(context.client, &desired.namespace, job::restore::in_place(desired, template, destination, request))
        .await
}

/// Deletes the Job with this UID in the foreground, so that pods of two Jobs never write to the same volume.
pub async fn delete_job(client: &Client, namespace: &str, name: &str, uid: &str) -> Result<(), Error> {
    let api: Api<Job> = Api::namespaced(client.clone(), namespace);
    let parameters = DeleteParams { propagation_policy: Some(PropagationPolicy::Foreground), ..only(uid, None) };
    api.delete(name, &parameters).await?;
    Ok(())
}

async fn create_job(client: &Client, namespace: &str, document: Value) -> Result<(), Error> {
    let job: Job = serde_json::from_value(document).expect("the document has a Job's fields");
    let api: Api<Job> = Api::namespaced(client.clone(), namespace);
    api.create(&parameters(), &job).await?;
    Ok(())
}

async fn patch_object_status<K: Resource<DynamicType = ()>>(
    client: &Client,
    namespace: &str,
    ObjectKey { name, uid, resource_version }: &ObjectKey,
    status: Value,
) -> Result<(), Error> {
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<K>(&()));
    let document = json!({"metadata": {"uid": uid, "resourceVersion": resource_version}, "status": status});
    api.patch_status(name, &as_operator(), &Patch::Merge(document)).await?;
    Ok(())
}
