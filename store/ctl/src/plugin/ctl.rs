//! `ctl`: runs a `quoratectl` command against a cluster.

use bytes::Bytes;

use super::cluster::Cluster;
use super::connection::Connection;
use super::error::Error;
use crate::command_tree::{Action, Body};
use crate::flags::{Flag, Parsed};
use crate::program;
use crate::settings::{self, Environment, PREFIXES, Settings};

/// These variables are meant for another cluster.
const IGNORED_VARIABLES: [&str; 6] = ["ENDPOINTS", "CACERT", "CERT", "KEY", "DISCOVERY_SRV", "API"];

/// Separates the plugin's arguments from those of `quoratectl`. The plugin takes the cluster's name, and its own flags up to `--`. A `--`
/// before the command is dropped.
pub(super) fn split(arguments: &[Bytes], flags: &[Flag]) -> (Vec<Bytes>, Vec<Bytes>) {
    let (mut own, mut rest, mut has_name) = (Vec::new(), Vec::new(), false);
    let mut arguments = arguments.iter().cloned();
    while let Some(argument) = arguments.next() {
        let text = String::from_utf8_lossy(&argument).into_owned();
        let (name, has_value) = text.split_once('=').map_or((text.as_str(), false), |(name, _)| (name, true));
        let is_named = |flag: &Flag| {
            name == format!("--{}", flag.name) || flag.short.is_some_and(|short| name == format!("-{short}"))
        };
        if text == "--" {
            rest.extend((!rest.is_empty()).then_some(argument));
            rest.extend(arguments.by_ref());
        } else if flags.iter().any(is_named) {
            own.push(argument);
            own.extend((!has_value).then(|| arguments.next()).flatten());
        } else if has_name {
            rest.push(argument);
        } else {
            has_name = !text.starts_with('-');
            own.push(argument);
        }
    }
    (own, rest)
}

pub(super) fn run(
    cluster: &Cluster,
    parsed: &Parsed,
    arguments: &[Bytes],
    environment: Environment,
) -> Result<(), Error> {
    let (path, _) = program::locate(arguments);
    let needs_one = matches!(path.last().map(|command| command.body), Some(Body::Action(Action::SnapshotSave)));
    let connection = Connection::arrange(cluster, parsed, needs_one)?;
    Ok(program::run(arguments, with_connection(environment, &connection, arguments))?)
}

/// The settings of a client that the plugin runs itself.
pub(super) fn settings(connection: &Connection, environment: Environment) -> Result<Settings, Error> {
    let mut flags = Parsed::default();
    settings::apply_environment(&mut flags, &with_connection(environment, connection, &[]))?;
    Ok(Settings::new(&flags)?)
}

/// Passes the connection in variables, except for the settings that the user has given.
fn with_connection(mut environment: Environment, connection: &Connection, arguments: &[Bytes]) -> Environment {
    environment.retain(|name, _| {
        !PREFIXES.iter().filter_map(|prefix| name.strip_prefix(prefix)).any(|name| IGNORED_VARIABLES.contains(&name))
    });
    for (flag, value) in &connection.flags {
        let variables = PREFIXES.map(|prefix| format!("{prefix}{}", flag.to_uppercase().replace('-', "_")));
        let mut given = arguments
            .iter()
            .take_while(|argument| *argument != "--")
            .filter_map(|argument| argument.strip_prefix(b"--"));
        let is_given = given.any(|argument| argument.split(|byte| *byte == b'=').next() == Some(flag.as_bytes()));
        // The user of a Secret is as explicit as a flag.
        if *flag == "user" {
            environment.retain(|name, _| {
                !variables.contains(name) && !PREFIXES.iter().any(|prefix| *name == format!("{prefix}PASSWORD"))
            });
        }
        if !is_given && !variables.iter().any(|variable| environment.contains_key(variable)) {
            environment.insert(variables[0].clone(), value.clone());
        }
    }
    environment
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugin::kubectl::FLAGS;

    #[test]
    fn plugin_takes_its_flags_from_anywhere_before_the_dashes() {
        let words = |text: &'static str| text.split_whitespace().map(Bytes::from).collect::<Vec<_>>();
        for (line, own, rest) in [
            ("main get a --prefix -n db", "main -n db", "get a --prefix"),
            ("--context=c main -- put a -n", "--context=c main", "put a -n"),
            ("main lock a -- head -n 1", "main", "lock a -- head -n 1"),
            ("--help", "--help", ""),
        ] {
            assert_eq!(split(&words(line), FLAGS), (words(own), words(rest)));
        }
    }
}
