//! An HTTP server on loopback whose responses a test decides, and the successful responses of the three clouds.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::header::RANGE;
use http::request::Parts;
use http::{Method, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_backup::{Access, Destination};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

pub type Reply = Response<UnsyncBoxBody<Bytes, io::Error>>;

/// The URL schemes of the clouds.
pub const CLOUDS: [&str; 3] = ["s3", "gs", "az"];
/// The shortest retry timeout that is also the idle timeout.
pub const SECOND: Duration = Duration::from_secs(1);
/// A retry timeout that no test reaches.
pub const LONG: Duration = Duration::from_secs(180);
/// The content of every object.
pub const CONTENT: &str = "abcdefghijklmnopqrstuvwxyz";

pub struct Server {
    pub url: String,
    requests: Arc<AtomicUsize>,
}

impl Server {
    /// `respond` gets each request with its number, counted from 0.
    pub async fn start<F>(respond: impl Fn(usize, Parts, Incoming) -> F + Send + Sync + 'static) -> Server
    where
        F: Future<Output = Reply> + Send + 'static,
    {
        Server::start_with(None, respond).await
    }

    pub async fn start_with<F>(
        tls: Option<TlsAcceptor>,
        respond: impl Fn(usize, Parts, Incoming) -> F + Send + Sync + 'static,
    ) -> Server
    where
        F: Future<Output = Reply> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{}://{}", if tls.is_some() { "https" } else { "http" }, listener.local_addr().unwrap());
        let requests = Arc::new(AtomicUsize::new(0));
        let (respond, count) = (Arc::new(respond), requests.clone());
        let service = service_fn(move |request: http::Request<Incoming>| {
            let (head, body) = request.into_parts();
            let reply = respond(count.fetch_add(1, Ordering::Relaxed), head, body);
            async move { Ok::<_, io::Error>(reply.await) }
        });
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (tls, service) = (tls.clone(), service.clone());
                tokio::spawn(async move {
                    let http = http1::Builder::new();
                    match tls {
                        Some(tls) => http.serve_connection(TokioIo::new(tls.accept(stream).await.ok()?), service).await,
                        None => http.serve_connection(TokioIo::new(stream), service).await,
                    }
                    .ok()
                });
            }
        });
        Server { url, requests }
    }

    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// The destination `CLOUD://bucket/prefix` on this server.
    pub fn destination(&self, cloud: &str, retry_timeout: Duration) -> Destination {
        self.destination_with(cloud, retry_timeout, &[])
    }

    /// The same with more variables. An empty value removes a variable.
    pub fn destination_with(&self, cloud: &str, retry_timeout: Duration, more: &[(&str, &str)]) -> Destination {
        let google = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
        let variables = [
            ("AWS_ENDPOINT_URL", self.url.as_str()),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("GOOGLE_BASE_URL", &self.url),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", google),
            ("AZURE_STORAGE_ENDPOINT", &self.url),
            ("AZURE_STORAGE_ACCOUNT", "account"),
            ("AZURE_STORAGE_ACCOUNT_KEY", "a2V5"),
        ];
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let environment = variables.iter().chain(more).map(owned).collect();
        let access = Access { environment, instance_credentials: false, patience: retry_timeout, tell: |_| {} };
        Destination::open(&format!("{cloud}://bucket/prefix"), &access).unwrap()
    }
}

pub fn reply(status: u16, body: impl Into<Bytes>) -> Reply {
    let body = body.into();
    let head = Response::builder().status(status).header("content-length", body.len());
    let head = head.header("etag", "\"1\"").header("last-modified", "Thu, 24 Dec 2026 02:00:00 GMT");
    head.body(Full::new(body).map_err(io::Error::other).boxed_unsync()).unwrap()
}

pub fn error(status: u16, code: &str) -> Reply {
    reply(status, format!("<Error><Code>{code}</Code><Message>No.</Message></Error>"))
}

/// The same reply, whose body arrives as `chunks` decides.
pub async fn streamed<S>(reply: Reply, chunks: impl FnOnce(Bytes) -> S) -> Reply
where
    S: Stream<Item = Bytes> + Send + 'static,
{
    let (head, body) = reply.into_parts();
    let frames = chunks(body.collect().await.unwrap().to_bytes()).map(|chunk| Ok(Frame::data(chunk)));
    Response::from_parts(head, StreamBody::new(frames).boxed_unsync())
}

/// An object, or the range of it that the request asks for.
pub fn object(request: &Parts, content: &'static str) -> Reply {
    let Some(range) = request.headers.get(RANGE) else { return reply(200, content) };
    let range = range.to_str().unwrap().strip_prefix("bytes=").unwrap();
    let (first, last) = range.split_once('-').unwrap();
    let mut reply = reply(206, &content[first.parse::<usize>().unwrap()..=last.parse().unwrap()]);
    reply.headers_mut().insert("content-range", format!("bytes {range}/{}", content.len()).parse().unwrap());
    reply
}

/// A listing of S3 or Google.
pub fn listing(keys: &[&str]) -> Reply {
    let rest = "<Size>1</Size><LastModified>2026-12-24T02:00:00Z</LastModified>";
    let contents: Vec<String> = keys.iter().map(|key| format!("<Contents><Key>{key}</Key>{rest}</Contents>")).collect();
    reply(200, format!("<ListBucketResult>{}</ListBucketResult>", contents.concat()))
}

/// Azure's response to a batch of one deletion.
pub fn batch(status_line: &str) -> Reply {
    let part = format!("Content-Type: application/http\r\nContent-ID: 0\r\n\r\nHTTP/1.1 {status_line}\r\n\r\n");
    let mut reply = reply(202, format!("--b\r\n{part}--b--\r\n"));
    reply.headers_mut().insert("content-type", "multipart/mixed; boundary=b".parse().unwrap());
    reply
}

pub fn asks(request: &Parts, text: &str) -> bool {
    request.uri.query().is_some_and(|query| query.contains(text))
}

/// Reads the body and returns what a cloud responds on success.
pub async fn success(request: Parts, body: Incoming) -> Reply {
    body.collect().await.unwrap();
    let credentials = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
        <SessionToken>t</SessionToken><SecretAccessKey>s</SecretAccessKey><AccessKeyId>temporary</AccessKeyId>\
        <Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";
    match request.method {
        Method::POST if asks(&request, "AssumeRoleWithWebIdentity") => reply(200, credentials),
        Method::POST if asks(&request, "comp=batch") => batch("202 Accepted"),
        Method::POST => reply(200, "<Result><UploadId>1</UploadId><ETag>1</ETag></Result>"),
        Method::GET if asks(&request, "list-type") => listing(&[]),
        Method::GET if asks(&request, "comp=list") => reply(200, "<EnumerationResults><Blobs/></EnumerationResults>"),
        Method::GET | Method::HEAD => object(&request, CONTENT),
        _ => reply(200, ""),
    }
}
