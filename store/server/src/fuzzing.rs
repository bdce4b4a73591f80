//! Fuzz targets for the private parsers that run before authentication. Each panics if its parser breaks an invariant.

use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use futures::executor::block_on;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};
use ring::hmac;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_util::io::InspectReader;

use crate::api::gateway::splitter::JsonSplitter;
use crate::api::gateway::{decode, websocket};
use crate::api::listen::authority::AnyAuthority;
use crate::api::listen::request_target::EscapedTarget;
use crate::config::{self, Jwt, SignMethod};
use crate::net::rewrite::apply;
use crate::net::tls::server_name::Mask;
use crate::state::auth::jwt::WebTokens;
use crate::sys::memory::{Budget, Part};

/// Checks that a stream of JSON values is split identically for any chunking, and that an accepted request encodes to
/// valid Protobuf.
pub fn json(data: &[u8]) {
    static REQUESTS: LazyLock<[MessageDescriptor; 5]> = LazyLock::new(|| {
        let pool =
            DescriptorPool::decode(quorate_api::DESCRIPTORS).expect("the build script generates valid descriptors");
        let names = ["Txn", "Range", "Watch", "MemberAdd", "AuthRoleGrantPermission"];
        names.map(|name| {
            pool.get_message_by_name(&format!("etcdserverpb.{name}Request")).expect("the etcd API defines this request")
        })
    });
    let values = |chunk_bytes: usize| {
        let (mut pieces, mut values) = (JsonSplitter::default(), Vec::new());
        for chunk in data.chunks(chunk_bytes) {
            pieces.push(chunk);
            values.extend(std::iter::from_fn(|| pieces.cut()));
        }
        (values, pieces.rest())
    };
    assert_eq!(values(3), values(usize::MAX));
    for request in &*REQUESTS {
        if let Ok(message) = decode::decode(data, request)
            && let Err(error) = DynamicMessage::decode(request.clone(), &message.encode_to_vec()[..])
        {
            assert!(error.to_string().contains("recursion limit"), "{error}");
        }
    }
}

/// Tries the input as a token, and as a header and claims on two lines. A token without a valid signature must not
/// authenticate a user.
///
/// # Panics
/// If the HS256 key file cannot be read.
pub fn jwt(data: &[u8], key_file: &std::path::Path) {
    let settings =
        Jwt { method: SignMethod::HS256, public_key: None, private_key: Some(key_file.into()), life: Duration::ZERO };
    let tokens = WebTokens::new(&settings).expect("any file content is a valid key");
    let (text, now) = (String::from_utf8_lossy(data), UNIX_EPOCH + Duration::from_secs(1_000));
    assert_eq!(tokens.caller(&text, now), None);
    let message = text.splitn(2, '\n').map(|part| BASE64.encode(part)).collect::<Vec<_>>().join(".");
    let signed_by = |key: &[u8]| {
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_bytes());
        tokens.caller(&format!("{message}.{}", BASE64.encode(signature)), now)
    };
    assert_eq!((signed_by(b"another key"), tokens.caller(&format!("{message}."), now)), (None, None));
    let caller = signed_by(&std::fs::read(key_file).expect("the key file was readable earlier"));
    assert!(caller.is_none_or(|caller| caller.auth_revision != quorate_core::auth::Caller::MEMBER.auth_revision));
}

/// Checks that client frames never yield a message over the size limit.
pub fn websocket(data: &[u8]) {
    const BYTES_MAX: usize = 512;
    static BUDGET: LazyLock<std::sync::Arc<Budget>> = LazyLock::new(|| Budget::new(1 << 20));
    let arriving = BUDGET.charge(Part::Requests, 0);
    let io = InspectReader::new(tokio::io::join(data, tokio::io::sink()), |bytes: &[u8]| arriving.add(bytes.len()));
    let mut socket = block_on(WebSocketStream::from_raw_socket(io, Role::Server, Some(websocket::config(BYTES_MAX))));
    while let Ok(Some(text)) = block_on(websocket::next_text(&mut socket, &arriving, BYTES_MAX)) {
        assert!(text.len() <= BYTES_MAX);
        json(&text);
    }
}

/// Checks that the connection's input filters produce the same output for any chunking, and that an HTTP/2 frame never
/// grows.
pub fn connection(data: &[u8]) {
    let rewritten = apply(AnyAuthority::new(true), data, usize::MAX);
    assert!(rewritten.len() <= data.len());
    assert_eq!(apply(AnyAuthority::new(true), data, 3), rewritten);
    assert_eq!(apply(EscapedTarget::default(), data, 3), apply(EscapedTarget::default(), data, usize::MAX));
    // Outside a handshake, the mask parses the records but changes nothing.
    assert_eq!(apply(Mask::default(), data, 3), data);
}

/// Checks that any configuration file parses to settings or to an error.
pub fn config_file(data: &[u8]) {
    for setting in config::file::parse("file", data).map(|settings| settings.known).unwrap_or_default() {
        let _ = setting.flag.kind.parse(&setting.text);
    }
}
