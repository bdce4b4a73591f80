//! Frames the messages on etcd's two streams. All integers are eight bytes, big-endian.
//!
//! | Stream | Frame |
//! |---|---|
//! | `message` | A length and a message. A keepalive is a heartbeat without members |
//! | `msgapp` | The byte 0: a keepalive |
//! | | The byte 1, a count, that many entries with their lengths, and the commit index: an append that continues the previous one |
//! | | The byte 2, a length and a message |

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;
use quorate_core::log::{Index, MemberId, Term};
use raft::eraftpb::MessageType;

use crate::formats::Entry;
use crate::message::Message;

/// etcd's own limit. The buffer grows only with the bytes that arrive.
pub(crate) const FRAME_BYTES_MAX: usize = 512 << 20;
/// etcd sends at most 1 MiB of entries in a message, or a single larger one, and an entry has at least four bytes.
const ENTRIES_MAX: usize = 1 << 18;

const KEEPALIVE: u8 = 0;
const CONTINUATION: u8 = 1;
const WHOLE: u8 = 2;

/// One of the two streams from a member to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    /// For appends, so that they do not delay heartbeats.
    Appends,
    Others,
}

/// The bytes are not a frame, so the stream must be closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("a frame has {found} {unit}, but the limit is {limit}")]
    TooLarge { found: u64, limit: usize, unit: &'static str },
    #[error("the frame type {0} is unknown")]
    Kind(u8),
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
}

impl Stream {
    pub const ALL: [Stream; 2] = [Stream::Appends, Stream::Others];

    /// Its name in a URL.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Stream::Appends => "msgapp",
            Stream::Others => "message",
        }
    }

    /// A frame with the whole message. Continuations are optional.
    pub fn encode(self, message: &Message) -> Bytes {
        let length = message.encoded_len();
        let mut frame = Vec::with_capacity(length + 9);
        frame.extend((self == Stream::Appends).then_some(WHOLE));
        frame.put_u64(length as u64);
        message.encode(&mut frame).expect("a Vec grows");
        frame.into()
    }

    pub(crate) fn keepalive(self) -> Bytes {
        match self {
            Stream::Appends => Bytes::from_static(&[KEEPALIVE]),
            Stream::Others => self.encode(&Message { kind: MessageType::MsgHeartbeat as i32, ..Default::default() }),
        }
    }
}

/// Reads the messages of one connection.
#[derive(Debug)]
pub struct Decoder {
    stream: Stream,
    from: MemberId,
    to: MemberId,
    /// The term of the previous append, and the index of its last entry.
    previous: (Term, Index),
}

impl Decoder {
    pub fn new(stream: Stream, from: MemberId, to: MemberId) -> Decoder {
        Decoder { stream, from, to, previous: (0, 0) }
    }

    /// Removes the next message from the buffer, and the keepalives before it. Returns `None` if more bytes are needed.
    ///
    /// # Errors
    /// The bytes are malformed, or exceed a limit.
    pub fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Message>, Error> {
        while let Some(length) = self.frame_length(buffer)? {
            let mut frame = buffer.split_to(length).freeze();
            let message = match self.frame_kind(&mut frame) {
                KEEPALIVE => continue,
                CONTINUATION => self.continuation(frame)?,
                _ => Message::decode(take_block(&mut frame))?,
            };
            if !(message.is(MessageType::MsgHeartbeat) && (message.from, message.to) == (0, 0)) {
                self.previous = (message.term, message.entries.last().map_or(message.index, |entry| entry.index));
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    fn frame_kind(&self, frame: &mut impl Buf) -> u8 {
        if self.stream == Stream::Appends { frame.get_u8() } else { WHOLE }
    }

    /// `None` if the first frame is incomplete.
    fn frame_length(&self, buffer: &[u8]) -> Result<Option<usize>, Error> {
        let mut rest = buffer;
        if rest.is_empty() {
            return Ok(None);
        }
        let (blocks, trailer) = match self.frame_kind(&mut rest) {
            KEEPALIVE => (0, 0),
            WHOLE => (1, 0),
            CONTINUATION => match rest.try_get_u64() {
                Ok(count) => (within(count, ENTRIES_MAX, "entries")?, 8),
                Err(_) => return Ok(None),
            },
            kind => return Err(Error::Kind(kind)),
        };
        let mut end = buffer.len() - rest.len();
        for _ in 0..blocks {
            let Some(length) = buffer.get(end..).and_then(|mut rest| rest.try_get_u64().ok()) else { return Ok(None) };
            end = within(length.saturating_add(end as u64 + 8), FRAME_BYTES_MAX, "bytes")?;
        }
        Ok(Some(end + trailer).filter(|end| *end <= buffer.len()))
    }

    fn continuation(&self, mut frame: Bytes) -> Result<Message, Error> {
        let entries = (0..frame.get_u64()).map(|_| Entry::decode(take_block(&mut frame))).collect::<Result<_, _>>()?;
        let Decoder { from, to, previous: (term, index), .. } = *self;
        let (kind, commit) = (MessageType::MsgAppend as i32, frame.get_u64());
        Ok(Message { kind, from, to, term, log_term: term, index, entries, commit, ..Default::default() })
    }
}

/// `frame_length` has checked the length.
fn take_block(frame: &mut Bytes) -> Bytes {
    let length = frame.get_u64() as usize;
    frame.split_to(length)
}

pub(crate) fn within(found: u64, limit: usize, unit: &'static str) -> Result<usize, Error> {
    usize::try_from(found).ok().filter(|found| *found <= limit).ok_or(Error::TooLarge { found, limit, unit })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append() -> Message {
        let entries = vec![Entry { term: 7, index: 43, data: "data".into(), ..Default::default() }];
        Message { kind: 3, to: 2, from: 1, term: 7, log_term: 6, index: 42, entries, commit: 40, ..Default::default() }
    }

    /// Feeds the bytes one at a time.
    fn decode(stream: Stream, bytes: &[u8]) -> Result<Vec<Message>, Error> {
        let (mut decoder, mut buffer, mut messages) = (Decoder::new(stream, 1, 2), BytesMut::new(), Vec::new());
        for byte in bytes {
            buffer.put_u8(*byte);
            messages.extend(decoder.decode(&mut buffer)?);
        }
        Ok(messages)
    }

    #[test]
    fn messages_are_read_between_keepalives() {
        for stream in Stream::ALL {
            let frames = [stream.keepalive(), stream.encode(&append()), stream.keepalive(), stream.encode(&append())];
            assert_eq!(decode(stream, &frames.concat()), Ok(vec![append(), append()]));
        }
    }

    #[test]
    fn a_continuation_takes_its_term_and_index_from_the_previous_append() {
        let entry = Entry { term: 7, index: 44, ..Default::default() };
        let mut bytes = Stream::Appends.encode(&append()).to_vec();
        bytes.extend([KEEPALIVE, CONTINUATION]);
        [1, entry.encoded_len() as u64].into_iter().for_each(|number| bytes.put_u64(number));
        bytes.extend(entry.encode_to_vec());
        bytes.put_u64(43);
        bytes.push(CONTINUATION);
        [0, 44].into_iter().for_each(|number| bytes.put_u64(number));
        let next = |index, entries| Message { log_term: 7, index, commit: index, entries, ..append() };
        assert_eq!(decode(Stream::Appends, &bytes), Ok(vec![append(), next(43, vec![entry]), next(44, Vec::new())]));
    }

    #[test]
    fn a_length_above_the_limit_fails_before_its_bytes_arrive() {
        for (stream, prefix) in
            [(Stream::Others, &[][..]), (Stream::Appends, &[WHOLE]), (Stream::Appends, &[CONTINUATION])]
        {
            assert!(matches!(decode(stream, &[prefix, &[0xff; 8]].concat()), Err(Error::TooLarge { .. })));
        }
        assert_eq!(decode(Stream::Appends, &[3]), Err(Error::Kind(3)));
    }
}
