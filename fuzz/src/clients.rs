//! Seeds for the parsers that a client reaches before authentication. The targets are in `quorate::fuzzing`.

const TXN: &str = r#"{"compare":[{"key":"YQ==","target":"VALUE","value":"MQ"}],"success":[{"requestTxn":{"failure":[{"request_range":{"limit":"70e-1","keys_only":true}}]}}]}"#;
const WATCH: &str = r#"{"create_request":{"key":"\u0059Q","filters":[0,"NODELETE"],"start_revision":-1.0}} {"a":null}"#;

pub(crate) fn json_seeds() -> Vec<Vec<u8>> {
    [TXN, WATCH, r#"{"peerURLs":["a"],"name":"r","perm":{"permType":2}}"#].map(Vec::from).to_vec()
}

pub(crate) fn jwt(data: &[u8]) {
    quorate::fuzzing::jwt(data, concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml").as_ref());
}

pub(crate) fn jwt_seeds() -> Vec<Vec<u8>> {
    let claims = r#"{"username":"u","revision":1.0e1,"exp":2000,"nbf":1}"#;
    vec![format!("{{\"alg\":\"HS256\"}}\n{claims}").into(), "eyJhbGciOiJIUzI1NiJ9.e30.AAAA".into()]
}

/// A fragmented text with a ping inside, a binary message, and a close.
pub(crate) fn websocket_seeds() -> Vec<Vec<u8>> {
    let frame = |(first, text): (u8, &str)| [&[first, 0x80 | text.len() as u8, 0, 0, 0, 0], text.as_bytes()].concat();
    vec![[(0x01, &WATCH[..9]), (0x89, "ping"), (0x80, &WATCH[9..]), (0x82, "{}"), (0x88, "")].map(frame).concat()]
}

/// HTTP/2 with invalid authorities, HTTP/1 with invalid URLs, and a ClientHello with a port in its server name.
pub(crate) fn connection_seeds() -> Vec<Vec<u8>> {
    let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x06\x01\x04\0\0\0\x01\x83\x41\x82\x1b\x03\x86\0\0\x12\x01\x0c\0\0\0\x03\x01\x40\x0a:authority\x03#a]\0";
    let hello: [&[u8]; 3] =
        [b"\x16\x03\x01\0\x3b\x01\0\0\x37", &[3; 34], b"\0\0\x02\x13\x01\x01\0\0\x0c\0\0\0\x08\0\x06\0\0\x03a:1"];
    let http1 = b"PUT /v2/<?\" HTTP/1.1\r\nContent-Length: 1\r\n\r\n\"GET /v2/` HTTP/1.0\r\n\r\n";
    vec![http2.to_vec(), http1.to_vec(), hello.concat()]
}
