//! The cluster's status: a pure view of what was observed and decided. It is written with one patch on every exit path,
//! and only if it changed.

mod certificates;
mod changes;
mod conditions;
pub mod events;
#[cfg(test)]
pub(crate) mod kstatus;
mod outdated_crd;
mod phase;
mod problems;
pub mod rejection;
pub mod type_;
mod variables;
mod view;

use std::time::Instant;

use jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;

use crate::crd::{GROUP, QuorateCluster, QuorateClusterStatus};

pub use crate::compat::in_status::*;
pub use changes::is_significant_change;
pub use conditions::invalid;
pub use view::{View, view};

/// The field manager name for the status.
const FIELD_MANAGER: &str = "quorate-operator-status";

/// Most retries after the API server rejects unknown fields. It usually names all of them in one response.
const REJECTIONS_MAX: usize = 4;
/// Global, because all clusters share one CRD.
static LACKING: outdated_crd::MissingCrdFields = outdated_crd::MissingCrdFields::nothing();

/// Writes the status unless it equals `known`. Fields that the installed CRD lacks are omitted and reported. Returns
/// the new resource version if the status was written.
pub async fn write(
    client: &Client,
    object: &QuorateCluster,
    known: Option<&QuorateClusterStatus>,
    status: &QuorateClusterStatus,
) -> Result<Option<String>, kube::Error> {
    if known == Some(status) {
        return Ok(None);
    }
    let (Some(namespace), Some(name)) = (&object.metadata.namespace, &object.metadata.name) else { return Ok(None) };
    // Untyped, because the response may contain a spec that this release cannot parse.
    let resource = ApiResource::erase::<QuorateCluster>(&());
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
    let mut document = json!({
        "apiVersion": format!("{GROUP}/v1alpha1"),
        "kind": "QuorateCluster",
        "metadata": {"name": name, "uid": object.metadata.uid},
        "status": status,
    });
    let mut lacking = LACKING.fields(Instant::now());
    let mut rejections = 0;
    loop {
        if !lacking.is_empty() {
            document["status"] = outdated_crd::without(status, known, &lacking, Timestamp::now());
        }
        let written =
            api.patch_status(name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(&document)).await;
        let rejection = match written {
            Ok(written) => return Ok(written.metadata.resource_version),
            Err(kube::Error::Api(rejection)) if rejections < REJECTIONS_MAX => rejection,
            Err(error) => return Err(error),
        };
        let fields = outdated_crd::unknown_fields(&rejection.message);
        if fields.is_empty() {
            return Err(kube::Error::Api(rejection));
        }
        rejections += 1;
        lacking.extend(fields);
        LACKING.note(Instant::now(), &lacking);
    }
}
