//! TCP keepalive and user timeout for peer connections, so that the kernel closes a connection to a dead peer. By
//! default TCP retransmits with exponential backoff of up to two minutes, even after the network recovers, and a side
//! that only reads waits indefinitely.
//!
//! The kernel also closes the connection if the peer's machine responds but its process reads nothing, because it is
//! stopped or blocked on its disk. For frames that is correct, as in etcd: they would be stale by the time they are
//! read, and a new connection is cheap. The rest of a snapshot does not go stale, so snapshots have a longer timeout.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{KeepAlive, TcpKeepCount, TcpKeepIdle, TcpKeepInterval, TcpUserTimeout};

use super::handshake::Channel;

/// A connection on which nothing was acknowledged or read for this long is dead, as in etcd (its streams'
/// `ConnReadTimeout`).
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The same limit for a snapshot, whose receiver may be blocked on its disk. The receiver waits equally long for the
/// sender.
const SNAPSHOT_SILENCE_MAX: Duration = Duration::from_secs(30);
/// Interval between keepalive probes on an idle connection, in seconds.
const PROBE_SECONDS: u32 = 1;

/// Makes the kernel close the connection when the peer has acknowledged or read nothing for the channel's timeout.
/// Calling it again changes the timeout.
///
/// # Errors
/// The kernel rejected a socket option.
pub(super) fn guard(socket: &impl AsFd, channel: Channel) -> io::Result<()> {
    let silence_max = match channel {
        Channel::Frames | Channel::Discover => SILENCE_MAX,
        Channel::Snapshot | Channel::FetchSnapshot => SNAPSHOT_SILENCE_MAX,
    };
    let probes = u32::try_from(silence_max.as_secs()).unwrap_or(u32::MAX) / PROBE_SECONDS;
    setsockopt(socket, TcpUserTimeout, &u32::try_from(silence_max.as_millis()).unwrap_or(u32::MAX))?;
    setsockopt(socket, TcpKeepIdle, &PROBE_SECONDS)?;
    setsockopt(socket, TcpKeepInterval, &PROBE_SECONDS)?;
    setsockopt(socket, TcpKeepCount, &probes)?;
    setsockopt(socket, KeepAlive, &true)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use nix::sys::socket::getsockopt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn snapshot_connections_have_a_longer_timeout_for_stalled_disks() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let allowed_ms = |channel| {
            guard(&tcp, channel).unwrap();
            getsockopt(&tcp, TcpUserTimeout).unwrap()
        };
        let channels = [Channel::Frames, Channel::Snapshot, Channel::FetchSnapshot];
        assert_eq!(channels.map(allowed_ms), [5_000, 30_000, 30_000]);
    }
}
