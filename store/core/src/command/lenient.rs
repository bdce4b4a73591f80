//! Rewrites a request that Go's protobuf decoders accept, and that etcd therefore replicates, into one that prost accepts.
//!
//! Go keeps a field with an unexpected wire type as an unknown one, and groups of any depth. Before 3.7, etcd accepts strings that are not
//! UTF-8.

use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use quorate_api::schema::{Field, INTERNAL_REQUEST};
use sha1::{Digest, Sha1};

/// Marks a string that stands for bytes which are not UTF-8. It is a noncharacter.
const MARK: char = '\u{10FFFF}';
/// How many characters of such a string remain readable.
const SHOWN_CHARS_MAX: usize = 64;

/// Whether the name stands for one that is not UTF-8, and so means another user or role to etcd.
pub fn is_substitute(name: &str) -> bool {
    name.contains(MARK)
}

/// An `InternalRaftRequest` with only its known fields; `None` if it is malformed for Go too, or has more levels of messages.
pub(super) fn normalize(data: &[u8], levels: usize) -> Option<Vec<u8>> {
    message(data, 0, levels)
}

fn message(mut data: &[u8], index: usize, levels: usize) -> Option<Vec<u8>> {
    let (mut out, mut open_groups) = (Vec::new(), 0_usize);
    while !data.is_empty() {
        let (tag, wire_type) = decode_key(&mut data).ok()?;
        let known = INTERNAL_REQUEST[index].iter().find(|(known, _)| *known == tag && open_groups == 0);
        match (wire_type, known.map(|(_, field)| *field)) {
            (WireType::StartGroup, _) => open_groups += 1,
            (WireType::EndGroup, _) => open_groups = open_groups.checked_sub(1)?,
            (WireType::SixtyFourBit, _) => data = data.get(8..)?,
            (WireType::ThirtyTwoBit, _) => data = data.get(4..)?,
            (WireType::Varint, field) => {
                let value = decode_varint(&mut data).ok()?;
                if field == Some(Field::Varint) {
                    encode_key(tag, wire_type, &mut out);
                    encode_varint(value, &mut out);
                }
            }
            (WireType::LengthDelimited, field) => {
                let length = usize::try_from(decode_varint(&mut data).ok()?).ok()?;
                let content = data.split_off(..length)?;
                let content = match field {
                    None | Some(Field::Varint) => continue,
                    Some(Field::Bytes) => content.to_vec(),
                    Some(Field::String) => text(content).into_bytes(),
                    Some(Field::Message(nested)) => message(content, nested, levels.checked_sub(1)?)?,
                };
                encode_key(tag, wire_type, &mut out);
                encode_varint(content.len() as u64, &mut out);
                out.extend(content);
            }
        }
    }
    (open_groups == 0).then_some(out)
}

/// Different bytes give different strings.
fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap_or_else(|_| {
        let shown: String = String::from_utf8_lossy(bytes).chars().take(SHOWN_CHARS_MAX).collect();
        Sha1::digest(bytes).iter().fold(format!("{shown}{MARK}"), |text, byte| format!("{text}{byte:02x}"))
    })
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_api::etcdserverpb as pb;

    use super::*;

    fn decoded(tag: u32, content: &[u8]) -> Option<pb::InternalRaftRequest> {
        let mut data = Vec::new();
        prost::encoding::bytes::encode(tag, &content.to_vec(), &mut data);
        Some(pb::InternalRaftRequest::decode(&normalize(&data, 4)?[..]).unwrap())
    }

    #[test]
    fn fields_that_go_treats_as_unknown_are_dropped() {
        let groups = [&[0x7b; 300][..], b"\x0a\x01x", &[0x7c; 300]].concat();
        for unknown in [&b"\x10\x05"[..], b"\x1a\x01x", b"\x0d1234", b"\x1912345678", &groups] {
            let put = decoded(4, &[b"\x0a\x01k", unknown, b"\x20\x01"].concat()).unwrap().put;
            assert_eq!(put, Some(pb::PutRequest { key: "k".into(), prev_kv: true, ..Default::default() }));
        }
        for malformed in [&b"\x0a\x02k"[..], b"\x7b", b"\x7c", b"\x0d123", b"\x10"] {
            assert_eq!(decoded(4, malformed), None);
        }
    }

    #[test]
    fn names_that_are_not_utf8_get_distinct_substitutes() {
        let name = |bytes: &[u8]| decoded(1200, &[b"\x0a\x02", bytes].concat()).unwrap().auth_role_add.unwrap().name;
        assert_eq!(name("ö".as_bytes()), "ö");
        assert!(is_substitute(&name(b"j\xf6")) && name(b"j\xf6") != name(b"j\xfc"));
    }
}
