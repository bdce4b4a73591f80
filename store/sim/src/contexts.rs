//! A planted bug: a member uses the same context for every ReadIndex round. The shell overwrites the context that the
//! core generated, and attributes every response to the latest round.

use bytes::{Bytes, BytesMut};
use quorate_core::log::MemberId;

/// Wire tags of a ReadIndex request and its response (`core/replica/message.rs`).
const REQUEST_TAG: u8 = 10;
const RESPONSE_TAG: u8 = 11;
/// A context consists of member and boot, followed by the round counter (`core/node/read.rs`).
const WHO_BYTES: usize = 16;
const COUNTER_BYTES: usize = 8;
/// A value that no real counter reaches.
const SAME: [u8; COUNTER_BYTES] = [0xff; COUNTER_BYTES];

/// The contexts of a process.
pub struct Contexts {
    who: Vec<u8>,
    newest: Vec<u8>,
}

impl Contexts {
    pub fn new(member: MemberId, boot: u64) -> Contexts {
        Contexts { who: [member, boot].iter().flat_map(|part| part.to_be_bytes()).collect(), newest: Vec::new() }
    }

    /// Rewrites an outgoing message.
    pub fn outgoing(&mut self, message: Bytes) -> Bytes {
        let Some(counter) = self.counter(REQUEST_TAG, &message) else { return message };
        self.newest = message[counter..counter + COUNTER_BYTES].to_vec();
        replaced(&message, counter, &SAME)
    }

    /// Rewrites an incoming message.
    pub fn incoming(&self, message: Bytes) -> Bytes {
        match self.counter(RESPONSE_TAG, &message) {
            Some(counter) if !self.newest.is_empty() => replaced(&message, counter, &self.newest),
            _ => message,
        }
    }

    /// The offset of the counter in a message of this kind, if the message has a context of this process.
    fn counter(&self, kind: u8, message: &[u8]) -> Option<usize> {
        let is_of_kind = message.first() == Some(&kind);
        let at = message.windows(WHO_BYTES).rposition(|bytes| bytes == self.who).filter(|_| is_of_kind)?;
        (message.len() >= at + WHO_BYTES + COUNTER_BYTES).then_some(at + WHO_BYTES)
    }
}

fn replaced(message: &[u8], at: usize, by: &[u8]) -> Bytes {
    let mut bytes = BytesMut::from(message);
    bytes[at..at + by.len()].copy_from_slice(by);
    bytes.freeze()
}
