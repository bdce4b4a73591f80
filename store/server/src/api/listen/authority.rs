//! Replaces an HTTP/2 `:authority` that is not a valid URI authority. grpc-go serves any value, and clients rely on that: they send socket
//! paths, lists of addresses and `#initially=[…]`. h2 resets such streams and has no setting for it.
//!
//! With the v2 API, it also replaces a `:path` that contains `#`, so that the request fails. h2 would drop the rest of the URL, which may be
//! a part of a value or a condition.
//!
//! Otherwise the filter removes itself at a connection's first request, unless that request needed a replacement.
//!
//! Invariant: a replacement has the decoded length of the original, so the HPACK tables of both sides evict the same entries. Its encoding
//! is never longer, so the frame stays within the size limit.

use std::convert::Infallible;
use std::ops::{ControlFlow, Range};

use bytes::{BufMut, BytesMut};
use httlib_huffman::DecoderSpeed;

use crate::net::rewrite::Rewrite;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
/// The listeners do not raise SETTINGS_MAX_FRAME_SIZE, so h2 closes a connection with a larger frame.
const FRAME_BYTES_MAX: usize = 16 << 10;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` with an empty value in HPACK's static table.
const AUTHORITY: usize = 1;
/// The two indexes of `:path` there.
const PATHS: [usize; 2] = [4, 5];
const HUFFMAN: u8 = 0x80;
/// A letter with one of the shortest Huffman codes.
const FILLER: u8 = b'a';

/// A range of a frame, and the bytes that replace it.
type Edit = (Range<usize>, Vec<u8>);

#[derive(Default)]
pub(crate) struct AnyAuthority {
    checks_paths: bool,
    has_preface: bool,
    has_replaced: bool,
    /// Number of upcoming bytes that pass through unchanged.
    passing: usize,
}

impl AnyAuthority {
    pub fn new(checks_paths: bool) -> AnyAuthority {
        AnyAuthority { checks_paths, ..AnyAuthority::default() }
    }
}

impl Rewrite for AnyAuthority {
    fn rewrite(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> ControlFlow<()> {
        if !self.has_preface {
            if !input.starts_with(PREFACE) {
                return if PREFACE.starts_with(input) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
            }
            (self.has_preface, self.passing) = (true, PREFACE.len());
        }
        loop {
            let passed = input.split_to(self.passing.min(input.len()));
            self.passing -= passed.len();
            output.unsplit(passed);
            let Some(&[a, b, c, kind, flags, ..]) = input.first_chunk::<FRAME_HEADER_BYTES>() else { break };
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            if length > FRAME_BYTES_MAX {
                return ControlFlow::Break(());
            }
            let end = FRAME_HEADER_BYTES + length;
            // Pseudo-headers come first, so CONTINUATION frames do not matter.
            let mut edits = Vec::new();
            if kind == HEADERS {
                let Some(frame) = input.get(..end) else { break };
                find_edits(frame, flags, self.checks_paths, &mut edits);
                self.has_replaced |= !edits.is_empty();
                if !self.has_replaced && !self.checks_paths {
                    return ControlFlow::Break(());
                }
            }
            self.passing = end;
            if !edits.is_empty() {
                let mut frame = input.split_to(std::mem::take(&mut self.passing)).to_vec();
                for (range, value) in edits.into_iter().rev() {
                    frame.splice(range, value);
                }
                output.put_uint((frame.len() - FRAME_HEADER_BYTES) as u64, 3);
                output.put_slice(&frame[3..]);
            }
        }
        ControlFlow::Continue(())
    }
}

/// Collects the edits of a HEADERS frame, in order. Returns at the end of its header block, or at a malformed field, which is left to h2.
fn find_edits(frame: &[u8], flags: u8, checks_paths: bool, edits: &mut Vec<Edit>) -> Option<Infallible> {
    let padding = if flags & PADDED == 0 { 0 } else { usize::from(*frame.get(FRAME_HEADER_BYTES)?) };
    let start = FRAME_HEADER_BYTES + usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
    let end = frame.len().checked_sub(padding)?;
    let mut block = frame.get(start..end)?;
    loop {
        let field = end - block.len();
        // The representations of RFC 7541, section 6.
        let (name, is_indexed) = match block.first()?.leading_zeros() {
            0 => {
                if integer(&mut block, 7)? == AUTHORITY {
                    edits.push((field..end - block.len(), Vec::new()));
                }
                continue;
            }
            1 => (integer(&mut block, 6)?, true),
            2 => {
                integer(&mut block, 5)?;
                continue;
            }
            _ => (integer(&mut block, 4)?, false),
        };
        let literal_name = if name == 0 { decode(string(&mut block)?)? } else { Vec::new() };
        let value_start = end - block.len();
        let value = string(&mut block)?;
        let value_end = end - block.len();
        if name == AUTHORITY || literal_name == b":authority" {
            match decode(value)?.as_slice() {
                [] => edits.extend((!is_indexed).then(|| (field..value_end, Vec::new()))),
                value if http::uri::Authority::try_from(value).is_ok() => {}
                value => edits.push((value_start..value_end, filler(value.len())?)),
            }
        } else if checks_paths && (PATHS.contains(&name) || literal_name == b":path") {
            let path = decode(value)?;
            if path.contains(&b'#') {
                edits.push((value_start..value_end, filler(path.len())?));
            }
        }
    }
}

/// Removes an integer with a prefix of this many bits. No valid one has more than four further bytes.
fn integer(block: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut value = usize::from(*block.split_off_first()?) & mask;
    if value < mask {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Removes a string literal. Returns whether it is Huffman-coded, and its bytes.
fn string<'a>(block: &mut &'a [u8]) -> Option<(bool, &'a [u8])> {
    let (is_coded, length) = (block.first()? & HUFFMAN != 0, integer(block, 7)?);
    Some((is_coded, block.split_off(..length)?))
}

fn decode((is_coded, bytes): (bool, &[u8])) -> Option<Vec<u8>> {
    let mut decoded = Vec::new();
    match is_coded {
        true => httlib_huffman::decode(bytes, &mut decoded, DecoderSpeed::FourBits).ok()?,
        false => decoded.extend_from_slice(bytes),
    }
    Some(decoded)
}

/// The string literal of a valid authority with this many characters.
fn filler(length: usize) -> Option<Vec<u8>> {
    let mut coded = Vec::new();
    httlib_huffman::encode(&vec![FILLER; length], &mut coded).ok()?;
    let mut literal = vec![HUFFMAN | coded.len().min(0x7f) as u8];
    if let Some(rest) = coded.len().checked_sub(0x7f) {
        // HPACK continues an integer as Protobuf does.
        prost::encoding::encode_varint(rest as u64, &mut literal);
    }
    literal.append(&mut coded);
    Some(literal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::rewrite::apply;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn an_invalid_authority_is_replaced_in_every_representation_however_the_bytes_arrive() {
        // `\x82\x18\xc7` is "aaa", and `\x82\x1b\x03` is "a/a".
        for (flags, sent, expected) in [
            (0, &b"\x83\x41\x03a/b\x86"[..], &b"\x83\x41\x82\x18\xc7\x86"[..]),
            (0, b"\x3f\xe1\x1f\x04\x01/\x11\x82\x1b\x03", b"\x3f\xe1\x1f\x04\x01/\x11\x82\x18\xc7"),
            (0, b"\x40\x0a:authority\x03#a]", b"\x40\x0a:authority\x82\x18\xc7"),
            (0, b"\x83\x81\x86", b"\x83\x86"),
            (0, b"\x83\x01\x00\x86", b"\x83\x86"),
            (PADDED | PRIORITY, b"\x02\x81\0\0\0\x81\x01\x03a b\0\0", b"\x02\x81\0\0\0\x81\x01\x82\x18\xc7\0\0"),
        ] {
            let data = frame(0, 0, &frame(HEADERS, flags, sent));
            let stream = |block| [PREFACE, &[frame(HEADERS, flags, block), data.clone()].concat().repeat(2)].concat();
            for chunk in 1..stream(sent).len() {
                assert_eq!(apply(AnyAuthority::default(), &stream(sent), chunk), stream(expected), "{sent:?}");
            }
        }
    }

    #[test]
    fn the_filter_stops_at_a_first_request_that_needs_no_replacement() {
        for bytes in [b"POST /".to_vec(), [PREFACE, &frame(4, 0, b""), &frame(HEADERS, 4, b"\x41\x03a:1")].concat()] {
            assert!(AnyAuthority::default().rewrite(&mut bytes[..].into(), &mut BytesMut::new()).is_break());
            assert_eq!(apply(AnyAuthority::default(), &bytes, 1), bytes);
        }
    }

    #[test]
    fn a_path_with_a_fragment_is_replaced_in_any_request_of_a_v2_listener() {
        let stream = |block| [PREFACE, &frame(HEADERS, 4, b"\x04\x02/a"), &frame(HEADERS, 4, block)].concat();
        let sent = stream(b"\x44\x03/#b\x41\x03a/b\x86");
        for chunk in 1..sent.len() {
            assert_eq!(apply(AnyAuthority::new(true), &sent, chunk), stream(b"\x44\x82\x18\xc7\x41\x82\x18\xc7\x86"));
        }
    }

    #[test]
    fn a_filler_has_the_decoded_length_of_the_original() {
        for length in 1..600 {
            assert_eq!(decode(string(&mut &filler(length).unwrap()[..]).unwrap()).unwrap(), vec![FILLER; length]);
        }
    }
}
