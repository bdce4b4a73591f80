//! Serves the lease keep-alives of one stream, in order. Pending keep-alives are renewed in batches by the task that
//! writes the responses, so that a keep-alive wakes no other task and needs no allocation.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesOrdered, FuturesUnordered};
use futures::{Stream, StreamExt};
use quorate_api::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::standby::Primary;
use crate::state::call::Call;

/// Maximum number of keep-alives in a batch.
const BATCH_MAX: usize = 256;
/// Maximum number of keep-alives that wait concurrently, for example for a confirmation of leadership.
const WAITING_MAX: usize = 1_024;
/// Maximum number of keep-alives read ahead, at 8 bytes each.
const READ_AHEAD_MAX: usize = 65_536;

pub type Renewed = Result<pb::LeaseKeepAliveResponse, Status>;

/// The leases that a client wants to renew. An error is the last item.
pub type Requests = BoxStream<'static, Result<i64, Status>>;

/// Renews leases.
pub trait Renew: Send + Unpin + 'static {
    /// Renews these leases in order, stopping before the first that has to wait. Appends their responses, and returns
    /// their number.
    fn immediately(&self, ids: &[i64], answers: &mut VecDeque<Renewed>) -> usize;

    /// Renews a lease, however long it has to wait.
    fn later(&self, id: i64) -> BoxFuture<'static, Renewed>;
}

/// Renews the cluster's leases on behalf of one client.
pub struct Leases {
    pub primary: Primary,
    pub call: Arc<Call>,
}

impl Renew for Leases {
    fn immediately(&self, ids: &[i64], responses: &mut VecDeque<Renewed>) -> usize {
        let store = self.primary.store();
        if store.access().has_users() {
            // The permission to renew a lease depends on its keys.
            return 0;
        }
        // As in etcd the header is older than the renewal.
        let header = Some(store.header(0));
        let respond = |id, ttl| responses.push_back(Ok(pb::LeaseKeepAliveResponse { header, id, ttl }));
        store.lessor().keep_alive_alone(store, ids, respond)
    }

    fn later(&self, id: i64) -> BoxFuture<'static, Renewed> {
        Box::pin(renew(self.primary.clone(), self.call.clone(), id))
    }
}

async fn renew(primary: Primary, call: Arc<Call>, id: i64) -> Renewed {
    let store = primary.store();
    store.permissions(&call).permit_renewal(id).await?;
    let header = Some(store.header(0));
    let ttl = primary.keep_alive(&call, id).await?;
    Ok(pb::LeaseKeepAliveResponse { header, id, ttl })
}

/// The response stream of LeaseKeepAlive. It ends at its first error.
pub struct Renewals<R> {
    renew: R,
    /// `None` after the last request.
    requests: Option<Requests>,
    is_read_ahead: bool,
    /// IDs that were read but whose renewal has not started. Empty between polls, and kept to reuse its allocation.
    read: Vec<i64>,
    responses: VecDeque<Renewed>,
    /// Renewals that have to wait. They come after `answers`.
    waiting: FuturesOrdered<BoxFuture<'static, Renewed>>,
    /// The error that has ended the requests.
    failed: Option<Status>,
    /// Completes with the error when the stream must end. In this set, the future is polled only after it is woken, not
    /// for each batch.
    ended: FuturesUnordered<BoxFuture<'static, Status>>,
    is_over: bool,
}

impl<R: Renew> Renewals<R> {
    /// Must be polled inside a tokio runtime.
    pub fn new(renew: R, requests: Requests, ended: BoxFuture<'static, Status>) -> Renewals<R> {
        Renewals {
            renew,
            requests: Some(requests),
            is_read_ahead: false,
            read: Vec::new(),
            responses: VecDeque::new(),
            waiting: FuturesOrdered::new(),
            failed: None,
            ended: std::iter::once(ended).collect(),
            is_over: false,
        }
    }

    fn poll_response(&mut self, context: &mut Context<'_>) -> Poll<Option<Renewed>> {
        loop {
            if let Some(response) = self.responses.pop_front() {
                return Poll::Ready(Some(response));
            }
            // Checked before each batch, so that the stream ends even if its client sends continuously.
            if let Poll::Ready(Some(status)) = self.ended.poll_next_unpin(context) {
                return Poll::Ready(Some(Err(status)));
            }
            let may_have_more = self.read(context);
            self.begin();
            if !self.responses.is_empty() {
                continue;
            }
            if !self.waiting.is_empty()
                && let Poll::Ready(Some(response)) = self.waiting.poll_next_unpin(context)
            {
                return Poll::Ready(Some(response));
            }
            if !may_have_more {
                break;
            }
        }
        if self.requests.is_none() && self.waiting.is_empty() {
            return Poll::Ready(self.failed.take().map(Err));
        }
        Poll::Pending
    }

    /// Reads the available requests, up to the limits. Returns whether more may be available.
    fn read(&mut self, context: &mut Context<'_>) -> bool {
        let most = BATCH_MAX.min(WAITING_MAX.saturating_sub(self.waiting.len()));
        while self.read.len() < most {
            let Some(requests) = &mut self.requests else { return false };
            match requests.poll_next_unpin(context) {
                Poll::Ready(Some(Ok(id))) => self.read.push(id),
                Poll::Ready(last) => {
                    self.failed = last.and_then(Result::err);
                    self.requests = None;
                    return false;
                }
                Poll::Pending => return false,
            }
        }
        // A client renews all its leases in one burst, and may read the responses slowly. HTTP/2 closes a connection
        // with too many small unread frames, so from now on requests are read independently of the responses.
        if !self.is_read_ahead {
            self.is_read_ahead = true;
            self.requests = self.requests.take().map(read_ahead);
        }
        most > 0
    }

    /// Renews the leases that were read. If earlier renewals are waiting, these queue behind them.
    fn begin(&mut self) {
        if self.read.is_empty() {
            return;
        }
        let mut read = std::mem::take(&mut self.read);
        let done = if self.waiting.is_empty() { self.renew.immediately(&read, &mut self.responses) } else { 0 };
        for id in read.drain(..).skip(done) {
            self.waiting.push_back(self.renew.later(id));
        }
        self.read = read;
    }
}

impl<R: Renew> Stream for Renewals<R> {
    type Item = Renewed;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Renewed>> {
        let this = self.get_mut();
        if this.is_over {
            return Poll::Ready(None);
        }
        let response = ready!(this.poll_response(context));
        this.is_over = !matches!(response, Some(Ok(_)));
        Poll::Ready(response)
    }
}

/// Reads requests in a separate task, as fast as they arrive. The task exits when either side of the stream ends.
fn read_ahead(mut requests: Requests) -> Requests {
    let (sender, receiver) = mpsc::channel(READ_AHEAD_MAX);
    tokio::spawn(async move {
        loop {
            let request = tokio::select! {
                request = requests.next() => request,
                () = sender.closed() => return,
            };
            let Some(request) = request else { return };
            let failed = request.is_err();
            if sender.send(request).await.is_err() || failed {
                return;
            }
        }
    });
    ReceiverStream::new(receiver).boxed()
}

#[cfg(test)]
mod tests {

    use std::time::Duration;

    use futures::stream;
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};
    use tokio::sync::{Semaphore, oneshot};

    use super::*;

    /// Nothing here is slow, so a longer wait means a hang.
    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Leases of which some have to wait, as if they were about to expire.
    struct SomeWait {
        waits: fn(i64) -> bool,
        is_known: Arc<Semaphore>,
    }

    fn renewed(id: i64) -> Renewed {
        Ok(pb::LeaseKeepAliveResponse { header: None, id, ttl: 60 })
    }

    impl Renew for SomeWait {
        fn immediately(&self, ids: &[i64], responses: &mut VecDeque<Renewed>) -> usize {
            let done = ids.iter().take_while(|id| !(self.waits)(**id)).count();
            responses.extend(ids[..done].iter().map(|id| renewed(*id)));
            done
        }

        fn later(&self, id: i64) -> BoxFuture<'static, Renewed> {
            let waits_for = (self.waits)(id).then(|| self.is_known.clone());
            Box::pin(async move {
                if let Some(is_known) = waits_for {
                    is_known.acquire().await.unwrap().forget();
                }
                renewed(id)
            })
        }
    }

    fn never() -> BoxFuture<'static, Status> {
        Box::pin(std::future::pending())
    }

    fn ids(responses: &[Renewed]) -> Vec<i64> {
        responses.iter().map(|response| response.as_ref().unwrap().id).collect()
    }

    #[tokio::test]
    async fn responses_keep_their_order_behind_a_lease_that_has_to_wait() {
        let is_known = Arc::new(Semaphore::new(0));
        let asked: Vec<i64> = (0..3 * i64::try_from(WAITING_MAX).unwrap()).collect();
        let requests = stream::iter(asked.clone()).map(Ok).boxed();
        let one_waits = SomeWait { waits: |id| id == 700, is_known: is_known.clone() };
        let mut renewals = Renewals::new(one_waits, requests, never());
        let first: Vec<Renewed> = renewals.by_ref().take(700).collect().await;
        assert_eq!(ids(&first), asked[..700]);
        assert!(futures::poll!(renewals.next()).is_pending());
        is_known.add_permits(1);
        let others: Vec<Renewed> = renewals.collect().await;
        assert_eq!(ids(&others), asked[700..], "and the stream ends with the requests");
    }

    #[tokio::test]
    async fn each_keep_alive_gets_one_response_in_order_for_any_timing() {
        for seed in 0..10 {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let is_known = Arc::new(Semaphore::new(0));
            let (client, requests) = mpsc::channel(READ_AHEAD_MAX);
            let some_wait = SomeWait { waits: |id| id % 97 == 0, is_known: is_known.clone() };
            let mut renewals = Renewals::new(some_wait, ReceiverStream::new(requests).boxed(), never());
            let (responses, mut taken) = mpsc::channel(64);
            tokio::spawn(async move {
                while let Some(response) = renewals.next().await {
                    responses.send(response).await.unwrap();
                }
            });
            let (mut asked, mut responded) = (0, 0);
            let mut take = |response: Renewed| {
                assert_eq!(response.unwrap().id, responded, "seed {seed}");
                responded += 1;
            };
            for _ in 0..100 {
                let count = random.next_u32() % 600;
                match random.next_u32() % 3 {
                    0 => (0..count).for_each(|_| {
                        client.try_send(Ok(asked)).unwrap();
                        asked += 1;
                    }),
                    1 => is_known.add_permits(count as usize / 97),
                    _ => {
                        for _ in 0..count {
                            if let Ok(response) = taken.try_recv() {
                                take(response);
                            }
                            tokio::task::yield_now().await;
                        }
                    }
                }
            }
            drop(client);
            is_known.add_permits(asked as usize);
            let rest = async {
                while let Some(response) = taken.recv().await {
                    take(response);
                }
            };
            tokio::time::timeout(TIMEOUT, rest).await.expect("a wake-up was lost");
            assert_eq!(responded, asked, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn a_burst_is_read_even_if_the_responses_are_not_consumed() {
        let (sender, is_read) = oneshot::channel();
        let last = async move {
            sender.send(()).unwrap();
            Err(Status::internal("broken"))
        };
        let burst = i64::try_from(10 * BATCH_MAX).unwrap();
        let requests = stream::iter(0..burst).map(Ok).chain(stream::once(last)).boxed();
        let none_waits = SomeWait { waits: |_| false, is_known: Arc::new(Semaphore::new(0)) };
        let mut renewals = Renewals::new(none_waits, requests, never());
        assert_eq!(renewals.next().await.unwrap().unwrap().id, 0);
        is_read.await.unwrap();
        let mut others: Vec<Renewed> = renewals.collect().await;
        assert_eq!(others.pop().unwrap().unwrap_err().message(), "broken");
        assert_eq!(ids(&others), (1..burst).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn the_stream_ends_when_it_must_while_a_lease_waits() {
        let (end, ended) = oneshot::channel();
        let ended = Box::pin(async { ended.await.unwrap() });
        let requests = stream::iter([Ok(1), Ok(2)]).chain(stream::pending()).boxed();
        let second_waits = SomeWait { waits: |id| id == 2, is_known: Arc::new(Semaphore::new(0)) };
        let mut renewals = Renewals::new(second_waits, requests, ended);
        assert_eq!(renewals.next().await.unwrap().unwrap().id, 1);
        assert!(futures::poll!(renewals.next()).is_pending());
        end.send(Status::unavailable("stopped")).unwrap();
        assert_eq!(renewals.next().await.unwrap().unwrap_err().message(), "stopped");
        assert!(renewals.next().await.is_none());
    }

    #[tokio::test]
    async fn the_stream_ends_when_it_must_while_keep_alives_arrive_continuously() {
        let endless = stream::iter((0..).map(Ok)).boxed();
        let none_waits = SomeWait { waits: |_| false, is_known: Arc::new(Semaphore::new(0)) };
        let ended = Box::pin(async { Status::unavailable("stopped") });
        let responses: Vec<Renewed> = Renewals::new(none_waits, endless, ended).take(10 * BATCH_MAX).collect().await;
        assert_eq!(responses.last().unwrap().as_ref().unwrap_err().message(), "stopped");
    }
}
