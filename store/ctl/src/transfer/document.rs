//! Keys as one JSON or YAML object. A name has the escapes of `value::escape`. A value is a string, or `{"base64": …}` if it is not UTF-8.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

use super::{Entries, Error, collect};
use crate::value::{escape, escape_line, unescape};

/// A longer name must be marked as a key in YAML.
const IMPLICIT_KEY_BYTES_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    Json,
    Yaml,
}

/// The fields of an object, including duplicates.
struct Fields(Vec<(String, Value)>);

impl<'de> Visitor<'de> for Fields {
    type Value = Fields;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object that maps keys to strings")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Fields, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Fields, D::Error> {
        deserializer.deserialize_map(Fields(Vec::new()))
    }
}

/// The limits on aliases and depth stay. A snippet in an error could show a secret.
fn yaml_options(rejects_tags: bool) -> serde_saphyr::Options {
    let budget =
        serde_saphyr::budget! { max_events: usize::MAX, max_nodes: usize::MAX, max_total_scalar_bytes: usize::MAX };
    serde_saphyr::options! { budget: budget, with_snippet: false, strict_booleans: true, reject_unsupported_tags: rejects_tags,
    non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::AsString }
}

fn invalid_yaml(error: serde_saphyr::Error) -> Error {
    Syntax::Yaml.invalid(error.render_with_formatter(&serde_saphyr::UserMessageFormatter))
}

impl Syntax {
    fn invalid(self, reason: impl fmt::Display) -> Error {
        Error::Syntax {
            format: if self == Syntax::Json { "JSON" } else { "YAML" },
            reason: escape_line(&reason.to_string()),
        }
    }

    /// Checks any text, such as an edited value.
    pub fn validate(self, text: &[u8]) -> Result<(), Error> {
        let text = decode_text(text)?;
        match self {
            Syntax::Json => serde_json::from_str::<IgnoredAny>(&text).map(drop).map_err(|error| self.invalid(error)),
            Syntax::Yaml => serde_saphyr::from_multiple_with_options::<IgnoredAny>(&text, yaml_options(false))
                .map(drop)
                .map_err(invalid_yaml),
        }
    }

    pub fn parse(self, file: &[u8]) -> Result<Entries, Error> {
        let text = decode_text(file)?;
        let Fields(fields) = match self {
            _ if text.trim().is_empty() => return Err(Error::Empty),
            Syntax::Json => serde_json::from_str(&text).map_err(|error| self.invalid(error))?,
            Syntax::Yaml => serde_saphyr::from_str_with_options(&text, yaml_options(true)).map_err(invalid_yaml)?,
        };
        collect(fields.into_iter().map(|(name, value)| {
            Ok((
                unescape(&name),
                bytes_of(value).map_err(|remedy| Error::NotText { name: escape_line(&name), remedy })?,
            ))
        }))
    }

    pub fn render(self, entries: &Entries) -> String {
        let fields = entries.iter().map(|(name, value)| (escape(name), value));
        match self {
            Syntax::Json => {
                let lines: Vec<String> =
                    fields.map(|(name, value)| format!("  {}: {}", quoted(&name), inline(value))).collect();
                format!("{{\n{}\n}}\n", lines.join(",\n"))
            }
            Syntax::Yaml => fields.map(|(name, value)| yaml_field(&name, value)).collect(),
        }
    }
}

/// A number or a boolean is rejected, because parsing has lost its spelling, such as `1.10` or `0755`.
fn bytes_of(value: Value) -> Result<Bytes, &'static str> {
    match (value["base64"].as_str().map(|text| BASE64_STANDARD.decode(text)), value) {
        (_, Value::String(text)) => Ok(text.into()),
        (Some(decoded), Value::Object(fields)) if fields.len() == 1 => {
            decoded.map(Bytes::from).map_err(|_| "its base64 is invalid")
        }
        (_, Value::Object(_) | Value::Array(_)) => {
            Err("the input must be flat, as `quoratectl export` writes it, with names such as \"a/b\"")
        }
        _ => Err("put it in quotes"),
    }
}

/// Windows tools write a byte order mark, and PowerShell writes UTF-16.
fn decode_text(file: &[u8]) -> Result<String, Error> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| match bytes.as_chunks() {
        (pairs, []) => char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>().ok(),
        _ => None,
    };
    let text = match file {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    text.filter(|text| !text.contains('\0')).ok_or(Error::Encoding)
}

/// A string that is the same in JSON and in YAML.
fn quoted(text: &str) -> String {
    let mut out = String::new();
    for character in Value::from(text).to_string().chars() {
        match character {
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                _ = write!(out, "\\u{:04x}", u32::from(character))
            }
            _ => out.push(character),
        }
    }
    out
}

fn inline(value: &[u8]) -> String {
    std::str::from_utf8(value).map_or_else(|_| format!("{{\"base64\": \"{}\"}}", BASE64_STANDARD.encode(value)), quoted)
}

/// A value with several lines is a block, if that is read back unchanged.
fn yaml_field(name: &str, value: &Bytes) -> String {
    let block = || {
        let text = std::str::from_utf8(value).ok().filter(|text| text.contains('\n'))?;
        let field =
            serde_saphyr::to_string(&BTreeMap::from([(name, text)])).ok().filter(|field| field.ends_with('\n'))?;
        (Syntax::Yaml.parse(field.as_bytes()).ok()?.get(&unescape(name)) == Some(value)).then_some(field)
    };
    block().unwrap_or_else(|| match quoted(name) {
        name if name.len() > IMPLICIT_KEY_BYTES_MAX => format!("? {name}\n: {}\n", inline(value)),
        name => format!("{name}: {}\n", inline(value)),
    })
}
