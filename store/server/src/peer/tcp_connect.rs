//! Resolves the host name of a peer, and connects to one of its addresses.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use dns_lookup::{AddrFamily, AddrInfoHints, LookupError, LookupErrorKind, SockType};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryFutureExt};
use tokio::net::{TcpSocket, TcpStream};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one address of a host has to respond before the next is tried concurrently, as RFC 8305 recommends. An
/// address may be unreachable, for example where a firewall drops IPv6.
const HEAD_START: Duration = Duration::from_millis(250);
/// Maximum number of addresses tried per host: as many as start within the connect timeout.
const ADDRESSES_MAX: usize = 8;

type Failure = (SocketAddr, io::Error);

/// How much evidence it takes to report an error of [`is_peer_down`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// One such error. This suffices for a fast failover, where a mistake costs at most an election.
    Any,
    /// One for each address, or an unknown name for each IP family. A mistake lets a forced start create a second cluster.
    Conclusive,
}

/// Whether a stopped or lost peer causes this error. `NotFound` is an unknown host name, or a missing Unix socket. `HostUnreachable` does not
/// count: after [`retry_if_unreachable`], it comes from a route or a firewall.
pub(super) fn is_peer_down(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound)
}

/// Unlike Tokio's lookup, this one distinguishes an unknown name from a failure of the name server. For conclusive evidence, it also does so
/// if the query for one IP family fails and the other has no records, which glibc reports as a name without addresses.
pub(super) async fn resolve(host: &str, port: u16, evidence: Evidence) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let host = host.to_owned();
    let lookup = tokio::task::spawn_blocking(move || {
        let mut found = lookup(&host, port, None);
        for family in [AddrFamily::Inet, AddrFamily::Inet6] {
            if evidence == Evidence::Conclusive && found.as_ref().is_err_and(is_peer_down) {
                found = lookup(&host, port, Some(family));
            }
        }
        found
    });
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "the name server does not respond");
    tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.map_err(timed_out)??
}

fn lookup(host: &str, port: u16, family: Option<AddrFamily>) -> io::Result<Vec<SocketAddr>> {
    let hints = AddrInfoHints {
        socktype: SockType::Stream.into(),
        address: family.map_or(0, Into::into),
        ..Default::default()
    };
    let found = dns_lookup::getaddrinfo(Some(host), Some(&port.to_string()), Some(hints)).map_err(lookup_error)?;
    found.map(|entry| Ok(entry?.sockaddr)).collect()
}

fn lookup_error(error: LookupError) -> io::Error {
    match error.kind() {
        LookupErrorKind::NoName | LookupErrorKind::NoData => io::Error::new(io::ErrorKind::NotFound, error),
        _ => io::Error::other(error),
    }
}

/// Connects to whichever address responds first. If `from` is set, only addresses of the same IP family are tried.
pub(super) async fn connect(found: Vec<SocketAddr>, from: Option<IpAddr>, evidence: Evidence) -> io::Result<TcpStream> {
    let fitting = found.into_iter().filter(|address| from.is_none_or(|from| from.is_ipv4() == address.is_ipv4()));
    let addresses: Vec<SocketAddr> = fitting.take(ADDRESSES_MAX).collect();
    let connect = |address: SocketAddr| retry_if_unreachable(move || connect_from(from, address));
    first_of(addresses, HEAD_START, connect).await.map_err(|failures| select_error(failures, evidence))
}

async fn connect_from(from: Option<IpAddr>, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if let Some(from) = from {
        socket.bind((from, 0).into())?;
    }
    socket.connect(address).await
}

/// Address resolution (ARP or NDP) for a powered-off machine fails after 3 s, for all connections that wait for it, so an attempt may fail
/// at any time. The second attempt starts a new resolution and reaches the connect timeout, whereas a route or firewall rejects it again.
async fn retry_if_unreachable<T, F: Future<Output = io::Result<T>>>(connect: impl Fn() -> F) -> io::Result<T> {
    match connect().await {
        Err(error) if error.kind() == io::ErrorKind::HostUnreachable => connect().await,
        result => result,
    }
}

/// Returns the first successful connection, or all failures. The next address is tried when the previous attempts have failed, or have
/// not responded within `head_start`.
async fn first_of<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    head_start: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> Result<T, Vec<Failure>> {
    let mut left = addresses.into_iter();
    let (mut tried, mut failures) = (FuturesUnordered::new(), Vec::new());
    loop {
        tried.extend(left.next().map(|address| connect(address).map_err(move |error| (address, error))));
        let wait = if left.as_slice().is_empty() { Duration::MAX } else { head_start };
        match tokio::time::timeout(wait, tried.next()).await {
            Ok(Some(Ok(connected))) => return Ok(connected),
            Ok(Some(Err(failure))) => failures.push(failure),
            Ok(None) => return Err(failures),
            // The earlier attempt keeps running and may still succeed.
            Err(_) => {}
        }
    }
}

/// A peer may listen on only one of its addresses, for example on the one to which this machine has no route.
fn select_error(failures: Vec<Failure>, evidence: Evidence) -> io::Error {
    let priority = |(address, error): &Failure| match evidence {
        _ if is_peer_down(error) => 1,
        // `localhost` also resolves to `::1` on a machine without IPv6, where no peer can listen on it.
        Evidence::Conclusive if address.ip() != Ipv6Addr::LOCALHOST => 2,
        Evidence::Conclusive | Evidence::Any => 0,
    };
    failures.into_iter().max_by_key(priority).map_or_else(|| io::ErrorKind::AddrNotAvailable.into(), |(_, error)| error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unresponsive_address_does_not_block_the_others() {
        let [silent, refusing, responding] = [1, 2, 3].map(|last| SocketAddr::from(([127, 0, 0, last], 1)));
        let connect = |address: SocketAddr| async move {
            if address == silent {
                std::future::pending::<()>().await;
            }
            if address == refusing { Err(io::Error::from(io::ErrorKind::ConnectionRefused)) } else { Ok(address) }
        };
        let response = async |addresses: &[SocketAddr]| {
            let connected = first_of(addresses.to_vec(), Duration::ZERO, connect).await;
            connected.map_err(|failures| select_error(failures, Evidence::Any).kind())
        };
        assert_eq!(response(&[silent, refusing, responding]).await, Ok(responding));
        assert_eq!(response(&[refusing, refusing]).await, Err(io::ErrorKind::ConnectionRefused));
        assert_eq!(response(&[]).await, Err(io::ErrorKind::AddrNotAvailable));
    }

    #[test]
    fn a_refused_connection_is_not_conclusive_if_another_address_has_no_route() {
        use io::ErrorKind::{ConnectionRefused, NetworkUnreachable};
        for (unreachable, evidence, expected) in [
            ("[2001:db8::1]:1", Evidence::Any, ConnectionRefused),
            ("[2001:db8::1]:1", Evidence::Conclusive, NetworkUnreachable),
            ("[::1]:1", Evidence::Conclusive, ConnectionRefused),
        ] {
            let both = [("127.0.0.1:1", ConnectionRefused), (unreachable, NetworkUnreachable)];
            for order in [both, [both[1], both[0]]] {
                let failures = order.map(|(address, kind)| (address.parse().unwrap(), kind.into()));
                assert_eq!(select_error(failures.into(), evidence).kind(), expected, "{order:?}, {evidence:?}");
            }
        }
    }

    #[test]
    fn an_unreachable_host_is_reported_only_if_the_next_attempt_fails_too() {
        let result = |failures: usize| {
            let attempts = std::cell::Cell::new(0);
            let connect = async || match attempts.replace(attempts.get() + 1) < failures {
                true => Err::<(), _>(io::Error::from(io::ErrorKind::HostUnreachable)),
                false => std::future::pending().await,
            };
            futures::FutureExt::now_or_never(retry_if_unreachable(connect)).map(|result| result.unwrap_err().kind())
        };
        assert_eq!(result(1), None);
        assert_eq!(result(2), Some(io::ErrorKind::HostUnreachable));
    }
}
