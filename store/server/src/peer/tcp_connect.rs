//! Resolves the host name of a peer, and connects to one of its addresses.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use dns_lookup::{AddrFamily, AddrInfoHints, LookupError, LookupErrorKind, SockType};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpSocket, TcpStream};

pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one address of a host has to respond before the next is tried concurrently, as RFC 8305 recommends. An
/// address may be unreachable, for example where a firewall drops IPv6.
const HEAD_START: Duration = Duration::from_millis(250);
/// Maximum number of addresses tried per host: as many as start within the connect timeout.
const ADDRESSES_MAX: usize = 8;

/// Whether a stopped or lost peer causes this error. `NotFound` is an unknown host name, or a missing Unix socket.
pub(super) fn is_peer_down(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound)
}

/// Unlike Tokio's lookup, this one distinguishes an unknown name from a failure of the name server. Without a `family`, glibc hides a failure
/// for one of the two.
pub(super) async fn resolve(
    host: &str,
    port: u16,
    family: Option<AddrFamily>,
    timeout: Duration,
) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let host = host.to_owned();
    let lookup = tokio::task::spawn_blocking(move || lookup(&host, port, family));
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "the name server does not respond");
    tokio::time::timeout(timeout, lookup).await.map_err(timed_out)??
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
pub(super) async fn connect(found: Vec<SocketAddr>, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let fitting = found.into_iter().filter(|address| from.is_none_or(|from| from.is_ipv4() == address.is_ipv4()));
    first_of(fitting.take(ADDRESSES_MAX).collect(), HEAD_START, |address| connect_from(from, address)).await
}

pub(super) async fn connect_from(from: Option<IpAddr>, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if let Some(from) = from {
        socket.bind((from, 0).into())?;
    }
    socket.connect(address).await
}

/// Returns the first successful connection. The next address is tried when the previous attempts have failed, or have not responded within
/// `head_start`. Of several errors, one of [`is_peer_down`] is preferred, because it starts a fast failover.
async fn first_of<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    head_start: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut left = addresses.into_iter();
    let (mut tried, mut failure) = (FuturesUnordered::new(), io::Error::from(io::ErrorKind::AddrNotAvailable));
    loop {
        tried.extend(left.next().map(&connect));
        let wait = if left.as_slice().is_empty() { Duration::MAX } else { head_start };
        match tokio::time::timeout(wait, tried.next()).await {
            Ok(Some(Ok(connected))) => return Ok(connected),
            Ok(Some(Err(error))) => failure = std::cmp::max_by_key(failure, error, is_peer_down),
            Ok(None) => return Err(failure),
            // The earlier attempt keeps running and may still succeed.
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unresponsive_or_unreachable_address_does_not_hide_the_others() {
        let [silent, refusing, unreachable, responding] =
            [1, 2, 3, 4].map(|last| SocketAddr::from(([127, 0, 0, last], 1)));
        let connect = |address: SocketAddr| async move {
            match address {
                _ if address == silent => std::future::pending().await,
                _ if address == refusing => Err(io::ErrorKind::ConnectionRefused.into()),
                _ if address == unreachable => Err(io::ErrorKind::NetworkUnreachable.into()),
                _ => Ok(address),
            }
        };
        let response = async |addresses: &[SocketAddr]| {
            first_of(addresses.to_vec(), Duration::ZERO, connect).await.map_err(|error| error.kind())
        };
        assert_eq!(response(&[silent, refusing, responding]).await, Ok(responding));
        assert_eq!(response(&[unreachable, refusing, unreachable]).await, Err(io::ErrorKind::ConnectionRefused));
        assert_eq!(response(&[]).await, Err(io::ErrorKind::AddrNotAvailable));
    }
}
