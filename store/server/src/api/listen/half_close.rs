//! Serves an HTTP/1 client that closes its sending side after the request, as `printf … | socat` does.
//!
//! hyper drops a request at EOF. With its `half_close` setting, it would never notice that the client of a watch or a
//! lock has disconnected. So EOF is only delayed, while the server prepares a response that needs no cancellation.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures::task::AtomicWaker;

#[derive(Debug, Default)]
pub(super) struct HalfClose {
    delays: AtomicUsize,
    reader: AtomicWaker,
}

/// Delays the end of the input until it is dropped.
pub(super) struct Delay(Arc<HalfClose>);

impl HalfClose {
    pub fn delay(self: &Arc<Self>) -> Delay {
        self.delays.fetch_add(1, Ordering::AcqRel);
        Delay(self.clone())
    }

    /// Ready when the end of the input may be reported.
    pub fn poll_end(&self, cx: &Context<'_>) -> Poll<()> {
        self.reader.register(cx.waker());
        if self.delays.load(Ordering::Acquire) == 0 { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        self.0.delays.fetch_sub(1, Ordering::AcqRel);
        self.0.reader.wake();
    }
}
