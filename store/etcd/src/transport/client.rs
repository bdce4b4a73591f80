//! Makes the requests to one peer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use prost::Message as _;
use quorate_core::log::MemberId;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::headers::{PEER_URLS, RECEIVER};
use super::{Body, Chunks, Error, Host, Local};
use crate::codec::Stream;
use crate::message::Message;

/// As in etcd, a connection is closed after this long without progress.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// etcd syncs the whole database before it responds.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);
/// etcd's errors are one line.
const ERROR_BYTES_MAX: usize = 1_024;
/// The longest response lists the members.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub(super) struct Client<H> {
    pub local: Arc<Local<H>>,
    pub peer: MemberId,
    pub session: Session,
}

/// What a client keeps between its requests.
pub(super) struct Session {
    /// The first is the one that worked last.
    urls: Vec<String>,
    /// Kept after a response.
    connection: Option<Connection>,
}

impl Session {
    pub fn new(urls: Vec<String>) -> Session {
        Session { urls, connection: None }
    }
}

struct Connection {
    requests: SendRequest<Body>,
    _task: AbortOnDropHandle<hyper::Result<()>>,
}

impl Connection {
    async fn open(io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Connection, Error> {
        let (requests, task) = http1::handshake(TokioIo::new(io)).await?;
        Ok(Connection { requests, _task: AbortOnDropHandle::new(tokio::spawn(task)) })
    }
}

/// A body with these bytes.
pub fn body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

pub(super) async fn in_time<T>(work: impl Future<Output = T>) -> Result<T, Error> {
    tokio::time::timeout(TIMEOUT, work).await.map_err(|_| Error::Timeout)
}

/// Gets a path on a new connection, for a process that is not a member yet. The caller limits the time.
///
/// # Errors
/// No response has arrived.
pub async fn fetch(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    path: &str,
) -> Result<Response<Bytes>, Error> {
    let mut connection = Connection::open(io).await?;
    let request = Request::get(path).header(header::HOST, "localhost").body(body(""))?;
    collect(connection.requests.send_request(request).await?, RESPONSE_BYTES_MAX).await
}

async fn collect(response: Response<Incoming>, bytes_max: usize) -> Result<Response<Bytes>, Error> {
    let (head, content) = response.into_parts();
    let content = Limited::new(content, bytes_max).collect().await.map_err(io::Error::other)?;
    Ok(Response::from_parts(head, content.to_bytes()))
}

impl<H: Host> Client<H> {
    pub fn new(local: Arc<Local<H>>, peer: MemberId, urls: Vec<String>) -> Client<H> {
        Client { local, peer, session: Session::new(urls) }
    }

    /// The response lasts until this client makes another request.
    pub async fn open(&mut self, stream: Stream) -> Result<Incoming, Error> {
        let path = format!("/raft/stream/{}/{:x}", stream.name(), self.local.identity.member_id);
        self.session.connection = None;
        Ok(in_time(self.raft_request(Request::get(path).body(body(""))?)).await??.into_body())
    }

    pub async fn post(&mut self, message: &Message) -> Result<(), Error> {
        in_time(self.raft_request(Request::post("/raft").body(body(message.encode_to_vec()))?)).await?.map(drop)
    }

    pub async fn post_snapshot(mut self, message: &Message, database: Chunks) -> Result<(), Error> {
        let progress = Arc::new(Notify::new());
        let notifier = progress.clone();
        let chunks = stream::iter([Ok(Stream::Others.encode(message))]).chain(database);
        let frames = StreamBody::new(chunks.inspect(move |_| notifier.notify_one()).map_ok(Frame::data));
        let stalled = async { while tokio::time::timeout(SNAPSHOT_TIMEOUT, progress.notified()).await.is_ok() {} };
        tokio::select! {
            response = self.raft_request(Request::post("/raft/snapshot").body(frames.boxed_unsync())?) => response.map(drop),
            () = stalled => Err(Error::Timeout),
        }
    }

    pub async fn call(&mut self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        collect(self.request(request.map(body)).await?, RESPONSE_BYTES_MAX).await
    }

    /// After a failure, the next request starts with the next URL.
    async fn raft_request(&mut self, request: Request<Body>) -> Result<Response<Incoming>, Error> {
        let response = self.request(request).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        // A proxy or another server at the peer's URL may use these codes too.
        if [StatusCode::GONE, StatusCode::FORBIDDEN].contains(&status)
            && self.local.identity.is_same_cluster(response.headers())
        {
            self.local.host.report_removal(self.peer);
        }
        let text = collect(response, ERROR_BYTES_MAX).await.map(Response::into_body).unwrap_or_default();
        self.session.connection = None;
        self.session.urls.rotate_left(1);
        Err(Error::Status { status, text: String::from_utf8_lossy(&text).trim_end().to_owned() })
    }

    async fn request(&mut self, mut request: Request<Body>) -> Result<Response<Incoming>, Error> {
        let mut connection = match self.session.connection.take().filter(|open| !open.requests.is_closed()) {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let (identity, url) = (&self.local.identity, self.session.urls[0].parse::<http::Uri>());
        let authority = url.ok().and_then(|url| Some(url.authority()?.to_string()));
        let headers = request.headers_mut();
        headers.extend(identity.headers());
        for (name, value) in [
            ("host", authority.unwrap_or_else(|| "localhost".to_owned())),
            (RECEIVER, format!("{:x}", self.peer)),
            (PEER_URLS, identity.peer_urls.join(",")),
        ] {
            headers.insert(name, value.try_into().map_err(http::Error::from)?);
        }
        // If the request fails or is dropped, the next one starts with the next URL.
        self.session.urls.rotate_left(1);
        connection.requests.ready().await?;
        let response = connection.requests.send_request(request).await?;
        self.session.urls.rotate_right(1);
        self.session.connection = Some(connection);
        Ok(response)
    }

    /// Tries each URL once, and leaves the one that works first.
    async fn connect(&mut self) -> Result<Connection, Error> {
        let mut last = Error::NoUrl(self.peer);
        for _ in 0..self.session.urls.len() {
            let url = self.session.urls[0].clone();
            self.session.urls.rotate_left(1);
            match self.local.host.connect(&url).await {
                Ok(io) => {
                    self.session.urls.rotate_right(1);
                    return Connection::open(io).await;
                }
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    }
}
