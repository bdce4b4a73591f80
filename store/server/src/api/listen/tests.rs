//! Tests with real listeners on ephemeral ports, and real HTTP/1 and gRPC clients.

use super::*;
use crate::net::socket::in_order;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use quorate_api::health::health_check_response::ServingStatus;
use quorate_api::health::health_client::HealthClient;
use quorate_api::health::{HealthCheckRequest, health_server::HealthServer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::api::gateway::Json;
use crate::api::grpc::{Health, Router, Sent};
use crate::api::http::tests::healthy;
use crate::api::http::{Pages, Surface};
use crate::sys::memory::{Budget, Part};

struct Listening {
    server: Server,
    metrics: Arc<Metrics>,
    /// Unused for a Unix socket.
    address: SocketAddr,
}

fn settings() -> Settings {
    let keepalive = Keepalive { interval: None, timeout: Duration::from_secs(20) };
    Settings { keepalive, streams_max: 100, header_timeout: HEADER_TIMEOUT, rest_timeout: HTTP1_IDLE_TIMEOUT }
}

async fn start(url: &str, make: impl FnOnce(Arc<Router>, Arc<Pages>) -> Service) -> Listening {
    serve(&url.parse().unwrap(), settings(), make).await
}

async fn serve(url: &Url, settings: Settings, make: impl FnOnce(Arc<Router>, Arc<Pages>) -> Service) -> Listening {
    serve_by(|server| server, url, settings, make).await
}

async fn serve_by(
    set: impl FnOnce(Server) -> Server,
    url: &Url,
    settings: Settings,
    make: impl FnOnce(Arc<Router>, Arc<Pages>) -> Service,
) -> Listening {
    let metrics = Arc::new(Metrics::new(false));
    let router = Router::empty(metrics.clone(), Duration::ZERO)
        .with_generated(HealthServer::new(Health::new(CancellationToken::new())).max_decoding_message_size(1024));
    let pages = Pages::new(Arc::new(healthy()), metrics.clone());
    let server = set(Server::new(settings, metrics.clone()));
    let listener = Listener::bind(url, None, false).await.unwrap();
    let address = listener.address().unwrap_or_else(|| ([0, 0, 0, 0], 0).into());
    server.serve(listener, make(Arc::new(router), Arc::new(pages)));
    Listening { server, metrics, address }
}

async fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}

async fn client(address: SocketAddr) -> HealthClient<tonic::transport::Channel> {
    HealthClient::connect(format!("http://{address}")).await.unwrap()
}

fn check_request(service: &str) -> HealthCheckRequest {
    HealthCheckRequest { service: service.to_owned() }
}

#[tokio::test]
async fn grpc_and_pages_share_a_port() {
    let listening = start("http://localhost:0", Service::both).await;
    assert!(listening.address.is_ipv4());
    let text = get(listening.address, "/health").await;
    assert!(text.starts_with("HTTP/1.1 200 OK\r\n") && text.ends_with(r#"{"health":"true","reason":""}"#), "{text}");
    let mut client = client(listening.address).await;
    let response = client.check(check_request("")).await.unwrap();
    assert_eq!(response.into_inner().status(), ServingStatus::Serving);
    let unknown = client.check(check_request("x")).await.unwrap_err();
    assert_eq!((unknown.code(), unknown.message()), (tonic::Code::NotFound, "unknown service"));
    let large = client.check(check_request(&"x".repeat(2000))).await.unwrap_err();
    assert_eq!(
        (large.code(), large.message()),
        (tonic::Code::ResourceExhausted, "grpc: received message larger than max (2003 vs. 1024)")
    );
    let text = get(listening.address, "/metrics").await;
    for line in [
        r#"grpc_server_started_total{grpc_method="Check",grpc_service="grpc.health.v1.Health",grpc_type="unary"} 3"#,
        r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Check",grpc_service="grpc.health.v1.Health",grpc_type="unary"} 1"#,
        r#"grpc_server_handled_total{grpc_code="NotFound",grpc_method="Check",grpc_service="grpc.health.v1.Health",grpc_type="unary"} 1"#,
        r#"grpc_server_handled_total{grpc_code="ResourceExhausted",grpc_method="Check",grpc_service="grpc.health.v1.Health",grpc_type="unary"} 1"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
    assert!(listening.metrics.network.client_received_bytes.get() > 2000);
}

#[tokio::test]
async fn connections_on_dedicated_threads_are_served_until_the_server_stops() {
    let threads = ClientThreads::start().unwrap();
    let url = "http://127.0.0.1:0".parse().unwrap();
    let listening = serve_by(|server| server.on(threads), &url, settings(), Service::both).await;
    // More connections than threads.
    let mut clients = Vec::new();
    for _ in 0..2 * std::thread::available_parallelism().map_or(1, usize::from) {
        let mut client = client(listening.address).await;
        client.check(check_request("")).await.unwrap();
        clients.push(client);
    }
    let mut stream = clients[0].watch(check_request("")).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
    assert!(get(listening.address, "/health").await.starts_with("HTTP/1.1 200 OK"));
    listening.server.stop(Duration::from_millis(20)).await;
    assert!(stream.message().await.is_err());
    assert_eq!(listening.metrics.network.client_connections.get(), 0);
}

#[tokio::test]
async fn an_unknown_service_is_named_in_the_error() {
    let listening = start("http://127.0.0.1:0", |rpc, _| Service::rpc(rpc)).await;
    let channel = tonic::transport::Endpoint::try_from(format!("http://{}", listening.address)).unwrap();
    let channel = channel.connect().await.unwrap();
    let error = quorate_api::etcdserverpb::kv_client::KvClient::new(channel)
        .range(quorate_api::etcdserverpb::RangeRequest::default())
        .await
        .unwrap_err();
    assert_eq!((error.code(), error.message()), (tonic::Code::Unimplemented, "unknown service etcdserverpb.KV"));
    assert!(get(listening.address, "/health").await.starts_with("HTTP/1.1 404 "));
}

#[tokio::test]
async fn a_metrics_listener_has_no_grpc() {
    let listening = start("http://127.0.0.1:0", |_, pages| Service::pages(pages, Surface::Metrics)).await;
    assert!(get(listening.address, "/metrics").await.contains("etcd_server_has_leader 1"));
    assert!(client(listening.address).await.check(check_request("")).await.is_err());
}

#[tokio::test]
async fn draining_closes_idle_connections_immediately_and_new_ones_after_their_first_requests() {
    let listening = start("http://127.0.0.1:0", Service::both).await;
    let drain = listening.server.drain.clone();
    let mut buffer = vec![0; 4096];
    let mut idle = used_connection(listening.address).await;
    assert_eq!(drain.connections(), 1);
    drain.set(true);
    assert_eq!(idle.read(&mut buffer).await.unwrap(), 0, "the connection is closed");
    // Everything is still served.
    let mut late = used_connection(listening.address).await;
    assert_eq!(late.read(&mut buffer).await.unwrap(), 0, "this connection is closed too");
    let mut client = client(listening.address).await;
    client.check(check_request("")).await.unwrap();
    drain.set(false);
    let mut kept = used_connection(listening.address).await;
    kept.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    assert!(kept.read(&mut buffer).await.unwrap() > 0);
}

#[tokio::test]
async fn a_silent_client_is_disconnected_and_an_active_one_is_kept() {
    let url = "http://127.0.0.1:0".parse().unwrap();
    let listening = serve(&url, Settings { header_timeout: Duration::from_secs(5), ..settings() }, Service::both).await;
    let mut client = client(listening.address).await;
    client.check(check_request("")).await.unwrap();
    // An idle connection, as a proxy keeps for its next request.
    let mut kept = used_connection(listening.address).await;
    let mut silent = TcpStream::connect(listening.address).await.unwrap();
    let mut halting = TcpStream::connect(listening.address).await.unwrap();
    halting.write_all(b"PRI * HTTP/2.0").await.unwrap();
    let mut unfinished = TcpStream::connect(listening.address).await.unwrap();
    unfinished.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n").await.unwrap();
    let mut byte = [0];
    assert_eq!(silent.read(&mut byte).await.unwrap(), 0, "the connection is closed");
    assert_eq!(halting.read(&mut byte).await.unwrap(), 0, "this connection is closed too");
    assert_eq!(unfinished.read(&mut byte).await.unwrap(), 0, "so does this one");
    assert_eq!(
        listening.metrics.network.client_connections.get(),
        2,
        "the active connections are equally old and stay open"
    );
    client.check(check_request("")).await.unwrap();
    kept.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    assert!(kept.read(&mut byte).await.unwrap() > 0);
}

#[tokio::test]
async fn an_idle_http_1_connection_times_out() {
    let url = "http://127.0.0.1:0".parse().unwrap();
    let listening = serve(&url, Settings { rest_timeout: Duration::from_secs(5), ..settings() }, Service::both).await;
    let (mut resting, mut halting) =
        (used_connection(listening.address).await, used_connection(listening.address).await);
    halting.write_all(b"GET /livez HTTP/1.1\r\n").await.unwrap();
    let mut byte = [0];
    assert_eq!(resting.read(&mut byte).await.unwrap(), 0, "the connection is closed");
    assert_eq!(halting.read(&mut byte).await.unwrap(), 0, "this connection is closed too");
}

#[tokio::test]
async fn accepted_connections_have_tcp_keepalive() {
    use nix::sys::socket::{getsockopt, sockopt};
    let listener = Listener::bind(&"http://127.0.0.1:0".parse().unwrap(), None, false).await.unwrap();
    let _client = TcpStream::connect(listener.address().unwrap()).await.unwrap();
    let Stream::Tcp(served) = listener.accept().await.unwrap() else { panic!("expected a TCP stream") };
    let (asks, after) = (getsockopt(&served, sockopt::KeepAlive), getsockopt(&served, sockopt::TcpKeepIdle));
    assert_eq!((asks.unwrap(), after.unwrap()), (true, 30));
}

/// Opens a connection and completes one request on it.
async fn used_connection(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    // The response may arrive in pieces. Read all of it, so that later reads do not see its remainder.
    let mut response = Vec::new();
    while !response.ends_with(b"ok\n") {
        assert!(stream.read_buf(&mut response).await.unwrap() > 0);
    }
    stream
}

#[tokio::test]
async fn an_unread_http_1_response_stays_charged_until_the_client_disconnects() {
    /// More than a socket can buffer.
    const BYTES: usize = 16 << 20;
    let budget = Budget::new(0);
    let (mut client, server) = tokio::net::UnixStream::pair().unwrap();
    let (io, ..) = Counted::new(Transport::Plain(Stream::Unix(server)), None, Arc::new(Metrics::new(false)));
    let charged = budget.clone();
    let response = hyper::service::service_fn(move |_: http::Request<hyper::body::Incoming>| {
        let body = Json::Whole(Some(Sent::from(bytes::Bytes::from(vec![b'x'; BYTES])).charged_to(
            charged.account(),
            None,
            Part::Answers,
        )));
        std::future::ready(Ok::<_, std::convert::Infallible>(http::Response::new(body)))
    });
    let served = tokio::spawn(async move {
        // This ends when its client disconnects.
        let _ = builder(&settings(), None).serve_connection(TokioIo::new(io), response).await;
    });
    client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    assert!(client.read(&mut [0; 64]).await.unwrap() > 0);
    assert_eq!(budget.charged(Part::Answers), BYTES);
    drop(client);
    served.await.unwrap();
    assert_eq!(budget.charged(Part::Answers), 0);
}

#[tokio::test]
async fn stopping_closes_idle_connections_immediately_and_refuses_new_ones() {
    // On 127.0.0.1, another test might take the freed port.
    let listening = start("http://127.0.0.2:0", Service::both).await;
    let mut client = client(listening.address).await;
    client.check(check_request("")).await.unwrap();
    let mut idle = used_connection(listening.address).await;
    listening.server.stop(Duration::from_secs(60)).await;
    assert_eq!(idle.read(&mut [0]).await.unwrap(), 0);
    assert!(TcpStream::connect(listening.address).await.is_err());
}

#[tokio::test]
async fn a_stream_that_does_not_end_is_cut_after_the_grace_period() {
    let listening = start("http://127.0.0.1:0", Service::both).await;
    let mut client = client(listening.address).await;
    let mut stream = client.watch(check_request("")).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
    listening.server.stop(Duration::from_millis(20)).await;
    assert!(stream.message().await.is_err());
}

#[tokio::test]
async fn a_unix_socket_replaces_a_stale_file_and_is_removed_on_stop() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.sock");
    let url: Url = format!("unix://{}", path.display()).parse().unwrap();
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists(), "a dead process leaves its file");
    let listening = serve(&url, settings(), Service::both).await;
    assert!(Listener::bind(&url, None, false).await.is_err());
    let mut stream = tokio::net::UnixStream::connect(&path).await.unwrap();
    stream.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    assert!(text.ends_with("ok\n"), "{text}");
    listening.server.stop(Duration::from_secs(60)).await;
    assert!(!path.exists());
}

#[tokio::test]
async fn a_taken_port_and_a_missing_certificate_are_explained() {
    let listening = start("http://127.0.0.1:0", Service::both).await;
    let url: Url = format!("http://{}", listening.address).parse().unwrap();
    let Err(error) = Listener::bind(&url, None, false).await else { panic!("bound twice") };
    assert!(error.to_string().contains("another process is using this address"), "{error}");
    let Err(error) = Listener::bind(&"https://127.0.0.1:0".parse().unwrap(), None, false).await else {
        panic!("bound without certificate")
    };
    assert_eq!(error.to_string(), "https://127.0.0.1:0 requires TLS, but no certificate is configured");
}

#[tokio::test]
async fn the_wildcard_address_also_accepts_ipv6() {
    let listening = start("http://0.0.0.0:0", Service::both).await;
    let port = listening.address.port();
    assert!(get((Ipv4Addr::LOCALHOST, port).into(), "/health").await.starts_with("HTTP/1.1 200 OK"));
    if std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        // This machine has no IPv6.
        return;
    }
    assert!(get((Ipv6Addr::LOCALHOST, port).into(), "/health").await.starts_with("HTTP/1.1 200 OK"));

    // If the port is in use on an IPv6 address, the listener falls back to IPv4. Retry, because other tests may use
    // that IPv4 port.
    let mut all = None;
    for _ in 0..10 {
        let named = std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).unwrap();
        let url = format!("http://0.0.0.0:{}", named.local_addr().unwrap().port()).parse().unwrap();
        all = all.or(Listener::bind(&url, None, false).await.ok());
    }
    assert!(all.and_then(|listener| listener.address()).unwrap().is_ipv4());
}

#[tokio::test]
async fn a_specific_ipv6_address_is_bound_before_the_wildcard() {
    let urls = ["http://0.0.0.0:1", "http://[::1]:1", "unix:///a"].map(|url| url.parse::<Url>().unwrap());
    let ordered: Vec<String> = in_order(&urls).into_iter().map(Url::to_string).collect();
    assert_eq!(ordered, ["http://[::1]:1", "unix:///a", "http://0.0.0.0:1"]);
}
