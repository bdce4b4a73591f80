//! Keys and values for people: escaped text, decoded Kubernetes objects with masked Secrets, and differences. `log`, `diff`, `undo` and the
//! console share this.

mod json;
mod kubernetes;
mod text;

use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::Value;
use similar::{ChangeTag, TextDiff};

pub(crate) use kubernetes::{Traits, is_being_deleted, with_owners};
pub(crate) use text::{escape, escape_line, unescape};

/// Unchanged lines around each change.
const CONTEXT_LINES: usize = 3;
/// After this time, a difference is correct but no longer minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Encoding {
    Text,
    Json,
    /// A Kubernetes object in protobuf.
    Protobuf,
    Cbor,
    Encrypted,
    Binary,
}

/// A decoded value.
pub(crate) struct Document<'a> {
    pub encoding: Encoding,
    /// The stored bytes; `None` if they contain a masked Secret.
    bytes: Option<&'a [u8]>,
    object: Option<Value>,
}

impl<'a> Document<'a> {
    /// Masks the data of a Kubernetes Secret, unless `reveal` is set.
    pub fn new(key: &[u8], value: &'a [u8], reveal: bool) -> Document<'a> {
        let (encoding, mut object) = if let Some(object) = kubernetes::decode(value) {
            (Encoding::Protobuf, Some(object))
        } else if let Some(object) = kubernetes::cbor::decode(value) {
            (Encoding::Cbor, Some(object))
        } else if let Some(object) = json::parse(value) {
            (Encoding::Json, Some(object))
        } else if value.starts_with(kubernetes::ENCRYPTED) {
            (Encoding::Encrypted, None)
        } else {
            (if text::is_text(value) { Encoding::Text } else { Encoding::Binary }, None)
        };
        let is_secret = object.as_ref().is_some_and(kubernetes::is_secret);
        let is_masked =
            !reveal && encoding != Encoding::Encrypted && (is_secret || kubernetes::is_undecoded_secret(key, value));
        if is_masked {
            object = object.filter(|_| is_secret).map(kubernetes::mask);
        }
        Document { encoding, bytes: (!is_masked).then_some(value), object }
    }

    pub fn is_masked(&self) -> bool {
        self.bytes.is_none()
    }

    pub fn text(&self) -> Option<String> {
        self.bytes.map(text::escape_block)
    }

    pub fn hex(&self) -> Option<String> {
        self.bytes.map(text::hex_dump)
    }

    /// Stored JSON keeps its order and its numbers.
    pub fn json(&self) -> Option<String> {
        let pretty = match self.bytes.filter(|_| self.encoding == Encoding::Json) {
            Some(stored) => json::indent(stored),
            None => serde_json::to_vec_pretty(self.object.as_ref()?).ok()?,
        };
        Some(text::escape_block(&pretty))
    }

    pub fn yaml(&self) -> Option<String> {
        let options = serde_saphyr::ser_options! { folded_wrap_chars: usize::MAX / 2 };
        Some(text::escape_block(serde_saphyr::to_string_with_options(self.object.as_ref()?, options).ok()?.as_bytes()))
    }

    /// The value for a text field, and whether it is [`escape`]d. A browser would change carriage returns and invalid UTF-8.
    pub fn editable(&self) -> Option<(String, bool)> {
        let (bytes, text) = self.bytes.zip(self.text())?;
        let escaped = || bytes.split(|byte| *byte == b'\n').map(escape).collect::<Vec<_>>().join("\n");
        Some(if text.as_bytes() == bytes { (text, false) } else { (escaped(), true) })
    }

    /// The most readable form.
    pub fn readable(&self) -> String {
        let readable = match self.encoding {
            Encoding::Protobuf | Encoding::Cbor => self.yaml(),
            Encoding::Json => self.json(),
            Encoding::Text => self.text(),
            Encoding::Encrypted => {
                self.bytes.map(|bytes| format!("({} bytes, encrypted by the API server)", bytes.len()))
            }
            Encoding::Binary => self.hex(),
        };
        readable.unwrap_or_else(|| "(a masked Secret)".to_owned())
    }
}

/// A line of a unified diff.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct DiffLine {
    /// `-`, `+`, a space for context, or `@` for a remark such as skipped lines.
    pub sign: char,
    pub text: String,
}

/// The difference between two values of a key; `None` is a key that does not exist.
pub(crate) fn diff(key: &[u8], before: Option<&[u8]>, after: Option<&[u8]>, reveal: bool) -> Vec<DiffLine> {
    let mut documents = [before, after].map(|value| value.map(|value| Document::new(key, value, reveal)));
    if let [Some(old), Some(new)] = &mut documents
        && old.is_masked()
        && let (Some(old), Some(new)) = (&mut old.object, &mut new.object)
    {
        let revealed =
            [before, after].map(|value| Document::new(key, value.unwrap_or_default(), true).object.unwrap_or_default());
        kubernetes::mark_changed_data(&revealed, [old, new]);
    }
    let [old, new] = documents.map(|document| document.map(|document| document.readable()).unwrap_or_default());
    let remark = |text: &str| DiffLine { sign: '@', text: text.to_owned() };
    if old == new {
        return vec![remark(match (before, after) {
            (Some(before), Some(after)) if before == after => "the value is the same",
            (Some(_), Some(_)) => "the values differ only in masked data or in their encoding",
            _ => "the value is empty",
        })];
    }
    let diff = TextDiff::configure().deadline(Instant::now() + DIFF_TIMEOUT).diff_lines(&old, &new);
    let mut lines = Vec::new();
    for (number, group) in diff.grouped_ops(CONTEXT_LINES).iter().enumerate() {
        let start = group.first().map_or(0, |op| op.new_range().start);
        if number > 0 || start > 0 {
            lines.push(remark(&format!("line {}", start + 1)));
        }
        for change in group.iter().flat_map(|op| diff.iter_changes(op)) {
            let sign = match change.tag() {
                ChangeTag::Delete => '-',
                ChangeTag::Insert => '+',
                ChangeTag::Equal => ' ',
            };
            lines.push(DiffLine { sign, text: change.value().trim_end_matches('\n').to_owned() });
        }
    }
    lines
}

#[cfg(test)]
mod tests;
