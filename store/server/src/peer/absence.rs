//! Checks that a peer is stopped or lost, for `--force-new-cluster`. A mistake creates a second cluster, so unlike a dial, this check needs
//! a result for each IP family and each address: the peer may listen on only one of them.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use dns_lookup::AddrFamily;
use futures::future::join_all;
use quorate_dns::Resolver;
use tokio::net::UnixStream;

use super::connection::{Endpoint, TCP_TIMEOUT};
use super::tcp_connect::{LOOKUP_TIMEOUT, connect_from, is_peer_down, resolve};

const HOSTS_FILE: &str = "/etc/hosts";
/// For `getaddrinfo`. By default, glibc tries each of three name servers twice, for up to 5 s.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Succeeds if the peer's name is unknown, or each of its addresses refuses or ignores connections.
///
/// # Errors
/// The reason why a peer may be running at this URL.
pub(crate) async fn ensure_absent(url: &str, from: Option<IpAddr>) -> io::Result<()> {
    let addresses = match Endpoint::parse(url) {
        Some(Endpoint::Tcp { host, port, .. }) => addresses_of(&host, port).await?,
        Some(Endpoint::Unix { path, .. }) => return probe_socket(&path).await,
        None => return Ok(()),
    };
    probe_all(addresses, from).await
}

/// For a URL at which this process has reached itself: its name may also have the address of a peer.
///
/// # Errors
/// The reason why a peer may be running at an address of another machine.
pub(crate) async fn ensure_absent_elsewhere(url: &str, from: Option<IpAddr>) -> io::Result<()> {
    let Some(Endpoint::Tcp { host, port, .. }) = Endpoint::parse(url) else { return Ok(()) };
    let mut addresses = addresses_of(&host, port).await?;
    // A single address leads to this process, possibly through NAT.
    if addresses.len() == 1 {
        return Ok(());
    }
    addresses.retain(|address| std::net::UdpSocket::bind((address.ip(), 0)).is_err());
    probe_all(addresses, from).await
}

async fn probe_all(addresses: Vec<SocketAddr>, from: Option<IpAddr>) -> io::Result<()> {
    join_all(addresses.into_iter().map(|address| probe(address, from))).await.into_iter().collect()
}

async fn probe_socket(path: &Path) -> io::Result<()> {
    match UnixStream::connect(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound && path.is_relative() => {
            Err(io::Error::other("its socket has a relative path, and may be in another working directory"))
        }
        connected => ensure_refused(connected),
    }
}

async fn addresses_of(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let lookup = async |timeout: Duration| {
        join_all([AddrFamily::Inet, AddrFamily::Inet6].map(|family| resolve(host, port, Some(family), timeout))).await
    };
    let hosts_file = tokio::fs::read_to_string(HOSTS_FILE).await.unwrap_or_default();
    if host.parse::<IpAddr>().is_ok() || is_listed(&hosts_file, host) {
        return all_addresses(lookup(LOOKUP_TIMEOUT).await, true);
    }
    // `getaddrinfo` reports only the result of the last search domain and of the last source in nsswitch.conf, which hides earlier failures.
    let in_dns = Resolver::of_the_c_library().addresses(host).await.map_err(io::Error::other)?;
    if in_dns.is_empty() {
        return all_addresses(lookup(RESOLVER_TIMEOUT).await, false);
    }
    Ok(in_dns.into_iter().map(|address| SocketAddr::new(address, port)).collect())
}

/// Merges the lookups of both IP families. A failed one may hide an address. The exception is a name from the hosts file, for which a machine
/// needs no name server.
fn all_addresses(lookups: Vec<io::Result<Vec<SocketAddr>>>, is_in_hosts_file: bool) -> io::Result<Vec<SocketAddr>> {
    let is_complete = is_in_hosts_file && lookups.iter().any(Result::is_ok);
    let mut addresses = Vec::new();
    for lookup in lookups {
        match lookup {
            Ok(found) => addresses.extend(found),
            Err(error) if is_complete || is_peer_down(&error) => {}
            Err(error) => return Err(error),
        }
    }
    addresses.dedup();
    Ok(addresses)
}

fn is_listed(hosts_file: &str, host: &str) -> bool {
    let entries = hosts_file.lines().filter_map(|line| line.split('#').next());
    entries.flat_map(|entry| entry.split_whitespace().skip(1)).any(|name| name.eq_ignore_ascii_case(host))
}

async fn probe(address: SocketAddr, from: Option<IpAddr>) -> io::Result<()> {
    let from = from.filter(|from| from.is_ipv4() == address.is_ipv4());
    match tokio::time::timeout(TCP_TIMEOUT, retry_if_unreachable(|| connect_from(from, address))).await {
        Err(_) => Ok(()),
        // `localhost` also resolves to `::1` on a machine without IPv6, where no peer can listen on it.
        Ok(Err(_)) if address.ip() == Ipv6Addr::LOCALHOST && !has_ipv6_loopback() => Ok(()),
        Ok(result) => ensure_refused(result).map_err(|error| io::Error::other(format!("{address}: {error}"))),
    }
}

fn has_ipv6_loopback() -> bool {
    let is_missing = |error: io::Error| {
        error.kind() == ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(nix::libc::EAFNOSUPPORT)
    };
    !std::net::UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_err_and(is_missing)
}

fn ensure_refused<T>(connected: io::Result<T>) -> io::Result<()> {
    match connected {
        Ok(_) => Err(io::Error::other("it accepts connections")),
        Err(error) if is_peer_down(&error) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Address resolution (ARP or NDP) for a powered-off machine fails after 3 s, for all connections that wait for it, so an attempt may fail
/// at any time. The second attempt starts a new resolution and reaches the connect timeout, whereas a route or firewall rejects it again.
async fn retry_if_unreachable<T, F: Future<Output = io::Result<T>>>(connect: impl Fn() -> F) -> io::Result<T> {
    match connect().await {
        Err(error) if error.kind() == ErrorKind::HostUnreachable => connect().await,
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_lookup_is_ignored_only_if_the_hosts_file_has_supplied_an_address() {
        let found = || Ok(vec![SocketAddr::from(([127, 0, 0, 9], 1))]);
        let (unknown, failed) = (|| Err(ErrorKind::NotFound.into()), || Err(ErrorKind::TimedOut.into()));
        let count = |lookups, is_in_hosts_file| all_addresses(lookups, is_in_hosts_file).ok().map(|all| all.len());
        assert_eq!(count(vec![unknown(), unknown()], false), Some(0));
        assert_eq!(count(vec![found(), unknown()], false), Some(1));
        assert_eq!(count(vec![found(), failed()], false), None);
        assert_eq!(count(vec![failed(), found()], true), Some(1));
        assert_eq!(count(vec![failed(), unknown()], true), None);
    }

    #[tokio::test]
    async fn a_missing_socket_counts_as_a_stopped_peer_only_if_its_path_is_absolute() {
        let dir = tempfile::tempdir().unwrap();
        ensure_absent(&format!("unix://{}/peer:2380", dir.path().display()), None).await.unwrap();
        let error = ensure_absent("unix://missing-peer:2380", None).await.unwrap_err();
        assert!(error.to_string().contains("relative path"), "{error}");
    }

    #[test]
    fn the_hosts_file_lists_names_and_aliases_but_not_comments() {
        let file = "# 10.0.0.1 old\n10.0.0.2\tPeer.example alias # note\r\n";
        let listed = ["peer.example", "alias", "old", "note", "peer"].map(|host| is_listed(file, host));
        assert_eq!(listed, [true, true, false, false, false]);
    }

    #[test]
    fn an_unreachable_host_is_reported_only_if_the_next_attempt_fails_too() {
        let result = |failures: usize| {
            let attempts = std::cell::Cell::new(0);
            let connect = async || match attempts.replace(attempts.get() + 1) < failures {
                true => Err::<(), _>(io::Error::from(ErrorKind::HostUnreachable)),
                false => std::future::pending().await,
            };
            futures::FutureExt::now_or_never(retry_if_unreachable(connect)).map(|result| result.unwrap_err().kind())
        };
        assert_eq!(result(1), None);
        assert_eq!(result(2), Some(ErrorKind::HostUnreachable));
    }
}
