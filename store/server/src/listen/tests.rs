//! Real listeners on ports that the system chooses, real clients of HTTP/1 and gRPC.

use super::*;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use quorate_api::health::health_check_response::ServingStatus;
use quorate_api::health::health_client::HealthClient;
use quorate_api::health::{HealthCheckRequest, health_server::HealthServer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::gateway::Json;
use crate::http::tests::healthy;
use crate::http::{Pages, Surface};
use crate::memory::{Budget, Part};
use crate::rpc::{Health, Router, Sent};

struct Listening {
    server: Server,
    metrics: Arc<Metrics>,
    /// Of no meaning for a socket file.
    address: SocketAddr,
}

fn settings() -> Settings {
    let keepalive = Keepalive { interval: None, timeout: Duration::from_secs(20) };
    Settings { keepalive, streams_max: 100, header_timeout: HEADER_TIMEOUT, rest_timeout: REST_TIMEOUT }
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
    let router = Router::new(metrics.clone(), Box::new(|_, _| Ok(())), Duration::ZERO)
        .with(HealthServer::new(Health::new(CancellationToken::new())).max_decoding_message_size(1024));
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

fn ask(service: &str) -> HealthCheckRequest {
    HealthCheckRequest { service: service.to_owned() }
}

#[tokio::test]
async fn grpc_and_pages_share_a_port() {
    let listening = start("http://localhost:0", Service::both).await;
    assert!(listening.address.is_ipv4());
    let text = get(listening.address, "/health").await;
    assert!(text.starts_with("HTTP/1.1 200 OK\r\n") && text.ends_with(r#"{"health":"true","reason":""}"#), "{text}");
    let mut client = client(listening.address).await;
    let answer = client.check(ask("")).await.unwrap();
    assert_eq!(answer.into_inner().status(), ServingStatus::Serving);
    let unknown = client.check(ask("x")).await.unwrap_err();
    assert_eq!((unknown.code(), unknown.message()), (tonic::Code::NotFound, "unknown service"));
    let large = client.check(ask(&"x".repeat(2000))).await.unwrap_err();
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
async fn connections_on_threads_of_their_own_are_served_until_the_server_stops() {
    let threads = ClientThreads::start().unwrap();
    let url = "http://127.0.0.1:0".parse().unwrap();
    let listening = serve_by(|server| server.on(threads), &url, settings(), Service::both).await;
    // More connections than threads.
    let mut clients = Vec::new();
    for _ in 0..2 * std::thread::available_parallelism().map_or(1, usize::from) {
        let mut client = client(listening.address).await;
        client.check(ask("")).await.unwrap();
        clients.push(client);
    }
    let mut stream = clients[0].watch(ask("")).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
    assert!(get(listening.address, "/health").await.starts_with("HTTP/1.1 200 OK"));
    listening.server.stop(Duration::from_millis(20)).await;
    assert!(stream.message().await.is_err());
    assert_eq!(listening.metrics.network.client_connections.get(), 0);
}

#[tokio::test]
async fn a_service_that_is_not_there_is_named() {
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
    assert!(client(listening.address).await.check(ask("")).await.is_err());
}

#[tokio::test]
async fn draining_ends_idle_connections_at_once_and_new_ones_after_their_first_requests() {
    let listening = start("http://127.0.0.1:0", Service::both).await;
    let drain = listening.server.drain.clone();
    let mut buffer = vec![0; 4096];
    let mut idle = asked(listening.address).await;
    assert_eq!(drain.connections(), 1);
    drain.set(true);
    assert_eq!(idle.read(&mut buffer).await.unwrap(), 0, "it ends");
    // Everything is still served.
    let mut late = asked(listening.address).await;
    assert_eq!(late.read(&mut buffer).await.unwrap(), 0, "it ends as well");
    let mut client = client(listening.address).await;
    client.check(ask("")).await.unwrap();
    drain.set(false);
    let mut kept = asked(listening.address).await;
    kept.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    assert!(kept.read(&mut buffer).await.unwrap() > 0);
}

#[tokio::test]
async fn a_client_that_says_nothing_is_hung_up_on_and_one_that_spoke_is_kept() {
    let url = "http://127.0.0.1:0".parse().unwrap();
    let listening = serve(&url, Settings { header_timeout: Duration::from_secs(5), ..settings() }, Service::both).await;
    let mut client = client(listening.address).await;
    client.check(ask("")).await.unwrap();
    // As a proxy keeps it for whoever comes next.
    let mut kept = asked(listening.address).await;
    let mut silent = TcpStream::connect(listening.address).await.unwrap();
    let mut halting = TcpStream::connect(listening.address).await.unwrap();
    halting.write_all(b"PRI * HTTP/2.0").await.unwrap();
    let mut unfinished = TcpStream::connect(listening.address).await.unwrap();
    unfinished.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n").await.unwrap();
    let mut byte = [0];
    assert_eq!(silent.read(&mut byte).await.unwrap(), 0, "it ends");
    assert_eq!(halting.read(&mut byte).await.unwrap(), 0, "it ends as well");
    assert_eq!(unfinished.read(&mut byte).await.unwrap(), 0, "so does this one");
    assert_eq!(listening.metrics.network.client_connections.get(), 2, "the others are as old and stay");
    client.check(ask("")).await.unwrap();
    kept.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    assert!(kept.read(&mut byte).await.unwrap() > 0);
}

#[tokio::test]
async fn a_client_of_http_1_does_not_keep_its_place_for_ever() {
    let url = "http://127.0.0.1:0".parse().unwrap();
    let listening = serve(&url, Settings { rest_timeout: Duration::from_secs(5), ..settings() }, Service::both).await;
    let (mut resting, mut halting) = (asked(listening.address).await, asked(listening.address).await);
    halting.write_all(b"GET /livez HTTP/1.1\r\n").await.unwrap();
    let mut byte = [0];
    assert_eq!(resting.read(&mut byte).await.unwrap(), 0, "it ends");
    assert_eq!(halting.read(&mut byte).await.unwrap(), 0, "it ends as well");
}

#[tokio::test]
async fn the_system_looks_for_clients_that_vanished() {
    use nix::sys::socket::{getsockopt, sockopt};
    let listener = Listener::bind(&"http://127.0.0.1:0".parse().unwrap(), None, false).await.unwrap();
    let _client = TcpStream::connect(listener.address().unwrap()).await.unwrap();
    let Stream::Tcp(served) = listener.accept().await.unwrap() else { panic!("it is no socket file") };
    let (asks, after) = (getsockopt(&served, sockopt::KeepAlive), getsockopt(&served, sockopt::TcpKeepIdle));
    assert_eq!((asks.unwrap(), after.unwrap()), (true, 30));
}

/// A connection that was served once.
async fn asked(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    // The answer may come in pieces, and what is read after it must be something else.
    let mut answer = Vec::new();
    while !answer.ends_with(b"ok\n") {
        assert!(stream.read_buf(&mut answer).await.unwrap() > 0);
    }
    stream
}

#[tokio::test]
async fn an_answer_that_a_client_of_http_1_does_not_read_is_counted_until_it_goes() {
    /// More than a socket can buffer.
    const BYTES: usize = 16 << 20;
    let budget = Budget::new(0);
    let (mut client, server) = tokio::net::UnixStream::pair().unwrap();
    let (io, ..) = Counted::new(Transport::Plain(Stream::Unix(server)), Arc::new(Metrics::new(false)));
    let charged = budget.clone();
    let answer = hyper::service::service_fn(move |_: http::Request<hyper::body::Incoming>| {
        let body = Json::Whole(Some(Sent::charged(&charged, vec![b'x'; BYTES].into())));
        std::future::ready(Ok::<_, std::convert::Infallible>(http::Response::new(body)))
    });
    let served = tokio::spawn(async move {
        // This ends when its client disconnects.
        let _ = builder(&settings(), None).serve_connection(TokioIo::new(io), answer).await;
    });
    client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    assert!(client.read(&mut [0; 64]).await.unwrap() > 0);
    assert_eq!(budget.charged(Part::Answers), BYTES);
    drop(client);
    served.await.unwrap();
    assert_eq!(budget.charged(Part::Answers), 0);
}

#[tokio::test]
async fn stopping_closes_idle_connections_at_once_and_refuses_new_ones() {
    // At the usual address another test might get the port that becomes free.
    let listening = start("http://127.0.0.2:0", Service::both).await;
    let mut client = client(listening.address).await;
    client.check(ask("")).await.unwrap();
    let mut idle = asked(listening.address).await;
    listening.server.stop(Duration::from_secs(60)).await;
    assert_eq!(idle.read(&mut [0]).await.unwrap(), 0);
    assert!(TcpStream::connect(listening.address).await.is_err());
}

#[tokio::test]
async fn a_stream_that_does_not_end_is_cut_after_the_grace_period() {
    let listening = start("http://127.0.0.1:0", Service::both).await;
    let mut client = client(listening.address).await;
    let mut stream = client.watch(ask("")).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
    listening.server.stop(Duration::from_millis(20)).await;
    assert!(stream.message().await.is_err());
}

#[tokio::test]
async fn a_socket_file_is_served_taken_over_from_the_dead_and_removed_at_the_end() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("client.sock");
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
    assert!(error.to_string().contains("another process has it"), "{error}");
    let Err(error) = Listener::bind(&"https://127.0.0.1:0".parse().unwrap(), None, false).await else {
        panic!("bound without certificate")
    };
    assert_eq!(error.to_string(), "https://127.0.0.1:0 wants TLS but no certificate was given");
}

#[tokio::test]
async fn an_address_for_all_is_reached_by_ipv6_too() {
    let listening = start("http://0.0.0.0:0", Service::both).await;
    let port = listening.address.port();
    assert!(get((Ipv4Addr::LOCALHOST, port).into(), "/health").await.starts_with("HTTP/1.1 200 OK"));
    if std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        // This machine has no IPv6.
        return;
    }
    assert!(get((Ipv6Addr::LOCALHOST, port).into(), "/health").await.starts_with("HTTP/1.1 200 OK"));

    // With a port that an address of IPv6 has already, only those of IPv4 are left. Other tests may have a port there.
    let mut all = None;
    for _ in 0..10 {
        let named = std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).unwrap();
        let url = format!("http://0.0.0.0:{}", named.local_addr().unwrap().port()).parse().unwrap();
        all = all.or(Listener::bind(&url, None, false).await.ok());
    }
    assert!(all.and_then(|listener| listener.address()).unwrap().is_ipv4());
}

#[tokio::test]
async fn an_address_of_ipv6_that_is_named_beside_the_one_for_all_keeps_its_port() {
    let urls = ["http://0.0.0.0:1", "http://[::1]:1", "unix:///a"].map(|url| url.parse::<Url>().unwrap());
    let ordered: Vec<String> = in_order(&urls).into_iter().map(Url::to_string).collect();
    assert_eq!(ordered, ["http://[::1]:1", "unix:///a", "http://0.0.0.0:1"]);
}
