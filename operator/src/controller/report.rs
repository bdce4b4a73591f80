//! Reports the state of clusters in their status, in metrics and as Kubernetes events.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::{Event, EventType};
use kube::{Resource as _, ResourceExt as _};
use sha2::{Digest as _, Sha256};

use crate::crd::{QuorateCluster, QuorateClusterStatus};
use crate::desired::Desired;
use crate::kubernetes::plain;
use crate::observe::Secrets;
use crate::observed::Observed;
use crate::plan::{Action, Decision, Stall, Step};
use crate::reason::NewEvent;
use crate::status::rejection::PersistentRejection;
use crate::status::{self, View};

use super::{Shared, name_of};

/// Longest note of an event. The API server accepts 1024 bytes.
const NOTE_CHARS_MAX: usize = 1_000;
/// Longest action of an event, without the hash of its note. The API server accepts 128 bytes.
const ACTION_CHARS_MAX: usize = 100;
/// Length of the hash that distinguishes events that differ only in their notes.
const HASH_DIGITS: usize = 8;

/// Exports a status as metrics, and writes it with [`status::write`].
pub(super) async fn write_status(
    shared: &Shared,
    object: &QuorateCluster,
    known: Option<&QuorateClusterStatus>,
    status: &QuorateClusterStatus,
) -> Result<Option<String>, kube::Error> {
    // Alerts depend on these conditions, even while the API server rejects status writes.
    shared.metrics.show(&object.namespace().unwrap_or_default(), &object.name_any(), status);
    status::write(&shared.client, object, known, status).await
}

/// Publishes an event for a stall with a new reason. Later changes only show in the condition.
pub(super) async fn announce(shared: &Shared, object: &QuorateCluster, stall: &Stall) {
    let known = object.status.iter().flat_map(|status| &status.conditions).any(|condition| {
        condition.type_ == status::type_::STALLED && condition.status == "True" && condition.reason == stall.reason
    });
    if !known {
        tracing::warn!(cluster = %name_of(object), reason = stall.reason, detail = stall.message, "stalled");
        let event =
            NewEvent { warning: true, reason: stall.reason, subject: String::new(), note: stall.message.clone() };
        publish(shared, &object.object_ref(&()), &event, "Plan").await;
    }
}

/// The object that an event about this action belongs to.
pub(super) fn about(object: &QuorateCluster, action: &Action) -> ObjectReference {
    let cluster = object.object_ref(&());
    match action {
        Action::WriteOrderStatus { name, uid, .. } => ObjectReference {
            kind: Some("QuorateOperation".to_owned()),
            name: Some(name.clone()),
            uid: Some(uid.clone()),
            resource_version: None,
            ..cluster
        },
        _ => cluster,
    }
}

/// Publishes an event, or logs why it could not.
pub(super) async fn publish(shared: &Shared, about: &ObjectReference, event: &NewEvent, action: &str) {
    let note: String = event.note.chars().take(NOTE_CHARS_MAX).collect();
    let event = Event {
        type_: if event.warning { EventType::Warning } else { EventType::Normal },
        reason: event.reason.to_owned(),
        action: with_note_hash(&format!("{action}:{}", event.subject), &note),
        note: Some(note),
        secondary: None,
    };
    if let Err(error) = shared.recorder.publish(&event, about).await {
        tracing::warn!(about = about.name.as_deref(), error = plain(&error), "cannot record an event");
    }
}

/// Appends a hash of the note to an event's action. Events that differ only in their notes would otherwise be
/// aggregated under the first note.
fn with_note_hash(action: &str, note: &str) -> String {
    let action: String = action.trim_end_matches(':').chars().take(ACTION_CHARS_MAX).collect();
    let digits = hex::encode(Sha256::digest(note));
    format!("{action}:{}", &digits[..HASH_DIGITS])
}

/// A decision, and the step that the status shows for it.
pub(super) struct Decided<'a> {
    pub decision: &'a Decision,
    pub step: &'a Step,
    pub rejection: Option<&'a PersistentRejection>,
}

/// The status of a cluster.
pub(super) fn status_of(
    desired: &Desired,
    observed: &Observed,
    secrets: &Secrets,
    &Decided { decision, step, rejection }: &Decided<'_>,
    object: &QuorateCluster,
    now: Timestamp,
) -> QuorateClusterStatus {
    status::view(&View {
        desired,
        observed,
        facts: &decision.facts,
        step,
        answers: &decision.answers,
        overdue: decision.overdue.as_ref(),
        refusal: rejection,
        certificates: secrets.lives(desired),
        previous: object.status.as_ref(),
        now,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::body::Bytes;
    use axum::http::Method;
    use axum::{Json, Router};
    use kube::Client;
    use serde_json::{Value, json};
    use tokio::time::Instant;

    use super::super::{Trigger, reconcile_until_idle};
    use super::*;
    use crate::controller::leader::OwnLease;
    use crate::kubernetes::platform::Platform;
    use crate::telemetry::metrics::Metrics;

    #[tokio::test]
    async fn cluster_with_an_invalid_spec_is_stalled_in_the_metrics_until_it_is_deleted() {
        let object = json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster",
            "metadata": {"name": "main", "namespace": "team", "uid": "uid-1", "generation": 1, "resourceVersion": "1"},
            "spec": {"replicas": 4, "version": "0.1.0", "storage": {"size": "1Gi"}},
        });
        let trigger: Trigger = serde_json::from_value(object.clone()).unwrap();
        // An API server that returns this object for every request.
        let client = Client::new(Router::<()>::new().fallback(move || async move { Json(object) }), "team");
        let metrics = Arc::new(Metrics::default());
        let shared = Shared::new(client, Platform::default(), metrics.clone(), "telling", OwnLease::unlimited());
        reconcile_until_idle(&trigger, &shared, Instant::now()).await.unwrap();
        let stalled = "quorate_operator_condition{name=\"main\",namespace=\"team\",type=\"Stalled\"} 1";
        let is_shown = || metrics.render().unwrap().lines().any(|line| line == stalled);
        assert!(is_shown());
        shared.forget_named("team/main");
        assert!(!is_shown());
    }

    #[tokio::test]
    async fn events_of_one_reason_are_aggregated_only_while_their_notes_are_equal() {
        let heard: Arc<Mutex<Vec<(Method, String)>>> = Arc::default();
        let hears = heard.clone();
        let respond = move |method: Method, body: Bytes| async move {
            let event: Value = serde_json::from_slice(&body).unwrap();
            hears.lock().unwrap().push((method, event["note"].as_str().unwrap().to_owned()));
            Json(event)
        };
        let client = Client::new(Router::<()>::new().fallback(respond), "team");
        let shared = Shared::new(client, Platform::default(), Arc::default(), "telling", OwnLease::unlimited());
        let (name, namespace) = (Some("main".to_owned()), Some("team".to_owned()));
        let about = ObjectReference { name, namespace, ..ObjectReference::default() };
        for note in ["Insufficient memory", "OOMKilled", "OOMKilled"] {
            let (reason, subject) = ("UpdateStopped", String::new());
            let event = NewEvent { warning: true, reason, subject, note: note.to_owned() };
            publish(&shared, &about, &event, "Plan").await;
        }
        let reported = |method, note: &str| (method, note.to_owned());
        let expected = [
            reported(Method::POST, "Insufficient memory"),
            reported(Method::POST, "OOMKilled"),
            reported(Method::PATCH, "OOMKilled"),
        ];
        assert_eq!(*heard.lock().unwrap(), expected);
    }

    #[test]
    fn long_event_action_is_truncated() {
        let action = with_note_hash(&"x".repeat(200), "a note");
        assert!(action.len() <= 128, "{action}");
        assert_eq!(with_note_hash("Plan:", "a note").len(), "Plan:".len() + HASH_DIGITS);
    }
}
