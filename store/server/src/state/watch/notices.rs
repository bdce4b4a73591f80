//! Rare notifications for a stream: that it must close, or that permissions have changed. Polling their futures takes a
//! lock that all streams share, so they are polled only after a wake-up, not for every event.

use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use quorate_api::Error;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;

enum Notice {
    End(Status),
    /// Permissions have changed. Holds the receiver for the next change.
    Permissions(watch::Receiver<u64>),
}

/// The futures of one stream's rare notifications.
pub(super) struct Notices(FuturesUnordered<BoxFuture<'static, Notice>>);

impl Notices {
    /// The stream must end when the hub stops, or when `lost` completes.
    pub fn new(
        stopped: CancellationToken,
        lost: impl Future<Output = Status> + Send + 'static,
        permissions: Option<watch::Receiver<u64>>,
    ) -> Notices {
        // This error makes Go clients resume on another member; "no leader" would end their watches.
        let stopped = stopped.cancelled_owned().map(|()| Notice::End(Error::Stopped.into()));
        let ends = [stopped.boxed(), lost.map(Notice::End).boxed()];
        Notices(ends.into_iter().chain(permissions.map(changed)).collect())
    }

    /// Ready when the stream must end, with the status for its client, or when permissions have changed, with `None`.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Status>> {
        Poll::Ready(ready!(self.0.poll_next_unpin(context)).and_then(|notice| match notice {
            Notice::End(status) => Some(status),
            Notice::Permissions(permissions) => {
                self.0.push(changed(permissions));
                None
            }
        }))
    }

    pub async fn next(&mut self) -> Option<Status> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }
}

fn changed(mut permissions: watch::Receiver<u64>) -> BoxFuture<'static, Notice> {
    let change = async move {
        if permissions.changed().await.is_err() {
            // The sender is gone, so there are no more changes.
            std::future::pending::<()>().await;
        }
        Notice::Permissions(permissions)
    };
    change.boxed()
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn each_permission_change_is_reported_until_the_stream_must_end() {
        let (stopped, permissions) = (CancellationToken::new(), watch::Sender::new(0));
        let lost = std::future::pending::<Status>();
        let mut notices = Notices::new(stopped.clone(), lost, Some(permissions.subscribe()));
        assert!(notices.next().now_or_never().is_none());
        for _ in 0..2 {
            permissions.send_modify(|version| *version += 1);
            assert!(notices.next().await.is_none());
            assert!(notices.next().now_or_never().is_none());
        }
        stopped.cancel();
        assert_eq!(notices.next().await.unwrap().code(), Code::Unavailable);
    }
}
