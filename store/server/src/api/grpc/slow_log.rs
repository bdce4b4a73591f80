//! Keeps the first bytes of a request for the slow-request log and for `quoratectl top`, which use its key and size but no values.

use std::fmt::Write;

use prost::encoding::decode_varint;

/// Enough for most keys; longer ones are truncated in the log.
const BYTES_MAX: usize = 256;

pub struct RequestHead {
    bytes: [u8; BYTES_MAX],
    kept: usize,
}

impl RequestHead {
    /// `data` is the first part of the request, with gRPC's frame header.
    pub fn of(data: &[u8]) -> RequestHead {
        let kept = data.len().min(BYTES_MAX);
        let mut bytes = [0; BYTES_MAX];
        bytes[..kept].copy_from_slice(&data[..kept]);
        RequestHead { bytes, kept }
    }

    /// The size of the whole request.
    pub(super) fn message_bytes(&self) -> Option<u32> {
        self.bytes[..self.kept].first_chunk().map(|&[_, a, b, c, d]| u32::from_be_bytes([a, b, c, d]))
    }

    /// The first key of an uncompressed KV request, possibly truncated.
    pub(super) fn key(&self, path: &str) -> Option<&[u8]> {
        let ([0, _, _, _, _], message) = self.bytes[..self.kept].split_first_chunk()? else { return None };
        keys(path, message).map(|(key, _)| key)
    }

    /// The text for the log, as in etcd; `None` if not even the size has arrived.
    pub fn show(&self, path: &str) -> Option<String> {
        let (&[compression, a, b, c, d], message) = self.bytes[..self.kept].split_first_chunk()?;
        let mut text = String::new();
        if compression == 0
            && let Some((key, end)) = keys(path, message)
        {
            let _ = write!(text, "key:\"{}\" ", key.escape_ascii());
            if !end.is_empty() {
                let _ = write!(text, "range_end:\"{}\" ", end.escape_ascii());
            }
        }
        let _ = write!(text, "size:{}", u32::from_be_bytes([a, b, c, d]));
        Some(text)
    }
}

/// The key of a KV call, and the end of its range; for a transaction, the first key in it.
fn keys<'a>(path: &str, message: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    match path.strip_prefix("/etcdserverpb.KV/")? {
        "Range" | "RangeStream" | "DeleteRange" => Some((field(message, 1)?, field(message, 2).unwrap_or_default())),
        "Put" => Some((field(message, 1)?, &[])),
        "Txn" => {
            let compared = field(message, 1).and_then(|compare| field(compare, 3));
            let done = || {
                let operation = field(message, 2).or_else(|| field(message, 3))?;
                (1..=3).find_map(|kind| field(operation, kind)).and_then(|request| field(request, 1))
            };
            Some((compared.or_else(done)?, &[]))
        }
        _ => None,
    }
}

/// The first length-delimited field with this number, possibly truncated.
fn field(mut message: &[u8], number: u64) -> Option<&[u8]> {
    const VARINT: u64 = 0;
    const BYTES: u64 = 2;
    while !message.is_empty() {
        let tag = decode_varint(&mut message).ok()?;
        match tag & 7 {
            VARINT => {
                decode_varint(&mut message).ok()?;
            }
            BYTES => {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                let (found, rest) = message.split_at(length.min(message.len()));
                if tag >> 3 == number {
                    return Some(found);
                }
                message = rest;
            }
            _ => return None,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use prost::Message;
    use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};

    use super::*;

    fn shown(path: &str, request: &impl Message) -> String {
        let message = request.encode_to_vec();
        let length = u32::try_from(message.len()).unwrap();
        let data = [&[0][..], &length.to_be_bytes(), &message].concat();
        RequestHead::of(&data).show(path).unwrap()
    }

    #[test]
    fn a_request_is_logged_with_its_key_and_size_but_not_its_value() {
        let put = pb::PutRequest { key: "a\n".into(), value: vec![b'v'; 5_000].into(), ..Default::default() };
        let range = pb::RangeRequest { key: "a".into(), range_end: "b".into(), limit: 5, ..Default::default() };
        assert_eq!(shown("/etcdserverpb.KV/Put", &put), r#"key:"a\n" size:5007"#);
        assert_eq!(shown("/etcdserverpb.KV/Range", &range), r#"key:"a" range_end:"b" size:8"#);
        let compare = pb::Compare { key: "c".into(), ..Default::default() };
        let success = vec![pb::RequestOp { request: Some(Op::RequestPut(put.clone())) }];
        let txn = pb::TxnRequest { success, ..Default::default() };
        assert!(shown("/etcdserverpb.KV/Txn", &txn).starts_with(r#"key:"a\n" size:"#));
        let txn = pb::TxnRequest { compare: vec![compare], ..txn };
        assert!(shown("/etcdserverpb.KV/Txn", &txn).starts_with(r#"key:"c" size:"#));
        // The request may contain a password.
        assert_eq!(shown("/etcdserverpb.Auth/Authenticate", &range), "size:8");
    }

    #[test]
    fn a_partial_or_invalid_request_is_logged_with_its_size() {
        let long = pb::PutRequest { key: Bytes::from(vec![b'k'; 500]), ..Default::default() };
        let text = shown("/etcdserverpb.KV/Put", &long);
        assert!(text.starts_with("key:\"kkk") && text.ends_with("size:503"), "{text}");
        assert_eq!(RequestHead::of(&[0, 0, 0]).show("/etcdserverpb.KV/Put"), None);
        assert_eq!(RequestHead::of(&[0, 0, 0, 0, 2, 0xff, 0xff]).show("/etcdserverpb.KV/Put").unwrap(), "size:2");
        assert_eq!(
            RequestHead::of(&[1, 0, 0, 0, 2, 10, 0]).show("/etcdserverpb.KV/Put").unwrap(),
            "size:2",
            "compressed"
        );
    }
}
