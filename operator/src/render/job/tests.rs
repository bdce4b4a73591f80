//! Tests of the arguments, environment and volumes of the backup Jobs.

use super::*;
use crate::backup::fixture::backup;
use crate::crd::bootstrap::SnapshotSourceSpec;
use crate::crd::bootstrap::{BackupSourceSpec, BootstrapSpec};
use crate::plan::fixture;

fn destination(value: Value) -> DestinationSpec {
    serde_json::from_value(value).unwrap()
}

fn container(job: &Value) -> &Value {
    &job["spec"]["template"]["spec"]["containers"][0]
}

fn arguments(job: &Value) -> Vec<&str> {
    container(job)["args"].as_array().unwrap().iter().filter_map(Value::as_str).collect()
}

#[test]
fn each_destination_has_its_url_and_its_credentials() {
    let desired = fixture::desired(3);
    let s3 = json!({"bucket": "b", "prefix": "team/main", "endpoint": "https://minio:9000", "caSecret": "minio-ca"});
    let azure = json!({"account": "acc", "container": "c", "endpoint": "http://azurite:10000/acc", "caSecret": "ca"});
    for (spec, url, variable) in [
        (json!({"s3": s3, "credentialsSecret": "keys"}), "s3://b/team/main", "AWS_CA_BUNDLE"),
        (json!({"gcs": {"bucket": "b"}}), "gs://b", "TMPDIR"),
        (json!({"gcs": {"bucket": "b", "endpoint": "http://gcs:4443"}}), "gs://b", "GOOGLE_BASE_URL"),
        (json!({"gcs": {"bucket": "b", "caSecret": "ca"}}), "gs://b", "AWS_CA_BUNDLE"),
        (json!({"azure": {"account": "acc", "container": "c", "prefix": "p"}}), "az://c/p", "AZURE_STORAGE_ACCOUNT"),
        (json!({"azure": azure}), "az://c", "AZURE_STORAGE_ENDPOINT"),
        (json!({"volumeClaim": {"name": "backups"}}), "file:///backups", "TMPDIR"),
    ] {
        let spec = destination(spec);
        let job = create(&desired, &desired.template, &backup("b1"), &spec, &[1, 0], true);
        let arguments = arguments(&job);
        assert!(arguments.contains(&"--unless-taken"), "{arguments:?}");
        assert_eq!(arguments[..2], ["create", url]);
        let endpoints = "--endpoints=https://main-1.main-peers.team.svc:2379,https://main-0.main-peers.team.svc:2379";
        assert!(arguments.contains(&endpoints), "{arguments:?}");
        let environment = container(&job)["env"].as_array().unwrap();
        assert!(environment.iter().any(|one| one["name"] == variable), "{environment:?}");
        let has_secret = container(&job)["envFrom"][0]["secretRef"]["name"] == "keys";
        assert_eq!(has_secret, spec.credentials_secret.is_some());
        let asks_the_cloud = arguments.contains(&"--instance-credentials");
        assert_eq!(asks_the_cloud, !has_secret && spec.volume_claim.is_none(), "{url}");
    }
}

#[test]
fn backup_job_gets_the_name_of_the_clusters_archive() {
    let desired = fixture::desired(3);
    let spec = destination(json!({"gcs": {"bucket": "b"}}));
    let mut job = create(&desired, &desired.template, &backup("b1"), &spec, &[0], false);
    set_archive(&mut job, "00c1-ab");
    let environment = container(&job)["env"].as_array().unwrap();
    assert_eq!(environment.last(), Some(&json!({"name": "QUORATE_ARCHIVE", "value": "00c1-ab"})));
}

#[test]
fn job_pods_are_not_members_and_are_deleted_with_their_backup() {
    let desired = fixture::desired(3);
    let spec = destination(json!({"gcs": {"bucket": "b"}, "pods": {"labels": {"team": "a"}}}));
    let job = verify(&desired, &desired.template, &backup("b1"), &spec, "20260101T000000Z-r9", "7Gi");
    let labels = &job["spec"]["template"]["metadata"]["labels"];
    assert_eq!((&labels[crate::crd::LABEL_CLUSTER], &labels["team"]), (&Value::Null, &json!("a")));
    assert_eq!(job["metadata"]["ownerReferences"][0]["uid"], "uid-b1");
    assert_eq!(arguments(&job)[..3], ["verify", "gs://b", "20260101T000000Z-r9"]);
    assert_eq!(job["spec"]["ttlSecondsAfterFinished"], 300, "the volume goes with the pod");
}

#[test]
fn restored_member_is_the_one_that_the_record_will_name() {
    let mut desired = fixture::desired_with_wal(3);
    let spec = destination(json!({"s3": {"bucket": "b"}, "encryptionKeySecret": "key"}));
    let source = BackupSourceSpec { destination: Some(spec.clone()), revision: Some(7), ..BackupSourceSpec::default() };
    let source = BackupSourceSpec { timeline: Some("00000000000000ab".into()), allow_incomplete: Some(true), ..source };
    desired.bootstrap = Some(BootstrapSpec { backup: Some(source), etcd_snapshot: None });
    assert_eq!(crate::desired::restore::source(&desired), Some(&spec));
    let job = restore(&desired, &spec);
    let message = arguments(&job).join(" ");
    for expected in [
        "restore s3://b --to-revision=7 --timeline=00000000000000ab --allow-incomplete --once",
        "--initial-cluster=main-0=https://main-0.main-peers.team.svc:2380 --initial-cluster-token=uid-1",
        "--wal-dir=/var/lib/quorate-wal/wal",
        "--encryption-key-file=/etc/quorate/key/key",
    ] {
        assert!(message.contains(expected), "{message}");
    }
    let claims = crate::render::claims_of(&desired, 0);
    let names: Vec<&str> = claims.iter().filter_map(|(_, claim)| claim["metadata"]["name"].as_str()).collect();
    assert_eq!(names, ["data-main-0", "wal-main-0"]);
    let before = restore_made_of(&desired);
    assert_eq!(job["metadata"]["annotations"][ANNOTATION_MADE_OF], before.as_str());
    let snapshot = SnapshotSourceSpec { destination: Some(spec.clone()), path: "etcd/a.db".to_owned() };
    desired.bootstrap = Some(BootstrapSpec { backup: None, etcd_snapshot: Some(snapshot) });
    assert_ne!(restore_made_of(&desired), before);
    assert_eq!(arguments(&restore(&desired, &spec))[..3], ["restore", "s3://b/etcd/a.db", "--etcd-snapshot"]);
}

fn creating(spec: Value) -> Value {
    let desired = fixture::desired(3);
    create(&desired, &desired.template, &backup("b1"), &destination(spec), &[0], false)
}

#[test]
fn slashes_around_a_prefix_name_the_same_destination() {
    for prefix in ["shop/etcd", "shop/etcd/", "/shop/etcd/"] {
        assert_eq!(destination(json!({"s3": {"bucket": "b", "prefix": prefix}})).location(), "s3://b/shop/etcd");
    }
}

#[test]
fn region_of_the_secret_applies_unless_the_spec_has_one() {
    let regions = |destination: Value| -> Vec<Value> {
        let all = container(&creating(destination))["env"].as_array().unwrap().clone();
        all.into_iter().filter(|one| one["name"] == "AWS_REGION").map(|one| one["value"].clone()).collect()
    };
    let pods = json!({"env": [{"name": "AWS_REGION", "value": "of-env"}]});
    assert!(regions(json!({"s3": {"bucket": "b"}, "credentialsSecret": "keys"})).is_empty());
    assert_eq!(regions(json!({"s3": {"bucket": "b"}, "pods": pods})), ["of-env"]);
    assert_eq!(regions(json!({"s3": {"bucket": "b", "region": "of-spec"}, "pods": pods})), ["of-spec"]);
}

#[test]
fn workload_identity_can_be_combined_with_a_secret() {
    let job = creating(
        json!({"gcs": {"bucket": "b"}, "credentialsSecret": "user", "pods": {"serviceAccountName": "backup"}}),
    );
    assert!(arguments(&job).contains(&"--instance-credentials"));
    assert_eq!(container(&job)["envFrom"][0]["secretRef"]["name"], "user");
}

#[test]
fn pods_ask_for_native_sidecars_and_the_spec_overrides_the_defaults() {
    let (istio, name) = ("sidecar.istio.io/nativeSidecar", "app.kubernetes.io/name");
    let metadata =
        |pods: Value| creating(json!({"gcs": {"bucket": "b"}, "pods": pods}))["spec"]["template"]["metadata"].take();
    assert_eq!(metadata(json!({}))["annotations"][istio], "true");
    let own = metadata(json!({"annotations": {istio: "false"}, "labels": {name: "etcd"}}));
    assert_eq!((&own["annotations"][istio], &own["labels"][name]), (&json!("false"), &json!("etcd")));
    assert_eq!(own["annotations"]["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"], "tmp");
}

#[test]
fn verification_takes_a_pvc_only_on_request_and_never_of_the_members_class() {
    let mut desired = fixture::desired(3);
    desired.storage.class = Some("retained".to_owned());
    for (settings, expected) in [
        (json!(null), json!(["7Gi", "2684354560", null, null])),
        (json!({"emptyDir": {"sizeLimit": "2G"}}), json!(["2G", "2000000000", null, null])),
        (json!({"storageClassName": "scratch"}), json!([null, null, "scratch", "7Gi"])),
        (json!({"size": "3Gi"}), json!([null, null, null, "3Gi"])),
    ] {
        let mut one = backup("b1");
        (one.spec.verification, one.status.bytes) = (serde_json::from_value(settings).unwrap(), Some(1 << 30));
        let job = verify(&desired, &desired.template, &one, &destination(json!({"gcs": {"bucket": "b"}})), "n", "7Gi");
        let volume = &job["spec"]["template"]["spec"]["volumes"][0];
        let (limit, request) =
            (&volume["emptyDir"]["sizeLimit"], &container(&job)["resources"]["requests"][EPHEMERAL_STORAGE]);
        let claim = &volume["ephemeral"]["volumeClaimTemplate"]["spec"];
        assert_eq!(
            json!([limit, request, claim["storageClassName"], claim["resources"]["requests"]["storage"]]),
            expected
        );
    }
}

#[test]
fn backup_from_a_member_that_is_about_to_leave_falls_back_to_the_service() {
    let (desired, spec) = (fixture::desired(3), destination(json!({"s3": {"bucket": "b"}})));
    let has_service = |sources: &[u32]| {
        create(&desired, &desired.template, &backup("b1"), &spec, sources, false).to_string().contains("main.team.svc")
    };
    assert_eq!((has_service(&[3]), has_service(&[3, 2])), (true, false));
}
