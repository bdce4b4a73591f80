//! Runs kubectl, so that the plugin treats kubeconfigs, credential plugins and proxies exactly as kubectl does.

use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::error::Error;
use crate::flags::{Flag, Kind, Parsed, flag};

/// This includes an interactive login through a credential plugin.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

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

    /// The standard output of a command, which inherits standard input because a credential plugin may prompt. It is timed here.
    /// With `--request-timeout`, kubectl would ignore the service account of a pod.
    pub(super) fn read(&self, arguments: &[&str]) -> Result<String, Error> {
        let child =
            self.command(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(Error::Spawn)?;
        let (id, (done, output)) = (Pid::from_raw(child.id().cast_signed()), mpsc::sync_channel(1));
        std::thread::spawn(move || done.send(child.wait_with_output()));
        checked(output.recv_timeout(READ_TIMEOUT).map_err(|_| {
            let _ = kill(id, Signal::SIGKILL);
            Error::Kubectl(format!(
                "kubectl did not finish within {} s: check the connection to the API server",
                READ_TIMEOUT.as_secs()
            ))
        })??)
    }

    /// An object, or a list.
    pub(super) fn get(&self, arguments: &[&str]) -> Result<Value, Error> {
        Ok(serde_json::from_str(&self.read(&[&["get", "--output=json"], arguments].concat())?)?)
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
