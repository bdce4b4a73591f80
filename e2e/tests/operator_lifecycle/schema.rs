//! Tests which objects the API server itself rejects. `operator/tests/cel.rs` runs the same table with the rules alone.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DeleteParams, DynamicObject, ObjectMeta, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use serde_json::{Value, json};

const DEFINITION: &str = "quorateclusters.quorate.io";
/// The name of a cluster that only another release can read.
const STRANGE: &str = "strange";

/// A line of the table: the changed field, its value, and the error message, if the change is rejected.
#[derive(serde::Deserialize)]
struct Case {
    name: String,
    #[serde(default)]
    bootstrapped: bool,
    /// The size of the log's volume before the change, if it has one.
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

/// Applies the definition of another release. It has a profile that this operator does not know, and lacks a field of the status. Creates
/// an object with that profile, and waits until the operator has reported it.
pub async fn of_another_release(world: &World) -> Outcome {
    let definitions: Api<CustomResourceDefinition> = Api::all(world.client.clone());
    let mut definition = serde_json::to_value(definitions.get(DEFINITION).await?)?;
    let schema = &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
    let profiles = schema.pointer_mut("/spec/properties/raft/properties/profile/enum").and_then(Value::as_array_mut);
    profiles.ok_or("the profiles are no list")?.push(json!("Lan"));
    for field in ["version", "storage/properties/size"] {
        let rules = schema.pointer_mut(&format!("/spec/properties/{field}/x-kubernetes-validations"));
        *rules.ok_or("the field has no rules")? = json!([]);
    }
    let status = schema.pointer_mut("/status/properties").and_then(Value::as_object_mut);
    status.and_then(|fields| fields.remove("readyReplicas")).ok_or("the status has no readyReplicas")?;
    definitions.replace(DEFINITION, &PostParams::default(), &serde_json::from_value(definition)?).await?;
    let mut strange = object(STRANGE);
    strange["spec"]["raft"] = json!({"profile": "Lan"});
    (strange["spec"]["version"], strange["spec"]["storage"]["size"]) = (json!("3.7.0"), json!("500m"));
    let strange: DynamicObject = serde_json::from_value(strange)?;
    world
        .await_until("an object with the new profile", async || {
            Ok(world.dynamic().create(&PostParams::default(), &strange).await.is_ok())
        })
        .await?;
    world
        .await_until("the operator saying what it cannot read", async || {
            let conditions = world.dynamic().get(STRANGE).await?.data["status"]["conditions"].take();
            let is_reported = |one: &Value| one["type"] == "Stalled" && one["reason"] == "InvalidSpec";
            let stalled = conditions.as_array().and_then(|all| all.iter().find(|one| is_reported(one)).cloned());
            Ok(stalled.is_some_and(|one| {
                one["message"].as_str().is_some_and(|text| text.contains("spec.raft: unknown variant `Lan`"))
            }))
        })
        .await
}

/// Applies the definition of this release again, and deletes the unreadable object.
pub async fn of_this_release(world: &World) -> Outcome {
    world.define().await?;
    let (api, dry) = (world.dynamic(), PatchParams { dry_run: true, ..PatchParams::default() });
    let edit = |version: &str| Patch::Merge(json!({"spec": {"version": version, "raft": {"profile": "Auto"}}}));
    world
        .await_until("the rules of this release", async || Ok(api.patch(STRANGE, &dry, &edit("3.7.1")).await.is_err()))
        .await?;
    // Stored values that are rejected today do not block other edits.
    api.patch(STRANGE, &dry, &edit("3.7.0")).await?;
    api.delete(STRANGE, &DeleteParams::default()).await?;
    Ok(())
}

/// Checks the whole table by dry runs, which the API server checks but does not store.
pub async fn rejections(world: &World) -> Outcome {
    let table: Table = serde_json::from_str(include_str!("../../../operator/tests/objects.json"))?;
    let api = world.dynamic();
    let dry = PostParams { dry_run: true, ..PostParams::default() };
    for case in &table.create {
        let mut object = object("main");
        set(&mut object, &case.path, &case.value);
        case.judge(api.create(&dry, &serde_json::from_value(object)?).await)?;
    }
    // Helm writes null for values that are not set. These count as absent.
    let mut nulls = object("main");
    nulls["spec"]["storage"]["storageClassName"] = Value::Null;
    nulls["spec"]["storage"]["walStorage"] = Value::Null;
    nulls["spec"]["raft"] = json!({"heartbeatIntervalMilliseconds": null, "electionTimeoutMilliseconds": null});
    nulls["spec"]["pods"] = json!({"priorityClassName": null, "runtimeClassName": null});
    api.create(&dry, &serde_json::from_value(nulls)?).await?;
    // These fields have no type, so the schema checks them instead of CEL.
    for (path, value) in [
        ("/spec/pods/resources/requests/cpu", json!("much")),
        ("/spec/pods/resources/requests/cpu", json!(-0.5)),
        ("/spec/image/pullSecrets", json!([{"secretName": "a"}])),
    ] {
        let mut object = object("main");
        set(&mut object, path, &value);
        api.create(&dry, &serde_json::from_value(object)?).await.expect_err(path);
    }
    // Objects that the operator does not change: new ones, and ones whose status names a cluster; each without and with a volume for the
    // log.
    let names = table.update.iter().map(Case::before).collect::<std::collections::BTreeSet<_>>();
    for (name, bootstrapped, wal_storage) in &names {
        let (name, bootstrapped) = (name.as_str(), *bootstrapped);
        let mut paused = object(name);
        paused["metadata"]["annotations"] = json!({"quorate.io/paused": "true"});
        if let Some(size) = wal_storage {
            paused["spec"]["storage"]["walStorage"] = json!({"size": size});
        }
        api.create(&PostParams::default(), &serde_json::from_value(paused)?).await?;
        if bootstrapped {
            let status = Patch::Merge(json!({"status": {
                "clusterID": "8f3a91c0d2e4b617", "selector": "", "replicas": 0,
                "storage": {"minCapacity": "768Mi", "minWalCapacity": "768Mi", "resizing": []},
                "versions": ["0.1", "0.2"],
            }}));
            api.patch_status(name, &PatchParams::default(), &status).await?;
        }
    }
    let dry = PatchParams { dry_run: true, ..PatchParams::default() };
    for case in &table.update {
        let mut patch = json!({});
        set(&mut patch, &case.path, &case.value);
        case.judge(api.patch(&case.before().0, &dry, &Patch::Merge(patch)).await)?;
    }
    let even = Patch::Merge(json!({"spec": {"replicas": 2}}));
    let error = api.patch_scale("fresh", &PatchParams::default(), &even).await.expect_err("an even scale").to_string();
    assert!(error.contains("replicas must be 1, 3, 5, 7 or 9"), "{error}");
    for (name, ..) in &names {
        api.delete(name, &DeleteParams::default()).await?;
    }
    println!("       {} objects and {} changes judged", table.create.len(), table.update.len());
    Ok(())
}

impl Case {
    /// The object to change: its name, whether it is bootstrapped, and the size of its log's volume.
    fn before(&self) -> (String, bool, Option<String>) {
        let name = if self.bootstrapped { "founded" } else { "fresh" };
        let suffix = if self.wal_storage.is_some() { "-with-wal" } else { "" };
        (format!("{name}{suffix}"), self.bootstrapped, self.wal_storage.clone())
    }

    fn judge(&self, result: Result<DynamicObject, kube::Error>) -> Result<(), Error> {
        match (&self.refused, result) {
            (None, Ok(_)) => Ok(()),
            (None, Err(error)) => Err(format!("{} was refused: {error}", self.name).into()),
            (Some(_), Ok(taken)) => Err(format!("{} was taken: {}", self.name, taken.name_any()).into()),
            (Some(text), Err(error)) if error.to_string().contains(text) => Ok(()),
            (Some(text), Err(error)) => Err(format!("{}: {error} does not say {text:?}", self.name).into()),
        }
    }
}

fn object(name: &str) -> Value {
    json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster",
        "metadata": ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        "spec": {"version": "0.1.0", "storage": {"size": "1Gi"}},
    })
}

/// Sets a field, and creates missing parent objects.
fn set(object: &mut Value, path: &str, value: &Value) {
    let mut field = object;
    for key in path.trim_start_matches('/').split('/') {
        field = &mut field[key];
    }
    *field = value.clone();
}
