//! The connection between the baseline's leader and a follower. Its frames are those of Raft without failures.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use crate::error::{Error, Result};

/// A follower tries so often to reach its leader, which starts at the same time.
const TRIES_MAX: u32 = 6_000;
const TRY_AGAIN: Duration = Duration::from_millis(10);
/// Kind, number and length.
const HEAD_BYTES: usize = 13;
/// Buffer size for one read.
const READ_BYTES: usize = 64 << 10;

/// A message between members. Batches are numbered from 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// To the leader: commands of a follower's clients.
    Forward(Bytes),
    /// To a follower: the next batch.
    Append(u64, Bytes),
    /// To the leader: the batches up to this one are durable.
    Durable(u64),
    /// To a follower: they are so on a majority.
    Commit(u64),
}

impl Frame {
    fn put(&self, to: &mut BytesMut) {
        let (kind, number, batch) = match self {
            Self::Forward(batch) => (0, 0, &batch[..]),
            Self::Append(number, batch) => (1, *number, &batch[..]),
            Self::Durable(number) => (2, *number, &[][..]),
            Self::Commit(number) => (3, *number, &[][..]),
        };
        to.put_u8(kind);
        to.put_u64(number);
        to.put_u32(u32::try_from(batch.len()).expect("the loader has far less under way"));
        to.put_slice(batch);
    }

    /// The first one, if all of it is there.
    fn take(from: &mut BytesMut) -> Option<Self> {
        let mut head = from.get(..HEAD_BYTES)?;
        let (kind, number, bytes) = (head.get_u8(), head.get_u64(), head.get_u32() as usize);
        if from.len() < HEAD_BYTES + bytes {
            return None;
        }
        from.advance(HEAD_BYTES);
        let batch = from.split_to(bytes).freeze();
        Some(match kind {
            0 => Self::Forward(batch),
            1 => Self::Append(number, batch),
            2 => Self::Durable(number),
            _ => Self::Commit(number),
        })
    }
}

/// The end from which frames come.
pub struct Incoming(OwnedReadHalf);

impl Incoming {
    /// Passes each frame to `take`, until the connection closes.
    pub async fn each(mut self, mut take: impl FnMut(Frame)) -> Result<()> {
        let mut received = BytesMut::new();
        loop {
            if received.capacity() - received.len() < READ_BYTES / 2 {
                received.reserve(READ_BYTES);
            }
            if self.0.read_buf(&mut received).await? == 0 {
                return Err(Error::Connection(std::io::ErrorKind::UnexpectedEof.into()));
            }
            std::iter::from_fn(|| Frame::take(&mut received)).for_each(&mut take);
        }
    }
}

/// The end into which frames go.
pub struct Outgoing {
    /// The number of the member at the other end.
    pub to: u8,
    socket: OwnedWriteHalf,
    waiting: BytesMut,
}

impl Outgoing {
    /// It leaves with the next [`Outgoing::flush`].
    pub fn push(&mut self, frame: &Frame) {
        frame.put(&mut self.waiting);
    }

    /// Writes the buffered data.
    pub async fn flush(&mut self) -> Result<()> {
        self.socket.write_all(&self.waiting).await?;
        self.waiting.clear();
        Ok(())
    }
}

/// The links of a member: to all others for the first one, and to that one for the others.
pub async fn connect(leader: SocketAddr, number: u8, members: u8) -> Result<Vec<(Incoming, Outgoing)>> {
    if number > 0 {
        let mut socket = reach(leader).await?;
        socket.write_u8(number).await?;
        return Ok(vec![link(socket, 0)?]);
    }
    let (listener, mut links) = (TcpListener::bind(leader).await?, Vec::new());
    for _ in 1..members {
        let (mut socket, _) = listener.accept().await?;
        let follower = socket.read_u8().await?;
        links.push(link(socket, follower)?);
    }
    Ok(links)
}

async fn reach(leader: SocketAddr) -> Result<TcpStream> {
    for _ in 1..TRIES_MAX {
        if let Ok(socket) = TcpStream::connect(leader).await {
            return Ok(socket);
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
    Ok(TcpStream::connect(leader).await?)
}

fn link(socket: TcpStream, to: u8) -> Result<(Incoming, Outgoing)> {
    socket.set_nodelay(true)?;
    let (read, socket) = socket.into_split();
    Ok((Incoming(read), Outgoing { to, socket, waiting: BytesMut::new() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_read_however_they_are_cut() {
        let all = [Frame::Forward("one".into()), Frame::Append(7, "two".into()), Frame::Durable(8), Frame::Commit(9)];
        let mut sent = BytesMut::new();
        all.iter().for_each(|frame| frame.put(&mut sent));
        for piece in 1..=sent.len() {
            let (mut received, mut read) = (BytesMut::new(), Vec::new());
            for piece in sent.chunks(piece) {
                received.extend_from_slice(piece);
                read.extend(std::iter::from_fn(|| Frame::take(&mut received)));
            }
            assert_eq!(read, all, "in pieces of {piece}");
        }
    }
}
