//! Decodes the custom resources that an API server stores with the feature gate `CBORServingAndStorage`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ciborium::Value as Cbor;
use serde_json::Value;

/// The tag "self-described CBOR".
pub(super) const MAGIC: &[u8] = b"\xd9\xd9\xf7";
/// The tag of bytes that JSON shows in base64. Kubernetes writes text as bytes without a tag.
const BASE64_TAG: u64 = 22;

pub(in crate::value) fn decode(value: &[u8]) -> Option<Value> {
    json(ciborium::from_reader(value.strip_prefix(MAGIC)?).ok()?).filter(Value::is_object)
}

/// The parser has limited the depth.
fn json(item: Cbor) -> Option<Value> {
    Some(match item {
        Cbor::Null => Value::Null,
        Cbor::Bool(value) => value.into(),
        Cbor::Integer(number) => i64::try_from(number).ok()?.into(),
        Cbor::Float(number) => number.into(),
        Cbor::Text(text) => text.into(),
        Cbor::Bytes(text) => String::from_utf8_lossy(&text).into(),
        Cbor::Tag(BASE64_TAG, bytes) => BASE64_STANDARD.encode(bytes.as_bytes()?).into(),
        Cbor::Tag(_, item) => json(*item)?,
        Cbor::Array(items) => items.into_iter().map(json).collect::<Option<Value>>()?,
        Cbor::Map(fields) => fields
            .into_iter()
            .map(|(name, item)| Some((json(name)?.as_str()?.to_owned(), json(item)?)))
            .collect::<Option<Value>>()?,
        _ => return None,
    })
}
