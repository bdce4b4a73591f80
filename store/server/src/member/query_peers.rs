//! Before it bootstraps or joins, a member with an empty data directory queries the other members of
//! `--initial-cluster` for their configuration, and checks whether they already know it. A member that lost its data
//! lacks entries that it acknowledged, so it must not return under its old id.

use std::net::IpAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate_api::admin;
use quorate_core::startup;

use super::Error;
use crate::config::{Config, InitialMember};
use crate::net::tls::Plane;
use crate::peer;
use crate::storage::datadir::Directory;

/// How long to wait for a newer configuration after the first response.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The responses of the other members.
#[derive(Debug, Default)]
pub struct Replies {
    /// Newest first. Older configurations still show which members existed.
    pub configurations: Vec<admin::Configuration>,
    /// The errors for the members that did not respond.
    pub failures: Vec<String>,
}

/// Queries all other members concurrently, and waits at most `timeout`.
pub async fn ask(config: &Config, members: &[InitialMember], tls: Option<&Plane>, timeout: Duration) -> Replies {
    let others = members.iter().filter(|member| member.name != config.name);
    let mut asked: FuturesUnordered<_> = others.map(|member| ask_one(member, tls, config.peer_local_address)).collect();
    let mut responses = Replies::default();
    let mut end = tokio::time::Instant::now() + timeout;
    while let Ok(Some(response)) = tokio::time::timeout_at(end, asked.next()).await {
        match response {
            Ok(configuration) => {
                if responses.configurations.is_empty() {
                    end = end.min(tokio::time::Instant::now() + GRACE_PERIOD);
                }
                responses.configurations.push(configuration);
            }
            Err(failure) => responses.failures.push(failure),
        }
    }
    if !asked.is_empty() {
        responses.failures.push(format!("{} of them did not respond in time", asked.len()));
    }
    responses.configurations.sort_by_key(|configuration| std::cmp::Reverse(configuration.index));
    responses
}

/// Queries one member, trying its URLs in order.
async fn ask_one(
    member: &InitialMember,
    tls: Option<&Plane>,
    from: Option<IpAddr>,
) -> Result<admin::Configuration, String> {
    let mut failures = Vec::new();
    for url in &member.peer_urls {
        match peer::discover(tls, from, &url.to_string()).await {
            Ok(configuration) => return Ok(configuration),
            Err(error) => failures.push(format!("{url}: {error}")),
        }
    }
    Err(failures.join("; "))
}

/// Prevents a member that has already run with another data directory from starting with an empty one.
///
/// # Errors
/// `Bootstrapped`, if another member knows its client URLs or a different disk id for it.
pub fn ensure_first_start(
    config: &Config,
    directory: &Directory,
    responses: &Replies,
    member_id: u64,
) -> Result<(), Error> {
    let own_disk = directory.member().disk_id;
    let has_run = |member: &admin::Member| startup::has_run_before(&member.client_urls, &member.disk_id, &own_disk);
    for configuration in &responses.configurations {
        if configuration.members.iter().any(|member| member.id == member_id && has_run(member)) {
            return Err(Error::Bootstrapped {
                member: member_id,
                cluster: configuration.cluster_id,
                path: directory.path().to_owned(),
                name: config.name.clone(),
                urls: super::comma_separated(&config.advertise_peer_urls),
            });
        }
    }
    Ok(())
}
