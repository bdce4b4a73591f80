//! A differential test of HTTP: unusual authorities, half-closed connections and calls that end early.

use quorate_api::etcdserverpb as pb;
use quorate_testkit::Server;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::client::Client;
use crate::raw::Call;

const STATUS: &str = "/etcdserverpb.Maintenance/Status";

#[tokio::test]
async fn any_authority_is_served() {
    let known = ["", "#initially=[a:1;b:2]", "a:1,b:2", "tmp%2Fetcd.sock", "/run/etcd.sock", "[::1", "a b", "é"];
    let generated = ('!'..='~').filter(char::is_ascii_punctuation).map(|character| format!("a{character}b:1"));
    let authorities: Vec<String> = known.into_iter().map(String::from).chain(generated).collect();
    for server in [Server::etcd(&[]), Server::quorate(&[])] {
        for authority in &authorities {
            let mut call = Call::open_with(&server.address(), STATUS, authority, &[]).await;
            call.send_last(&[0; 5]).await;
            assert!(call.has_response().await, "{authority:?}");
        }
    }
}

#[tokio::test]
async fn a_client_that_closes_its_sending_side_gets_the_whole_page() {
    for server in [Server::etcd(&[]), Server::quorate(&[])] {
        for (path, expected) in [("version", "etcdserver"), ("health", "\"health\""), ("metrics", "process_start_time")]
        {
            for version in ["1.0", "1.1"] {
                let (mut stream, mut page) = (TcpStream::connect(server.address()).await.unwrap(), String::new());
                stream.write_all(format!("GET /{path} HTTP/{version}\r\nHost: x\r\n\r\n").as_bytes()).await.unwrap();
                stream.shutdown().await.unwrap();
                stream.read_to_string(&mut page).await.unwrap();
                assert!(page.contains(expected), "/{path} in HTTP/{version}: {page}");
            }
        }
    }
}

#[tokio::test]
async fn oversized_calls_do_not_close_their_connection() {
    let server = Server::quorate(&["--max-request-bytes=1000"]);
    let client = Client::connect(&server.address()).await;
    let put = pb::PutRequest { key: "k".into(), value: vec![0; 600_000].into(), ..Default::default() };
    let calls = async |mut client: Client| {
        for _ in 0..375 {
            let error = client.kv.put(put.clone()).await.unwrap_err();
            assert_eq!(error.code(), tonic::Code::ResourceExhausted, "{error}");
        }
    };
    futures::future::join_all(vec![client; 8].into_iter().map(calls)).await;
    assert!(!server.stop().1.contains("rejected connection"));
}

#[tokio::test]
async fn rejected_streams_and_connections_are_logged_with_their_cause_but_not_each_time() {
    const ATTEMPTS: usize = 20;
    let server = Server::quorate(&[]);
    for _ in 0..ATTEMPTS {
        assert!(
            !Call::open_with(&server.address(), STATUS, "a", &[("connection", "close")]).await.has_response().await
        );
        assert!(!Call::open(&server.address(), "/a secret").await.has_response().await);
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        stream.write_all(b"\x16\x03\x01 this port has no TLS\r\n\r\n").await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }
    let (_, log) = server.stop();
    for cause in ["malformed header block", "malformed path", "invalid HTTP method"] {
        let lines = log.lines().filter(|line| line.contains("rejected") && line.contains(cause)).count();
        assert!((1..ATTEMPTS).contains(&lines), "{cause}: {log}");
    }
    assert!(!log.contains("secret"), "{log}");
}

#[tokio::test]
async fn a_stream_limit_of_zero_is_no_limit() {
    for start in [Server::etcd, Server::quorate] {
        let server = start(&["--max-concurrent-streams=0"]);
        let mut call = Call::open(&server.address(), STATUS).await;
        call.send_last(&[0; 5]).await;
        assert!(call.has_response().await);
    }
}

#[test]
fn a_socket_file_has_the_mode_that_etcd_gives_it() {
    let [etcd, quorate] = [Server::etcd, Server::quorate].map(|start| {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let _server = start(&[&format!("--listen-client-urls=unix://{}", socket.display())]);
        socket.metadata().unwrap().permissions()
    });
    assert_eq!(quorate, etcd);
}
