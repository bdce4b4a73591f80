//! Validates `spec.pods`, and adds the variables that other fields of the spec imply.

use k8s_openapi::api::core::v1::{Container, EnvVarSource, PodSecurityContext, SecurityContext, Volume, VolumeMount};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::crd::embedded::Embedded;
use crate::crd::pods::{FLAGS, Variable, is_reserved};
use crate::crd::{PodsSpec, QuorateClusterSpec, quantity};

use super::Error;

/// Prefixes of the paths where the operator mounts volumes. A mount on top of the data directory would hide it.
const OWN_PATHS: [&str; 3] = ["/var/lib/quorate", "/etc/quorate/tls", "/etc/quorate/standby"];
const PEER_NAME_FLAG: &str = "PEER_CERT_ALLOWED_HOSTNAME";

/// `member_host` is a name that every peer certificate covers.
pub(super) fn parse(spec: &QuorateClusterSpec, member_host: &str) -> Result<PodsSpec, Error> {
    let mut pods = spec.pods.clone();
    if let Some(one) = pods.env.iter().find(|one| is_reserved(&one.name)) {
        return Err(Error::Variable { variable: one.name.clone() });
    }
    normalize::<EnvVarSource>("pods.env.valueFrom", pods.env.iter_mut().flat_map(|one| &mut one.value_from))?;
    normalize::<PodSecurityContext>("pods.securityContext", &mut pods.security_context)?;
    normalize::<SecurityContext>("pods.containerSecurityContext", &mut pods.container_security_context)?;
    normalize::<Container>("pods.sidecars", &mut pods.sidecars)?;
    normalize::<Volume>("pods.volumes", &mut pods.volumes)?;
    normalize::<VolumeMount>("pods.volumeMounts", &mut pods.volume_mounts)?;
    let is_own_volume =
        |name: &str| ["data", "wal", "tmp"].contains(&name) || name.starts_with("tls-") || name.starts_with("standby-");
    reject("pods.sidecars", &pods.sidecars, "name", |name| name == "quorate")?;
    reject("pods.volumes", &pods.volumes, "name", is_own_volume)?;
    reject("pods.volumeMounts", &pods.volume_mounts, "mountPath", |path| {
        let parts = path.split('/').filter(|part| !["", "."].contains(part));
        let path: String = parts.flat_map(|part| ["/", part]).collect();
        path.contains("/..") || OWN_PATHS.iter().any(|own| path.starts_with(own))
    })?;
    for (flag, value) in server_flags(spec)? {
        if let Some(one) = variable_of(&pods, flag) {
            return Err(Error::Variable { variable: one.name.clone() });
        }
        pods.env.push(variable(flag, value));
    }
    // Another CA may sign certificates for others too, which must not become members.
    if spec.tls.peer.certificates.is_some()
        && [PEER_NAME_FLAG, "PEER_CERT_ALLOWED_CN"].iter().all(|flag| variable_of(&pods, flag).is_none())
    {
        pods.env.push(variable(PEER_NAME_FLAG, member_host.to_owned()));
    }
    Ok(pods)
}

fn variable(flag: &str, value: String) -> Variable {
    Variable { name: format!("QUORATE_{flag}"), value, value_from: None }
}

fn variable_of<'a>(pods: &'a PodsSpec, flag: &str) -> Option<&'a Variable> {
    pods.env.iter().find(|one| FLAGS.iter().any(|prefix| one.name.strip_prefix(prefix) == Some(flag)))
}

/// The flags of `spec.server`, with their values.
fn server_flags(spec: &QuorateClusterSpec) -> Result<Vec<(&'static str, String)>, Error> {
    let (server, mut flags) = (spec.server.clone().unwrap_or_default(), Vec::new());
    if let Some(compaction) = server.auto_compaction {
        let by_period = compaction.period.map(|period| ("periodic", period));
        let by_revisions = compaction.revisions.map(|count| ("revision", count.to_string()));
        if let Some((mode, retention)) = by_period.or(by_revisions) {
            flags.extend([("AUTO_COMPACTION_MODE", mode.to_owned()), ("AUTO_COMPACTION_RETENTION", retention)]);
        }
    }
    if let Some(budget) = server.memory_budget {
        let bytes =
            quantity::bytes(&budget.0).map_err(|source| Error::Quantity { field: "server.memoryBudget", source })?;
        flags.push(("MEMORY_BUDGET_BYTES", bytes.to_string()));
    }
    if let Some(history) = server.history {
        flags.push(("HISTORY_RETENTION", history.retention));
        if let Some(size) = history.max_size {
            let bytes = quantity::bytes(&size.0)
                .map_err(|source| Error::Quantity { field: "server.history.maxSize", source })?;
            flags.push(("HISTORY_RETENTION_BYTES", bytes.to_string()));
        }
    }
    flags.extend((server.audit_log == Some(true)).then(|| ("AUDIT_LOG", "stdout".to_owned())));
    flags.extend(server.enable_v2.then(|| ("ENABLE_V2", "true".to_owned())));
    Ok(flags)
}

/// Fails if the value of `key` in any of these objects belongs to the operator.
fn reject(field: &'static str, all: &[Embedded], key: &str, is_own: impl Fn(&str) -> bool) -> Result<(), Error> {
    match all.iter().filter_map(|one| one.0.get(key)?.as_str()).find(|value| is_own(value)) {
        Some(value) => {
            Err(Error::Embedded { field, reason: format!("the operator uses the {key} {value:?}: choose another") })
        }
        None => Ok(()),
    }
}

/// Checks that objects are of the Kubernetes type `T`, and writes them as the API server does.
pub(super) fn normalize<'a, T: DeserializeOwned + Serialize>(
    field: &'static str,
    all: impl IntoIterator<Item = &'a mut Embedded>,
) -> Result<(), Error> {
    for object in all {
        let invalid = |reason: String| Error::Embedded { field, reason };
        let given = json!(object);
        let typed = json!(T::deserialize(&given).map_err(|error| invalid(error.to_string()))?);
        if let Some(path) = dropped(&given, &typed) {
            return Err(invalid(format!("the field {path} is unknown: correct or remove it")));
        }
        object.0 = typed.as_object().cloned().unwrap_or_default();
    }
    Ok(())
}

/// The path of the first field of `given` that `kept` lacks.
fn dropped(given: &Value, kept: &Value) -> Option<String> {
    match given {
        Value::Object(fields) => {
            fields.iter().filter(|(_, value)| !value.is_null()).find_map(|(name, value)| match kept.get(name) {
                Some(kept) => dropped(value, kept).map(|path| format!("{name}.{path}")),
                None => Some(name.clone()),
            })
        }
        Value::Array(items) => items.iter().enumerate().find_map(|(index, item)| dropped(item, &kept[index])),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(mut spec: Value) -> Result<PodsSpec, String> {
        (spec["version"], spec["storage"]) = (json!("0.1.0"), json!({"size": "1Gi"}));
        parse(&serde_json::from_value(spec).unwrap(), "main-0.main-peers.team.svc").map_err(|error| error.to_string())
    }

    #[test]
    fn typed_settings_and_a_foreign_peer_ca_become_variables() {
        let server = json!({"autoCompaction": {"period": "5m"}, "memoryBudget": "1Gi", "enableV2": true,
            "history": {"retention": "24h", "maxSize": "4Gi"}, "auditLog": true});
        let pods = parsed(json!({"server": server, "tls": {"peer": {"certificates": {"caSecret": "ca"}}}})).unwrap();
        let variables: Vec<String> = pods.env.iter().map(|one| format!("{}={}", one.name, one.value)).collect();
        assert_eq!(
            variables,
            [
                "QUORATE_AUTO_COMPACTION_MODE=periodic",
                "QUORATE_AUTO_COMPACTION_RETENTION=5m",
                "QUORATE_MEMORY_BUDGET_BYTES=1073741824",
                "QUORATE_HISTORY_RETENTION=24h",
                "QUORATE_HISTORY_RETENTION_BYTES=4294967296",
                "QUORATE_AUDIT_LOG=stdout",
                "QUORATE_ENABLE_V2=true",
                "QUORATE_PEER_CERT_ALLOWED_HOSTNAME=main-0.main-peers.team.svc",
            ]
        );
        let error = parsed(json!({"server": server, "pods": {"env": [{"name": "ETCD_ENABLE_V2"}]}})).unwrap_err();
        assert!(error.contains("ETCD_ENABLE_V2"), "{error}");
    }

    #[test]
    fn typos_and_clashes_with_the_operators_volumes_are_rejected() {
        for (pods, expected) in [
            (
                json!({"sidecars": [{"name": "a", "ports": [{"containerPort": 1, "protocl": "TCP"}]}]}),
                "ports.protocl is unknown",
            ),
            (json!({"securityContext": {"runAsUser": "root"}}), "pods.securityContext: invalid type"),
            (json!({"sidecars": [{"name": "quorate"}]}), "uses the name"),
            (json!({"volumes": [{"name": "data", "emptyDir": {}}]}), "uses the name"),
            (json!({"volumeMounts": [{"name": "a", "mountPath": "/var//lib/quorate/data"}]}), "uses the mountPath"),
        ] {
            let error = parsed(json!({"pods": pods})).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        let sidecar = json!({"name": "a", "resources": {"limits": {"cpu": 1}}});
        assert_eq!(
            parsed(json!({"pods": {"sidecars": [sidecar]}})).unwrap().sidecars[0].0["resources"]["limits"]["cpu"],
            "1"
        );
    }
}
