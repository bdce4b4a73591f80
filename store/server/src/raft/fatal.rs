//! Fatal errors, which stop the member on whichever thread they occur.

use quorate_core::log::MemberId;

use crate::storage::rocksdb;

/// An unrecoverable error. The process exits with this message, and restarts from its durable state.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    #[error(transparent)]
    Apply(#[from] quorate_core::apply::Error),
    #[error("{}; {}", .0, rocksdb::remedy(&.0.reason))]
    Backend(#[from] quorate_core::backend::Error),
    #[error(transparent)]
    Wal(#[from] crate::storage::wal::Error),
    #[error(transparent)]
    Install(#[from] crate::storage::snapshot::Error),
    #[error(transparent)]
    Loss(#[from] quorate_core::replica::Loss),
    #[error(
        "{refusal}. If the disk of this member was lost, remove the member (`quoratectl member remove \
         {member:x}`), add it again (`quoratectl member add`) and start it with an empty --data-dir and \
         --initial-cluster-state=existing; if its previous data directory still exists, start it with that \
         directory"
    )]
    OtherDisk { refusal: String, member: MemberId },
    #[error(
        "member {peer:x} belongs to a cluster with the same ID, but this data directory never had another member. If this member was \
         wiped, or its volume is not mounted, start it on its original directory, or remove it from that cluster and add it again. If \
         the cluster was bootstrapped or restored on purpose, stop the old members first"
    )]
    UnknownPeer { peer: MemberId },
    /// A message from the thread that hit the error.
    #[error("{0}")]
    Told(String),
}
