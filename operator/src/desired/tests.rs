//! Tests of how a spec is parsed, and which specs are rejected.

use serde_json::json;

use super::*;

fn object(change: impl FnOnce(&mut serde_json::Value)) -> QuorateCluster {
    let mut value = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster",
        "metadata": {"name": "main", "namespace": "team", "uid": "u-1", "generation": 2},
        "spec": {"version": "0.1.0", "storage": {"size": "1Gi"}},
    });
    change(&mut value);
    serde_json::from_value(value).unwrap()
}

#[test]
fn names_and_urls_follow_the_cluster() {
    let desired = Desired::parse(&object(|_| ())).unwrap();
    assert_eq!(desired.peer_url(2), "https://main-2.main-peers.team.svc:2380");
    assert_eq!(desired.ordinal("main-2"), Some(2));
    assert_eq!(desired.ordinal("main-peers"), None);
    assert_eq!(desired.ordinal("other-2"), None);
    assert_eq!(desired.claim(Claim::Data, 0), "data-main-0");
    assert_eq!(desired.claims(0), ["data-main-0"]);
    let with_wal = object(|object| object["spec"]["storage"]["walStorage"] = json!({"size": "1Gi"}));
    assert_eq!(Desired::parse(&with_wal).unwrap().claims(2), ["data-main-2", "wal-main-2"]);
}

#[test]
fn rejects_what_an_older_schema_admitted() {
    for (path, value, expected) in [
        ("/spec/replicas", json!(4), "1, 3, 5, 7 or 9 are allowed"),
        ("/spec/version", json!("latest"), "a semantic version"),
        ("/spec/image", json!({"digest": "sha256:00"}), "64 lower-case hex digits"),
        ("/spec/storage/size", json!("big"), "spec.storage.size"),
        ("/spec/storage/maxSize", json!("more"), "spec.storage.maxSize"),
        ("/spec/storage/walStorage", json!({"size": "0"}), "spec.storage.walStorage.size"),
        ("/spec/limits", json!({"maxTxnOps": 0}), "1 to 10000 is allowed"),
        ("/spec/raft", json!({"profile": "Custom"}), "needs both timers"),
        ("/spec/update", json!({"soakSeconds": -1}), "0 to 3600 is allowed"),
        ("/spec/repair", json!({"lostNodeSeconds": 1}), "10 to 604800 is allowed"),
        (
            "/spec/pods",
            json!({"env": [{"name": "QUORATE_FORCE_NEW_CLUSTER", "value": "true"}]}),
            "which the operator manages",
        ),
        ("/spec/pods", json!({"env": [{"name": "QUORATE_LEADER_PREFERENCE"}]}), "which the operator manages"),
        ("/spec/tls", json!({"peer": {"mode": "Disabled"}}), "quorate.io/allow-plaintext-peers"),
        (
            "/spec/tls",
            json!({"serverNames": ["*.example.org", "2001:db8::7", "1:2:3"]}),
            "serverNames contains \"1:2:3\"",
        ),
        ("/metadata/annotations", json!({"quorate.io/adopt": "x"}), "16 lower-case hex digits"),
    ] {
        let (parent, key) = path.rsplit_once('/').unwrap();
        let object = object(|object| object.pointer_mut(parent).unwrap()[key] = value);
        let message = Desired::parse(&object).unwrap_err().to_string();
        assert!(message.contains(expected), "{path}: {message}");
    }
}

#[test]
fn deleted_object_is_parsed_whatever_its_spec_says() {
    let object = object(|object| {
        object["spec"]["replicas"] = json!(4);
        object["spec"]["pods"] = json!({"env": [{"name": "ETCD_NAME", "value": "x"}]});
        object["spec"]["update"] = json!({"soakSeconds": -1});
        object["spec"]["maintenance"] = json!({"windows": [{"schedule": "daily"}]});
        object["spec"]["repair"] = json!({"lostNodeSeconds": 1});
        object["spec"]["tls"] = json!({"peer": {"mode": "Disabled"}, "serverNames": ["a b"]});
        object["spec"]["storage"]["walStorage"] = json!({"size": "none"});
        object["spec"]["storage"]["maxSize"] = json!("more");
        object["metadata"]["annotations"] = json!({"quorate.io/adopt": "x"});
        object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    });
    assert!(Desired::parse(&object).is_err());
    assert!(Desired::parse_certain(&object).unwrap().deleting);
}

#[test]
fn equivalent_spellings_give_the_same_cluster() {
    let parse = |spec: serde_json::Value| Desired::parse(&object(|object| object["spec"] = spec)).unwrap();
    let one = parse(json!({
        "version": "0.1.0", "replicas": 9, "image": {"pullSecrets": [{"name": "a"}, "b"]},
        "storage": {"size": 2_000_000, "maxSize": 4_000_000, "walStorage": {"size": 3_000_000}},
        "limits": {"quotaBytes": 8_589_934_592_i64, "maxRequestBytes": "10Mi"},
        "maintenance": {"defragmentation": {"minReclaimable": 2_097_152}},
        "pods": {"resources": {"requests": {"cpu": 0.5}}},
    }));
    let other = parse(json!({
        "version": "0.1.0", "replicas": 9, "image": {"pullSecrets": ["a", "b"]},
        "storage": {"size": "2000000", "maxSize": "4M", "walStorage": {"size": "3000000"}},
        "limits": {"quotaBytes": "8Gi", "maxRequestBytes": 10_485_760},
        "maintenance": {"defragmentation": {"minReclaimable": "2Mi"}},
        "pods": {"resources": {"requests": {"cpu": "0.5"}}},
    }));
    assert_eq!(one, other);
}

#[test]
fn without_tracing_a_template_is_stored_and_hashed_as_by_earlier_releases() {
    let template = Desired::parse(&object(|object| object["spec"]["observability"] = json!({}))).unwrap().template;
    assert!(json!(template).get("tracing").is_none());
    let Template { version, image, pods, snapshot_entries, pre_vote, .. } = &template;
    assert_eq!(template.fingerprint(), hash(&json!([version, image, pods, snapshot_entries, pre_vote])));
}

#[test]
fn tracing_needs_a_host_and_port_a_rate_in_range_and_no_conflicting_variable() {
    let parse = |address: &str, rate: i64, variable: &str| {
        let object = object(|object| {
            object["spec"]["observability"] = json!({"tracing": {"address": address, "samplingRatePerMillion": rate}});
            object["spec"]["pods"] = json!({"env": [{"name": variable, "value": "1"}]});
        });
        assert!(Desired::parse_certain(&object).is_ok(), "a cluster with an invalid spec can still be deleted");
        Desired::parse(&object).map_err(|error| error.to_string())
    };
    let harmless = "ETCD_DISTRIBUTED_TRACING_SERVICE_NAME";
    for address in ["otel.monitoring:4317", "10.0.0.1:1", "[fd00::1]:65535"] {
        assert_eq!(parse(address, 1_000_000, harmless).unwrap().template.tracing.unwrap().address, address);
    }
    for address in ["", "otel", ":4317", "http://otel:4317", "otel:0", "otel:65536", "fd00::1:4317", "$(HOST):4317"] {
        assert!(parse(address, 0, harmless).unwrap_err().contains("use host:port"), "{address}");
    }
    for rate in [-1, 1_000_001] {
        assert!(parse("otel:4317", rate, harmless).unwrap_err().contains("0 to 1000000 is allowed"));
    }
    let conflicting = "QUORATE_DISTRIBUTED_TRACING_ADDRESS";
    assert!(parse("otel:4317", 0, conflicting).unwrap_err().contains(conflicting));
}
