//! Tests and snapshots of the rendered child objects.

use crate::backup::fixture::backup;
use crate::kubernetes::platform::Platform;
use crate::observed::ObservedRecord;
use crate::plan::fixture;
use crate::record::Work;

use super::*;

fn yaml(child: &Child, desired: &Desired, observed: &Observed) -> String {
    serde_yaml::to_string(&child.document(desired, observed)).unwrap()
}

/// Every document that contains pods or addresses, for this platform.
fn documents(platform: Platform) -> Vec<Value> {
    let desired = Desired { platform, ..fixture::desired(3) };
    let observed = fixture::running(&desired, 3);
    let destination = serde_json::from_value(json!({"s3": {"bucket": "b"}})).unwrap();
    let template = &desired.template;
    let mut all = vec![
        job::create(&desired, template, &backup("b1"), &destination, &[1, 0], false),
        job::verify(&desired, template, &backup("b1"), &destination, "20260101T000000Z-r9", "1Gi"),
        job::restore(&desired, &destination),
        job::continuous::deployment(&desired, template, &destination),
    ];
    all.extend(Child::DOCUMENTS.iter().filter_map(|child| child.document(&desired, &observed)));
    all
}

#[test]
fn documents_do_not_depend_on_the_cluster_domain() {
    let usual = documents(Platform::default());
    assert!(usual.iter().all(|document| !document.to_string().contains("cluster.local")), "{usual:?}");
    assert_eq!(documents(Platform { domain: "k8s.example.org".to_owned(), ..Platform::default() }), usual);
}

#[test]
fn users_and_groups_are_left_to_a_platform_that_gives_each_namespace_its_own() {
    let documents = documents(Platform { assigns_users: true, ..Platform::default() });
    let pods: Vec<&Value> = documents.iter().filter_map(|document| document.pointer("/spec/template/spec")).collect();
    assert_eq!(pods.len(), 5);
    for pod in pods {
        let context = json!({
            "runAsNonRoot": true,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        });
        assert_eq!(pod["securityContext"], context);
        assert_eq!(pod["containers"][0]["securityContext"]["runAsUser"], Value::Null);
    }
}

#[test]
fn children_of_a_bootstrapped_cluster_of_three() {
    let desired = fixture::desired(3);
    let observed = fixture::running(&desired, 3);
    for child in Child::DOCUMENTS {
        let name = format!("{child:?}");
        insta::assert_snapshot!(name, yaml(&child, &desired, &observed));
    }
}

#[test]
fn statefulset_without_tls_takes_a_token() {
    let mut desired = fixture::desired(1);
    desired.tls = crate::desired::Tls { client: false, require_client_certificates: false, peer: false };
    let observed = fixture::running(&desired, 1);
    insta::assert_snapshot!(yaml(&Child::StatefulSet, &desired, &observed));
}

#[test]
fn statefulset_with_all_that_is_passed_on_to_pods() {
    let mut desired = fixture::desired(1);
    let term = json!({"matchExpressions": [{"key": "disk", "operator": "In", "values": ["fast"]}]});
    let pods = json!({
        "resources": {"requests": {"cpu": "500m", "memory": "1Gi"}, "limits": {"memory": "1Gi"}},
        "nodeSelector": {"disk": "fast"},
        "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}},
        "topologySpreadConstraints": [
            {"maxSkew": 2, "topologyKey": "rack", "whenUnsatisfiable": "ScheduleAnyway"},
        ],
        "metadata": {"labels": {"team": "a", "quorate.io/serving": "false"}, "annotations": {"note": "kept"}},
        "priorityClassName": "high",
        "runtimeClassName": "sandboxed",
        "terminationGracePeriodSeconds": 30,
    });
    desired.template.pods = serde_json::from_value(pods).unwrap();
    desired.template.image.digest = Some(format!("sha256:{}", "0a".repeat(32)));
    desired.template.pre_vote = false;
    let mut observed = fixture::running(&desired, 1);
    observed.record = ObservedRecord::Absent;
    insta::assert_snapshot!(yaml(&Child::StatefulSet, &desired, &observed));
}

#[test]
fn statefulset_with_the_logs_on_volumes_of_their_own() {
    let mut desired = fixture::desired_with_wal(1);
    desired.storage.wal.as_mut().unwrap().class = Some("fast".to_owned());
    let observed = fixture::running(&desired, 1);
    insta::assert_snapshot!(yaml(&Child::StatefulSet, &desired, &observed));
}

#[test]
fn template_outside_an_update_is_the_recorded_one_regardless_of_the_spec() {
    let mut desired = fixture::desired(3);
    let observed = fixture::running(&desired, 3);
    let before = yaml(&Child::StatefulSet, &desired, &observed);
    desired.template.version = "9.9.9".to_owned();
    assert_eq!(yaml(&Child::StatefulSet, &desired, &observed), before);
}

#[test]
fn variables_of_pods_cannot_set_what_the_command_line_does() {
    let mut plain = fixture::desired_with_wal(1);
    plain.tls = crate::desired::Tls { client: false, require_client_certificates: false, peer: false };
    plain.template.pre_vote = false;
    for desired in [fixture::desired(1), plain] {
        let observed = Observed { record: ObservedRecord::Absent, ..fixture::running(&desired, 1) };
        let document = Child::StatefulSet.document(&desired, &observed).unwrap();
        let arguments = &document["spec"]["template"]["spec"]["containers"][0]["args"];
        for argument in arguments.as_array().unwrap() {
            let flag = argument.as_str().unwrap().trim_start_matches('-').split('=').next().unwrap();
            let variable = format!("ETCD_{}", flag.to_uppercase().replace('-', "_"));
            assert!(crate::crd::pods::is_reserved(&variable), "{variable}");
        }
    }
}

#[test]
fn volume_claim_template_keeps_its_initial_size() {
    let mut desired = fixture::desired(3);
    let observed = fixture::running(&desired, 3);
    let before = yaml(&Child::StatefulSet, &desired, &observed);
    desired.storage.size = "2Gi".to_owned();
    assert_eq!(yaml(&Child::StatefulSet, &desired, &observed), before);
}

#[test]
fn pvcs_of_new_pods_have_the_expanded_size_and_otherwise_follow_the_template() {
    let mut desired = fixture::desired_with_wal(5);
    let mut observed = fixture::running(&desired, 3);
    let sizes = [(Claim::Data, "1Gi".to_owned()), (Claim::Wal, "512Mi".to_owned())];
    observed.statefulset.as_mut().unwrap().claim_sizes = sizes.into();
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record.operation = Some(fixture::operation(3, Work::Join { disk: None }));
    assert_eq!(claims_to_come(&desired, &observed), Vec::<Value>::new(), "the StatefulSet makes the same");
    desired.storage.size = "2Gi".to_owned();
    observed.volumes.get_mut(&0).unwrap().request = "2Gi".to_owned();
    assert_eq!(claims_to_come(&desired, &observed), Vec::<Value>::new(), "the spec may have to be put back");
    observed.volumes.get_mut(&0).unwrap().capacity = Some("2Gi".to_owned());
    let set = Child::StatefulSet.document(&desired, &observed).unwrap();
    let mut expected = set["spec"]["volumeClaimTemplates"][0].clone();
    (expected["metadata"]["name"], expected["metadata"]["namespace"]) = (json!("data-main-3"), json!("team"));
    expected["spec"]["resources"]["requests"]["storage"] = json!("2Gi");
    // The StatefulSet adds the labels that it selects by.
    for (label, value) in set["spec"]["selector"]["matchLabels"].as_object().unwrap() {
        assert_eq!(&expected["metadata"]["labels"][label], value);
    }
    assert_eq!(claims_to_come(&desired, &observed), [expected.clone()]);
    (desired.storage.size, desired.storage.max_bytes) = ("1Gi".to_owned(), Some(4 << 30));
    assert_eq!(claims_to_come(&desired, &observed), [expected], "the volume grew because it was full");
    observed.volumes.insert(3, fixture::volume(3));
    assert_eq!(claims_to_come(&desired, &observed), Vec::<Value>::new(), "one that exists is left alone");
}

#[test]
fn child_of_another_owner_is_a_conflict_and_never_forced() {
    let desired = fixture::desired(1);
    let mut observed = fixture::running(&desired, 1);
    observed.record = ObservedRecord::Absent;
    let mut live = Child::ClientService.document(&desired, &observed).unwrap();
    assert_eq!(drift(&desired, &observed, Child::ClientService, Some(&live)), None);
    let conflict =
        |live: &Value| drift(&desired, &observed, Child::ClientService, Some(live)).unwrap().conflict.unwrap();
    live["metadata"]["ownerReferences"][0]["uid"] = json!("somebody else");
    assert!(conflict(&live).contains("belongs to an earlier QuorateCluster of this name"), "{}", conflict(&live));
    live["metadata"]["ownerReferences"][0]["name"] = json!("other");
    let message =
        "Service main belongs to QuorateCluster other: delete this QuorateCluster and create it under another name";
    assert_eq!(conflict(&live), message);
    live["metadata"]["ownerReferences"] = json!([]);
    assert!(conflict(&live).contains("kubectl delete services main -n team"), "{}", conflict(&live));
}

#[test]
fn tracing_adds_four_flags_and_is_a_new_template_revision() {
    let desired = fixture::desired(3);
    let tracing =
        crate::crd::TracingSpec { address: "otel.monitoring:4317".to_owned(), sampling_rate_per_million: 100 };
    let (plain, traced) = (&desired.template, &Template { tracing: Some(tracing), ..desired.template.clone() });
    let arguments = |template: &Template| {
        let set = statefulset::statefulset(&desired, (0, template), 3, None, false);
        set["spec"]["template"]["spec"]["containers"][0]["args"].as_array().unwrap().clone()
    };
    let added = [
        "--enable-distributed-tracing=true",
        "--distributed-tracing-address=otel.monitoring:4317",
        "--distributed-tracing-sampling-rate=100",
        "--distributed-tracing-instance-id=$(POD_NAME)",
    ];
    assert_eq!(arguments(traced), [arguments(plain), added.map(Value::from).to_vec()].concat());
    assert!(!traced.is_alike(plain));
    assert_ne!(traced.fingerprint(), plain.fingerprint());
}
