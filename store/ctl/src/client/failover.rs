//! A client for long commands. It repeats idempotent calls at other endpoints, and logs in again when its token has expired.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::Error as Api;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use tonic::{Code, Response, Status};

use super::retry::is_from_learner;
use super::{Client, Options, Token, is_transient};
use crate::Error;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Clones share one connection.
#[derive(Debug, Clone)]
pub(crate) struct Failover {
    connection: Arc<Mutex<Connection>>,
    /// As they were given.
    options: Arc<Options>,
    /// The token of the last login. New connections reuse it, because a login needs a quorum.
    token: watch::Sender<Option<Token>>,
    /// The timeout of one attempt.
    attempt_timeout: Duration,
    /// No attempt starts later than this after the first.
    retry_timeout: Duration,
}

#[derive(Debug)]
struct Connection {
    options: Options,
    client: Option<Client>,
    /// The member has rejected the token.
    needs_login: bool,
}

fn is_stale(status: &Status) -> bool {
    status.code() == Code::Unauthenticated || status.message() == Api::AuthOldRevision.message()
}

/// Whether a call has failed because a member or the cluster is unavailable, and not because of the request.
pub(crate) fn is_retriable(error: &Error) -> bool {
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
        let connection =
            Arc::new(Mutex::new(Connection { options: options.clone(), client: None, needs_login: false }));
        Failover {
            connection,
            options: Arc::new(options),
            token: watch::Sender::new(None),
            attempt_timeout: timeout,
            retry_timeout: timeout,
        }
    }

    /// A separate connection to other endpoints of the same cluster, with the same login.
    pub fn to(&self, endpoints: Vec<String>) -> Failover {
        let options = Options { endpoints, ..Options::clone(&self.options) };
        Failover { token: self.token.clone(), ..Failover::new(options, self.attempt_timeout) }
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The token of the last login.
    pub fn token(&self) -> Option<String> {
        self.token.borrow().as_ref()?.text()
    }

    /// Continues on the connection of `other`, until that fails.
    pub async fn switch_to(&self, other: &Failover) -> Result<(), Error> {
        let client = other.client().await?;
        self.connection.lock().await.client = Some(client);
        Ok(())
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
        let (started, mut has_logged_in) = (Instant::now(), false);
        loop {
            let attempt = async { Ok(call(self.client().await?, request.clone()).await?.into_inner()) };
            match timeout(self.attempt_timeout, attempt).await.unwrap_or(Err(Error::DeadlineExceeded)) {
                Err(error) if is_retriable(&error) => {
                    let needs_login = matches!(&error, Error::Rpc(status) if is_stale(status));
                    self.disconnect(needs_login);
                    let is_first_login = needs_login && !std::mem::replace(&mut has_logged_in, true);
                    if started.elapsed() >= self.retry_timeout && !is_first_login {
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
        let earlier = if std::mem::take(&mut connection.needs_login) { None } else { self.token.borrow().clone() };
        let earlier = earlier.filter(|token| token.text().is_some());
        let logs_in = earlier.is_none();
        let (client, token) = Client::connect_with(&options, earlier).await?;
        if logs_in {
            self.token.send_replace(Some(token));
        }
        Ok(connection.client.insert(client).clone())
    }

    fn disconnect(&self, needs_login: bool) {
        // If the lock is held, another call is already connecting.
        if let Ok(mut connection) = self.connection.try_lock() {
            connection.client = None;
            connection.needs_login |= needs_login;
        }
    }
}
