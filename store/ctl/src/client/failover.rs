//! A client for long commands. It repeats idempotent calls at other endpoints, and logs in again when its token has expired.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::Error as Api;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tonic::{Code, Response, Status};

use super::retry::is_from_learner;
use super::{Client, Options, is_transient};
use crate::Error;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Clones share one connection.
#[derive(Debug, Clone)]
pub(crate) struct Failover {
    connection: Arc<Mutex<Connection>>,
    /// The timeout of one attempt.
    attempt_timeout: Duration,
    /// No attempt starts later than this after the first.
    retry_timeout: Duration,
}

#[derive(Debug)]
struct Connection {
    options: Options,
    client: Option<Client>,
}

fn is_retriable(error: &Error) -> bool {
    let is_stale =
        |status: &Status| status.code() == Code::Unauthenticated || status.message() == Api::AuthOldRevision.message();
    match error {
        Error::DeadlineExceeded | Error::Client(super::Error::Connect(_)) => true,
        Error::Client(super::Error::Authenticate(status)) => is_transient(status) || is_from_learner(status),
        Error::Rpc(status) => {
            is_transient(status)
                || is_from_learner(status)
                || is_stale(status)
                || status.message() == Api::RequestTooManyRequests.message()
        }
        _ => false,
    }
}

impl Failover {
    /// Connects at the first call. Unless the options limit requests, only the server does, so that any stored value can be restored.
    pub fn new(mut options: Options, timeout: Duration) -> Failover {
        if options.request_bytes_max == 0 {
            options.request_bytes_max = usize::MAX;
        }
        let connection = Arc::new(Mutex::new(Connection { options, client: None }));
        Failover { connection, attempt_timeout: timeout, retry_timeout: timeout }
    }

    /// The same connection, for calls that are retried this long.
    pub fn retrying_for(&self, retry_timeout: Duration) -> Failover {
        Failover { retry_timeout, ..self.clone() }
    }

    /// The same connection, for calls that take this much longer than others.
    pub fn waiting_longer(&self, by: Duration) -> Failover {
        Failover { attempt_timeout: self.attempt_timeout.saturating_add(by), ..self.clone() }
    }

    /// Makes a call that is safe to repeat.
    pub async fn call<Q: Clone, T, F>(&self, request: &Q, call: impl Fn(Client, Q) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let started = Instant::now();
        loop {
            let attempt = async { Ok(call(self.client().await?, request.clone()).await?.into_inner()) };
            match timeout(self.attempt_timeout, attempt).await.unwrap_or(Err(Error::DeadlineExceeded)) {
                Err(error) if is_retriable(&error) => {
                    self.disconnect();
                    if started.elapsed() >= self.retry_timeout {
                        return Err(error);
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                done => return done,
            }
        }
    }

    async fn client(&self) -> Result<Client, Error> {
        let mut connection = self.connection.lock().await;
        if let Some(client) = &connection.client {
            return Ok(client.clone());
        }
        let options = connection.options.clone();
        // The next connection starts at another endpoint, also if this attempt times out.
        connection.options.endpoints.rotate_left(1.min(options.endpoints.len()));
        Ok(connection.client.insert(Client::connect(&options).await?).clone())
    }

    fn disconnect(&self) {
        // If the lock is held, another call is already connecting.
        if let Ok(mut connection) = self.connection.try_lock() {
            connection.client = None;
        }
    }
}
