//! etcd's feature gates, for `--feature-gates`.

use super::legacy::{COMPARED, DEFRAGMENTED, FULL_TTL, NO_BUFFER};
use super::value::{Effect, Gate};

/// Peers are dialled from the address that this member advertises.
pub(crate) const SET_MEMBER_LOCAL_ADDRESS: &str = "SetMemberLocalAddr";
/// Like `--corrupt-check-time`, for the comparisons after compactions.
pub(crate) const COMPACT_HASH_CHECK: &str = "CompactHashCheck";

/// Sets every gate that is off by default and is not listed explicitly.
pub(crate) const ALL_ALPHA: &str = "AllAlpha";
/// Sets every gate that is on by default and is not listed explicitly.
pub(crate) const ALL_BETA: &str = "AllBeta";

/// etcd's feature gates.
pub(crate) const GATES: &[Gate] = &[
    gate(ALL_ALPHA, false, "it stands for the gates that are off by default"),
    gate(ALL_BETA, false, "it stands for the gates that are on by default"),
    Gate { name: COMPACT_HASH_CHECK, default: false, effect: Effect::Works },
    gate(
        "FastLeaseKeepAlive",
        true,
        "once the leader has confirmed its leadership, it renews a lease without waiting for apply",
    ),
    gate("InitialCorruptCheck", false, COMPARED),
    gate("LeaseCheckpoint", false, FULL_TTL),
    gate("LeaseCheckpointPersist", false, FULL_TTL),
    gate(
        "PriorityRequest",
        false,
        "a lease's expiry is proposed until it is applied, however many writes are queued before it",
    ),
    Gate { name: SET_MEMBER_LOCAL_ADDRESS, default: false, effect: Effect::Works },
    gate("StopGRPCServiceOnDefrag", false, DEFRAGMENTED),
    gate("TxnModeWriteWithSharedBuffer", true, NO_BUFFER),
];

const fn gate(name: &'static str, default: bool, reason: &'static str) -> Gate {
    Gate { name, default, effect: Effect::Nothing(reason) }
}
