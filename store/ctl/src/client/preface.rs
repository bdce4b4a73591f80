//! Probes a connection with the HTTP/2 preface. The kernel accepts connections for a member that is still starting or
//! hangs; only a member that responds to the preface is serving.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::connector::Stream;

/// The client connection preface (RFC 9113, 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Larger than the SETTINGS frame with which a server responds.
const RECEIVED_BYTES: usize = 1024;
/// The errors of a connection that the peer has closed.
const HUNG_UP: [ErrorKind; 3] = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];

/// A connection on which the preface was sent and the server has responded.
struct Greeted {
    stream: Stream,
    /// Bytes received from the server that have not been read yet.
    received: Bytes,
    /// Number of bytes to discard when the client writes the preface again.
    preface_left: usize,
}

/// Returns once the server has responded. A rejection, such as that of a certificate, also counts as a response: the
/// connection's user then gets the reason.
///
/// # Errors
/// The server closed the connection without sending anything, as a proxy does when its member is down.
pub async fn exchange(mut stream: Stream) -> io::Result<Stream> {
    let mut received = BytesMut::with_capacity(RECEIVED_BYTES);
    let exchanged = async {
        stream.write_all(PREFACE).await?;
        stream.flush().await?;
        stream.read_buf(&mut received).await
    };
    match exchanged.await {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Err(error) if HUNG_UP.contains(&error.kind()) => Err(error),
        _ => Ok(Box::new(Greeted { stream, received: received.freeze(), preface_left: PREFACE.len() })),
    }
}

impl AsyncRead for Greeted {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.received.is_empty() {
            return Pin::new(&mut this.stream).poll_read(cx, buf);
        }
        let bytes = this.received.len().min(buf.remaining());
        buf.put_slice(&this.received.split_to(bytes));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Greeted {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.preface_left == 0 {
            return Pin::new(&mut this.stream).poll_write(cx, bytes);
        }
        let repeated = this.preface_left.min(bytes.len());
        this.preface_left -= repeated;
        Poll::Ready(Ok(repeated))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.preface_left == 0 {
            return Pin::new(&mut this.stream).poll_write_vectored(cx, parts);
        }
        let first = parts.iter().find(|part| !part.is_empty()).map_or(&[][..], |part| &**part);
        Pin::new(this).poll_write(cx, first)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_preface_is_sent_once_and_its_response_is_not_lost() {
        let (client, mut server) = tokio::io::duplex(64);
        let served = tokio::spawn(async move {
            let mut words = [0; PREFACE.len()];
            server.read_exact(&mut words).await.unwrap();
            assert_eq!(words, PREFACE);
            server.write_all(b"settings").await.unwrap();
            let mut rest = Vec::new();
            server.read_to_end(&mut rest).await.unwrap();
            rest
        });
        let mut stream = exchange(Box::new(client)).await.unwrap();
        stream.write_all(PREFACE).await.unwrap();
        stream.write_all(b"a request").await.unwrap();
        let mut response = [0; 8];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(&response, b"settings");
        drop(stream);
        assert_eq!(served.await.unwrap(), b"a request");
    }

    #[tokio::test]
    async fn a_server_that_closes_the_connection_has_not_responded() {
        let (client, mut server) = tokio::io::duplex(64);
        let hangs_up = async move { server.read_exact(&mut [0; PREFACE.len()]).await };
        let (exchanged, _) = tokio::join!(exchange(Box::new(client)), hangs_up);
        assert_eq!(exchanged.err().unwrap().kind(), ErrorKind::UnexpectedEof);
    }
}
