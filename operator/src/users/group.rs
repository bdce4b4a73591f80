//! Decides which cluster of a replication group writes a user's Secrets and status, and where the group's Service leads.

use quorate_api::admin::Epoch;
use serde_json::{Value, json};

use crate::crd::LABEL_CLUSTER;
use crate::desired::Desired;
use crate::observed::Observed;
use crate::render::{LABEL_SERVING, holds, owner_reference};

const LABEL_GROUP: &str = "quorate.io/replication-group";
/// The group and number of the epoch in which the selected cluster was the primary.
const ANNOTATION_EPOCH: &str = "quorate.io/epoch";

/// A cluster as of its last reconcile.
#[derive(Clone, Copy)]
pub(crate) struct Site<'a> {
    pub desired: &'a Desired,
    pub observed: &'a Observed,
    /// Whether its status shows a primary. It keeps the role while there is no leader.
    pub was_primary: bool,
}

/// The cluster with the highest rank manages the users. Fields compare in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    stays: bool,
    is_primary: bool,
    is_attached: bool,
    writes_in_epoch: Option<u64>,
}

impl Site<'_> {
    /// The epoch in which the cluster accepts writes.
    pub(crate) fn writable_epoch(&self) -> Option<Epoch> {
        self.observed.leader().filter(|leader| leader.standby.is_writable()).map(|leader| leader.standby.epoch)
    }

    pub(crate) fn rank(&self) -> Rank {
        let epoch = self.writable_epoch();
        Rank {
            stays: !self.desired.deleting,
            is_primary: epoch.is_some() || (self.observed.leader().is_none() && self.was_primary),
            is_attached: epoch.is_none_or(|epoch| !epoch.detached),
            writes_in_epoch: epoch.map(|epoch| epoch.number),
        }
    }
}

/// The cluster among those of one namespace that manages the users of `cluster`. While that one exists, it must list the manager too.
pub(crate) fn manager<'a>(sites: &[Site<'a>], cluster: &str) -> Option<&'a str> {
    let home = sites.iter().find(|site| site.desired.name == cluster);
    let is_eligible = |site: &&Site<'a>| {
        site.desired.has_users_of(cluster) && home.is_none_or(|home| home.desired.has_users_of(&site.desired.name))
    };
    sites
        .iter()
        .filter(is_eligible)
        .max_by_key(|site| (site.rank(), &site.desired.name))
        .map(|site| site.desired.name.as_str())
}

/// The Service that the managing cluster `own` must apply, if any. The error is why it cannot.
///
/// Invariant: the Service never returns to an earlier epoch, whose primary may accept writes until the two clusters meet.
pub(crate) fn service(own: Site<'_>, sites: &[Site<'_>], live: Option<&Value>) -> Result<Option<Value>, String> {
    let (desired, epoch) = (own.desired, own.writable_epoch());
    let Some(name) = desired.group_service().filter(|_| !desired.deleting) else { return Ok(None) };
    let mut annotation = epoch.map(|epoch| format!("{:x}/{}", epoch.group, epoch.number));
    if let Some(live) = live {
        let Some((selected, held)) = selection(desired, live) else {
            return Err(format!(
                "Service {name} belongs to something else: choose another spec.replicationGroup.service"
            ));
        };
        ensure_may_take_service(own, live)?;
        if selected == desired.name {
            annotation = annotation.or(held.map(str::to_owned));
        } else if epoch.is_none() {
            return Ok(None);
        }
    }
    let shares = |site: &&Site<'_>| {
        desired.has_users_of(&site.desired.name) && site.desired.group_service() == Some(name) && !site.desired.deleting
    };
    let owner = |site: &Site<'_>| {
        let mut owner = owner_reference(site.desired);
        (owner["controller"], owner["blockOwnerDeletion"]) = (json!(false), json!(false));
        owner
    };
    let mut service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": name,
            "labels": {"app.kubernetes.io/managed-by": "quorate-operator", LABEL_GROUP: name},
            "annotations": {ANNOTATION_EPOCH: annotation.unwrap_or_default()},
            "ownerReferences": sites.iter().filter(shares).map(owner).collect::<Vec<_>>(),
        },
        "spec": {
            "selector": {LABEL_CLUSTER: desired.name, LABEL_SERVING: "true"},
            "ports": [{"name": "client", "port": 2379, "protocol": "TCP", "targetPort": "client"}],
        },
    });
    if let Some(live) = live {
        service["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
    }
    Ok(live.is_none_or(|live| holds(live, &service).is_err()).then_some(service))
}

/// The cluster that the group's Service selects, and its epoch; `None` if `live` is not that Service.
fn selection<'a>(desired: &Desired, live: &'a Value) -> Option<(&'a str, Option<&'a str>)> {
    let mut owners = live["metadata"]["ownerReferences"].as_array()?.iter();
    let is_of_group = live["metadata"]["labels"][LABEL_GROUP] == desired.group_service()?
        && owners.any(|owner| owner["name"].as_str().is_some_and(|owner| desired.has_users_of(owner)));
    let selected = live["spec"]["selector"][LABEL_CLUSTER].as_str().unwrap_or_default();
    is_of_group.then(|| (selected, live["metadata"]["annotations"][ANNOTATION_EPOCH].as_str()))
}

/// Fails if `own` accepts writes, although another cluster of the group is or was the primary after it.
pub(crate) fn ensure_not_replaced(own: Site<'_>, sites: &[Site<'_>], service: Option<&Value>) -> Result<(), String> {
    let is_successor = |site: &&Site<'_>| {
        own.desired.has_users_of(&site.desired.name) && site.writable_epoch().is_some() && site.rank() > own.rank()
    };
    match sites.iter().find(is_successor).filter(|_| own.writable_epoch().is_some()) {
        Some(site) => Err(format!(
            "{} is the primary of the replication group, so this cluster serves no clients: let it reach that cluster through \
             spec.standby, or remove it from spec.replicationGroup",
            site.desired.name
        )),
        None => service.map_or(Ok(()), |service| ensure_may_take_service(own, service)),
    }
}

fn ensure_may_take_service(own: Site<'_>, live: &Value) -> Result<(), String> {
    match (own.writable_epoch(), selection(own.desired, live)) {
        (Some(epoch), Some((selected, held))) if selected != own.desired.name && !supersedes(epoch, held) => {
            Err(format!(
                "Service {} leads to {selected}, which this cluster has not replaced. If {selected} was promoted, this cluster lacks its \
             writes, and is fenced when the two meet: bring {selected} back. Only if it is permanently lost, delete the Service to \
             move it here",
                own.desired.group_service().unwrap_or_default()
            ))
        }
        _ => Ok(()),
    }
}

fn supersedes(epoch: Epoch, held: Option<&str>) -> bool {
    match held.and_then(|held| held.split_once('/')) {
        None => !epoch.detached,
        Some((group, number)) if group == format!("{:x}", epoch.group) => {
            epoch.number > 0 && number.parse().is_ok_and(|number: u64| epoch.number >= number)
        }
        // A first primary does not store its group, and a restore starts another.
        Some(_) => epoch.number > 0 && !epoch.detached,
    }
}
