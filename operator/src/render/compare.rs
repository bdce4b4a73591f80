//! Compares a live object with the rendered one. Only fields that the operator owns count, not defaults that the API
//! server adds or fields of other owners. A hash of the last applied document would not detect manual edits.
//!
//! Admission may raise resources and add tolerations, as GKE Autopilot does. A spec that lowers or removes them is still applied, because the
//! workload carries a hash of its pod template.

use serde_json::Value;

use crate::desired::{compare_quantities, is_same_quantity};

/// `Err` names the first path whose owned value differs.
pub fn holds(live: &Value, wanted: &Value) -> Result<(), String> {
    compare(live, wanted, "")
}

fn compare(live: &Value, wanted: &Value, path: &str) -> Result<(), String> {
    let differs = || Err(if path.is_empty() { "the document".to_owned() } else { path.to_owned() });
    match (live, wanted) {
        (Value::Object(_), Value::Object(_)) if path.contains(".containers[") && path.ends_with(".resources") => {
            resources(live, wanted, path)
        }
        (Value::Array(live), Value::Array(wanted)) if path.ends_with(".tolerations") => {
            let is_kept = |wanted| live.iter().any(|live| holds(live, wanted).is_ok());
            if wanted.iter().all(is_kept) { Ok(()) } else { differs() }
        }
        (Value::Object(live), Value::Object(wanted)) => wanted.iter().try_for_each(|(key, value)| {
            let path = format!("{path}.{key}");
            match live.get(key) {
                Some(live) => compare(live, value, &path),
                // The API server drops empty maps and lists.
                None if is_empty(value) || is_zero(value) && is_passed_through(&path) => Ok(()),
                None => Err(path),
            }
        }),
        (Value::Array(live), Value::Array(wanted)) if live.len() == wanted.len() => live
            .iter()
            .zip(wanted)
            .enumerate()
            .try_for_each(|(index, (live, wanted))| compare(live, wanted, &format!("{path}[{index}]"))),
        // The API server writes quantities in a canonical form.
        (Value::String(live), Value::String(wanted)) if is_same_quantity(live, wanted) => Ok(()),
        // A policy may pin the tag to a digest.
        (Value::String(live), Value::String(wanted)) if path.ends_with(".image") && is_pinned(live, wanted) => Ok(()),
        (live, wanted) if live == wanted => Ok(()),
        _ => differs(),
    }
}

/// Requests and limits may be higher than wanted. A platform without bursting also lowers each limit to its request.
fn resources(live: &Value, wanted: &Value, path: &str) -> Result<(), String> {
    for kind in ["requests", "limits"] {
        for (name, wanted) in wanted[kind].as_object().into_iter().flatten() {
            let has = &live[kind][name];
            let order = has.as_str().zip(wanted.as_str()).and_then(|(has, wanted)| compare_quantities(has, wanted));
            if !order.is_some_and(|order| order.is_ge() || kind == "limits" && *has == live["requests"][name]) {
                return Err(format!("{path}.{kind}.{name}"));
            }
        }
    }
    Ok(())
}

/// Whether this is the wanted image with a digest.
fn is_pinned(live: &str, wanted: &str) -> bool {
    live.strip_prefix(wanted).is_some_and(|rest| rest.starts_with("@sha256:"))
}

/// Whether a path may lead into an object of `spec.pods`, where users may spell out zero values that the API server omits.
fn is_passed_through(path: &str) -> bool {
    let is_sidecar = path.contains(".containers[") && !path.contains(".containers[0]");
    is_sidecar || [".volumes[", ".volumeMounts[", ".valueFrom."].iter().any(|part| path.contains(part))
}

fn is_zero(value: &Value) -> bool {
    *value == false || *value == 0 || *value == ""
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.values().all(is_empty),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn image_may_be_pinned_and_not_changed() {
        let live = json!({"image": "quorate:0.1.0@sha256:00", "tag": "0.1.0@sha256:00"});
        assert_eq!(holds(&live, &json!({"image": "quorate:0.1.0"})), Ok(()));
        for (wanted, path) in [(json!({"image": "quorate:0.1"}), ".image"), (json!({"tag": "0.1.0"}), ".tag")] {
            assert_eq!(holds(&live, &wanted), Err(path.to_owned()));
        }
    }

    #[test]
    fn owned_fields_count_and_others_do_not() {
        let live = json!({"a": 1, "b": {"c": ["x"], "default": true}, "cpu": "1", "memory": "1Gi", "list": [{"n": 1, "d": 2}]});
        for (wanted, expected) in [
            (json!({"a": 1}), Ok(())),
            (json!({"b": {"c": ["x"]}}), Ok(())),
            (json!({"cpu": "1000m", "memory": "1024Mi"}), Ok(())),
            (json!({"memory": "1073741824e0"}), Ok(())),
            (json!({"cpu": "2"}), Err(".cpu".to_owned())),
            (json!({"b": {"c": ["x", "y"]}}), Err(".b.c".to_owned())),
            (json!({"list": [{"n": 2}]}), Err(".list[0].n".to_owned())),
            (json!({"gone": {"limits": {}}}), Ok(())),
            (json!({"gone": 1}), Err(".gone".to_owned())),
        ] {
            assert_eq!(holds(&live, &wanted), expected, "{wanted}");
        }
    }

    #[test]
    fn admission_may_raise_resources_and_add_tolerations() {
        let pod = |cpu: &str, limit: &str, keys: &[&str]| {
            let resources = json!({"requests": {"cpu": cpu}, "limits": {"cpu": limit}});
            let tolerations: Vec<Value> = keys.iter().map(|key| json!({"key": key})).collect();
            json!({"containers": [{"resources": resources}], "tolerations": tolerations})
        };
        for (live, expected) in [
            (pod("616m", "2", &["own"]), Ok(())),
            (pod("3", "3", &["spot", "own", "arch"]), Ok(())),
            (pod("500m", "500m", &["own"]), Ok(())),
            (pod("499m", "2", &["own"]), Err(".containers[0].resources.requests.cpu")),
            (pod("500m", "1", &["own"]), Err(".containers[0].resources.limits.cpu")),
            (pod("500m", "2", &["arch", "spot"]), Err(".tolerations")),
        ] {
            assert_eq!(holds(&live, &pod("0.5", "2", &["own"])), expected.map_err(str::to_owned), "{live}");
        }
    }
}
