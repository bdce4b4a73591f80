//! Runs kubectl, so that the plugin treats kubeconfigs, credential plugins and proxies exactly as kubectl does.

use std::io::Write;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use super::error::Error;
use crate::flags::{Flag, Kind, Parsed, flag};

/// The flags that are passed on to kubectl.
pub(super) const FLAGS: &[Flag] = &[
    Flag {
        name: "namespace",
        short: Some('n'),
        kind: Kind::Text(""),
        help: "the cluster's namespace (default that of the context)",
    },
    flag("context", Kind::Text(""), "the kubeconfig context to use"),
    flag("kubeconfig", Kind::Text(""), "the kubeconfig file to use"),
    flag("as", Kind::Text(""), "the Kubernetes user to impersonate"),
    flag("as-group", Kind::Text(""), "the Kubernetes group to impersonate"),
];

#[derive(Clone, Debug)]
pub(super) struct Kubectl {
    flags: Vec<String>,
}

impl Kubectl {
    pub(super) fn new(parsed: &Parsed) -> Self {
        let given = FLAGS.iter().filter(|flag| parsed.given(flag));
        Self { flags: given.map(|flag| format!("--{}={}", flag.name, parsed.text(flag))).collect() }
    }

    /// A flag among the arguments overrides the plugin's.
    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.args(&self.flags).args(arguments);
        command
    }

    /// The standard output of a command.
    pub(super) fn output(&self, arguments: &[&str]) -> Result<String, Error> {
        // A credential plugin may prompt on the terminal.
        checked(self.command(arguments).stdin(Stdio::inherit()).output().map_err(Error::Spawn)?)
    }

    /// An object, or a list.
    pub(super) fn get(&self, arguments: &[&str]) -> Result<Value, Error> {
        Ok(serde_json::from_str(
            &self.output(&[&["get", "--output=json", "--request-timeout=30s"], arguments].concat())?,
        )?)
    }

    /// The items of a list.
    pub(super) fn list(&self, arguments: &[&str]) -> Result<Vec<Value>, Error> {
        Ok(serde_json::from_value(self.get(arguments)?["items"].take())?)
    }

    /// Creates an object, and returns its kind and name as kubectl prints them.
    pub(super) fn create(&self, object: &Value) -> Result<String, Error> {
        let mut command = self.command(&["create", "--filename=-", "--output=name"]);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(Error::Spawn)?;
        // If the write fails, kubectl has exited and says why.
        let _ = child.stdin.take().map(|mut input| input.write_all(object.to_string().as_bytes()));
        Ok(checked(child.wait_with_output()?)?.trim().to_owned())
    }
}

fn checked(output: Output) -> Result<String, Error> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(Error::Kubectl(if message.trim().is_empty() {
        format!("kubectl failed: {}", output.status)
    } else {
        message.trim().to_owned()
    }))
}
