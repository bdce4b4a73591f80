//! What a stream seldom hears of: that it must end, or that permissions have changed. Whoever waits for such a thing takes a lock that all
//! streams share, each time that it looks. So here it is looked at only after a wake-up, and not for each event.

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
    /// Permissions have changed. This is who tells of the next change.
    Permissions(watch::Receiver<u64>),
}

/// See the module.
pub(super) struct Notices(FuturesUnordered<BoxFuture<'static, Notice>>);

impl Notices {
    /// The stream must end when the hub stops, or when `lost` completes.
    pub fn new(
        stopped: CancellationToken,
        lost: impl Future<Output = Status> + Send + 'static,
        permissions: Option<watch::Receiver<u64>>,
    ) -> Notices {
        // Clients in Go resume elsewhere after this; "no leader" would end their watches.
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
            // There will be no other.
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
    async fn each_change_of_permissions_is_told_until_the_stream_must_end() {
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
