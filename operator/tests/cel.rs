//! Runs the objects in `objects.json`, which the API server must accept or reject, through the schema's CEL rules. The
//! e2e tests run the same table against a real API server.

#![allow(clippy::unwrap_used)]

use kube::core::cel::{validate_cel, validate_cel_update};
use quorate_operator::crd::QuorateCluster;
use quorate_operator::crd::backup::QuorateBackup;
use quorate_operator::crd::operation::QuorateOperation;
use quorate_operator::crd::schedule::QuorateBackupSchedule;
use serde_json::{Value, json};

/// A row of the table: the value to set, its path, and the expected rejection message, if any.
#[derive(serde::Deserialize)]
struct Case {
    name: String,
    #[serde(default)]
    bootstrapped: bool,
    /// Size of the WAL volume before the change, if there is one.
    #[serde(rename = "walStorage")]
    wal_storage: Option<String>,
    path: String,
    value: Value,
    refused: Option<String>,
}

#[derive(serde::Deserialize)]
struct Table {
    create: Vec<Case>,
    update: Vec<Case>,
}

fn table() -> Table {
    serde_json::from_str(include_str!("objects.json")).unwrap()
}

fn object(change: impl FnOnce(&mut Value)) -> QuorateCluster {
    let mut value = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster", "metadata": {"name": "main", "namespace": "a"},
        "spec": {"version": "0.1.0", "storage": {"size": "1Gi"}},
    });
    change(&mut value);
    serde_json::from_value(value).unwrap()
}

impl Case {
    fn judge(&self, result: Result<(), impl std::fmt::Display>) {
        let got = result.err().map(|errors| errors.to_string()).unwrap_or_default();
        match &self.refused {
            None => assert_eq!(got, "", "{}", self.name),
            Some(text) => assert!(got.contains(text), "{}: expected {text:?}, got {got:?}", self.name),
        }
    }
}

#[test]
fn creation_accepts_valid_specs_and_explains_rejections() {
    for case in table().create {
        case.judge(validate_cel(&object(|object| set(object, &case.path, &case.value))));
    }
}

#[test]
fn updates_reject_immutable_changes_and_allow_status_writes() {
    for case in table().update {
        let found = |object: &mut Value| {
            if let Some(size) = &case.wal_storage {
                object["spec"]["storage"]["walStorage"] = json!({"size": size});
            }
            if case.bootstrapped {
                let storage = json!({"minCapacity": "768Mi", "minWalCapacity": "768Mi", "resizing": []});
                object["status"] =
                    json!({"clusterID": "8f3a91c0d2e4b617", "storage": storage, "versions": ["0.1", "0.2"]});
            }
        };
        let new = object(|object| {
            found(object);
            set(object, &case.path, &case.value);
        });
        case.judge(validate_cel_update(&new, &object(found)));
    }
    let shown = object(|object| object["status"] = json!({"clusterID": "8f3a91c0d2e4b617", "voters": 3}));
    assert!(validate_cel_update(&shown, &object(|_| {})).is_ok(), "a write of status");
}

#[test]
fn operation_has_exactly_one_action_and_is_immutable() {
    let operation = |spec: Value| -> QuorateOperation {
        let mut value = json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateOperation", "metadata": {"name": "once"}, "spec": spec,
        });
        value["spec"]["cluster"] = json!("main");
        serde_json::from_value(value).unwrap()
    };
    let rejection =
        |spec: Value| validate_cel(&operation(spec)).err().map(|errors| errors.to_string()).unwrap_or_default();
    let (restart, compact) = (json!({"restart": {"member": "main-1"}}), json!({"compact": {}}));
    for taken in [&restart, &compact, &json!({"moveLeader": {}}), &json!({"defragment": {"member": "main-0"}})] {
        assert_eq!(rejection(taken.clone()), "", "{taken}");
    }
    assert_eq!(rejection(json!({"finalizeUpgrade": {"version": "0.2.0"}})), "");
    assert_eq!(rejection(json!({"fence": {"member": "main-1"}})), "");
    let member = |id: &str| json!({"member": "main-1", "memberID": id});
    let replace = |id: &str| json!({"replaceMember": member(id)});
    let recover = |id: &str| json!({"recoverQuorum": {"lost": [member(id)]}});
    let named: [&dyn Fn(&str) -> Value; 2] = [&replace, &recover];
    for asked in named {
        assert_eq!(rejection(asked("0123456789abcdef")), "");
        assert!(rejection(asked("main-1")).contains("memberID must be the 16 hex digits"));
    }
    let restore = |mut source: Value| {
        source["clusterID"] = json!("0123456789abcdef");
        rejection(json!({"restore": source}))
    };
    assert_eq!(restore(json!({"backup": {}})), "");
    assert!(restore(json!({})).contains("exactly one of backup and etcdSnapshot"));
    assert!(restore(json!({"backup": {"ifExists": true}})).contains("applies only to spec.bootstrap"));
    assert!(rejection(json!({"restore": {"clusterID": "main", "backup": {}}})).contains("16 hex digits"));
    for rejected in [json!({}), json!({"restart": {"member": "main-1"}, "compact": {}})] {
        assert!(rejection(rejected.clone()).contains("exactly one of"), "{rejected}");
    }
    assert!(rejection(json!({"compact": {}, "ttlSecondsAfterFinished": -1})).contains("from 0 to 31536000"));
    assert!(validate_cel_update(&operation(restart.clone()), &operation(restart.clone())).is_ok());
    let changed = validate_cel_update(&operation(compact), &operation(restart)).unwrap_err().to_string();
    assert!(changed.contains("create another QuorateOperation"), "{changed}");
}

#[test]
fn backup_is_immutable_and_its_name_is_valid_for_jobs() {
    let backup = |name: &str, spec: Value| -> QuorateBackup {
        let mut value = json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateBackup", "metadata": {"name": name}, "spec": spec,
        });
        value["spec"]["cluster"] = json!("main");
        serde_json::from_value(value).unwrap()
    };
    let rejection =
        |backup: &QuorateBackup| validate_cel(backup).err().map(|errors| errors.to_string()).unwrap_or_default();
    let plain = backup("before-the-move", json!({}));
    assert_eq!(rejection(&plain), "");
    assert!(rejection(&backup(&"a".repeat(57), json!({}))).contains("at most 56 characters"));
    assert!(rejection(&backup("a.b", json!({}))).contains("lower-case letters, digits and '-'"));
    let encrypted = json!({"etcdSnapshot": true, "destination": {"gcs": {"bucket": "b"}, "encryptionKeySecret": "k"}});
    assert!(rejection(&backup("a", encrypted)).contains("etcdSnapshot cannot be combined with"));
    let changed = validate_cel_update(&backup("before-the-move", json!({"etcdSnapshot": true})), &plain);
    assert!(changed.unwrap_err().to_string().contains("create another QuorateBackup"));
}

#[test]
fn schedule_can_be_changed_and_backups_can_be_named_after_it() {
    let schedule = |name: &str, times: &str| -> QuorateBackupSchedule {
        let spec = json!({"cluster": "main", "schedule": times});
        let kind = "QuorateBackupSchedule";
        let value =
            json!({"apiVersion": "quorate.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        serde_json::from_value(value).unwrap()
    };
    let nightly = schedule("nightly", "0 3 * * *");
    assert!(validate_cel_update(&schedule("nightly", "0 4 * * *"), &nightly).is_ok());
    for (rejected, expected) in [
        (schedule(&"a".repeat(41), "0 3 * * *"), "at most 40 characters"),
        (schedule("nightly", "@reboot"), "schedule must have five fields"),
    ] {
        assert!(validate_cel(&rejected).unwrap_err().to_string().contains(expected));
    }
}

/// Sets a field, creating its parent objects as needed.
fn set(object: &mut Value, path: &str, value: &Value) {
    let mut field = object;
    for key in path.trim_start_matches('/').split('/') {
        field = &mut field[key];
    }
    *field = value.clone();
}
