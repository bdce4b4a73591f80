//! The JSON gateway over WebSocket, as browsers use it. A watch must look the same as with etcd.

use std::time::{Duration, Instant};

use futures::{SinkExt, StreamExt};
use quorate_api::etcdserverpb::AuthenticateRequest;
use quorate_testkit::Server;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::client::Client;
use crate::json::blank;
use crate::users::{QUICK, Side};

/// A longer wait means a hang.
const TIMEOUT: Duration = Duration::from_secs(120);
const PROTOCOL: &str = "sec-websocket-protocol";
const PUT: &str = r#"{"key":"aw==","value":"dg=="}"#;
const READ: &str = r#"{"key":"aw=="}"#;

struct Page(WebSocketStream<TcpStream>);

/// Opens a WebSocket, and returns it with the subprotocol that the server chose.
async fn open(server: &Server, path: &str, headers: &[(&'static str, &str)]) -> Result<(Page, Option<String>), Error> {
    let mut request = format!("ws://{}{path}", server.address()).into_client_request().unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    let stream = TcpStream::connect(server.address()).await.unwrap();
    let (socket, response) = client_async(request, stream).await?;
    let protocol = response.headers().get(PROTOCOL).map(|protocol| protocol.to_str().unwrap().to_owned());
    Ok((Page(socket), protocol))
}

impl Page {
    async fn send_text(&mut self, text: &str) {
        self.0.send(Message::text(text)).await.unwrap();
    }

    /// The next message; `None` when the connection has ended.
    async fn hear(&mut self) -> Option<Message> {
        let message = tokio::time::timeout(TIMEOUT, self.0.next()).await.expect("something comes");
        message.map(Result::unwrap)
    }

    /// The next message as JSON, without the cluster and member IDs.
    async fn value(&mut self) -> Value {
        let message = self.hear().await.unwrap();
        blank(serde_json::from_str(message.to_text().unwrap()).unwrap())
    }

    async fn is_closed(&mut self) -> bool {
        matches!(self.hear().await, Some(Message::Close(Some(end))) if end.code == CloseCode::Normal)
    }
}

#[tokio::test]
async fn a_page_watches_as_with_etcd() {
    let (quorate, etcd) = (Server::quorate(&[]), Server::etcd(&[]));
    let mut seen = Vec::new();
    for server in [&quorate, &etcd] {
        // etcd treats every WebSocket as a POST, regardless of this parameter.
        let (mut page, protocol) = open(server, "/v3/watch?method=PUT", &[(PROTOCOL, "Bearer, nobody")]).await.unwrap();
        let mut values = vec![json!(protocol)];
        // A message may end within a value.
        page.send_text(r#"{"create_request":{"key":"aw==","#).await;
        page.send_text(r#""watch_id":"7"}}"#).await;
        values.push(page.value().await);
        Client::connect(&server.address()).await.put("k", "v").await;
        values.push(page.value().await);
        page.send_text(r#"{"cancel_request":{"watch_id":"7"}}"#).await;
        values.push(page.value().await);
        page.0.send(Message::Ping("here?".into())).await.unwrap();
        assert_eq!(page.hear().await, Some(Message::Pong("here?".into())));
        page.0.close(None).await.unwrap();
        assert_eq!(page.hear().await, Some(Message::Close(None)));
        assert_eq!(page.hear().await, None);
        seen.push(values);
    }
    assert_eq!(seen[0], seen[1], "left is Quorate, right is etcd");
    assert_eq!((&seen[0][0], &seen[0][2]["result"]["events"][0]["kv"]["value"]), (&json!("Bearer"), &json!("dg==")));
}

#[tokio::test]
async fn a_call_with_one_request_gets_its_response_and_the_websocket_is_closed() {
    let server = Server::quorate(&[]);
    let (mut page, _) = open(&server, "/v3/kv/put", &[]).await.unwrap();
    page.send_text(PUT).await;
    assert_eq!(page.value().await["header"]["revision"], "2");
    assert!(page.is_closed().await);
    let (mut page, _) = open(&server, "/v3/absent", &[]).await.unwrap();
    assert_eq!(page.value().await, json!({"code": 5, "message": "Not Found"}));
    assert!(page.is_closed().await);
    for path in ["/v3/kv/range", "/v3/watch"] {
        let (mut page, _) = open(&server, path, &[]).await.unwrap();
        page.send_text("no JSON").await;
        let response = page.value().await;
        assert_eq!(response.get("error").unwrap_or(&response)["code"], 3, "{path}: {response}");
        assert!(page.is_closed().await);
    }
}

#[tokio::test]
async fn a_write_is_applied_even_if_its_client_closes_the_websocket_immediately() {
    let server = Server::quorate(&[]);
    let (mut page, _) = open(&server, "/v3/kv/put", &[]).await.unwrap();
    page.send_text(PUT).await;
    page.0.close(None).await.unwrap();
    let mut client = Client::connect(&server.address()).await;
    let until = Instant::now() + TIMEOUT;
    while client.get("k").await.kvs.is_empty() {
        assert!(Instant::now() < until, "the write is lost");
    }
}

#[tokio::test]
async fn values_of_any_size_and_snapshots_pass() {
    let server = Server::quorate(&[]);
    let value = "A".repeat(1 << 20);
    let (mut page, _) = open(&server, "/v3/kv/put", &[]).await.unwrap();
    page.send_text(&format!(r#"{{"key":"aw==","value":"{value}"}}"#)).await;
    assert_eq!(page.value().await["header"]["revision"], "2");
    let (mut page, _) = open(&server, "/v3/kv/range", &[]).await.unwrap();
    page.send_text(READ).await;
    assert_eq!(page.value().await["kvs"][0]["value"], value.as_str());
    let (mut page, _) = open(&server, "/v3/maintenance/snapshot", &[]).await.unwrap();
    page.send_text("{}").await;
    let mut bytes = 0;
    while let Some(Message::Text(text)) = page.hear().await {
        let part: Value = serde_json::from_str(&text).unwrap();
        bytes += part["result"]["blob"].as_str().unwrap_or_default().len();
    }
    assert!(bytes > value.len(), "{bytes}");
}

#[tokio::test]
async fn an_open_watch_does_not_delay_shutdown() {
    let server = Server::quorate(&[]);
    let (mut page, _) = open(&server, "/v3/watch", &[]).await.unwrap();
    page.send_text(r#"{"create_request":{"key":"aw=="}}"#).await;
    assert_eq!(page.value().await["result"]["created"], true);
    let stopped = tokio::task::spawn_blocking(move || server.stop());
    while page.hear().await.is_some() {}
    let (code, log) = stopped.await.unwrap();
    assert!(code == Some(0) && !log.contains("did not finish within the grace period"), "{log}");
}

#[tokio::test]
async fn a_page_must_authenticate_and_come_from_an_allowed_origin() {
    let server = Server::quorate(&[QUICK, "--cors=https://a.example"]);
    let mut side = Side::new(Client::connect(&server.address()).await);
    side.make_users().await;
    let root = AuthenticateRequest { name: "root".into(), password: "root".into() };
    let token = side.client.auth.authenticate(root).await.unwrap().into_inner().token;
    let (token, protocol) = (token.as_str(), &*format!("Bearer, {token}"));
    for (headers, expected) in [
        (&[(PROTOCOL, protocol), ("origin", "https://a.example")][..], Some("header")),
        (&[("authorization", token)], Some("header")),
        (&[("origin", "https://a.example")], Some("message")),
        (&[(PROTOCOL, protocol), ("origin", "https://b.example")], None),
    ] {
        let opened = open(&server, "/v3/kv/range", headers).await;
        let Some(field) = expected else {
            assert!(matches!(&opened, Err(Error::Http(response)) if response.status() == 403), "{headers:?}");
            continue;
        };
        let (mut page, _) = opened.unwrap();
        page.send_text(READ).await;
        let response = page.value().await;
        assert!(response.get(field).is_some(), "{headers:?}: {response}");
    }
}
