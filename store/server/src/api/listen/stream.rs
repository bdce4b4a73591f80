//! The byte stream of a client connection: TCP or Unix socket, plain or TLS. Its traffic is counted once it is known to
//! carry gRPC.

use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::libc;
use nix::sys::socket::{MsgFlags, recv};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use super::half_close::HalfClose;
use crate::net::socket::canonical;
use crate::net::tls::server_name::Accepted;
use crate::state::auth::CommonName;
use crate::sys::clock::unix_seconds;
use crate::sys::memory::{Counter, Share};
use crate::sys::rate_limit::allows_client;
use crate::telemetry::metrics::Metrics;

pub enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// A connection that is moved from one runtime to another.
pub enum Moved {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl Moved {
    /// Must be called in the new runtime.
    ///
    /// # Errors
    /// The runtime cannot register it.
    pub fn arrive(self) -> io::Result<Stream> {
        Ok(match self {
            Moved::Tcp(stream) => Stream::Tcp(TcpStream::from_std(stream)?),
            Moved::Unix(stream) => Stream::Unix(UnixStream::from_std(stream)?),
        })
    }
}

pub(super) enum Transport {
    Plain(Stream),
    Tls(Box<Accepted<Stream>>),
}

impl Transport {
    /// The address of the client, for the log.
    pub fn remote(&self) -> String {
        match self {
            Transport::Plain(stream) => stream.remote(),
            Transport::Tls(stream) => stream.get_ref().0.get_ref().remote(),
        }
    }

    /// Reports a client certificate that should have been renewed. Only the server sees the copies of a certificate that are in use.
    fn report_expiry(&self, metrics: &Metrics) -> Option<()> {
        let Transport::Tls(stream) = self else { return None };
        let (_, leaf) = x509_parser::parse_x509_certificate(stream.get_ref().1.peer_certificates()?.first()?).ok()?;
        let (start, end, now) =
            (leaf.validity().not_before.timestamp(), leaf.validity().not_after, unix_seconds().cast_signed());
        (end.timestamp() - now < (end.timestamp() - start) / 6).then(|| {
            metrics.server.expiring_client_seen.set(now);
            let (remote, subject) = (self.remote(), leaf.subject().to_string());
            if allows_client(&remote, &subject) {
                tracing::warn!(remote, subject, not_after = %end, "a client's certificate expires soon");
            }
        })
    }

    /// The common name in the client's verified certificate, empty if it has none; `None` without a certificate.
    pub fn common_name(&self) -> Option<CommonName> {
        let Transport::Tls(stream) = self else { return None };
        let leaf = stream.get_ref().1.peer_certificates()?.first()?;
        Some(CommonName(quorate_tls::common_name(leaf).unwrap_or_default().into()))
    }
}

/// A transport that counts its traffic while `rpc` is set.
pub(super) struct Counted {
    transport: Transport,
    /// Whether anything was written.
    has_written: bool,
    rpc: Arc<AtomicBool>,
    begun: Arc<ClientStarted>,
    half_close: Arc<HalfClose>,
    share: Option<Arc<Share>>,
    metrics: Arc<Metrics>,
}

/// Whether the client has sent the HTTP/2 preface or the headers of its first request.
#[derive(Debug, Default)]
pub struct ClientStarted(AtomicBool);

impl ClientStarted {
    pub fn is_done(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub fn note(&self) {
        if !self.is_done() {
            self.0.store(true, Ordering::Relaxed);
        }
    }
}

impl Stream {
    /// Deregisters the stream from its runtime.
    ///
    /// # Errors
    /// The runtime cannot release it.
    pub fn leave(self) -> io::Result<Moved> {
        Ok(match self {
            Stream::Tcp(stream) => Moved::Tcp(stream.into_std()?),
            Stream::Unix(stream) => Moved::Unix(stream.into_std()?),
        })
    }

    /// The address of the client, for the log.
    pub fn remote(&self) -> String {
        match self {
            Stream::Tcp(stream) => {
                stream.peer_addr().map_or_else(|error| error.to_string(), |at| canonical(at).to_string())
            }
            Stream::Unix(_) => "unix".to_owned(),
        }
    }

    /// The round trip that the kernel has measured. Behind a proxy, it is that to the proxy.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        let Stream::Tcp(stream) = self else { return None };
        // SAFETY: all of its fields are integers.
        let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
        let mut size = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).ok()?;
        let (socket, to) = (stream.as_raw_fd(), (&raw mut info).cast());
        // SAFETY: the kernel writes at most `size` bytes, which is the value's size.
        let result = unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, to, &raw mut size) };
        (result == 0).then(|| Duration::from_micros(info.tcpi_rtt.into()))
    }

    /// The first byte from the client, without consuming it; `None` if the client sends nothing.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn first_byte(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let seen = match self {
            Stream::Tcp(stream) => stream.peek(&mut byte).await?,
            Stream::Unix(stream) => {
                let look = || recv(stream.as_raw_fd(), &mut byte, MsgFlags::MSG_PEEK).map_err(io::Error::from);
                stream.async_io(Interest::READABLE, look).await?
            }
        };
        Ok(byte[..seen].first().copied())
    }
}

impl Counted {
    /// Returns the counting transport, the flag that enables counting, and the flag that is set once the client has
    /// started.
    pub fn new(
        transport: Transport,
        share: Option<Arc<Share>>,
        metrics: Arc<Metrics>,
    ) -> (Counted, Arc<AtomicBool>, Arc<ClientStarted>) {
        transport.report_expiry(&metrics);
        let (rpc, begun) = (Arc::new(AtomicBool::new(false)), Arc::new(ClientStarted::default()));
        (
            Counted {
                transport,
                has_written: false,
                rpc: rpc.clone(),
                begun: begun.clone(),
                half_close: Arc::default(),
                share,
                metrics,
            },
            rpc,
            begun,
        )
    }

    pub fn half_close(&self) -> Arc<HalfClose> {
        self.half_close.clone()
    }

    fn transferred(&self, bytes: usize) {
        self.share.as_ref().inspect(|share| share.change(Counter::TransferredBytes, 0, bytes));
    }

    fn sent(&mut self, bytes: usize) {
        self.transferred(bytes);
        self.has_written = true;
        // An HTTP/2 client is sent the settings as soon as its preface is recognized.
        self.begun.note();
        if self.rpc.load(Ordering::Relaxed) {
            self.metrics.network.client_sent_bytes.inc_by(bytes as u64);
        }
    }
}

macro_rules! delegate {
    ($type:ty, $self:ident, $inner:ident, $($variant:pat => $pin:expr),+) => {
        impl AsyncRead for $type {
            fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() { $($variant => $pin.poll_read(cx, buf)),+ }
            }
        }

        impl AsyncWrite for $type {
            fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
                match self.get_mut() { $($variant => $pin.poll_write(cx, buf)),+ }
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                match self.get_mut() { $($variant => $pin.poll_write_vectored(cx, bufs)),+ }
            }

            fn is_write_vectored(&self) -> bool {
                match self { $($variant => $inner.is_write_vectored()),+ }
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() { $($variant => $pin.poll_flush(cx)),+ }
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() { $($variant => $pin.poll_shutdown(cx)),+ }
            }
        }
    };
}

delegate!(Stream, self, inner, Stream::Tcp(inner) => Pin::new(inner), Stream::Unix(inner) => Pin::new(inner));
delegate!(Transport, self, inner, Transport::Plain(inner) => Pin::new(inner), Transport::Tls(inner) => Pin::new(inner));

impl AsyncRead for Counted {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        // A TLS stream that ends without close_notify yields an error, which the next read repeats.
        let read = ready!(Pin::new(&mut this.transport).poll_read(cx, buf));
        let bytes = buf.filled().len() - before;
        if bytes == 0 {
            ready!(this.half_close.poll_end(cx));
        }
        this.transferred(bytes);
        if this.rpc.load(Ordering::Relaxed) {
            this.metrics.network.client_received_bytes.inc_by(bytes as u64);
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = ready!(Pin::new(&mut this.transport).poll_write(cx, buf))?;
        this.sent(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = ready!(Pin::new(&mut this.transport).poll_write_vectored(cx, bufs))?;
        this.sent(written);
        Poll::Ready(Ok(written))
    }

    /// HTTP/2 first calls this when the connection starts. If it returns false, frames of up to 1 KiB are collected in
    /// one buffer. If it returns true, only frames below 256 B are, and every larger frame would need a separate system
    /// call, however many responses are waiting. HTTP/2 calls this again before each write, where true lets larger
    /// frames be written together with the buffer.
    fn is_write_vectored(&self) -> bool {
        self.has_written && self.transport.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().transport).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().transport).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn the_round_trip_is_known_from_the_tcp_handshake() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(Stream::Tcp(listener.accept().await.unwrap().0).round_trip().unwrap() > Duration::ZERO);
    }

    #[tokio::test]
    async fn vectored_writes_are_reported_only_after_the_first_write() {
        let (client, server) = UnixStream::pair().unwrap();
        let (mut counted, ..) =
            Counted::new(Transport::Plain(Stream::Unix(server)), None, Arc::new(Metrics::new(false)));
        assert!(!counted.is_write_vectored());
        counted.write_all(b"settings").await.unwrap();
        assert!(counted.is_write_vectored());
        drop(client);
    }
}
