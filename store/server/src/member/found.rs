//! Founds a cluster as etcd does: every member starts with the same `--initial-cluster` and an empty directory, and writes the same first
//! entries to its log. So they need no agreement.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quorate_api::admin;
use quorate_core::log::MemberId;
use quorate_core::membership::{self, Membership};

use super::{Error, ask, discovery, lifecycle};
use crate::config::{Config, Founding, InitialMember, Url, url::Scheme};
use crate::directory::Directory;
use crate::tls::Plane;

/// How long to wait for other members to say that they know this member already; as in etcd. A member that does not run yet refuses the
/// connection at once, so this does not delay founding.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a host may be without an address, as in etcd: Kubernetes publishes that of a pod some time after it was started.
const NAMED_WITHIN: Duration = Duration::from_secs(30);
/// Between two questions for it.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Whether `--initial-cluster` has this member at the addresses that it advertises, although the URLs differ: one may name the host, and the other its
/// address. As in etcd, the list is what the others go by.
pub async fn is_at_its_place(config: &Config) -> bool {
    let Founding::New { members, .. } = &config.founding else { return false };
    let Some(own) = members.iter().find(|member| member.name == config.name) else { return false };
    if own.peer_urls.len() != config.advertise_peer_urls.len() {
        return false;
    }
    let until = Instant::now() + NAMED_WITHIN;
    let mut advertised = Vec::new();
    for url in &config.advertise_peer_urls {
        advertised.extend(places(url, until).await);
    }
    for url in &own.peer_urls {
        if !places(url, until).await.iter().any(|place| advertised.contains(place)) {
            return false;
        }
    }
    true
}

/// The addresses of a URL. Until this time one is waited for.
async fn places(url: &Url, until: Instant) -> Vec<(Scheme, SocketAddr)> {
    match url.host_port() {
        Some(_) => awaited(until, ASK_AGAIN, async || discovery::places(url).await).await,
        None => Vec::new(),
    }
}

/// What is found until this time, with such a pause between two looks.
async fn awaited<T>(until: Instant, pause: Duration, look: impl AsyncFn() -> Vec<T>) -> Vec<T> {
    loop {
        let found = look().await;
        if !found.is_empty() || Instant::now() + pause > until {
            return found;
        }
        tokio::time::sleep(pause).await;
    }
}

/// Binds an empty directory to the cluster that the flags describe.
///
/// # Errors
/// This member has already run on another directory, the others expect it in another cluster, or the disk.
pub async fn found(
    config: &Config,
    members: &[InitialMember],
    token: &str,
    tls: Option<&Plane>,
    directory: &Directory,
) -> Result<(), Error> {
    let named: Vec<_> = members
        .iter()
        .map(|member| (member.name.clone(), member.peer_urls.iter().map(ToString::to_string).collect(), String::new()))
        .collect();
    let founding = membership::founding(&named, token);
    let own = founding.by_name(&config.name).expect("it was checked that this member is in the list");
    // After a power failure, a member with data starts listening later than those that have lost theirs.
    let deadline = tokio::time::Instant::now() + PATIENCE;
    let answers = loop {
        let answers = ask::ask(config, members, tls, PATIENCE).await;
        ask::refuse_second_start(config, directory, &answers, own.id)?;
        if answers.failures.is_empty() || tokio::time::Instant::now() >= deadline {
            break answers;
        }
        tokio::time::sleep(PATIENCE / 10).await;
    };
    if let Some(cluster) = expecting(&answers.configurations, (founding.cluster_id, own.id), &own.peer_urls) {
        return Err(Error::Expected { cluster, urls: own.peer_urls.join(",") });
    }
    lifecycle::bind_founded(directory, &named, token, &config.name, None)?;
    Ok(())
}

/// Warns a member that is a cluster of its own although its flags list others. A directory with data ignores these flags, as in etcd. So each of several
/// such members looks healthy, and has other data.
pub fn warn_if_alone(founding: &Founding, membership: &Membership) {
    let (Founding::New { members, .. } | Founding::Existing { members, .. }) = founding else { return };
    if members.len() > 1 && membership.members().count() == 1 {
        tracing::warn!(
            "--initial-cluster lists {} members, but this one is a cluster of its own, because its data directory says so. If it is to be one of \
             them, stop it, and delete its data or restore them with that list. If not, remove the others from the list",
            members.len()
        );
    }
}

/// A cluster that runs and has a member with these URLs, which is not the one to be founded: that cluster is another one, or added the member
/// anew. A directory keeps the cluster and the id that it was founded for, so a wrong flag must be found before that. A cluster that has never had
/// a quorum does not count: its own flags may be the wrong ones.
fn expecting(configurations: &[admin::Configuration], founded: (u64, MemberId), peer_urls: &[String]) -> Option<u64> {
    let urls = |urls: &[String]| urls.iter().cloned().collect::<BTreeSet<String>>();
    let expects = |configuration: &&admin::Configuration| {
        let members = &configuration.members;
        let is_another = |member: &admin::Member| (configuration.cluster_id, member.id) != founded;
        members.iter().any(|member| !member.client_urls.is_empty())
            && members.iter().any(|member| urls(&member.peer_urls) == urls(peer_urls) && is_another(member))
    };
    configurations.iter().find(expects).map(|configuration| configuration.cluster_id)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::config::{Request, read};

    #[tokio::test]
    async fn a_member_may_be_listed_by_the_name_of_its_host() {
        for (advertised, expected) in [
            ("http://127.0.0.1:2380", true),
            ("http://127.0.0.1:2381", false),
            ("https://127.0.0.1:2380", false),
            ("http://127.0.0.1:2380,http://127.0.0.1:2381", false),
        ] {
            let advertise = format!("--initial-advertise-peer-urls={advertised}");
            let flags = ["--name=a".to_owned(), "--initial-cluster=a=http://localhost:2380".to_owned(), advertise];
            let Request::Serve(config) = read(flags, []).unwrap() else { panic!("it prints") };
            assert_eq!(is_at_its_place(&config).await, expected, "{advertised}");
        }
    }

    #[tokio::test]
    async fn a_host_that_has_no_address_yet_is_waited_for() {
        let (asked, now, pause) = (Cell::new(0), Instant::now(), Duration::from_millis(1));
        let look = async || {
            asked.set(asked.get() + 1);
            if asked.get() < 3 { Vec::new() } else { vec![asked.get()] }
        };
        assert_eq!(awaited(now + Duration::from_secs(60), pause, look).await, [3]);
        assert!(awaited(now, pause, async || Vec::<u32>::new()).await.is_empty());
    }

    #[test]
    fn only_a_cluster_that_has_had_a_quorum_shows_that_the_flags_of_a_member_are_wrong() {
        let member = |peer: &str, client: &[&str]| admin::Member {
            id: 3,
            peer_urls: vec![peer.to_owned()],
            client_urls: client.iter().map(|url| (*url).to_owned()).collect(),
            ..Default::default()
        };
        let cluster =
            |members: Vec<admin::Member>| admin::Configuration { cluster_id: 7, members, ..Default::default() };
        let own = ["http://a:1".to_owned()];
        let runs = cluster(vec![member("http://a:1", &[]), member("http://b:1", &["http://b:2"])]);
        let alone = cluster(vec![member("http://a:1", &[]), member("http://b:1", &[])]);
        let others = cluster(vec![member("http://b:1", &["http://b:2"])]);
        assert_eq!(expecting(&[alone.clone(), others, runs.clone()], (8, 3), &own), Some(7));
        assert_eq!(expecting(&[alone], (8, 3), &own), None);
        assert_eq!(expecting(std::slice::from_ref(&runs), (7, 3), &own), None, "it is the same cluster");
        assert_eq!(expecting(&[runs], (7, 2), &own), Some(7), "the member was removed, and added anew");
    }
}
