//! A `QuorateCluster` as the API server returned it, and helpers for reading Kubernetes objects.

use serde_json::Value;

use super::error::Error;
use super::kubectl::Kubectl;

pub(super) struct Cluster {
    pub kubectl: Kubectl,
    pub object: Value,
}

/// A string field; empty if it is missing.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of an array field; none if it is missing.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The condition of an object with this type and status.
pub(super) fn condition<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a Value> {
    items(&object["status"]["conditions"]).iter().find(|one| one["type"] == kind && one["status"] == status)
}

impl Cluster {
    pub(super) fn read(kubectl: Kubectl, name: &str) -> Result<Self, Error> {
        // `kubectl get -o name` prints the kind too.
        let kinds = ["qc/", "quoratecluster/", "quoratecluster.quorate.io/"];
        let name = kinds.iter().find_map(|kind| name.strip_prefix(kind)).unwrap_or(name);
        let object = kubectl.get(&[&format!("quorateclusters.quorate.io/{name}")])?;
        Ok(Self { kubectl, object })
    }

    pub(super) fn reread(&self) -> Result<Self, Error> {
        Self::read(self.kubectl.clone(), self.name())
    }

    pub(super) fn name(&self) -> &str {
        text(&self.object["metadata"]["name"])
    }

    pub(super) fn namespace(&self) -> &str {
        text(&self.object["metadata"]["namespace"])
    }

    pub(super) fn spec(&self) -> &Value {
        &self.object["spec"]
    }

    pub(super) fn status(&self) -> &Value {
        &self.object["status"]
    }

    /// Whether the status reflects the current spec.
    pub(super) fn is_observed(&self) -> bool {
        self.status()["observedGeneration"] == self.object["metadata"]["generation"]
    }

    pub(super) fn members(&self) -> &[Value] {
        items(&self.status()["members"])
    }

    /// The pod that an argument names, by its name or its ordinal.
    pub(super) fn member(&self, argument: &str) -> Result<String, Error> {
        let pod =
            if argument.parse::<u32>().is_ok() { format!("{}-{argument}", self.name()) } else { argument.to_owned() };
        let names: Vec<&str> = self.members().iter().map(|member| text(&member["name"])).collect();
        match names.contains(&pod.as_str()) {
            true => Ok(pod),
            false => Err(Error::Usage(format!(
                "{pod} is not a member of {}, whose members are [{}]",
                self.name(),
                names.join(", ")
            ))),
        }
    }

    /// The flag that selects the cluster's pods and other objects.
    pub(super) fn selector(&self) -> String {
        format!("--selector=quorate.io/cluster={}", self.name())
    }

    /// The objects of one of the operator's kinds that refer to this cluster, oldest first.
    pub(super) fn related(&self, plural: &str) -> Result<Vec<Value>, Error> {
        let mut objects = self.kubectl.list(&[&format!("{plural}.quorate.io")])?;
        let is_here =
            |spec: &Value| spec["clusterNamespace"].as_str().is_none_or(|namespace| namespace == self.namespace());
        objects.retain(|object| object["spec"]["cluster"] == self.name() && is_here(&object["spec"]));
        objects.sort_by_key(|object| text(&object["metadata"]["creationTimestamp"]).to_owned());
        Ok(objects)
    }
}
