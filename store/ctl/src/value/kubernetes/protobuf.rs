//! Decodes the objects that the Kubernetes API server stores, into the JSON that `kubectl` shows.
//!
//! Built-in kinds are stored as `k8s\0`, then a protobuf envelope with the kind and the object. `schema.txt` has their field
//! names. Fields and kinds of newer versions are shown by number, so nothing is hidden.

use std::collections::HashMap;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use prost::encoding::decode_varint;
use serde_json::{Map, Value, json};

use crate::value::json;

pub(super) const MAGIC: &[u8] = b"k8s\0";
/// The fields that every kind has.
const UNKNOWN_KIND: &str = "1:metadata:meta.v1.ObjectMeta";
/// The field of `ObjectMeta` that is set while an object waits for its finalizers or its grace period.
const DELETION_TIMESTAMP: u64 = 9;
/// Deeper than any built-in kind.
const DEPTH_MAX: usize = 32;

/// The rest of each line of the schema, by its first word.
static SCHEMA: LazyLock<HashMap<&str, &str>> = LazyLock::new(|| {
    let lines = include_str!("schema.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').unwrap_or((line, ""))).collect()
});

#[derive(Clone, Copy)]
enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The fields of a message, in their stored order.
struct Fields<'a>(Vec<(u64, Wire<'a>)>);

impl<'a> Fields<'a> {
    fn parse(mut message: &'a [u8]) -> Option<Fields<'a>> {
        let mut fields = Vec::new();
        while !message.is_empty() {
            let tag = decode_varint(&mut message).ok()?;
            let wire = match tag & 7 {
                0 => Wire::Number(decode_varint(&mut message).ok()?),
                1 => Wire::Bytes(message.split_off(..8)?),
                2 => {
                    let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                    Wire::Bytes(message.split_off(..length)?)
                }
                5 => Wire::Bytes(message.split_off(..4)?),
                _ => return None,
            };
            fields.push((tag >> 3, wire));
        }
        Some(Fields(fields))
    }

    fn get(&self, number: u64) -> Option<Wire<'a>> {
        self.0.iter().rfind(|(found, _)| *found == number).map(|(_, wire)| *wire)
    }

    fn bytes(&self, number: u64) -> &'a [u8] {
        if let Some(Wire::Bytes(bytes)) = self.get(number) { bytes } else { &[] }
    }

    fn text(&self, number: u64) -> String {
        String::from_utf8_lossy(self.bytes(number)).into_owned()
    }

    fn int(&self, number: u64) -> i64 {
        if let Some(Wire::Number(value)) = self.get(number) { value.cast_signed() } else { 0 }
    }
}

/// Decodes an object in protobuf; `None` for any other value.
pub(crate) fn decode(value: &[u8]) -> Option<Value> {
    let envelope = Fields::parse(value.strip_prefix(MAGIC)?)?;
    let type_meta = Fields::parse(envelope.bytes(1))?;
    let (api_version, kind) = (type_meta.text(1), type_meta.text(2));
    let name = SCHEMA.get(format!("{api_version}/{kind}").as_str()).and_then(|name| name.strip_prefix('='));
    let mut object = Map::from_iter([("apiVersion".to_owned(), api_version.into()), ("kind".to_owned(), kind.into())]);
    message(name.and_then(|name| SCHEMA.get(name)).unwrap_or(&UNKNOWN_KIND), envelope.bytes(2), 0, &mut object)?;
    Some(object.into())
}

/// Adds the fields of a message to an object. `schema` is the message's line.
fn message(schema: &str, encoded: &[u8], depth: usize, object: &mut Map<String, Value>) -> Option<()> {
    for (number, wire) in Fields::parse(encoded).filter(|_| depth < DEPTH_MAX)?.0 {
        let prefix = format!("{number}:");
        let declared = schema.split(' ').find_map(|field| field.strip_prefix(&prefix)?.split_once(':'));
        let unknown = format!("field{number}");
        let (name, kind) = declared.unwrap_or((&unknown, "[]unknown"));
        let (name, omits_empty) = name.strip_suffix('?').map_or((name, false), |name| (name, true));
        match (kind.strip_prefix("[]"), kind.strip_prefix("{}"), wire) {
            (Some(item), ..) => object.entry(name).or_insert(json!([])).as_array_mut()?.push(field(item, wire, depth)?),
            (_, Some(item), Wire::Bytes(entry)) => {
                let entry = Fields::parse(entry)?;
                let value = field(item, entry.get(2).unwrap_or(Wire::Bytes(&[])), depth)?;
                object.entry(name).or_insert(json!({})).as_object_mut()?.insert(entry.text(1), value);
            }
            (.., Wire::Bytes(inlined)) if name == "." => message(SCHEMA.get(kind)?, inlined, depth + 1, object)?,
            (.., Wire::Number(0) | Wire::Bytes([])) if omits_empty => {}
            _ => object.extend(
                Some(field(kind, wire, depth)?).filter(|value| !value.is_null()).map(|value| (name.to_owned(), value)),
            ),
        }
    }
    Some(())
}

fn field(kind: &str, wire: Wire<'_>, depth: usize) -> Option<Value> {
    let bytes = match wire {
        Wire::Number(value) if kind == "bool" => return Some((value != 0).into()),
        Wire::Number(value) => return Some(value.cast_signed().into()),
        Wire::Bytes(bytes) => bytes,
    };
    let fields = || Fields::parse(bytes);
    Some(match kind {
        "string" => String::from_utf8_lossy(bytes).into(),
        "bytes" => STANDARD.encode(bytes).into(),
        "time" | "microtime" if bytes.is_empty() => Value::Null,
        "time" => format!("{:.0}", Timestamp::from_second(fields()?.int(1)).ok()?).into(),
        "microtime" => {
            format!("{:.6}", Timestamp::new(fields()?.int(1), fields()?.int(2).try_into().ok()?).ok()?).into()
        }
        "duration" => format!("{:#}", jiff::SignedDuration::from_nanos(fields()?.int(1))).replace(' ', "").into(),
        "quantity" => fields()?.text(1).into(),
        "intorstring" if fields()?.int(1) == 0 => fields()?.int(2).into(),
        "intorstring" => fields()?.text(3).into(),
        "json" => {
            fields().map(|raw| json::parse(raw.bytes(1)).unwrap_or_else(|| STANDARD.encode(raw.bytes(1)).into()))?
        }
        // A list in a map is wrapped in a message.
        "[]string" => fields()?.0.into_iter().map(|(_, item)| field("string", item, depth)).collect::<Option<_>>()?,
        _ => {
            let (schema, mut object) = (SCHEMA.get(kind), Map::new());
            match std::str::from_utf8(bytes).ok().filter(|text| schema.is_none() && !text.contains(char::is_control)) {
                Some(text) => text.into(),
                None => match message(schema.unwrap_or(&""), bytes, depth + 1, &mut object) {
                    Some(()) => object.into(),
                    None => STANDARD.encode(bytes).into(),
                },
            }
        }
    })
}

/// Whether an object in protobuf has a `deletionTimestamp`, without decoding the rest; `None` for any other value.
pub(super) fn has_deletion_timestamp(value: &[u8]) -> Option<bool> {
    let object = Fields::parse(Fields::parse(value.strip_prefix(MAGIC)?)?.bytes(2))?;
    Some(!Fields::parse(object.bytes(1))?.bytes(DELETION_TIMESTAMP).is_empty())
}
