//! Writes the record ConfigMap. It is created once, and replaced only at the resource version that was read.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{DeleteParams, Preconditions};
use serde_json::json;

use crate::observe::RECORD_KEY;
use crate::observed::ObservedRecord;
use crate::record::Record;
use crate::render;

use super::children::check_untracked;
use super::{Context, Error};
use crate::kubernetes::parameters;

/// Creates the record. Fails if it exists.
pub async fn create(context: &Context<'_>, record: &Record) -> Result<(), Error> {
    api(context).create(&parameters(), &document(context, record, None)).await?;
    Ok(())
}

/// Replaces the record if it still has this resource version.
pub async fn replace(context: &Context<'_>, record: &Record, resource_version: &str) -> Result<(), Error> {
    let name = context.desired.record_name();
    api(context).replace(&name, &parameters(), &document(context, record, Some(resource_version))).await?;
    Ok(())
}

/// Rewrites the record unchanged with the desired labels, which drops the GitOps tracking label.
pub async fn untrack(context: &Context<'_>) -> Result<(), Error> {
    match &context.observation.observed.record {
        ObservedRecord::Present { record, resource_version } => {
            let (name, version) = (context.desired.record_name(), Some(resource_version.as_str()));
            let live = api(context).replace(&name, &parameters(), &document(context, record, version)).await?;
            check_untracked(context.desired, &live)
        }
        ObservedRecord::Absent | ObservedRecord::Unusable { .. } => Ok(()),
    }
}

/// Deletes the record if it still has this resource version.
pub async fn delete(context: &Context<'_>, resource_version: &str) -> Result<(), Error> {
    let preconditions = Preconditions { resource_version: Some(resource_version.to_owned()), uid: None };
    let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
    api(context).delete(&context.desired.record_name(), &parameters).await?;
    Ok(())
}

fn api(context: &Context<'_>) -> Api<ConfigMap> {
    Api::namespaced(context.client.clone(), &context.desired.namespace)
}

fn document(context: &Context<'_>, record: &Record, resource_version: Option<&str>) -> ConfigMap {
    let desired = context.desired;
    let mut document = json!({
        "metadata": {"name": desired.record_name(), "namespace": desired.namespace, "labels": render::labels(desired)},
        "data": {RECORD_KEY: record.to_text()},
    });
    if let Some(version) = resource_version {
        document["metadata"]["resourceVersion"] = json!(version);
    }
    serde_json::from_value(document).expect("the document has a ConfigMap's fields")
}
