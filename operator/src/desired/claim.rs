//! The PVCs of a member: one for its data and, with `spec.storage.walStorage`, one for its write-ahead log.

/// Identifies one of a member's PVCs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Claim {
    Data,
    Wal,
}

impl Claim {
    /// All PVCs that a member can have, the data PVC first.
    pub const ALL: [Self; 2] = [Self::Data, Self::Wal];

    /// Name of the StatefulSet's volume claim template, which is the prefix of the PVC names.
    pub fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Wal => "wal",
        }
    }
}
