//! Handles a CRD that is older than the operator, for which the API server rejects a status with unknown fields. The
//! cluster is still reconciled, and its status names the missing fields.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::crd::QuorateClusterStatus;
use crate::reason::StallReason;

use super::conditions::stalled_besides;

/// How long the list of missing fields is cached, so that not every reconcile is rejected first.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// The fields that the API server last reported as missing from the CRD.
pub struct MissingCrdFields(Mutex<Option<(Instant, Vec<String>)>>);

impl MissingCrdFields {
    /// Nothing is known to be missing.
    pub const fn nothing() -> Self {
        Self(Mutex::new(None))
    }

    pub fn fields(&self, now: Instant) -> Vec<String> {
        let cached = self.cached();
        let fresh = cached.as_ref().filter(|(at, _)| now.duration_since(*at) < CACHE_TTL);
        fresh.map(|(_, fields)| fields.clone()).unwrap_or_default()
    }

    /// The missing fields, however long ago they were reported.
    pub fn latest(&self) -> Vec<String> {
        self.cached().as_ref().map(|(_, fields)| fields.clone()).unwrap_or_default()
    }

    pub fn note(&self, now: Instant, fields: &[String]) {
        *self.cached() = Some((now, fields.to_vec()));
    }

    fn cached(&self) -> MutexGuard<'_, Option<(Instant, Vec<String>)>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

/// The API server's error text after the path of an unknown field.
const UNKNOWN: &str = ": field not declared in schema";

/// Paths of the unknown fields in a rejection, without list keys: `.status.members[name="main-0"].node` becomes
/// `status.members.node`.
pub fn unknown_fields(rejection: &str) -> Vec<String> {
    let named =
        rejection.lines().filter_map(|line| line.split(UNKNOWN).next().filter(|before| before.len() < line.len()));
    let path = |before: &str| {
        let path = before.rsplit(' ').next().unwrap_or_default();
        let outside = path.split('[').map(|part| part.split_once(']').map_or(part, |(_, rest)| rest));
        outside.collect::<String>().trim_start_matches('.').to_owned()
    };
    let paths: BTreeSet<String> = named.map(path).filter(|path| path.starts_with("status.")).collect();
    paths.into_iter().collect()
}

/// The status without these fields, and with a Stalled condition that names them.
pub fn without(
    status: &QuorateClusterStatus,
    previous: Option<&QuorateClusterStatus>,
    fields: &[String],
    now: Timestamp,
) -> Value {
    let message = format!(
        "the CRD quorateclusters.quorate.io is older than this operator and lacks {}: apply crds/ of the \
         operator's release; until then the status omits these fields",
        fields.join(", ")
    );
    let mut document =
        json!({"status": stalled_besides(status.clone(), previous, StallReason::DefinitionOutdated, &message, now)});
    for field in fields {
        remove(&mut document, &field.split('.').collect::<Vec<_>>());
    }
    document["status"].take()
}

fn remove(value: &mut Value, path: &[&str]) {
    match (value, path) {
        (Value::Array(items), _) => items.iter_mut().for_each(|item| remove(item, path)),
        (Value::Object(fields), [last]) => drop(fields.remove(*last)),
        (Value::Object(fields), [first, rest @ ..]) => {
            if let Some(inner) = fields.get_mut(*first) {
                remove(inner, rest);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::MemberStatus;

    #[test]
    fn missing_fields_are_cached_for_a_minute() {
        let (lacking, now) = (MissingCrdFields::nothing(), Instant::now());
        assert!(lacking.fields(now).is_empty());
        lacking.note(now, &["status.voters".to_owned()]);
        assert_eq!(lacking.fields(now), ["status.voters"]);
        assert!(lacking.fields(now + CACHE_TTL).is_empty(), "it may have been updated");
    }

    #[test]
    fn status_omits_and_reports_the_fields_that_an_older_crd_lacks() {
        let one = "failed to create typed patch object (team/main; quorate.io/v1alpha1, Kind=QuorateCluster): .status.featureLevel: field not declared in schema";
        assert_eq!(unknown_fields(one), ["status.featureLevel"]);
        let more = "failed to create typed patch object (team/main; quorate.io/v1alpha1, Kind=QuorateCluster): errors:\n  .status.members[name=\"main-0\"].node: field not declared in schema\n  .status.members[name=\"main-1\"].node: field not declared in schema\n  .status.featureLevel: field not declared in schema";
        let fields = unknown_fields(more);
        assert_eq!(fields, ["status.featureLevel", "status.members.node"]);
        assert!(unknown_fields("the server is shutting down").is_empty());
        let member =
            MemberStatus { name: "main-0".to_owned(), node: Some("node1".to_owned()), ..MemberStatus::default() };
        let status = QuorateClusterStatus { feature_level: Some(3), members: vec![member], ..Default::default() };
        let written = without(&status, None, &fields, Timestamp::UNIX_EPOCH);
        assert_eq!((&written["featureLevel"], &written["members"][0]["node"]), (&Value::Null, &Value::Null));
        assert_eq!(written["members"][0]["name"], "main-0");
        let stalled = written["conditions"].as_array().unwrap().iter().find(|one| one["type"] == "Stalled").unwrap();
        assert_eq!((&stalled["status"], &stalled["reason"]), (&json!("True"), &json!("DefinitionOutdated")));
        let message = stalled["message"].as_str().unwrap();
        assert!(message.contains("lacks status.featureLevel, status.members.node: apply crds/"), "{message}");
    }
}
