//! Tests the kustomize output of the bases in `config/`, without a cluster: built directly, and referenced by URL from
//! a user's directory.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_e2e::kubernetes::{Tools, run};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use serde_json::{Value, json};

use crate::helm::{Objects, objects, sources};

/// Whatever this machine's user has configured.
const SETTINGS: [&str; 4] = ["-c", "user.name=Quorate", "-c", "user.email=tests@quorate.io"];

/// The bases consist of the files that are applied without kustomize.
pub async fn bases() -> Outcome {
    let base = built(&sources().join("config"))?;
    assert_eq!(base, applied()?);
    // Clusters would be deleted with each of these.
    let kept = |name: &&String| name.starts_with("CustomResourceDefinition") || name.starts_with("Namespace");
    let kept: Vec<&String> = base.keys().filter(kept).collect();
    assert_eq!(kept.len(), 6);
    for name in kept {
        let annotations = &base[name]["metadata"]["annotations"];
        assert_eq!(annotations["kustomize.toolkit.fluxcd.io/prune"], "disabled", "{name}");
        let options = annotations["argocd.argoproj.io/sync-options"].as_str().unwrap_or_default();
        assert!(options.split(',').any(|option| option == "Prune=false"), "{name}: {options:?}");
    }
    let mut monitoring = built(&sources().join("config/monitoring"))?;
    let dashboard = monitoring.remove("ConfigMap quorate-system/quorate-operator-dashboard").ok_or("no dashboard")?;
    assert_eq!(dashboard["metadata"]["labels"], json!({"grafana_dashboard": "1"}));
    let read = |file: &str| fs::read_to_string(sources().join("config/monitoring").join(file));
    assert_eq!(dashboard["data"]["quorate.json"], read("dashboard.json")?);
    let mut expected = objects(&read("podmonitors.yaml")?)?;
    expected.extend(objects(&read("prometheusrule.yaml")?)?);
    assert_eq!(monitoring, expected);
    Ok(())
}

/// A user names the base by a URL, and changes the image and the namespace.
pub async fn remote() -> Outcome {
    let dir = tempfile::tempdir()?;
    let (repository, own) = (dir.path().join("repository"), dir.path().join("own"));
    for path in [&repository, &own] {
        fs::create_dir(path)?;
    }
    run(Command::new("cp").arg("-r").args(["crds", "config"].map(|path| sources().join(path))).arg(&repository))?;
    let git = |arguments: &[&str]| run(Command::new("git").arg("-C").arg(&repository).args(SETTINGS).args(arguments));
    git(&["init", "--quiet", "--initial-branch=main"])?;
    git(&["add", "--all"])?;
    git(&["-c", "commit.gpgSign=false", "commit", "--quiet", "--message=Begin"])?;
    let text = json!({
        "resources": [format!("file://{}//config?ref=main", repository.display())],
        "namespace": "databases",
        "images": [{"name": "quorate-operator", "newName": "registry.example/operator", "newTag": "v9"}],
    });
    fs::write(own.join("kustomization.yaml"), text.to_string())?;

    let mut expected = Objects::new();
    for (mut name, mut object) in applied()? {
        if name == "Namespace quorate-system" {
            name = "Namespace databases".to_owned();
            object["metadata"]["name"] = json!("databases");
        }
        move_to(&mut object, "databases");
        expected.insert(name.replace(" quorate-system/", " databases/"), object);
    }
    let deployment = expected.get_mut("Deployment databases/quorate-operator").ok_or("no Deployment")?;
    deployment["spec"]["template"]["spec"]["containers"][0]["image"] = json!("registry.example/operator:v9");
    assert_eq!(built(&own)?, expected);
    Ok(())
}

/// Changes the namespace of an object, and of the accounts that it names.
fn move_to(object: &mut Value, namespace: &str) {
    for path in ["/metadata/namespace", "/subjects/0/namespace"] {
        if let Some(found) = object.pointer_mut(path) {
            *found = json!(namespace);
        }
    }
}

/// The objects that `kubectl apply -f crds/ -f config/operator.yaml` applies.
fn applied() -> Result<Objects, Error> {
    let mut all = objects(&fs::read_to_string(sources().join("config/operator.yaml"))?)?;
    for file in fs::read_dir(sources().join("crds"))? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "yaml") {
            all.extend(objects(&fs::read_to_string(path)?)?);
        }
    }
    all.values_mut().for_each(write_whole);
    Ok(all)
}

/// Writes whole numbers as kustomize does: 50.0 becomes 50.
fn write_whole(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(write_whole),
        Value::Array(items) => items.iter_mut().for_each(write_whole),
        Value::Number(number) if number.is_f64() => {
            if let Ok(whole) = number.to_string().trim_end_matches(".0").parse::<i64>() {
                *value = json!(whole);
            }
        }
        _ => {}
    }
}

fn built(dir: &Path) -> Result<Objects, Error> {
    let kubectl = Tools::find()?.program("kubectl")?;
    objects(&run(Command::new(kubectl).arg("kustomize").arg(dir))?)
}
