//! Turns required inter-pod scheduling rules into preferences. A member whose volume is bound to a node must run there,
//! whichever other pods do.

use k8s_openapi::api::core::v1::{PodAffinityTerm, WeightedPodAffinityTerm};

use crate::crd::PodsSpec;

/// The highest weight that Kubernetes accepts.
const WEIGHT: i32 = 100;

/// The same settings, relaxed so that no pod keeps another from being scheduled. Node rules are unchanged.
pub fn lenient(pods: &PodsSpec) -> PodsSpec {
    let mut pods = pods.clone();
    for constraint in pods.topology_spread_constraints.iter_mut().flatten() {
        constraint.when_unsatisfiable = "ScheduleAnyway".to_owned();
        // `minDomains` is only valid with `DoNotSchedule`.
        constraint.min_domains = None;
    }
    if let Some(affinity) = &mut pods.affinity {
        if let Some(together) = &mut affinity.pod_affinity {
            let required = together.required_during_scheduling_ignored_during_execution.take();
            prefer(required, &mut together.preferred_during_scheduling_ignored_during_execution);
        }
        if let Some(apart) = &mut affinity.pod_anti_affinity {
            let required = apart.required_during_scheduling_ignored_during_execution.take();
            prefer(required, &mut apart.preferred_during_scheduling_ignored_during_execution);
        }
    }
    pods
}

fn prefer(required: Option<Vec<PodAffinityTerm>>, preferences: &mut Option<Vec<WeightedPodAffinityTerm>>) {
    let terms = required.into_iter().flatten();
    let mut weighted = terms.map(|term| WeightedPodAffinityTerm { pod_affinity_term: term, weight: WEIGHT }).peekable();
    if weighted.peek().is_some() {
        preferences.get_or_insert_default().extend(weighted);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn inter_pod_rules_become_preferences_and_node_rules_stay() {
        let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"a": "b"}}});
        let node = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
            {"matchExpressions": [{"key": "disk", "operator": "Exists"}]},
        ]}});
        let pods = |spread: &str, between: serde_json::Value| -> PodsSpec {
            let constraint = json!({"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": spread});
            let affinity = json!({"nodeAffinity": node, "podAntiAffinity": between});
            serde_json::from_value(json!({"affinity": affinity, "topologySpreadConstraints": [constraint]})).unwrap()
        };
        let strict = pods("DoNotSchedule", json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]}));
        let preference = json!({"weight": 100, "podAffinityTerm": term});
        let preferences =
            pods("ScheduleAnyway", json!({"preferredDuringSchedulingIgnoredDuringExecution": [preference]}));
        assert_eq!(lenient(&strict), preferences);
        assert_eq!(lenient(&preferences), preferences);
        assert_eq!(lenient(&PodsSpec::default()), PodsSpec::default());
    }
}
