//! What etcd stores in its Raft log and sends to its peers. Nothing here needs a running member.

pub mod change;
pub mod codec;
pub mod files;
pub mod formats;
pub mod message;
pub mod release;
pub mod transport;
