//! The status: a pure view of what was observed and decided, written by one patch on every exit path, only if changed.

mod conditions;
mod definition;
pub mod events;
#[cfg(test)]
pub(crate) mod kstatus;
mod news;
mod problems;
pub mod refusal;
mod variables;
mod view;

use std::time::Instant;

use jiff::Timestamp;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;

use crate::crd::{GROUP, QuorateCluster, QuorateClusterStatus};

pub use conditions::{invalid, type_};
pub use news::is_news;
pub use view::{View, view};

/// Name under which the operator owns the fields of status.
const FIELD_MANAGER: &str = "quorate-operator-status";

/// Fields that a definition lacks are found by being refused, all at once as a rule.
const REFUSALS_MAX: usize = 4;
/// There is one definition for all clusters.
static LACKING: definition::Lacking = definition::Lacking::nothing();

/// Writes the status unless it is what the object is known to have. Fields that the API server's definition of the resource does not
/// have are left out, and said. Returns the version that the object has since, if it was written.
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
    // The answer may hold a spec that this release cannot read.
    let resource = ApiResource::erase::<QuorateCluster>(&());
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
    let mut document = json!({
        "apiVersion": format!("{GROUP}/v1alpha1"),
        "kind": "QuorateCluster",
        "metadata": {"name": name, "uid": object.metadata.uid},
        "status": status,
    });
    let mut lacking = LACKING.fields(Instant::now());
    let mut refusals = 0;
    loop {
        if !lacking.is_empty() {
            document["status"] = definition::without(status, known, &lacking, Timestamp::now());
        }
        let written =
            api.patch_status(name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(&document)).await;
        let refusal = match written {
            Ok(written) => return Ok(written.metadata.resource_version),
            Err(kube::Error::Api(refusal)) if refusals < REFUSALS_MAX => refusal,
            Err(error) => return Err(error),
        };
        let fields = definition::unknown_fields(&refusal.message);
        if fields.is_empty() {
            return Err(kube::Error::Api(refusal));
        }
        refusals += 1;
        lacking.extend(fields);
        LACKING.note(Instant::now(), &lacking);
    }
}
