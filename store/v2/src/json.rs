//! The JSON bodies of the v2 API, for servers and clients.

use std::io;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::ser::Formatter;

use crate::listing::Listing;
use crate::path::Path;
use crate::request::NANOS_PER_SECOND;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Go writes an empty list as `null`.
fn list<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Node {
    #[serde(skip_serializing_if = "is_default")]
    pub key: String,
    #[serde(skip_serializing_if = "is_default")]
    pub value: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub dir: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub expiration: Option<Timestamp>,
    /// The remaining seconds, rounded up.
    #[serde(skip_serializing_if = "is_default")]
    pub ttl: i64,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "list")]
    pub nodes: Vec<Node>,
    #[serde(skip_serializing_if = "is_default")]
    pub modified_index: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub created_index: i64,
}

impl Node {
    pub fn of(node: &crate::Node, now_ns: i64) -> Node {
        let left_ns = node.expires_ns.map_or(0, |expires_ns| expires_ns.saturating_sub(now_ns));
        Node {
            key: node.path.to_string(),
            value: node.value.as_deref().map(text),
            dir: node.is_dir(),
            expiration: node.expires_ns.and_then(|expires_ns| Timestamp::from_nanosecond(expires_ns.into()).ok()),
            ttl: left_ns / NANOS_PER_SECOND + i64::from(left_ns % NANOS_PER_SECOND > 0),
            nodes: Vec::new(),
            modified_index: node.modified,
            created_index: node.created,
        }
    }

    /// Nests the nodes at the front of `rest` that are inside `dir`.
    fn with_contents(dir: &crate::Node, rest: &mut &[crate::Node], now_ns: i64) -> Node {
        let mut nodes = Vec::new();
        while let Some(child) = rest.first().filter(|next| next.path.relative_to(&dir.path).is_some()) {
            *rest = &rest[1..];
            nodes.push((&child.path, Node::with_contents(child, rest, now_ns)));
        }
        nodes.sort_by_key(|(path, _)| *path);
        Node { nodes: nodes.into_iter().map(|(_, node)| node).collect(), ..Node::of(dir, now_ns) }
    }

    /// This node and all that it contains, each directory before its contents.
    pub fn flatten(self) -> Vec<crate::Node> {
        let (mut flat, mut pending) = (Vec::new(), vec![self]);
        while let Some(Node { key, value, dir, expiration, nodes, modified_index, created_index, .. }) = pending.pop() {
            flat.push(crate::Node {
                path: Path::new(key),
                value: (!dir).then(|| value.unwrap_or_default().into()),
                created: created_index,
                modified: modified_index,
                expires_ns: expiration.map(|time| time.as_nanosecond().clamp(1, i64::MAX.into()) as i64),
            });
            pending.extend(nodes);
        }
        flat
    }
}

/// The body of a successful response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Response {
    pub action: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub node: Option<Node>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub prev_node: Option<Node>,
}

impl Response {
    pub fn of_event(event: &crate::Event) -> Response {
        let mut node = Node::of(&event.node, event.time_ns);
        node.value.take_if(|_| event.action.deletes());
        let prev_node = event.previous.as_ref().map(|previous| Node::of(previous, event.time_ns));
        Response { action: event.action.name().to_owned(), node: Some(node), prev_node }
    }

    pub fn of_listing(listing: &Listing, now_ns: i64) -> Response {
        let node = Node::with_contents(&listing.node, &mut &listing.contents[..], now_ns);
        Response { action: "get".to_owned(), node: Some(node), prev_node: None }
    }
}

/// The body of a failed request for keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
#[error("{error_code}: {message} ({cause}) [{index}]")]
pub struct Error {
    pub error_code: u32,
    pub message: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub cause: String,
    #[serde(default)]
    pub index: i64,
}

impl Error {
    pub fn is(&self, code: crate::Code) -> bool {
        self.error_code == code as u32
    }
}

impl From<crate::Error> for Error {
    fn from(crate::Error { code, cause, index }: crate::Error) -> Error {
        Error { error_code: code as u32, message: code.message().to_owned(), cause, index }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// In hexadecimal.
    pub id: String,
    pub name: String,
    #[serde(rename = "peerURLs", deserialize_with = "list")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "clientURLs", deserialize_with = "list")]
    pub client_urls: Vec<String>,
}

/// The body of `GET /v2/members`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    #[serde(deserialize_with = "list")]
    pub members: Vec<Member>,
}

/// The body of a failed request for members or statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub message: String,
}

/// Replaces each byte that is not valid UTF-8, as Go's JSON encoder does.
pub fn text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

/// Also escapes what is special in HTML and JavaScript, as Go does.
struct GoFormatter;

impl Formatter for GoFormatter {
    fn write_string_fragment<W: ?Sized + io::Write>(&mut self, writer: &mut W, fragment: &str) -> io::Result<()> {
        let is_special = |character: char| matches!(character, '<' | '>' | '&' | '\u{2028}' | '\u{2029}');
        for piece in fragment.split_inclusive(is_special) {
            let special = piece.chars().next_back().filter(|last| is_special(*last));
            writer.write_all(piece.strip_suffix(is_special).unwrap_or(piece).as_bytes())?;
            special.map_or(Ok(()), |special| write!(writer, "\\u{:04x}", u32::from(special)))?;
        }
        Ok(())
    }
}

/// Encodes a body like Go's `json.Marshal`.
pub fn encode(body: &impl Serialize) -> Vec<u8> {
    let mut serializer = serde_json::Serializer::with_formatter(Vec::new(), GoFormatter);
    body.serialize(&mut serializer).expect("a body has only string keys");
    serializer.into_inner()
}

/// Like [`encode`], with a final newline.
pub fn line(body: &impl Serialize) -> Vec<u8> {
    let mut line = encode(body);
    line.push(b'\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_is_nested_sorted_by_name_and_escaped_as_by_go() {
        let node = |path: &str, value: Option<&'static [u8]>| crate::Node {
            path: Path::new(path),
            value: value.map(Into::into),
            ..Default::default()
        };
        let expiring = crate::Node { expires_ns: Some(1_500_000_000), ..node("/a-b", Some(b"<\xff\xfe>")) };
        let listing =
            Listing { contents: vec![expiring, node("/a", None), node("/a/c", Some(b""))], ..Listing::default() };
        assert_eq!(
            text(&encode(&Response::of_listing(&listing, 0))),
            concat!(
                r#"{"action":"get","node":{"dir":true,"nodes":[{"key":"/a","dir":true,"nodes":[{"key":"/a/c","value":""}]},"#,
                "{\"key\":\"/a-b\",\"value\":\"\\u003c\u{fffd}\u{fffd}\\u003e\",",
                r#""expiration":"1970-01-01T00:00:01.5Z","ttl":2}]}}"#
            )
        );
    }
}
