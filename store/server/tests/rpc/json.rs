//! Differential tests of the JSON gateway: the same HTTP requests to Quorate and to etcd must give the same status,
//! headers and body.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use quorate_testkit::Server;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::client::Client;
use crate::users::Side;

/// A longer wait means a hang.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The response headers that are compared, in lower case. The others describe the connection.
const HEADERS: [&str; 6] =
    ["content-type", "access-control-", "grpc-metadata-", "www-authenticate", "allow", "location"];

#[derive(Debug, Clone)]
pub struct Request {
    method: &'static str,
    path: &'static str,
    headers: Vec<String>,
    body: String,
}

pub fn post(path: &'static str, body: impl Into<String>) -> Request {
    Request { method: "POST", path, headers: Vec::new(), body: body.into() }
}

impl Request {
    fn with(self, headers: &[&str]) -> Request {
        Request { headers: headers.iter().map(ToString::to_string).collect(), ..self }
    }
}

/// A response as it is compared: without the cluster and member IDs, and without the JSON library's error texts.
#[derive(Debug, PartialEq)]
pub struct Response {
    pub status: String,
    headers: Vec<String>,
    body: Vec<Value>,
}

/// Sends the request and returns its connection. With HTTP/1.0, the response is not chunked and ends with the
/// connection.
async fn send(address: &str, request: &Request) -> BufReader<TcpStream> {
    let Request { method, path, headers, body } = request;
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let length = body.len();
    // Send it in one write: a server that responds from the headers alone resets the connection if the body arrives
    // later.
    let request = format!("{method} {path} HTTP/1.0\r\nHost: a\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    BufReader::new(stream)
}

async fn line(stream: &mut BufReader<TcpStream>) -> String {
    let mut line = String::new();
    let read = tokio::time::timeout(TIMEOUT, stream.read_line(&mut line)).await;
    read.expect("a line comes").unwrap();
    line.trim_end().to_owned()
}

/// Status and headers.
async fn head(stream: &mut BufReader<TcpStream>) -> (String, Vec<String>) {
    let status = line(stream).await.split_once(' ').unwrap().1.chars().take(3).collect();
    let mut headers = Vec::new();
    loop {
        // The case matters: scripts search for `Content-Type`.
        let header = line(stream).await;
        if header.is_empty() {
            headers.sort();
            return (status, headers);
        }
        if HEADERS.iter().any(|name| header.to_ascii_lowercase().starts_with(name)) {
            headers.push(header);
        }
    }
}

/// The JSON values of a response: a single one, or one per line.
fn values(body: &str) -> Vec<Value> {
    let values = serde_json::Deserializer::from_str(body).into_iter::<Value>();
    values.map(|value| blank(value.unwrap_or_else(|_| Value::String(body.to_owned())))).collect()
}

pub fn blank(mut value: Value) -> Value {
    fn walk(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                for id in ["cluster_id", "member_id"] {
                    if fields.contains_key(id) {
                        fields.insert(id.to_owned(), Value::Null);
                    }
                }
                fields.values_mut().for_each(walk);
            }
            Value::Array(values) => values.iter_mut().for_each(walk),
            _ => {}
        }
    }
    walk(&mut value);
    value
}

pub async fn ask(address: &str, request: &Request) -> Response {
    let mut stream = send(address, request).await;
    let (status, headers) = head(&mut stream).await;
    let mut body = String::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut body)).await.expect("the answer ends").unwrap();
    Response { status, headers, body: values(&body) }
}

/// Sends each request to both servers, one at a time, and compares the responses.
async fn compare(flags: &[&str], requests: Vec<Request>) {
    let (quorate, etcd) = (Server::quorate(flags), Server::etcd(flags));
    for request in requests {
        let found = ask(&quorate.address(), &request).await;
        let expected = ask(&etcd.address(), &request).await;
        let shown: String = format!("{request:?}").chars().take(300).collect();
        assert_eq!(found, expected, "{shown}: left is Quorate, right is etcd");
    }
}

fn base64(text: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(text)
}

#[tokio::test]
async fn calls_get_the_same_responses_as_from_the_etcd_gateway() {
    let (key, value) = (base64("foo"), base64("bar"));
    compare(
        &[],
        vec![
            post("/v3/kv/range", format!(r#"{{"key":"{key}"}}"#)),
            post("/v3/kv/put", format!(r#"{{"key":"{key}","value":"{value}"}}"#)),
            post("/v3/kv/put", format!(r#"{{"key":"{key}","value":"{value}","prev_kv":true}}"#)),
            post("/v3/kv/range", format!(r#"{{"key":"{key}"}}"#)),
            post(
                "/v3/kv/range",
                r#"{"key":"AA==","range_end":"AA==","limit":"1","sort_target":"VALUE","sort_order":1}"#,
            ),
            post("/v3/kv/range", r#"{"key":"AA==","rangeEnd":"AA==","countOnly":true}"#),
            post("/v3/kv/txn", TXN),
            post("/v3/kv/txn", r#"{"success":[{}]}"#),
            post("/v3/kv/deleterange", r#"{"key":"YQ==","prev_kv":true}"#),
            post("/v3/kv/compaction", r#"{"revision":"2","physical":true}"#),
            post("/v3/kv/compaction", r#"{"revision":2}"#),
            post("/v3/kv/range", format!(r#"{{"key":"{key}","revision":1}}"#)),
            post("/v3/lease/grant", r#"{"TTL":"100","ID":"7"}"#),
            post("/v3/lease/grant", r#"{"TTL":100,"ID":7}"#),
            post("/v3/lease/grant", r#"{"TTL":"60.0","ID":"6e1"}"#),
            post("/v3/lease/revoke", r#"{"ID":"600e-1"}"#),
            post("/v3/kv/put", format!(r#"{{"key":"{key}","lease":"7"}}"#)),
            post("/v3/kv/put", format!(r#"{{"key":"{key}","lease":"8"}}"#)),
            post("/v3/lease/leases", "{}"),
            post("/v3/kv/lease/leases", ""),
            post("/v3/lease/keepalive", r#"{"ID":"7"}"#),
            post("/v3/lease/keepalive", r#"{"ID":"7"}{"ID":"8"}"#),
            post("/v3/lease/revoke", r#"{"ID":"7"}"#),
            post("/v3/kv/lease/revoke", r#"{"ID":"7"}"#),
            post("/v3/lease/timetolive", r#"{"ID":"7","keys":true}"#),
            post("/v3/cluster/member/remove", r#"{"ID":"7"}"#),
            post("/v3/cluster/member/promote", r#"{"ID":"7"}"#),
            post("/v3/cluster/member/add", r#"{"peerURLs":["x"]}"#),
            post("/v3/maintenance/alarm", r#"{"action":"ACTIVATE","memberID":"5","alarm":"NOSPACE"}"#),
            post("/v3/kv/put", format!(r#"{{"key":"{key}"}}"#)),
            post("/v3/maintenance/alarm", r#"{"action":2,"memberID":5,"alarm":1}"#),
            post("/v3/maintenance/hashkv", "{}"),
            post("/v3/maintenance/defragment", "{}"),
            post("/v3/maintenance/transfer-leadership", r#"{"targetID":"5"}"#),
            post("/v3/auth/status", "{}"),
            post("/v3/auth/authenticate", r#"{"name":"root","password":"x"}"#),
            post("/v3/lock/lock", r#"{"name":"bA==","lease":"9"}"#),
            post("/v3/lock/unlock", r#"{"key":"bC8x"}"#),
            post("/v3/election/leader", r#"{"name":"ZQ=="}"#),
            post("/v3/election/resign", "{}"),
            post("/v3beta/kv/range", format!(r#"{{"key":"{key}"}}"#)),
        ],
    )
    .await;
}

/// Puts `a` and reads it if `foo` is there.
const TXN: &str = r#"{
  "compare": [{"key": "Zm9v", "target": "VERSION", "result": "GREATER", "version": "0"}],
  "success": [
    {"requestPut": {"key": "YQ==", "value": "MQ=="}},
    {"request_range": {"key": "YQ=="}},
    {"request_txn": {"success": [{"request_delete_range": {"key": "Yg=="}}]}}
  ]
}"#;

#[tokio::test]
async fn bad_requests_are_rejected_with_the_status_and_code_of_etcd() {
    let of = |method, path| Request { method, path, headers: Vec::new(), body: "{}".to_owned() };
    let with = |headers: &[&str]| post("/v3/kv/range", r#"{"key":"YQ=="}"#).with(headers);
    compare(
        &[],
        vec![
            post("/v3/kv/range", ""),
            post("/v3/kv/range", "{}"),
            post("/v3/kv/range", r#"{"key":"YQ==","nobody":{"knows":["it"]}}"#),
            post("/v3/kv/range", r#"{"key":"YQ==","sort_order":"SIDEWAYS"}"#),
            post("/v3/kv/range", r#"{"key":"YQ==","sort_order":7}"#),
            post("/v3/kv/range", r#"{"key":"YQ=="} trailing"#),
            post("/v3/kv/range", r#"{"key":"YQ"}"#),
            post("/v3/kv/range", r#"{"key":"-_-_"}"#),
            post("/v3/kv/range", r#"{"key":"Zm9v\nYmFy\n"}"#),
            post("/v3/kv/range", r#"{"key":null,"limit":null}"#),
            of("GET", "/v3/kv/range"),
            of("PUT", "/v3/kv/range"),
            of("DELETE", "/v3/watch"),
            of("OPTIONS", "/v3/kv/range"),
            of("POST", "/v3/kv/absent"),
            of("POST", "/v3/kv/range/"),
            of("GET", "/v3/absent"),
            of("POST", "/v3/"),
            with(&["Authorization: nobody"]),
            with(&["Grpc-Metadata-Hasleader: true"]),
            with(&["Grpc-Timeout: 50S"]),
            with(&["Grpc-Timeout: soon"]),
            with(&["Grpc-Timeout: 0S"]),
            with(&["Grpc-Metadata-x-bin: YWI="]),
            with(&["Grpc-Metadata-x-bin: YWI"]),
            with(&["X: y"; 300]),
            with(&["Content-Type: text/plain", "Accept: text/html"]),
            with(&["Origin: https://example.org"]),
        ],
    )
    .await;
}

#[tokio::test]
async fn paths_are_resolved_as_in_etcd() {
    let of = |method, path| Request { method, path, headers: Vec::new(), body: r#"{"key":"YQ=="}"#.to_owned() };
    let paths = [
        "/v3//kv/range?a=b",
        "/v3/kv/./range",
        "/v3/kv/../kv/range",
        "//v3",
        "/v3",
        "/v3/kv/%72ange",
        "/%76%33/kv%2Frange",
        "/v3/kv/%2e/range",
        "/v3/kv/range%20",
        "/v3/kv/range//",
        "/v3/../version",
        "/%6civez",
        "//health",
        "/x//y?a=b&c='d'",
    ];
    let requests = paths.iter().flat_map(|path| ["POST", "GET", "OPTIONS"].map(|method| of(method, *path)));
    compare(&[], requests.collect()).await;
    compare(&["--enable-grpc-gateway=false"], vec![of("POST", "/v3"), of("POST", "/v3//kv/range")]).await;
}

#[tokio::test]
async fn a_request_without_exactly_one_host_is_rejected() {
    let (quorate, etcd) = (Server::quorate(&[]), Server::etcd(&[]));
    for hosts in ["", "Host: a\r\nHost: a\r\n", "Host: a b\r\n", "Host: a\r\n"] {
        let request = format!("GET /health HTTP/1.1\r\n{hosts}Connection: close\r\n\r\n");
        let mut responses = Vec::new();
        for server in [&quorate, &etcd] {
            let response = raw(&server.address(), request.as_bytes()).await;
            let (head, body) = response.split_once("\r\n\r\n").unwrap();
            responses.push((head.split(' ').nth(1).map(|status| status[..3].to_owned()), body.to_owned()));
        }
        assert_eq!(responses[0], responses[1], "{hosts:?}: left is Quorate, right is etcd");
    }
}

#[tokio::test]
async fn invalid_json_is_rejected_with_the_code_of_etcd() {
    let (quorate, etcd) = (Server::quorate(&[]), Server::etcd(&[]));
    for body in [
        "{",
        "}",
        "x",
        "[]",
        "null",
        "7",
        r#"{"key":"YQ=="#,
        r#"{"key":"smFsy"}"#,
        r#"{"key":"a b="}"#,
        r#"{"key":7}"#,
        r#"{"key":["YQ=="]}"#,
        r#"{"limit":"x"}"#,
        r#"{"limit":1.5}"#,
        r#"{"limit":"99999999999999999999"}"#,
        r#"{"keys_only":"true"}"#,
        r#"{"key":"YQ==","limit":"60.5"}"#,
        r#"{"sort_order":[]}"#,
        "{\n  \"key\": \"YQ==\",\n  \"limit\": {}\n}",
    ] {
        let request = post("/v3/kv/range", body);
        let (mut found, mut expected) = (ask(&quorate.address(), &request).await, ask(&etcd.address(), &request).await);
        let [ours, theirs] = [&mut found, &mut expected].map(|response| match response.body[0]["message"].take() {
            // Go's library uses one of two kinds of space, depending on its build.
            Value::String(text) if !text.is_empty() => text.replace('\u{a0}', " "),
            other => panic!("{body}: expected an error message, found {other}"),
        });
        assert_eq!(found, expected, "{body}: left is Quorate, right is etcd");
        // The texts of syntax errors differ.
        if theirs.starts_with("proto:") {
            assert_eq!(ours, theirs, "{body}: left is Quorate, right is etcd");
        }
    }
}

#[tokio::test]
async fn invalid_encodings_are_rejected_even_in_ignored_fields() {
    let (quorate, etcd) = (Server::quorate(&[]), Server::etcd(&[]));
    let text: &[u8] = b"{\"key\":\"YQ==\",\"unknown\":\"\xff\"}";
    let head = format!("POST /v3/kv/range HTTP/1.0\r\nHost: a\r\nContent-Length: {}\r\n\r\n", text.len());
    let binary = post("/v3/kv/range", r#"{"key":"YQ=="}"#).with(&["Grpc-Metadata-x-bin: !!"]);
    for server in [&quorate, &etcd] {
        let response = raw(&server.address(), &[head.as_bytes(), text].concat()).await;
        assert!(response.contains(" 400 Bad Request") && response.contains("invalid UTF-8 in string"), "{response}");
        let response = ask(&server.address(), &binary).await;
        assert_eq!((&response.status[..], &response.body[0]["code"]), ("400", &Value::from(3)));
    }
}

/// Sends raw bytes and returns the whole response.
async fn raw(address: &str, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request).await.unwrap();
    let mut response = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut response)).await.expect("the answer ends").unwrap();
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn large_values_pass_up_to_the_limit_of_requests() {
    let put = |bytes: usize| post("/v3/kv/put", format!(r#"{{"key":"YQ==","value":"{}"}}"#, base64(vec![7; bytes])));
    let read = || post("/v3/kv/range", r#"{"key":"YQ=="}"#);
    compare(&[], vec![put(1_500_000), read(), put(1_600_000), put(2_200_000), read()]).await;
}

#[tokio::test]
async fn origins_are_allowed_as_by_etcd() {
    let from = |headers: &[&str]| post("/v3/kv/range", r#"{"key":"YQ=="}"#).with(headers);
    let page = |headers: &[&str]| Request { method: "GET", ..post("/health", "") }.with(headers);
    let requests = || {
        vec![
            from(&["Origin: http://example.org:8080"]),
            from(&["Origin: http://example.org:8081"]),
            from(&[]),
            page(&["Origin: http://example.org:8080"]),
            page(&["Origin: https://example.org:8080"]),
        ]
    };
    compare(&["--cors=http://example.org:8080,http://a:1"], requests()).await;
}

#[tokio::test]
async fn a_token_in_a_header_identifies_the_caller() {
    let servers = [Server::quorate(&["--bcrypt-cost=4"]), Server::etcd(&["--bcrypt-cost=4"])];
    let mut tokens = Vec::new();
    for server in &servers {
        Side::new(Client::connect(&server.address()).await).make_users().await;
        let response = ask(&server.address(), &post("/v3/auth/authenticate", r#"{"name":"u","password":"u"}"#)).await;
        tokens.push(response.body[0]["token"].as_str().unwrap().to_owned());
    }
    for header in ["X: TOKEN", "Authorization: TOKEN", "Authorization: nobody", "Grpc-Metadata-Token: TOKEN"] {
        for (path, key) in [("/v3/kv/range", "a"), ("/v3/kv/put", "a"), ("/v3/kv/put", "z"), ("/v3/lock/unlock", "z")] {
            let mut responses = Vec::new();
            for (server, token) in servers.iter().zip(&tokens) {
                let request = post(path, format!(r#"{{"key":"{}"}}"#, base64(key)));
                responses.push(ask(&server.address(), &request.with(&[&header.replace("TOKEN", token)])).await);
            }
            assert_eq!(responses[0], responses[1], "{path} of {key} with {header}: left is Quorate, right is etcd");
            let is_permitted = header.ends_with("TOKEN") && !header.starts_with('X') && key == "a";
            assert_eq!(responses[0].status == "200", is_permitted, "{path} of {key} with {header}");
        }
    }
}

#[tokio::test]
async fn without_a_gateway_there_is_no_such_page() {
    compare(&["--enable-grpc-gateway=false"], vec![post("/v3/kv/range", "{}"), post("/v3/absent", "{}")]).await;
}

/// The head of a stream and its first lines.
async fn lines(address: &str, request: &Request, count: usize) -> (String, Vec<String>, Vec<Value>) {
    let mut stream = send(address, request).await;
    let (status, headers) = head(&mut stream).await;
    let mut found = Vec::new();
    for _ in 0..count {
        found.extend(values(&line(&mut stream).await));
    }
    // The watchers of one stream may respond in any order.
    found.sort_by_key(|value| value["result"]["watch_id"].as_str().unwrap_or_default().to_owned());
    (status, headers, found)
}

#[tokio::test]
async fn watches_are_lines_of_results_as_etcds() {
    let (quorate, etcd) = (Server::quorate(&[]), Server::etcd(&[]));
    let create = |key: &str, more: &str| format!(r#"{{"create_request":{{"key":"{}"{more}}}}}"#, base64(key));
    let history = r#","start_revision":"3""#;
    for server in [&quorate, &etcd] {
        let mut client = Client::connect(&server.address()).await;
        for value in ["1", "2", "<3>"] {
            client.put("k", value).await;
        }
        ask(&server.address(), &post("/v3/kv/compaction", r#"{"revision":3,"physical":true}"#)).await;
    }
    for (body, count) in [
        (create("k", ""), 1),
        (create("k", history), 2),
        (create("k", r#","start_revision":2"#), 2),
        (create("a", "") + &create("b", r#","watch_id":"7""#), 2),
        (create("a", r#","filters":["NOPUT"]"#) + "\n" + &create("k", r#","prevKv":true,"startRevision":4"#), 3),
        (r#"{"cancel_request":{"watch_id":"5"}}"#.to_owned() + &create("a", ""), 1),
    ] {
        let request = post("/v3/watch", body);
        let found = lines(&quorate.address(), &request, count).await;
        let expected = lines(&etcd.address(), &request, count).await;
        assert_eq!(found, expected, "{request:?}: left is Quorate, right is etcd");
    }
}

#[tokio::test]
async fn streams_end_at_their_clients_timeout() {
    let (quorate, etcd) = (Server::quorate(&[]), Server::etcd(&[]));
    let (ours, etcds) = (&quorate.address(), &etcd.address());
    let streams = [
        ("/v3/watch", r#"{"create_request":{"key":"YQ=="}}"#),
        ("/v3/watch", ""),
        ("/v3/election/observe", r#"{"name":"ZQ=="}"#),
    ];
    // Run concurrently, because each takes the full timeout.
    let ended = streams.map(|(path, body)| async move {
        let request = post(path, body).with(&["Grpc-Timeout: 4S"]);
        let (found, expected) = tokio::join!(ask(ours, &request), ask(etcds, &request));
        (request, found, expected)
    });
    for (request, found, expected) in futures::future::join_all(ended).await {
        // etcd returns either its own error text or its library's, whichever comes first.
        assert_eq!((&found.status, &found.headers), (&expected.status, &expected.headers), "{request:?}");
        let [ours, etcds] = [&found, &expected].map(|response| &response.body.last().unwrap()["error"]);
        assert_eq!((&ours["code"], &ours["message"]), (&4.into(), &"context deadline exceeded".into()));
        assert_eq!(etcds["code"], 4, "{request:?}");
    }
}

#[tokio::test]
async fn a_watch_ends_when_its_client_disconnects_or_sends_invalid_json() {
    let server = Server::quorate(&[]);
    let watchers = async || {
        let page = Request { method: "GET", path: "/metrics", headers: Vec::new(), body: String::new() };
        let mut stream = send(&server.address(), &page).await;
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        text.lines().find_map(|line| line.strip_prefix("etcd_debugging_mvcc_watcher_total ")).unwrap().to_owned()
    };
    let mut watch = send(&server.address(), &post("/v3/watch", r#"{"create_request":{"key":"YQ=="}}"#)).await;
    head(&mut watch).await;
    assert!(line(&mut watch).await.contains(r#""created":true"#));
    assert_eq!(watchers().await, "1");
    drop(watch);
    let until = std::time::Instant::now() + TIMEOUT;
    while watchers().await != "0" {
        assert!(std::time::Instant::now() < until, "the watch outlives its client");
        tokio::task::yield_now().await;
    }
    let rejected = ask(&server.address(), &post("/v3/watch", "no JSON")).await;
    assert_eq!((rejected.status.as_str(), &rejected.body[0]["error"]["code"]), ("400", &Value::from(3)));
}

#[tokio::test]
async fn calls_are_counted_with_those_of_grpc() {
    let server = Server::quorate(&[]);
    ask(&server.address(), &post("/v3/kv/put", r#"{"key":"YQ=="}"#)).await;
    ask(&server.address(), &post("/v3/kv/put", "{}")).await;
    let text = crate::metrics::page(&server.address(), "/metrics").await;
    for (code, count) in [("OK", 1), ("InvalidArgument", 1)] {
        let line = format!(
            r#"grpc_server_handled_total{{grpc_code="{code}",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}} {count}"#
        );
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
}
