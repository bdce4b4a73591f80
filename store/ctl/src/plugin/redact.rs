//! Removes what may be secret from the Kubernetes objects in a support bundle. The bundle never reads a Secret.

use serde_json::Value;

const REDACTED: &str = "REDACTED";

/// Replaces literal environment values, HTTP headers, commands, the options of volumes and the annotations of other tools.
pub(super) fn redact(value: &mut Value) {
    let Value::Object(fields) = value else { return value.as_array_mut().into_iter().flatten().for_each(redact) };
    // The operator writes the arguments of its own containers.
    let is_own = fields.get("name").is_some_and(|name| name == "quorate" || name == "quoratectl");
    fields.remove("managedFields");
    for (key, field) in fields {
        match (key.as_str(), field) {
            ("env" | "httpHeaders", Value::Array(variables)) => {
                variables
                    .iter_mut()
                    .filter_map(|variable| variable.get_mut("value"))
                    .for_each(|value| *value = REDACTED.into());
            }
            ("annotations", Value::Object(annotations)) => {
                // That annotation repeats the user's.
                let is_kept = |key: &str| key.starts_with("quorate.io/") && key != "quorate.io/metadata";
                annotations.iter_mut().filter(|(key, _)| !is_kept(key)).for_each(|(_, value)| *value = REDACTED.into());
            }
            ("args" | "command", field) if !is_own => *field = REDACTED.into(),
            ("volumeAttributes" | "options" | "headers", field) => *field = REDACTED.into(),
            (_, field) => redact(field),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn literal_values_are_removed_and_their_names_kept() {
        let sidecar =
            json!({"name": "agent", "args": ["--token=hidden"], "env": [{"name": "TOKEN", "value": "hidden"}]});
        let annotations =
            json!({"kubectl.kubernetes.io/last-applied-configuration": "hidden", "quorate.io/paused": "true"});
        let mut list = json!([{"metadata": {"annotations": annotations}, "spec": {"containers": [sidecar, {"name": "quorate", "args": ["--name"]}]}}]);
        redact(&mut list);
        let text = list.to_string();
        assert!(
            !text.contains("hidden") && ["TOKEN", "--name", "\"true\""].iter().all(|kept| text.contains(kept)),
            "{text}"
        );
    }
}
