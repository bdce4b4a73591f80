//! An HTTP/1.1 client that keeps its connections open, for the v2 proxy and for discovery by URL.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;

use super::remote::Dialer;
use crate::config::RegistryEndpoint;

/// The idle connections to each endpoint; the same as in etcd's proxy.
const IDLE_MAX: usize = 128;

type Sender = SendRequest<Full<Bytes>>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The request had no effect.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The request may have had an effect.
    #[error("no response: {0}")]
    Lost(hyper::Error),
}

pub(crate) struct HttpClient {
    dialer: Dialer,
    dial_timeout: Duration,
    idle: Arc<Mutex<HashMap<RegistryEndpoint, Vec<Sender>>>>,
}

impl HttpClient {
    pub fn new(dialer: Dialer, dial_timeout: Duration) -> HttpClient {
        HttpClient { dialer, dial_timeout, idle: Arc::default() }
    }

    /// Returns when the response's headers have arrived. The request's URI is only a path and a query.
    ///
    /// # Errors
    /// The network or TLS failed.
    pub async fn send(
        &self,
        endpoint: &RegistryEndpoint,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Error> {
        let host = endpoint.to_string().parse().map_err(|error| Error::Connect(io::Error::other(error)))?;
        request.headers_mut().insert(http::header::HOST, host);
        // Each iteration uses up an idle connection that the server has closed.
        loop {
            let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).get_mut(endpoint).and_then(Vec::pop);
            let is_reused = idle.is_some();
            let mut sender = match idle {
                Some(sender) => sender,
                None => self.connect(endpoint).await.map_err(Error::Connect)?,
            };
            match sender.try_send_request(request).await {
                Ok(response) => {
                    self.reuse(endpoint.clone(), sender);
                    return Ok(response);
                }
                Err(mut error) => match error.take_message() {
                    Some(unsent) if is_reused => request = unsent,
                    Some(_) => return Err(Error::Connect(io::Error::other(error.into_error()))),
                    None => return Err(Error::Lost(error.into_error())),
                },
            }
        }
    }

    async fn connect(&self, endpoint: &RegistryEndpoint) -> io::Result<Sender> {
        tokio::time::timeout(self.dial_timeout, self.dialer.http1(endpoint)).await?
    }

    /// Keeps a connection once its response has been read.
    fn reuse(&self, endpoint: RegistryEndpoint, mut sender: Sender) {
        let idle = self.idle.clone();
        tokio::spawn(async move {
            if sender.ready().await.is_ok() {
                let mut idle = idle.lock().unwrap_or_else(PoisonError::into_inner);
                let senders = idle.entry(endpoint).or_default();
                senders.extend((senders.len() < IDLE_MAX).then_some(sender));
            }
        });
    }
}
