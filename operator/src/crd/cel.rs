//! Builds the CEL validation rules of the schema.

use serde_json::{Value, json};

/// CEL rules of a field or struct with their messages, as `x-kubernetes-validations` wants them. (kube's own attribute
/// does not work on a struct whose defaults come from `Default`.)
pub(super) fn rules(rules: &[(&str, &str)]) -> Value {
    rules.iter().map(|(rule, message)| json!({"rule": rule, "message": message})).collect()
}

/// Adds a rule that only new and changed values must meet, so that objects stored by an earlier release stay writable.
pub(super) fn and_if_changed(mut rules: Value, rule: &str, message: &str) -> Value {
    if let Value::Array(rules) = &mut rules {
        let rule = format!("{rule} || oldSelf == optional.of(self)");
        rules.push(json!({"rule": rule, "message": message, "optionalOldSelf": true}));
    }
    rules
}
