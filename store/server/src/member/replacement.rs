//! `--replace-lost-member`: a member with an empty data directory removes its previous ID from the cluster, and joins with a new one.
//!
//! It changes the membership as any client does, so the cluster checks its credentials and its own quorum. Each attempt starts from the
//! current configuration, so an interrupted replacement continues at the next start.

use std::time::{Duration, Instant};

use quorate_api::admin::Configuration;

use super::{Error, comma_separated, join, query_peers};
use crate::config::{Config, InitialMember};
use crate::net::tls::Plane;
use crate::storage::datadir::Directory;

/// A cluster rejects membership changes for some seconds after one of its members has connected.
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Settings of `quoratectl` that conflict with the endpoints or the subcommands used here, or hide their errors. It inherits the others, such as
/// credentials.
const IGNORED_VARIABLES: [&str; 4] = ["ENDPOINTS", "DISCOVERY_SRV", "WRITE_OUT", "DEBUG"];

/// Replaces the member if that is enabled, and if it could not be bound because of its place in a running cluster.
pub(super) async fn after(
    bound: Result<(), Error>,
    config: &Config,
    members: &[InitialMember],
    tls: Option<&Plane>,
    directory: &Directory,
) -> Result<(), Error> {
    let is_replaceable = matches!(
        bound,
        Err(Error::Bootstrapped { .. } | Error::NotAdded { .. } | Error::Expected { .. } | Error::Misfit { .. })
    );
    if !is_replaceable || config.replace_lost_member.is_empty() {
        return bound;
    }
    tracing::warn!("the cluster runs, but this member has no data, so it joins as a new member");
    let (started, urls) = (Instant::now(), &config.advertise_peer_urls);
    loop {
        let responses = query_peers::ask(config, members, tls, join::QUERY_TIMEOUT).await;
        let Some(newest) = responses.configurations.first() else {
            return Err(Error::NoPeer { failures: responses.failures.join("; ") });
        };
        let change = match join::find(&newest.members, urls).await {
            None => vec!["add".to_owned(), config.name.clone(), format!("--peer-urls={}", comma_separated(urls))],
            Some(own) if query_peers::ensure_first_start(config, directory, &responses, own.id).is_ok() => {
                return join::bind(config, &responses, newest, own, directory);
            }
            Some(former) => vec!["remove".to_owned(), format!("{:x}", former.id)],
        };
        let output = run(config, newest, &change).await;
        tracing::warn!(change = change.join(" "), output, "requested a membership change");
        if started.elapsed() >= TIMEOUT {
            return Err(Error::Replacement(output));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Runs a subcommand of `quoratectl member`, and returns the first line of its output.
async fn run(config: &Config, configuration: &Configuration, change: &[String]) -> String {
    let others = configuration.members.iter().filter(|member| member.name != config.name && !member.learner);
    let endpoints: Vec<&str> = others.flat_map(|member| &member.client_urls).map(String::as_str).collect();
    let mut command = tokio::process::Command::new(&config.replace_lost_member[0]);
    for variable in IGNORED_VARIABLES {
        command.env_remove(format!("ETCDCTL_{variable}")).env_remove(format!("QUORATECTL_{variable}"));
    }
    command
        .args(&config.replace_lost_member[1..])
        .arg(format!("--endpoints={}", endpoints.join(",")))
        .arg("member")
        .args(change);
    match tokio::time::timeout(TIMEOUT, command.stdin(std::process::Stdio::null()).kill_on_drop(true).output()).await {
        Ok(Ok(output)) => String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            .lines()
            .next()
            .unwrap_or_default()
            .to_owned(),
        Ok(Err(error)) => format!("cannot run {}: {error}", config.replace_lost_member[0]),
        Err(elapsed) => elapsed.to_string(),
    }
}
