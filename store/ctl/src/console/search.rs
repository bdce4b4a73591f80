//! The console's API for searching keys and values. Each call does bounded work and returns where to continue, so the frontend cancels a
//! search by not asking again.

use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use bytes::Bytes;
use prost::Message;
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::mvccpb::KeyValue;
use quorate_v2::layout;
use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;
use serde_json::{Value, json};

use super::access::readable_keys;
use super::{Failure, Reply, State};
use crate::client::prefix_end;
use crate::history::{self, Keys, show};
use crate::value::{Document, Encoding, escape, escape_line, unescape};

const CALL_TIME: Duration = Duration::from_millis(400);
const MATCHES_MAX: usize = 100;
/// Ranges start small, and grow while their responses are below `RANGE_BYTES`.
const RANGE_KEYS: std::ops::RangeInclusive<i64> = 32..=4_096;
const RANGE_BYTES: usize = 1 << 20;
/// The size of a compiled pattern. Matching takes time linear in that size and in the text.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// Bytes of an excerpt before the match, and in total.
const EXCERPT_BYTES: (usize, usize) = (40, 200);

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Search {
    /// The prefix.
    key: String,
    text: String,
    regex: bool,
    case: bool,
    values: bool,
    /// Searches the nodes of the v2 API instead.
    v2: bool,
    /// The `next` of the previous call.
    start: String,
}

/// The first part of `[start, end)` that the user may read. An end of one zero byte is unbounded.
fn next_range(start: &Bytes, end: &Bytes, readable: &[Keys]) -> Option<Keys> {
    let is_before = |key: &Bytes, end: &Bytes| end[..] == [0] || key < end;
    readable.iter().find_map(|range| {
        let key = start.max(&range.key).clone();
        let range_end =
            if range.range_end.is_empty() || (range.range_end[..] != [0] && is_before(&range.range_end, end)) {
                &range.range_end
            } else {
                end
            };
        let is_readable = if range_end.is_empty() { key == range.key } else { is_before(&key, range_end) };
        (is_readable && is_before(&key, end)).then(|| Keys { key, range_end: range_end.clone() })
    })
}

fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

fn excerpt(pattern: &Regex, text: &[u8]) -> Option<String> {
    let start = pattern.find(text)?.start().saturating_sub(EXCERPT_BYTES.0);
    let part =
        String::from_utf8_lossy(&text[start..text.len().min(start + EXCERPT_BYTES.1)]).replace(['\n', '\t'], " ");
    Some(escape_line(part.trim_matches(char::REPLACEMENT_CHARACTER)))
}

impl Search {
    fn pattern(&self) -> Result<Regex, Failure> {
        let mut source = if self.regex { self.text.clone() } else { regex::escape(&self.text) };
        if !self.regex && self.text.contains('\\') {
            source.push('|');
            for chunk in unescape(&self.text).utf8_chunks() {
                source.push_str(&regex::escape(chunk.valid()));
                source.extend(chunk.invalid().iter().map(|byte| format!("(?-u:\\x{byte:02x})")));
            }
        }
        let built = RegexBuilder::new(&source)
            .case_insensitive(!self.case)
            .multi_line(true)
            .size_limit(PATTERN_BYTES_MAX)
            .build();
        built.map_err(|error| {
            Failure(
                StatusCode::BAD_REQUEST,
                format!(
                    "Invalid regular expression: {}",
                    error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ")
                ),
            )
        })
    }

    /// A value is searched as it is shown, so a search reveals nothing of a masked Secret.
    fn test_key(&self, pattern: &Regex, kv: &KeyValue) -> Option<Value> {
        let in_value =
            self.values.then(|| Document::new(&kv.key, &kv.value, false)).and_then(|document| {
                match document.encoding {
                    Encoding::Encrypted => None,
                    Encoding::Text | Encoding::Binary if !document.is_masked() => excerpt(pattern, &kv.value),
                    Encoding::Json if !document.is_masked() && pattern.is_match(&kv.value) => {
                        excerpt(pattern, &kv.value)
                    }
                    _ => excerpt(pattern, document.readable().as_bytes()),
                }
            });
        let is_match = in_value.is_some()
            || pattern.is_match(&kv.key)
            || (self.text.contains('\\') && pattern.is_match(escape(&kv.key).as_bytes()));
        is_match.then(|| json!({ "key": escape(&kv.key), "revision": kv.mod_revision, "excerpt": in_value }))
    }

    fn test_node(&self, pattern: &Regex, kv: &KeyValue) -> Option<Value> {
        let node = layout::decode_node(kv).ok()?;
        let is_match = pattern.is_match(node.path.as_bytes())
            || node.value.as_ref().is_some_and(|value| self.values && pattern.is_match(value));
        let value = || node.value.as_ref().map(|value| Document::new(b"", value, false).readable());
        let expires = node.expires_ns.and_then(|nanoseconds| show::time(nanoseconds / 1_000_000));
        is_match.then(|| json!({ "key": escape(node.path.as_bytes()), "revision": node.modified, "node": { "value": value(), "expires": expires } }))
    }
}

pub(super) async fn search(console: State, Query(query): Query<Search>) -> Reply {
    let (pattern, cluster, prefix) = (query.pattern()?, &console.cluster, unescape(&query.key));
    let prefix = if query.v2 { layout::node_prefix(&prefix) } else { prefix };
    let (first, end) = (Keys::with_prefix(prefix.clone()).key, prefix_end(&prefix));
    let readable = readable_keys(cluster).await?.unwrap_or_else(|| vec![Keys::with_prefix(Bytes::new())]);
    let mut next = next_range(&unescape(&query.start).max(first), &end, &readable);
    if next.is_none() && query.start.is_empty() {
        return Err(Failure(StatusCode::FORBIDDEN, "You may read none of these keys.".to_owned()));
    }
    let (mut matches, mut scanned, mut is_stale) = (Vec::new(), 0_u64, false);
    let (mut limit, began, keys_only) = (*RANGE_KEYS.start(), Instant::now(), !query.values && !query.v2);
    let is_done = |matches: &[Value]| matches.len() >= MATCHES_MAX || began.elapsed() >= CALL_TIME;
    while let Some(Keys { key, range_end }) = next.clone().filter(|_| !is_done(&matches)) {
        let request = &RangeRequest { key, range_end, limit, keys_only, ..Default::default() };
        let (page, stale) = console
            .read(|serializable| async move {
                history::kv_range(cluster, &RangeRequest { serializable, ..request.clone() }).await
            })
            .await?;
        is_stale |= stale;
        let stopped_at = page.kvs.iter().find(|kv| {
            scanned += 1;
            matches.extend(if query.v2 { query.test_node(&pattern, kv) } else { query.test_key(&pattern, kv) });
            is_done(&matches)
        });
        let start = match (stopped_at.or(page.kvs.last().filter(|_| page.more)), &request.range_end[..]) {
            (Some(last), _) => Some(successor(&last.key)),
            (None, []) => Some(successor(&request.key)),
            (None, [0]) => None,
            (None, _) => Some(request.range_end.clone()),
        };
        next = start.and_then(|start| next_range(&start, &end, &readable));
        limit = if page.encoded_len() < RANGE_BYTES { limit * 4 } else { limit / 2 }
            .clamp(*RANGE_KEYS.start(), *RANGE_KEYS.end());
    }
    Ok(Json(
        json!({ "matches": matches, "scanned": scanned, "stale": is_stale, "next": next.map(|next| escape(&next.key)) }),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_with_escapes_finds_both_the_bytes_and_itself() {
        let pattern = Search { text: r"A\xff\x0d".to_owned(), ..Search::default() }.pattern().ok().unwrap();
        assert_eq!([&b"a\xff\r"[..], br"a\xff\x0d", b"a\r"].map(|value| pattern.is_match(value)), [true, true, false]);
    }
}
