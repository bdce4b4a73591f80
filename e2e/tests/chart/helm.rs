//! Runs Helm with private directories, and parses the objects that it renders.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_e2e::kubernetes::{Tools, run};
use quorate_fixtures::Error;
use serde::Deserialize;
use serde_json::Value;

/// Objects by `Kind [NAMESPACE/]NAME`.
pub type Objects = BTreeMap<String, Value>;

pub struct Helm {
    program: PathBuf,
    /// Isolates the tests from the user's Helm configuration, in both directions.
    home: tempfile::TempDir,
}

impl Helm {
    pub fn find() -> Result<Self, Error> {
        Ok(Self { program: Tools::find()?.program("helm")?, home: tempfile::tempdir()? })
    }

    /// A Helm command; `CHART` in the arguments is replaced by the chart's directory.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let chart = sources().join("charts/quorate-operator");
        let mut command = Command::new(&self.program);
        for (variable, dir) in
            [("HELM_CACHE_HOME", "cache"), ("HELM_CONFIG_HOME", "config"), ("HELM_DATA_HOME", "data")]
        {
            command.env(variable, self.home.path().join(dir));
        }
        for argument in arguments {
            if *argument == "CHART" {
                command.arg(&chart)
            } else {
                command.arg(argument)
            };
        }
        command
    }

    /// The objects that a release of that name in that namespace would consist of.
    pub fn template(&self, release: &str, namespace: &str, arguments: &[&str]) -> Result<Objects, Error> {
        let fixed = ["template", release, "CHART", "--namespace", namespace];
        objects(&run(&mut self.command(&[&fixed, arguments].concat()))?)
    }
}

/// The top of the repository.
pub fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The documents of a YAML text, which must have no duplicate keys.
pub fn objects(yaml: &str) -> Result<Objects, Error> {
    let mut objects = Objects::new();
    for document in serde_yaml::Deserializer::from_str(yaml) {
        let object = serde_json::to_value(serde_yaml::Value::deserialize(document)?)?;
        if object.is_null() {
            continue;
        }
        let word = |value: &Value| value.as_str().map(str::to_owned);
        let name = word(&object["metadata"]["name"]).ok_or("an object has no name")?;
        let name = word(&object["metadata"]["namespace"]).map_or(name.clone(), |space| format!("{space}/{name}"));
        let key = format!("{} {name}", word(&object["kind"]).ok_or("an object has no kind")?);
        if objects.insert(key.clone(), object).is_some() {
            return Err(format!("{key} is there twice").into());
        }
    }
    Ok(objects)
}
