//! Reads a cluster's `QuorateOperation`s.

use jiff::SignedDuration;
use kube::Client;
use kube::api::DynamicObject;

use crate::crd::operation::{KnownMember, QuorateOperation, QuorateOperationSpec, QuorateOperationStatus, RotatedCa};
use crate::desired::Desired;
use crate::observed::{LostMember, OperationRequest, OperationRequestStatus, Task};
use crate::tls::Plane;

/// The cluster's operations, oldest first, and whether there may be unreadable ones for a fence, a recovery or a restore.
pub async fn list(client: &Client, desired: &Desired) -> Result<(Vec<OperationRequest>, bool), kube::Error> {
    let all = match super::backups::list::<QuorateOperation>(client, &desired.namespace, &desired.name).await {
        // The RBAC permissions are those of an earlier release, or were revoked.
        Err(kube::Error::Api(status)) if status.code == 403 => return Ok((Vec::new(), true)),
        // Without the CRD there are no operations.
        Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
        listed => listed?,
    };
    Ok(read(desired, all))
}

fn read(desired: &Desired, all: Vec<DynamicObject>) -> (Vec<OperationRequest>, bool) {
    let lasts = |DynamicObject { metadata, data, .. }: &DynamicObject| {
        let (spec, status) = (&data["spec"], &data["status"]);
        let is_ours = spec["cluster"] == desired.name.as_str() && metadata.deletion_timestamp.is_none();
        let is_open = is_ours && status["finishedAt"].is_null();
        // Only these end when their object is deleted.
        is_open && ["fence", "recoverQuorum", "restore"].iter().any(|task| !spec[task].is_null())
    };
    let (mut requests, mut are_hidden) = (Vec::new(), false);
    for object in all {
        let lasts = lasts(&object);
        match seen(desired, object) {
            Some(request) => requests.push(request),
            None => are_hidden |= lasts,
        }
    }
    requests.sort_by(|one, other| (one.created_at, &one.name).cmp(&(other.created_at, &other.name)));
    (requests, are_hidden)
}

fn seen(desired: &Desired, object: DynamicObject) -> Option<OperationRequest> {
    let DynamicObject { metadata, data, .. } = object;
    let spec: QuorateOperationSpec = serde_json::from_value(data["spec"].clone()).ok()?;
    if spec.cluster != desired.name || metadata.deletion_timestamp.is_some() {
        return None;
    }
    // An operation with an unparsable status may have finished. It is ignored, so that it does not run again.
    let status: Option<QuorateOperationStatus> = serde_json::from_value(data["status"].clone()).ok()?;
    Some(OperationRequest {
        name: metadata.name?,
        uid: metadata.uid?,
        resource_version: metadata.resource_version?,
        created_at: metadata.creation_timestamp.map(|at| at.0),
        is_owned: metadata.owner_references.is_some_and(|owners| !owners.is_empty()),
        kept: spec.ttl_seconds_after_finished.map(SignedDuration::from_secs),
        task: task(spec)?,
        // The CRD's default has no reason.
        status: status.filter(|status| !status.reason.is_empty()).map(|status| OperationRequestStatus {
            phase: status.phase,
            reason: status.reason,
            message: status.message,
            before: status.before,
            started_at: status.started_at.map(|at| at.0),
            finished_at: status.finished_at.map(|at| at.0),
        }),
    })
}

/// The operation's single action.
fn task(spec: QuorateOperationSpec) -> Option<Task> {
    let replaced = |one: KnownMember| Some(Task::Replace { id: one.member_id.parse().ok()?, member: one.member });
    let lost = |one: KnownMember| Some(LostMember { id: one.member_id.parse().ok()?, member: one.member });
    let recovered = |lost: Option<Vec<LostMember>>| Some(Task::RecoverQuorum { lost: lost? });
    let tasks = [
        spec.move_leader.map(|one| Task::MoveLeader { to: one.to }),
        spec.restart.map(|one| Task::Restart { member: one.member }),
        spec.replace_member.and_then(replaced),
        spec.defragment.map(|one| Task::Defragment { member: one.member }),
        spec.compact.map(|one| Task::Compact { revision: one.revision }),
        spec.finalize_upgrade.map(|one| Task::Finalize { version: one.version }),
        spec.fence.map(|one| Task::Fence { member: one.member }),
        spec.recover_quorum.and_then(|one| recovered(one.lost.into_iter().map(lost).collect())),
        spec.promote.map(Task::Promote),
        spec.rejoin.map(|_| Task::Rejoin),
        spec.restore.map(|restore| Task::Restore(Box::new(restore))),
        spec.rotate_ca.map(|one| Task::RotateCa(if one.ca == RotatedCa::Peer { Plane::Peers } else { Plane::Clients })),
    ];
    tasks.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::crd::operation::OperationPhase;
    use crate::plan::fixture;

    fn object(spec: Value, status: Value) -> DynamicObject {
        let object = json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateOperation", "spec": spec, "status": status,
            "metadata": {"name": "again", "uid": "order-1", "resourceVersion": "7"},
        });
        serde_json::from_value(object).unwrap()
    }

    fn read(spec: Value, status: Value) -> Option<OperationRequest> {
        seen(&fixture::desired(3), object(spec, status))
    }

    #[test]
    fn open_fence_that_cannot_be_parsed_is_reported_as_hidden() {
        let fence = |cluster: &str| json!({"cluster": cluster, "fence": {"member": "main-1"}});
        let later = |spec: Value, finished: Value| {
            object(spec, json!({"phase": "Suspended", "reason": "Later", "message": "", "finishedAt": finished}))
        };
        for (other, are_hidden) in [
            (later(fence("main"), Value::Null), true),
            (later(fence("main"), json!("2026-01-01T00:00:00Z")), false),
            (later(fence("other"), Value::Null), false),
            (later(json!({"cluster": "main", "compact": {}}), Value::Null), false),
        ] {
            let restart = object(json!({"cluster": "main", "restart": {"member": "main-1"}}), Value::Null);
            let (requests, hidden) = super::read(&fixture::desired(3), vec![restart, other]);
            assert_eq!((requests.len(), hidden), (1, are_hidden));
        }
    }

    #[test]
    fn operation_is_read_with_its_status_and_only_by_its_cluster() {
        let restart = json!({"member": "main-1"});
        let fresh = read(json!({"cluster": "main", "restart": restart}), Value::Null).unwrap();
        assert_eq!((fresh.task, fresh.status), (Task::Restart { member: "main-1".to_owned() }, None));
        assert_eq!(fresh.kept, None, "it stays");
        assert_eq!(read(json!({"cluster": "other", "restart": restart}), Value::Null), None);
        assert_eq!(read(json!({"cluster": "main", "later": {}}), Value::Null), None, "of another release");
        let status = json!({"phase": "Running", "reason": "Begun", "message": "", "startedAt": "2026-01-01T00:00:00Z"});
        let status = read(json!({"cluster": "main", "compact": {}}), status).unwrap().status.unwrap();
        assert_eq!((status.phase, status.finished_at), (OperationPhase::Running, None));
        assert_eq!(status.started_at, Some("2026-01-01T00:00:00Z".parse().unwrap()));
        let unknown = json!({"phase": "Suspended", "reason": "Later", "message": ""});
        assert_eq!(read(json!({"cluster": "main", "compact": {}}), unknown), None, "it may have begun, or be over");
    }

    #[test]
    fn member_to_replace_is_identified_by_its_id() {
        let replaced = json!({"member": "main-1", "memberID": "0000000000000101"});
        let request =
            read(json!({"cluster": "main", "replaceMember": replaced, "ttlSecondsAfterFinished": 60}), Value::Null);
        let request = request.unwrap();
        assert_eq!(request.task, Task::Replace { member: "main-1".to_owned(), id: fixture::member(1) });
        assert_eq!(request.kept, Some(SignedDuration::from_mins(1)));
        let lost = json!({"lost": [{"member": "main-1", "memberID": "0000000000000101"}]});
        let request = read(json!({"cluster": "main", "recoverQuorum": lost}), Value::Null).unwrap();
        let lost = vec![LostMember { member: "main-1".to_owned(), id: fixture::member(1) }];
        assert_eq!(request.task, Task::RecoverQuorum { lost });
    }
}
