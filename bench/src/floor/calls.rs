//! Accepts the baseline server's client calls, using only the `h2` crate. A request that arrives in one piece needs no
//! task.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::Request;
use quorate_api::etcdserverpb as pb;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use super::command::Kind;
use super::member::Member;
use super::response::{begin, send_response};
use crate::error::Result;
use crate::grpc::{CONNECTION_WINDOW, STREAM_WINDOW, first_message, frame, read_body, unframe};
use crate::soak::connection::read;

/// The constant TTL of every lease.
const TTL: i64 = 3_600;

/// Serves all connections. A failure ends only the call or the connection, and with it the measurement.
pub async fn accept(listener: TcpListener, member: Rc<Member>) -> Result<()> {
    loop {
        let (socket, _) = listener.accept().await?;
        tokio::task::spawn_local(connection(socket, member.clone()));
    }
}

async fn connection(socket: TcpStream, member: Rc<Member>) -> Result<()> {
    socket.set_nodelay(true)?;
    let mut builder = h2::server::Builder::new();
    builder.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
    let mut connection = builder.handshake(Socket { socket, has_spoken: false }).await?;
    while let Some((request, respond)) = connection.accept().await.transpose()? {
        let mut call = Box::pin(call(request, respond, member.clone()));
        if poll_fn(|context| Poll::Ready(call.as_mut().poll(context).is_pending())).await {
            tokio::task::spawn_local(call);
        }
    }
    Ok(())
}

async fn call(request: Request<RecvStream>, mut respond: SendResponse<Bytes>, member: Rc<Member>) -> Result<()> {
    let (head, mut body) = request.into_parts();
    let kind = match head.uri.path() {
        "/etcdserverpb.KV/Put" => Kind::Put,
        "/etcdserverpb.KV/Txn" => Kind::Txn,
        "/etcdserverpb.KV/Range" => Kind::Range,
        "/etcdserverpb.Lease/LeaseGrant" => {
            read_body(&mut body).await?;
            send_response(respond, frame(&pb::LeaseGrantResponse { id: 1, ttl: TTL, ..Default::default() }));
            return Ok(());
        }
        "/etcdserverpb.Lease/LeaseKeepAlive" => return renew(body, begin(&mut respond)?).await,
        "/etcdserverpb.Watch/Watch" => {
            let mut events = begin(&mut respond)?;
            events.send_data(frame(&pb::WatchResponse { created: true, ..Default::default() }), false)?;
            member.watchers.borrow_mut().push(events);
            return read_body(&mut body).await.map(drop);
        }
        // Its client sees the stream reset.
        _ => return Ok(()),
    };
    let request = unframe(read_body(&mut body).await?)?;
    if kind == Kind::Range {
        let range: pb::RangeRequest = read(request.clone())?;
        if member.is_alone || range.serializable {
            send_response(respond, member.rows.borrow_mut().range(&range)?);
            return Ok(());
        }
    }
    member.propose(kind, request, respond);
    Ok(())
}

async fn renew(mut requests: RecvStream, mut responses: SendStream<Bytes>) -> Result<()> {
    let mut received = BytesMut::new();
    while let Some(piece) = requests.data().await.transpose()? {
        requests.flow_control().release_capacity(piece.len())?;
        received.extend_from_slice(&piece);
        while let Some(request) = first_message(&mut received)? {
            let pb::LeaseKeepAliveRequest { id } = read(request)?;
            responses.send_data(frame(&pb::LeaseKeepAliveResponse { id, ttl: TTL, header: None }), false)?;
        }
    }
    Ok(())
}

/// Has HTTP/2 collect frames of up to 1 KiB for one system call, as Quorate does (`store/server/src/api/listen/stream.rs`).
struct Socket {
    socket: TcpStream,
    has_spoken: bool,
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, to)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.has_spoken = true;
        Pin::new(&mut self.socket).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.has_spoken
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
