//! Code shared by `lock` and `elect`: wait for the head of a queue, hold it until interrupted, and always release it.

use bytes::Bytes;
use quorate_api::etcdserverpb::RangeResponse;
use tokio::time::{Instant, timeout};

use super::signals::Signals;
use super::{Context, connect};
use crate::Error;
use crate::client::queue::QueueEntry;
use crate::client::session::Session;
use crate::client::{Client, call_any};

pub struct Turn<'a> {
    context: &'a Context,
    client: Client,
    session: Session,
    signals: Signals,
}

impl Turn<'_> {
    /// Connects and opens a session of `ttl` seconds. Signals are caught from here on, so the caller must reach
    /// [`Turn::end`].
    pub async fn begin(context: &Context, ttl: i64) -> Result<Turn<'_>, Error> {
        let mut signals = Signals::listen()?;
        let (client, session) = tokio::select! {
            opened = open(context, ttl) => opened?,
            () = signals.received() => return Err(Error::Canceled),
        };
        Ok(Turn { context, client, session, signals })
    }

    /// Joins the queue `name` and waits until this session is first. Returns its key at that time. A signal cancels the
    /// wait.
    pub async fn reach(&mut self, name: &[u8], value: Bytes, expired: &'static str) -> Result<RangeResponse, Error> {
        let Turn { context, client, session, signals } = self;
        let (lease, options) = (session.lease(), &context.settings.client);
        let reached = async { QueueEntry::take(client, lease, name, value).await?.reached(client, options).await };
        let response = tokio::select! {
            response = reached => response?,
            () = session.expired() => return Err(Error::SessionExpired(expired)),
            () = signals.received() => return Err(Error::Canceled),
        };
        if response.kvs.is_empty() { Err(Error::SessionExpired(expired)) } else { Ok(response) }
    }

    /// Returns on a signal. Losing the session before that is an error.
    pub async fn hold(&mut self, expired: &'static str) -> Result<(), Error> {
        tokio::select! {
            () = self.signals.received() => Ok(()),
            () = self.session.expired() => Err(Error::SessionExpired(expired)),
        }
    }

    /// Leaves the queue. An earlier error in `done` takes precedence over a failure to leave.
    pub async fn end(self, done: Result<(), Error>) -> Result<(), Error> {
        let closed = timeout(self.context.settings.command_timeout, self.session.close()).await;
        done?;
        Ok(closed.map_err(|_| Error::DeadlineExceeded)??)
    }
}

async fn open(context: &Context, ttl: i64) -> Result<(Client, Session), Error> {
    let options = &context.settings.client;
    let client = connect(options, Instant::now() + context.settings.command_timeout).await?;
    let opened = call_any(client, options, async |client| {
        let session = Session::open(&client, options, ttl).await?;
        Ok((client, session))
    });
    Ok(opened.await?)
}
