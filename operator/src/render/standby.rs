//! The parts of a member's pod that connect a standby to its source.

use serde_json::{Value, json};

use crate::crd::standby::StandbySpec;

const PATH: &str = "/etc/quorate/standby";

/// Adds the flags, variables and Secrets to the spec of a member's pod. The Secrets are optional, because they may be deleted together
/// with the source, and members must still start then.
pub(super) fn add(pod: &mut Value, standby: &StandbySpec) {
    let mut arguments = vec![format!("--standby-source={}", standby.endpoints.join(","))];
    if standby.read_only {
        arguments.push("--standby-read-only=true".to_owned());
    }
    let files = [
        ("ca", &standby.ca_secret, &[("--standby-cacert", "ca.crt")][..]),
        ("certificate", &standby.certificate_secret, &[("--standby-cert", "tls.crt"), ("--standby-key", "tls.key")]),
    ];
    for (dir, secret, flags) in files {
        let Some(secret) = secret else { continue };
        arguments.extend(flags.iter().map(|(flag, key)| format!("{flag}={PATH}/{dir}/{key}")));
        // A CA's Secret may contain its private key.
        let items: Vec<Value> = flags.iter().map(|(_, key)| json!({"key": key, "path": key})).collect();
        let name = format!("standby-{dir}");
        push(
            &mut pod["volumes"],
            json!({"name": name, "secret": {"secretName": secret, "defaultMode": 0o440, "items": items, "optional": true}}),
        );
        let mount = json!({"name": name, "mountPath": format!("{PATH}/{dir}"), "readOnly": true});
        push(&mut pod["containers"][0]["volumeMounts"], mount);
    }
    let container = &mut pod["containers"][0];
    arguments.into_iter().for_each(|argument| push(&mut container["args"], argument.into()));
    if let Some(secret) = &standby.user_secret {
        for (name, key) in [("QUORATE_STANDBY_USER", "username"), ("QUORATE_STANDBY_PASSWORD", "password")] {
            push(
                &mut container["env"],
                json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key, "optional": true}}}),
            );
        }
    }
}

fn push(list: &mut Value, item: Value) {
    if let Some(list) = list.as_array_mut() {
        list.push(item);
    }
}
