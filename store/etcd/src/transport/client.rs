//! Makes the requests to one peer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use prost::Message as _;
use quorate_core::log::MemberId;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::headers::{PEER_URLS, RECEIVER};
use super::{Body, Database, Error, Host, Local};
use crate::codec::Stream;
use crate::message::Message;

/// As in etcd, a connection is closed after this long without progress.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// etcd syncs the whole database before it responds.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);
/// etcd's errors are one line.
const ERROR_BYTES_MAX: usize = 1_024;

pub(super) struct Client<H> {
    pub local: Arc<Local<H>>,
    pub peer: MemberId,
    /// The first is the one that worked last.
    urls: Vec<String>,
    /// Kept after a successful request.
    connection: Option<Connection>,
}

struct Connection {
    requests: SendRequest<Body>,
    _task: AbortOnDropHandle<hyper::Result<()>>,
}

pub(super) fn body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

pub(super) async fn in_time<T>(work: impl Future<Output = T>) -> Result<T, Error> {
    tokio::time::timeout(TIMEOUT, work).await.map_err(|_| Error::Timeout)
}

impl<H: Host> Client<H> {
    pub fn new(local: Arc<Local<H>>, peer: MemberId, urls: Vec<String>) -> Client<H> {
        Client { local, peer, urls, connection: None }
    }

    /// The response lasts until this client makes another request.
    pub async fn open(&mut self, stream: Stream) -> Result<Incoming, Error> {
        let path = format!("/raft/stream/{}/{:x}", stream.name(), self.local.identity.member_id);
        self.connection = None;
        Ok(in_time(self.request(Method::GET, &path, body(""))).await??.into_body())
    }

    pub async fn post(&mut self, message: &Message) -> Result<(), Error> {
        in_time(self.request(Method::POST, "/raft", body(message.encode_to_vec()))).await?.map(drop)
    }

    pub async fn post_snapshot(mut self, message: &Message, database: Database) -> Result<(), Error> {
        // The body can be sent only once, so an empty request first finds a URL that works.
        let mut probed = Err(Error::NoUrl(self.peer));
        for _ in 0..self.urls.len() {
            probed = in_time(self.request(Method::GET, "/raft/probing", body(""))).await.flatten().map(drop);
            if probed.is_ok() {
                break;
            }
        }
        probed?;
        self.connection = None;
        let progress = Arc::new(Notify::new());
        let notifier = progress.clone();
        let chunks = stream::iter([Ok(Stream::Others.encode(message))]).chain(database);
        let frames = StreamBody::new(chunks.inspect(move |_| notifier.notify_one()).map_ok(Frame::data));
        let stalled = async { while tokio::time::timeout(SNAPSHOT_TIMEOUT, progress.notified()).await.is_ok() {} };
        tokio::select! {
            response = self.request(Method::POST, "/raft/snapshot", frames.boxed_unsync()) => response.map(drop),
            () = stalled => Err(Error::Timeout),
        }
    }

    /// Unless it succeeds, the next request uses the next URL.
    async fn request(&mut self, method: Method, path: &str, body: Body) -> Result<Response<Incoming>, Error> {
        let url = self.urls.first().cloned().ok_or(Error::NoUrl(self.peer))?;
        self.urls.rotate_left(1);
        let mut connection = match self.connection.take().filter(|connection| !connection.requests.is_closed()) {
            Some(connection) => connection,
            None => self.connect(&url).await?,
        };
        let identity = &self.local.identity;
        let authority = url.parse::<http::Uri>().ok().and_then(|url| url.authority().cloned());
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, authority.as_ref().map_or("localhost", |authority| authority.as_str()))
            .header(RECEIVER, format!("{:x}", self.peer))
            .header(PEER_URLS, identity.peer_urls.join(","))
            .body(body)?;
        request.headers_mut().extend(identity.headers());
        connection.requests.ready().await?;
        let response = connection.requests.send_request(request).await?;
        if !response.status().is_success() {
            return Err(self.failure(response).await);
        }
        self.urls.rotate_right(1);
        self.connection = Some(connection);
        Ok(response)
    }

    async fn connect(&self, url: &str) -> Result<Connection, Error> {
        let (requests, task) = http1::handshake(TokioIo::new(self.local.host.connect(url).await?)).await?;
        Ok(Connection { requests, _task: AbortOnDropHandle::new(tokio::spawn(task)) })
    }

    async fn failure(&self, response: Response<Incoming>) -> Error {
        let status = response.status();
        // A proxy or another server at the peer's URL may use these codes too.
        if [StatusCode::GONE, StatusCode::FORBIDDEN].contains(&status)
            && self.local.identity.is_same_cluster(response.headers())
        {
            self.local.host.report_removal(self.peer);
        }
        let text = Limited::new(response.into_body(), ERROR_BYTES_MAX).collect().await;
        let text = text.map(|text| text.to_bytes()).unwrap_or_default();
        Error::Status { status, text: String::from_utf8_lossy(&text).trim_end().to_owned() }
    }
}
