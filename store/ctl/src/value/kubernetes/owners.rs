//! Replaces the owner references of an object in protobuf, and keeps the bytes of all other fields.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field};

use super::protobuf::MAGIC;

/// The field numbers of the envelope's object, its metadata, and the owner references.
const PATH: [u32; 3] = [2, 1, 13];

/// The object with the owner references of `source`, or without any. `None` unless both are in protobuf.
pub(crate) fn with_owners(object: &[u8], source: Option<&[u8]>) -> Option<Vec<u8>> {
    let source = source.unwrap_or(MAGIC).strip_prefix(MAGIC)?;
    Some([MAGIC, &replace(object.strip_prefix(MAGIC)?, source, &PATH)?].concat())
}

/// Replaces the fields at a path with those that `source` has there.
fn replace(message: &[u8], source: &[u8], path: &[u32]) -> Option<Vec<u8>> {
    let (number, rest) = path.split_first()?;
    let ((mut result, own), (_, theirs)) = (split(message, *number)?, split(source, *number)?);
    let nested = if rest.is_empty() { None } else { Some(replace(&own.concat(), &theirs.concat(), rest)?) };
    for content in nested.as_deref().map_or(theirs, |nested| vec![nested]) {
        encode_key(*number, WireType::LengthDelimited, &mut result);
        encode_varint(content.len() as u64, &mut result);
        result.extend_from_slice(content);
    }
    Some(result)
}

/// The other fields of a message, and the contents of those with this number.
fn split(mut message: &[u8], number: u32) -> Option<(Vec<u8>, Vec<&[u8]>)> {
    let (mut others, mut contents) = (Vec::new(), Vec::new());
    while !message.is_empty() {
        let start = message;
        let (found, kind) = decode_key(&mut message).ok()?;
        if (found, kind) == (number, WireType::LengthDelimited) {
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            contents.push(message.split_off(..length)?);
        } else {
            skip_field(kind, found, &mut message, DecodeContext::default()).ok()?;
            others.extend_from_slice(&start[..start.len() - message.len()]);
        }
    }
    Some((others, contents))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_references_are_removed_and_put_back() {
        let owned = b"k8s\0\x0a\x01t\x12\x0b\x0a\x09\x0a\x01n\x6a\x01a\x6a\x01b";
        let orphan = with_owners(owned, None).unwrap();
        assert_eq!(orphan, b"k8s\0\x0a\x01t\x12\x05\x0a\x03\x0a\x01n");
        assert_eq!(with_owners(&orphan, Some(owned)).unwrap(), owned);
        assert_eq!(with_owners(&owned[..12], None), None);
    }
}
