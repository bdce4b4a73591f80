//! A stream whose incoming bytes pass through a [`Rewrite`] for as long as that is needed. Afterwards a read costs one comparison.

use std::io::{self, IoSlice};
use std::ops::ControlFlow;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A filter for the bytes that a client sends.
pub(crate) trait Rewrite {
    /// Moves bytes from `input` to `output`. It may leave a bounded, incomplete unit in `input`. After `Break`, the rest of `input` and all
    /// later bytes pass unchanged.
    fn rewrite(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> ControlFlow<()>;
}

pub(crate) struct Rewritten<S, R> {
    stream: S,
    state: Option<Box<State<R>>>,
}

struct State<R> {
    /// `None` when only `output` is left to deliver.
    filter: Option<R>,
    input: BytesMut,
    output: BytesMut,
}

impl<S, R> Rewritten<S, R> {
    pub fn new(stream: S, filter: R) -> Self {
        Self::optional(stream, Some(filter))
    }

    /// Without a filter, all bytes pass unchanged.
    pub fn optional(stream: S, filter: Option<R>) -> Self {
        let state = |filter| Box::new(State { filter: Some(filter), input: BytesMut::new(), output: BytesMut::new() });
        Rewritten { stream, state: filter.map(state) }
    }

    pub fn get_ref(&self) -> &S {
        &self.stream
    }
}

impl<S: AsyncRead + Unpin, R: Rewrite> AsyncRead for Rewritten<S, R> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(state) = &mut this.state {
            if !state.output.is_empty() || buf.remaining() == 0 {
                let count = state.output.len().min(buf.remaining());
                buf.put_slice(&state.output[..count]);
                state.output.advance(count);
                return Poll::Ready(Ok(()));
            }
            let Some(filter) = &mut state.filter else {
                this.state = None;
                break;
            };
            if state.input.is_empty() {
                // An idle connection must not keep the buffer of its largest read.
                (state.input, state.output) = Default::default();
            }
            let start = buf.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            let is_eof = buf.filled().len() == start;
            state.input.extend_from_slice(&buf.filled()[start..]);
            buf.set_filled(start);
            if is_eof || filter.rewrite(&mut state.input, &mut state.output).is_break() {
                state.output.unsplit(state.input.split());
                state.filter = None;
            }
        }
        Pin::new(&mut this.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin, R> AsyncWrite for Rewritten<S, R> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, bufs)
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

/// The output of a filter for `bytes` that arrive in chunks of this size. For tests and fuzzers.
pub(crate) fn apply(mut filter: impl Rewrite, bytes: &[u8], chunk_bytes: usize) -> Vec<u8> {
    let (mut input, mut output, mut is_active) = (BytesMut::new(), BytesMut::new(), true);
    for chunk in bytes.chunks(chunk_bytes) {
        input.extend_from_slice(chunk);
        is_active = is_active && filter.rewrite(&mut input, &mut output).is_continue();
    }
    [output, input].concat()
}
