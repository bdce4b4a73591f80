//! A socket that moves to whichever runtime polls it, even underneath TLS. Handshakes run in the main runtime, so that
//! unknown callers cannot keep the driver busy, and frames in the driver's runtime. A plain tokio socket would keep
//! waking the first runtime, which would then wake the second.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::{Handle, Id};

/// A tokio socket that can move to another runtime.
pub(super) trait Movable: AsyncRead + AsyncWrite + Unpin + Sized {
    /// Registers the socket with the current runtime.
    fn moved(self) -> io::Result<Self>;
}

impl Movable for TcpStream {
    fn moved(self) -> io::Result<Self> {
        Self::from_std(self.into_std()?)
    }
}

impl Movable for UnixStream {
    fn moved(self) -> io::Result<Self> {
        Self::from_std(self.into_std()?)
    }
}

/// A socket that follows the runtime that polls it. Invariant: it is used in one runtime at a time, because a task that
/// waits for it in the previous runtime is not woken.
pub(super) struct Socket<S> {
    /// `None` if it could not be moved.
    socket: Option<S>,
    runtime: Id,
}

impl<S: Movable> Socket<S> {
    /// Wraps a socket that belongs to the current runtime.
    pub fn new(socket: S) -> Socket<S> {
        Socket { socket: Some(socket), runtime: Handle::current().id() }
    }

    fn here(&mut self) -> io::Result<Pin<&mut S>> {
        let runtime = Handle::current().id();
        if std::mem::replace(&mut self.runtime, runtime) != runtime {
            self.socket = self.socket.take().map(S::moved).transpose()?;
        }
        self.socket.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl<S: Movable> AsyncRead for Socket<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().here()?.poll_read(context, buffer)
    }
}

impl<S: Movable> AsyncWrite for Socket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().here()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().here()?.poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.as_ref().is_some_and(S::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().here()?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().here()?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn a_socket_outlives_its_first_runtime_without_losing_data() {
        let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
        let (mut here, mut there) = runtime().block_on(async {
            let (here, there) = UnixStream::pair().unwrap();
            let (mut here, mut there) = (Socket::new(here), Socket::new(there));
            here.write_all(b"ab").await.unwrap();
            assert_eq!(there.read_u8().await.unwrap(), b'a');
            (here, there)
        });
        runtime().block_on(async {
            assert_eq!(there.read_u8().await.unwrap(), b'b');
            let (read, written) = tokio::join!(here.read_u8(), there.write_u8(b'c'));
            assert_eq!((read.unwrap(), written.unwrap()), (b'c', ()));
        });
    }
}
