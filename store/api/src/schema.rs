//! The fields of etcd's log entries, for code that walks an entry without decoding it. The build script generates the table.

/// The type of a field, as far as it matters on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    Varint,
    Bytes,
    String,
    /// The index of its message in [`INTERNAL_REQUEST`].
    Message(usize),
}

/// The tags and fields of `InternalRaftRequest`, followed by those of each message that it contains.
pub const INTERNAL_REQUEST: &[&[(u32, Field)]] = include!(concat!(env!("OUT_DIR"), "/internal_request.rs"));
