//! Keeps a lease alive, reopening the stream as often as necessary.

use std::time::Duration;

use quorate_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{Client, Options, reconnect};

/// How long the first renewal is retried, as in etcd's client.
const FIRST_RENEWAL_MAX: Duration = Duration::from_secs(5);
/// Delay before a broken keep-alive stream is reopened.
const REOPEN_PAUSE: Duration = Duration::from_millis(100);

/// Renews a lease until the server reports that it is gone, or it expires while no member is reachable. `renewed` is
/// called after each renewal, and stops the renewals by returning an error.
pub async fn keep_alive<E>(
    options: &Options,
    client: &Client,
    id: i64,
    mut renewed: impl FnMut(LeaseKeepAliveResponse) -> Result<(), E>,
) -> Result<(), E> {
    let (mut client, mut options) = (client.clone(), options.clone());
    let mut expires = Instant::now() + FIRST_RENEWAL_MAX;
    // The bound of this loop is `expires`, which only a renewal moves.
    while Instant::now() < expires {
        if let Ok(done) = on_one_stream(&client, id, &mut expires, &mut renewed).await {
            return done;
        }
        tokio::time::sleep(REOPEN_PAUSE).await;
        // Once the lease has expired, there is no point in reconnecting.
        let _ = timeout_at(expires, reconnect(&mut client, &mut options)).await;
    }
    Ok(())
}

/// Renews at every third of the TTL until the server reports that the lease is gone, or `renewed` fails. The outer
/// error is the stream's, and may be transient.
async fn on_one_stream<E>(
    client: &Client,
    id: i64,
    expires: &mut Instant,
    renewed: &mut impl FnMut(LeaseKeepAliveResponse) -> Result<(), E>,
) -> Result<Result<(), E>, Status> {
    let ended = || Status::unavailable("the stream of renewals ended");
    let late = |_| Status::deadline_exceeded("no renewal before the lease expired");
    // The server sends its response headers only with the first renewal, so that request must be queued before the
    // stream is opened.
    let (requests, queue) = mpsc::channel(1);
    requests.send(LeaseKeepAliveRequest { id }).await.map_err(|_| ended())?;
    let mut lease = client.lease();
    let opening = lease.lease_keep_alive(ReceiverStream::new(queue));
    let mut responses = timeout_at(*expires, opening).await.map_err(late)??.into_inner();
    loop {
        let response = timeout_at(*expires, responses.message()).await.map_err(late)??;
        let response = response.ok_or_else(ended)?;
        let Ok(ttl @ 1..) = u64::try_from(response.ttl) else { return Ok(Ok(())) };
        if let Err(error) = renewed(response) {
            return Ok(Err(error));
        }
        *expires = Instant::now() + Duration::from_secs(ttl);
        tokio::time::sleep(Duration::from_secs(ttl) / 3).await;
        requests.send(LeaseKeepAliveRequest { id }).await.map_err(|_| ended())?;
    }
}
