//! The v2 commands `member` and `cluster-health`.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use quorate_v2::{escape, json};

use super::client::{Client, check, decode};
use super::{Error, print_line};
use crate::command::text;

const MEMBERS: &str = "/v2/members";
/// The interval of `cluster-health --forever`.
const HEALTH_INTERVAL: Duration = Duration::from_secs(10);

fn peer_urls<'a>(urls: impl Iterator<Item = &'a str>) -> Option<(&'static str, String)> {
    Some(("application/json", serde_json::json!({ "peerURLs": urls.collect::<Vec<_>>() }).to_string()))
}

pub(super) async fn member(client: &Client, args: &[Bytes]) -> Result<(), Error> {
    let args: Vec<String> = args.iter().map(text).collect();
    let usage = |usage: &str| Err(Error::other(usage));
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["list"] => list(client).await,
        ["list", ..] => usage("No arguments accepted"),
        ["add", name, url] => add(client, name, url).await,
        ["add", ..] => usage("Provide a name and a single member peerURL"),
        ["remove", id] => remove(client, id).await,
        ["remove", ..] => usage("Provide a single member ID"),
        ["update", id, urls] => {
            let updated =
                client.send(Method::PUT, &format!("{MEMBERS}/{}", escape(id)), peer_urls(urls.split(','))).await;
            updated.and_then(|response| check(&response)).map_err(Error::other)?;
            print_line(format!("Updated member with ID {id} in cluster\n"))
        }
        ["update", ..] => {
            usage("Provide an ID and a list of comma separated peerURL (0xabcd http://example.com,http://example1.com)")
        }
        [other, ..] => Err(Error::UnknownCommand(other.to_owned())),
        [] => usage("Provide a subcommand: list, add, remove or update"),
    }
}

async fn list(client: &Client) -> Result<(), Error> {
    let members = client.members().await.map_err(Error::other)?;
    let leader = client
        .send(Method::GET, "/v2/members/leader", None)
        .await
        .and_then(|response| decode::<json::Member>(&response));
    let leader = leader.map_err(|failure| Error::Other(format!("Failed to get leader:  {failure}")))?;
    members.into_iter().try_for_each(|json::Member { id, name, peer_urls, client_urls }| {
        let (peers, clients, is_leader) = (peer_urls.join(","), client_urls.join(","), id == leader.id);
        print_line(match name.is_empty() {
            true => format!("{id}[unstarted]: peerURLs={peers}\n"),
            false => format!("{id}: name={name} peerURLs={peers} clientURLs={clients} isLeader={is_leader}\n"),
        })
    })
}

async fn add(client: &Client, name: &str, url: &str) -> Result<(), Error> {
    let added = client.send(Method::POST, MEMBERS, peer_urls([url].into_iter())).await;
    let id = added.and_then(|response| decode::<json::Member>(&response)).map_err(Error::other)?.id;
    print_line(format!("Added member named {name} with ID {id} to cluster\n"))?;
    let mut cluster = Vec::new();
    for member in client.members().await.map_err(Error::other)? {
        let name = if member.id == id { name } else { &member.name };
        cluster.extend(member.peer_urls.iter().map(|url| format!("{name}={url}")));
    }
    print_line(format!(
        "\nETCD_NAME={name:?}\nETCD_INITIAL_CLUSTER={:?}\nETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
        cluster.join(",")
    ))
}

async fn remove(client: &Client, id: &str) -> Result<(), Error> {
    let members = client.members().await.map_err(Error::other)?;
    if !members.iter().any(|member| member.id == id) {
        for member in members.iter().filter(|member| member.name == id) {
            eprintln!(
                "Found a member named {id}; if this is correct, please use its ID, eg:\n\tquoratectl member remove {}\n",
                member.id
            );
        }
        return Err(Error::Other(format!("Couldn't find a member in the cluster with an ID of {id}.")));
    }
    let removed = client
        .send(Method::DELETE, &format!("{MEMBERS}/{}", escape(id)), None)
        .await
        .and_then(|response| check(&response));
    removed.map_err(|failure| Error::Other(format!("Received an error trying to remove member {id}: {failure}")))?;
    print_line(format!("Removed member {id} from cluster\n"))
}

pub(super) async fn health(client: &Client, is_repeated: bool) -> Result<(), Error> {
    let members =
        client.members().await.inspect_err(|_| _ = print_line("cluster may be unhealthy: failed to list members\n"))?;
    loop {
        let mut healthy = 0;
        for member in &members {
            healthy += usize::from(is_healthy(client, member).await?);
        }
        let state = if healthy == members.len() {
            "healthy"
        } else if healthy == 0 {
            "unavailable"
        } else {
            "degraded"
        };
        print_line(format!("cluster is {state}\n"))?;
        if !is_repeated {
            return if healthy == members.len() { Ok(()) } else { Err(Error::Unhealthy(state)) };
        }
        print_line("\nnext check after 10 second...\n\n")?;
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}

/// Also prints the result.
async fn is_healthy(client: &Client, json::Member { id, client_urls, .. }: &json::Member) -> Result<bool, Error> {
    for url in client_urls {
        match client.at(vec![url.clone()]).send(Method::GET, "/health", None).await {
            Ok(response) => {
                let is_healthy = serde_json::from_slice::<serde_json::Value>(response.body())
                    .is_ok_and(|body| body["health"] == "true");
                let state = if is_healthy { "healthy" } else { "unhealthy" };
                return print_line(format!("member {id} is {state}: got {state} result from {url}\n"))
                    .map(|()| is_healthy);
            }
            Err(failure) => print_line(format!("failed to check the health of member {id} on {url}: {failure}\n"))?,
        }
    }
    print_line(match client_urls.is_empty() {
        true => format!("member {id} is unreachable: no available published client urls\n"),
        false => format!("member {id} is unreachable: [{}] are all unreachable\n", client_urls.join(" ")),
    })?;
    Ok(false)
}
