//! The encoding of ordered requests in a batch: the receiving member, the kind, the length and the request.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The type of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Kind {
    Range,
    Put,
    Txn,
}

/// Size of the header before a request.
const HEAD_BYTES: usize = 6;
const KINDS: [Kind; 3] = [Kind::Range, Kind::Put, Kind::Txn];

/// One request in a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The member that responds to it.
    pub origin: u8,
    /// How it is decoded.
    pub kind: Kind,
    /// Without its prefix.
    pub request: Bytes,
}

impl Command {
    /// Adds it to a batch.
    pub fn put(&self, batch: &mut BytesMut) {
        batch.put_slice(&[self.origin, self.kind as u8]);
        batch.put_u32(u32::try_from(self.request.len()).expect("it came with this length"));
        batch.put_slice(&self.request);
    }

    /// Whether it has to be in the log.
    pub fn writes(&self) -> bool {
        self.kind != Kind::Range
    }
}

/// The commands of a batch, in order.
pub fn commands(batch: &Bytes) -> impl Iterator<Item = Command> {
    let mut rest = batch.clone();
    std::iter::from_fn(move || {
        let &[origin, kind, a, b, c, d] = rest.first_chunk::<HEAD_BYTES>()?;
        rest.advance(HEAD_BYTES);
        let request = rest.split_to(u32::from_be_bytes([a, b, c, d]) as usize);
        Some(Command { origin, kind: KINDS[usize::from(kind)], request })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_gives_back_its_commands() {
        let all = KINDS.map(|kind| Command { origin: 4, kind, request: vec![7; 300 * kind as usize].into() });
        let mut batch = BytesMut::new();
        all.iter().for_each(|command| command.put(&mut batch));
        assert_eq!(commands(&batch.freeze()).collect::<Vec<_>>(), all);
    }
}
