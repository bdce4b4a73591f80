//! DNS discovery. The SRV targets of `_etcd-server-ssl._tcp.DOMAIN` use TLS, and those of `_etcd-server._tcp.DOMAIN` do
//! not.
//!
//! All members must build the same list, including names, because each writes it as the first entries of its log. So,
//! unlike in etcd, the list does not contain this member's `--name`, which is published once the member runs.

use std::net::SocketAddr;

use quorate_dns::Resolver;

use super::Error;
use crate::config::{Config, DnsCluster, InitialMember, Url, url::Scheme};

/// The members, and the name of this one in that list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    pub members: Vec<InitialMember>,
    pub own: String,
}

/// Looks up the members of a cluster.
///
/// # Errors
/// Neither service has records, or this member is not among their targets.
pub async fn named(resolver: &Resolver, cluster: &DnsCluster, config: &Config) -> Result<Found, Error> {
    let mut own_addresses = Vec::new();
    for url in &config.advertise_peer_urls {
        own_addresses.extend(addresses(url).await);
    }
    let mut members: Vec<InitialMember> = Vec::new();
    let mut own = None;
    for url in urls(resolver, cluster).await? {
        // A member with both records uses TLS; those records come first.
        if members.iter().any(|member| member.name == url.address()) {
            continue;
        }
        if own.is_none() && addresses(&url).await.iter().any(|address| own_addresses.contains(address)) {
            own = Some(url.address().to_owned());
        }
        tracing::info!(%url, "got a member from DNS");
        members.push(InitialMember { name: url.address().to_owned(), peer_urls: vec![url] });
    }
    let own = own.ok_or_else(|| Error::NotNamed(config.name.clone()))?;
    Ok(Found { members, own })
}

/// The peer URLs of a cluster's members, for a proxy.
pub(crate) async fn peer_urls(cluster: &DnsCluster) -> Result<Vec<String>, Error> {
    Ok(urls(&Resolver::of_this_machine(), cluster).await?.iter().map(Url::to_string).collect())
}

async fn urls(resolver: &Resolver, cluster: &DnsCluster) -> Result<Vec<Url>, Error> {
    let dash = if cluster.service_suffix.is_empty() { "" } else { "-" };
    let service = |tls: &str| format!("etcd-server{tls}{dash}{}", cluster.service_suffix);
    let (secure, plain) = (service("-ssl"), service(""));
    let (secure, plain) =
        tokio::join!(resolver.services(&secure, &cluster.domain), resolver.services(&plain, &cluster.domain));
    let (secure, plain) = match (secure, plain) {
        (Err(secure), Err(plain)) => return Err(Error::Records { secure: secure.into(), plain: plain.into() }),
        (secure, plain) => (secure.unwrap_or_default(), plain.unwrap_or_default()),
    };
    let secure = secure.iter().map(|service| ("https", service));
    let all = secure.chain(plain.iter().map(|service| ("http", service)));
    let url = |(scheme, service): (&str, &quorate_dns::Service)| {
        format!("{scheme}://{}:{}", service.target.trim_end_matches('.'), service.port)
            .parse::<Url>()
            .map_err(Error::Target)
    };
    all.map(url).collect()
}

/// Resolves a URL to its addresses; empty if the host name does not currently resolve.
pub async fn addresses(url: &Url) -> Vec<(Scheme, SocketAddr)> {
    let Some(host_port) = url.host_port() else { return Vec::new() };
    match tokio::net::lookup_host(host_port).await {
        Ok(found) => found.map(|address| (url.scheme(), address)).collect(),
        Err(error) => {
            tracing::warn!(%url, %error, "cannot resolve a peer URL");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use simple_dns::rdata::{RData, SRV};
    use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord};
    use tokio::net::UdpSocket;

    use super::*;
    use crate::config::{Request, read};

    /// Responds to SRV queries for the plaintext service with these ports on `localhost`, and to all others with
    /// NXDOMAIN.
    async fn serve(socket: UdpSocket, ports: Vec<u16>) {
        let mut question = [0; 512];
        loop {
            let (length, client) = socket.recv_from(&mut question).await.unwrap();
            let mut response = Packet::parse(&question[..length]).unwrap().into_reply();
            response.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
            let name = response.questions[0].qname.to_string();
            if name.starts_with("_etcd-server-blue._tcp.example.test") {
                for port in &ports {
                    let record = SRV { priority: 0, weight: 0, port: *port, target: Name::new("localhost").unwrap() };
                    let name = Name::new("_etcd-server-blue._tcp.example.test").unwrap();
                    response.answers.push(ResourceRecord::new(name, CLASS::IN, 60, RData::SRV(record)));
                }
            } else {
                *response.rcode_mut() = RCODE::NameError;
            }
            socket.send_to(&response.build_bytes_vec().unwrap(), client).await.unwrap();
        }
    }

    fn config(port: u16) -> Config {
        let flags = [
            "--name=a".to_owned(),
            "--discovery-srv=example.test".to_owned(),
            "--discovery-srv-name=blue".to_owned(),
            format!("--initial-advertise-peer-urls=http://127.0.0.1:{port}"),
        ];
        match read(flags, []).unwrap() {
            Request::Serve(config) => *config,
            Request::Print(text) => panic!("prints {text}"),
        }
    }

    #[tokio::test]
    async fn every_member_discovers_the_same_list_and_finds_itself_in_it() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let resolver = Resolver::asking(vec![socket.local_addr().unwrap()]);
        tokio::spawn(serve(socket, vec![1, 2, 3]));
        let mut lists = Vec::new();
        for port in 1..=3 {
            let config = config(port);
            let crate::config::BootstrapMode::Dns(cluster) = &config.founding else { panic!("{:?}", config.founding) };
            let found = named(&resolver, cluster, &config).await.unwrap();
            assert_eq!(found.own, format!("localhost:{port}"));
            lists.push(found.members);
        }
        assert_eq!(lists[0].len(), 3);
        assert!(lists[0] == lists[1] && lists[1] == lists[2]);
        let stranger = config(4);
        let crate::config::BootstrapMode::Dns(cluster) = &stranger.founding else { panic!("{:?}", stranger.founding) };
        assert!(matches!(named(&resolver, cluster, &stranger).await, Err(Error::NotNamed(name)) if name == "a"));
        let elsewhere = DnsCluster { service_suffix: String::new(), ..cluster.clone() };
        let error = named(&resolver, &elsewhere, &stranger).await.unwrap_err().to_string();
        assert!(error.contains("_etcd-server._tcp.example.test") && error.ends_with("no such host"), "{error}");
    }
}
