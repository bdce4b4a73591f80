//! `logs`: the logs of all members, each line with its pod's name.

use std::os::unix::process::CommandExt;

use super::cluster::Cluster;
use super::error::Error;
use crate::flags::{Flag, Kind, Parsed, flag};

const TAIL: Flag = flag("tail", Kind::Int(-1), "print only this many last lines of each member");

/// All of them are flags of `kubectl logs`.
pub(super) const FLAGS: &[Flag] = &[
    Flag {
        name: "follow",
        short: Some('f'),
        kind: Kind::Bool(false),
        help: "keep printing new lines of the current pods",
    },
    Flag {
        name: "previous",
        short: Some('p'),
        kind: Kind::Bool(false),
        help: "print the log from before the container's last restart",
    },
    flag("since", Kind::Text(""), "print only lines that are newer than a duration, such as 10m"),
    TAIL,
];

/// Replaces this process with `kubectl logs`, and returns only if that fails.
pub(super) fn run(cluster: &Cluster, parsed: &Parsed, member: Option<String>) -> Error {
    let mut command =
        cluster.kubectl.command(&["logs", "--container=quorate", &format!("--tail={}", parsed.int(&TAIL))]);
    match member {
        Some(pod) => command.arg(pod),
        None => command.args([&cluster.selector(), "--prefix", "--ignore-errors", "--max-log-requests=16"]),
    };
    for flag in FLAGS.iter().filter(|flag| parsed.given(flag) && **flag != TAIL) {
        command.arg(match flag.kind {
            Kind::Bool(_) => format!("--{}={}", flag.name, parsed.bool(flag)),
            _ => format!("--{}={}", flag.name, parsed.text(flag)),
        });
    }
    Error::Spawn(command.exec())
}
