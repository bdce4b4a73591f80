//! What etcd stores in its Raft log and sends to its peers. Nothing here needs a running member.

pub mod codec;
pub mod formats;
pub mod message;
pub mod transport;
