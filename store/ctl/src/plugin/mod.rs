//! `kubectl quorate`: the kubectl plugin for clusters that the operator runs. It is `quoratectl` under the name `kubectl-quorate`.

mod cluster;
mod connection;
mod ctl;
mod doctor;
mod error;
mod forward;
mod kubectl;
mod logs;
mod redact;
mod requests;
mod status;
mod ui;

use std::ffi::OsStr;
use std::path::Path;

use bytes::Bytes;

use crate::command::{text, write};
use crate::flags::{self, Flag};
use crate::settings::Environment;
use cluster::Cluster;
pub use error::Error;
use kubectl::Kubectl;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Status,
    Ctl,
    Backup,
    Restore,
    Promote,
    Rejoin,
    Restart,
    Logs,
    Doctor,
    Ui,
}

struct Command {
    name: &'static str,
    arguments: &'static str,
    about: &'static str,
    flags: &'static [Flag],
    action: Action,
}

const WITH_MEMBER: &str = "CLUSTER [MEMBER]";
const COMMANDS: [Command; 10] = {
    const fn command(
        name: &'static str,
        arguments: &'static str,
        about: &'static str,
        flags: &'static [Flag],
        action: Action,
    ) -> Command {
        Command { name, arguments, about, flags, action }
    }
    [
        command(
            "status",
            "CLUSTER",
            "Shows the members, the quorum, backups and certificates",
            &[status::OUTPUT],
            Action::Status,
        ),
        command(
            "ctl",
            "CLUSTER [--] COMMAND...",
            "Runs a quoratectl command, with port-forwarding and credentials",
            &[connection::MEMBER, connection::SECRET],
            Action::Ctl,
        ),
        command("ui", "CLUSTER", "Serves the web console", ui::FLAGS, Action::Ui),
        command("backup", "CLUSTER", "Takes and verifies a backup", requests::BACKUP, Action::Backup),
        command(
            "restore",
            "CLUSTER",
            "Replaces the cluster's data with a backup, by default with the newest state",
            requests::RESTORE,
            Action::Restore,
        ),
        command(
            "promote",
            WITH_MEMBER,
            "Makes a member the leader or, without a member, a standby cluster the primary",
            requests::PROMOTE,
            Action::Promote,
        ),
        command(
            "rejoin",
            "CLUSTER",
            "Makes a former primary or a stopped standby follow the current primary",
            requests::REJOIN,
            Action::Rejoin,
        ),
        command(
            "restart",
            WITH_MEMBER,
            "Restarts a member, or all members one at a time",
            requests::RESTART,
            Action::Restart,
        ),
        command("logs", WITH_MEMBER, "Prints the logs of a member, or of all members", logs::FLAGS, Action::Logs),
        command(
            "doctor",
            "CLUSTER",
            "Lists problems with their remedies, and writes a support bundle",
            doctor::FLAGS,
            Action::Doctor,
        ),
    ]
};

/// Whether the binary was started under the plugin's name.
pub fn is_selected(program: &OsStr) -> bool {
    Path::new(program).file_name().is_some_and(|name| name == "kubectl-quorate")
}

/// Runs the command in `arguments`, which exclude the binary's name. The caller prints the error.
pub fn run(arguments: &[Bytes], environment: Environment) -> Result<(), Error> {
    // kubectl's flags may precede the command.
    let mut position = 0;
    while let Some(flag) = arguments.get(position).filter(|argument| argument.starts_with(b"-")) {
        position += if flag.contains(&b'=') { 1 } else { 2 };
    }
    let name = arguments.get(position).map(text).unwrap_or_default();
    let find = |name: &str| COMMANDS.iter().find(|command| command.name == name);
    let command = match (find(&name), name.as_str()) {
        (Some(command), _) => command,
        (None, "version") => {
            return Ok(write(format!("kubectl-quorate version: {}\n", env!("CARGO_PKG_VERSION")).as_bytes())?);
        }
        (None, "" | "help") => {
            return Ok(write(
                arguments.get(position + 1).and_then(|name| find(&text(name))).map_or_else(overview, help).as_bytes(),
            )?);
        }
        (None, _) => return Err(Error::Usage(format!("unknown command {name:?}\n\n{}", overview()))),
    };
    let known = [kubectl::FLAGS, command.flags].concat();
    let arguments = [&arguments[..position], &arguments[position + 1..]].concat();
    let (own, passed) =
        if command.action == Action::Ctl { ctl::split(&arguments, &known) } else { (arguments, Vec::new()) };
    let usage = |problem: String| Error::Usage(format!("{problem}\n\n{}", help(command)));
    let parsed = flags::parse(&[&known], &own).map_err(|error| usage(error.to_string()))?;
    if parsed.help {
        return Ok(write(help(command).as_bytes())?);
    }
    let (name, member) = match &parsed.args[..] {
        [name] => (name, None),
        [name, member] if command.arguments == WITH_MEMBER => (name, Some(member)),
        [] => return Err(usage("pass the name of a QuorateCluster; `kubectl get qc` lists them".to_owned())),
        [.., last] => return Err(usage(format!("unexpected argument {:?}", text(last)))),
    };
    let cluster = Cluster::read(Kubectl::new(&parsed), &text(name))?;
    let member = member.map(|member| cluster.member(&text(member))).transpose()?;
    match command.action {
        Action::Status => status::run(&cluster, &parsed),
        Action::Ctl => ctl::run(&cluster, &parsed, &passed, environment),
        Action::Ui => ui::run(cluster, &parsed, environment),
        Action::Backup => requests::backup(&cluster, &parsed),
        Action::Restore => requests::restore(&cluster, &parsed),
        Action::Promote => requests::promote(&cluster, &parsed, member),
        Action::Rejoin => requests::rejoin(&cluster, &parsed),
        Action::Restart => requests::restart(&cluster, &parsed, member),
        Action::Logs => Err(logs::run(&cluster, &parsed, member)),
        Action::Doctor => doctor::run(&cluster, &parsed, environment),
    }
}

fn overview() -> String {
    let commands: String = COMMANDS.iter().map(|command| format!("  {:8} {}\n", command.name, command.about)).collect();
    format!(
        "Manages the clusters of the Quorate operator.\n\nUsage:\n  kubectl quorate COMMAND CLUSTER [flags]\n\nCommands:\n{commands}"
    )
}

fn help(command: &Command) -> String {
    let Command { name, arguments, about, .. } = command;
    let flags = flags::usage(&[command.flags, kubectl::FLAGS].concat(), Some(name));
    format!("{about}\n\nUsage:\n  kubectl quorate {name} {arguments}\n\nFlags:\n{flags}")
}
