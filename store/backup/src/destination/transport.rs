//! The HTTP client for all requests to buckets and to token services. It limits the time without progress, not the duration of a request, so
//! that transfers work on slow links.
//!
//! Three limits cover a request. The kernel closes a connection whose peer accepts no data (`TCP_USER_TIMEOUT`). [`Progress`] limits the wait
//! for the response, counted from the last data sent. [`with_idle_timeout`] limits the pauses in the response body.

use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, TryStreamExt};
use http::header::CONTENT_LENGTH;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use rustls::ClientConfig;
use tokio::time::{Instant, timeout, timeout_at};

use super::retry::Attempts;

/// Time without progress after which the user is notified.
const NOTICE_AFTER: Duration = Duration::from_secs(5);
/// Upload progress is recorded in steps of this size, the largest TLS record.
const STEP_BYTES: usize = 16 << 10;
/// Data that count as sent may still be in the socket buffer, which Linux lets grow to this size.
const BUFFERED_BYTES_MAX: usize = 4 << 20;
/// Buffered data of this size extend the wait for a response by one idle timeout. By default that allows for 17 KiB/s on each connection even
/// with the largest buffers, as they occur with a local proxy.
const BYTES_PER_TIMEOUT: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
#[error("the connection made no progress for {} s", .0.as_secs())]
struct Stalled(Duration);

impl From<Stalled> for HttpError {
    fn from(stalled: Stalled) -> HttpError {
        HttpError::new(HttpErrorKind::Timeout, stalled)
    }
}

/// Creates the HTTP clients of one destination.
#[derive(Debug)]
pub(super) struct Connector {
    pub tls: ClientConfig,
    /// Whether the user has configured an endpoint with `http://`.
    pub allows_http: bool,
    pub attempts: Arc<Attempts>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, object_store::Error> {
        // `object_store` sets these two options for metadata services.
        let option = |key| options.get_config_value(&key).unwrap_or_default();
        let allows_http = self.allows_http || option(ClientConfigKey::AllowHttp) == "true";
        let connect_timeout = humantime::parse_duration(&option(ClientConfigKey::ConnectTimeout));
        let idle_timeout = self.attempts.idle_timeout();
        let builder = reqwest::Client::builder()
            .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .tls_backend_preconfigured(self.tls.clone())
            .https_only(!allows_http)
            .http1_only()
            .connect_timeout(connect_timeout.unwrap_or(idle_timeout))
            // Decompression would hide the size of an object.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate();
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(idle_timeout);
        let client =
            builder.build().map_err(|error| object_store::Error::Generic { store: "HTTP", source: error.into() })?;
        Ok(HttpClient::new(Transport { client, attempts: self.attempts.clone() }))
    }
}

#[derive(Debug)]
struct Transport {
    client: reqwest::Client,
    attempts: Arc<Attempts>,
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let progress = Progress::new();
        let request = reqwest::Request::try_from(progress.track(request)).map_err(classified)?;
        let mut response = pin!(self.client.execute(request));
        let idle_timeout = self.attempts.idle_timeout();
        let response = match progress.wait(&mut response, NOTICE_AFTER.min(idle_timeout)).await {
            Ok(response) => response,
            Err(_) => {
                self.attempts.report("no response yet");
                progress.wait(&mut response, idle_timeout).await?
            }
        };
        let response = http::Response::from(response.map_err(classified)?);
        Ok(response.map(|body| with_idle_timeout(body, idle_timeout)))
    }
}

/// Gives an error the kind that decides whether the request is retried.
fn classified(error: reqwest::Error) -> HttpError {
    let is_permanent = error.is_builder() || error.is_redirect();
    let kind = if is_permanent { HttpErrorKind::Unknown } else { HttpErrorKind::Interrupted };
    // The URL may contain a token.
    HttpError::new(kind, error.without_url())
}

/// When a connection last accepted a part of the request body, and how many bytes it has accepted in total.
#[derive(Clone)]
struct Progress(Arc<Mutex<(Instant, usize)>>);

impl Progress {
    fn new() -> Progress {
        Progress(Arc::new(Mutex::new((Instant::now(), 0))))
    }

    fn record(&self, bytes: usize) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *state = (Instant::now(), state.1 + bytes);
    }

    /// The same request, whose body records its progress here.
    fn track(&self, request: HttpRequest) -> http::Request<reqwest::Body> {
        let (mut head, body) = request.into_parts();
        // Only a body that is not streamed can be sent again after a redirect.
        if let Some(small) = body.as_bytes().filter(|bytes| bytes.len() <= STEP_BYTES) {
            return http::Request::from_parts(head, small.clone().into());
        }
        // Without the length, a stream is sent with chunked encoding, which buckets reject.
        head.headers.entry(CONTENT_LENGTH).or_insert(body.content_length().into());
        let steps = |bytes: Bytes| {
            let starts = (0..bytes.len()).step_by(STEP_BYTES);
            let step = move |start: usize| Ok::<_, HttpError>(bytes.slice(start..bytes.len().min(start + STEP_BYTES)));
            stream::iter(starts.map(step))
        };
        let progress = self.clone();
        let frames = body.into_data_stream().map_ok(steps).try_flatten().map_ok(move |step| {
            progress.record(step.len());
            Frame::data(step)
        });
        http::Request::from_parts(head, reqwest::Body::wrap(StreamBody::new(frames)))
    }

    /// The time of the last progress, and how long to wait from then on.
    fn allowance(&self, limit: Duration) -> (Instant, Duration) {
        let (last, sent) = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        (last, limit.mul_f64(1.0 + sent.min(BUFFERED_BYTES_MAX) as f64 / BYTES_PER_TIMEOUT as f64))
    }

    /// Waits for a response as long as the request makes progress.
    async fn wait<F: Future + Unpin>(&self, response: &mut F, limit: Duration) -> Result<F::Output, Stalled> {
        // Only progress moves the deadline, so the size of the body bounds this loop.
        loop {
            let (last, allowed) = self.allowance(limit);
            match timeout_at(last + allowed, &mut *response).await {
                Ok(response) => return Ok(response),
                Err(_) if self.allowance(limit) == (last, allowed) => return Err(Stalled(allowed)),
                Err(_) => {}
            }
        }
    }
}

/// The same body, which fails if no data arrive for `limit`.
fn with_idle_timeout(body: reqwest::Body, limit: Duration) -> HttpResponseBody {
    let frames = stream::try_unfold(body, move |mut body| async move {
        let frame = timeout(limit, body.frame()).await.map_err(|_| Stalled(limit))?;
        Ok::<_, HttpError>(frame.transpose().map_err(classified)?.map(|frame| (frame, body)))
    });
    HttpResponseBody::new(StreamBody::new(frames))
}
