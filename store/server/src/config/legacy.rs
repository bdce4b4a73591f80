//! The flags of etcd 3.4 to 3.6 that 3.7 has renamed, turned into feature gates, or removed.

use super::flag::{Flag, Support, etcd, inert};
use super::value::Kind::{self, Bool, Duration, Int, List, Text, Uint};

// Why a flag and the feature gate that succeeded it have no effect.
pub const COMPARED: &str = "the members compare a hash of their changes at every 1,000th revision, and --scrub-interval sets how often each checks its disk";
pub const FULL_TTL: &str =
    "only the leader knows a lease's remaining TTL, and a new leader resets every lease to its full TTL";
pub const DEFRAGMENTED: &str = "defragmentation runs in the background while clients are served";
pub const NO_BUFFER: &str = "a transaction reads the store directly and copies no buffer";

const NO_V2: &str = "etcd's v2 API is not served";
const ONLY_WITH_DATA: &str = "etcd's v2 API is missing, so a member with this flag starts only if it already has data";
const MILLIS: Kind = Uint(u64::MAX);

const fn renamed(name: &'static str, kind: Kind, successor: &'static str) -> Flag {
    let default = match kind {
        Bool => "false",
        Text | List => "",
        _ => "0",
    };
    Flag { standing: Support::Renamed(successor), ..etcd(name, kind, default, "") }
}

/// A flag that has lost the prefix `experimental-`.
macro_rules! graduated {
    ($name:literal, $kind:expr) => {
        renamed(concat!("experimental-", $name), $kind, $name)
    };
}

pub const FLAGS: &[Flag] = &[
    graduated!("backend-bbolt-freelist-type", Text),
    graduated!("bootstrap-defrag-threshold-megabytes", Uint(u64::MAX)),
    graduated!("compact-hash-check-time", Duration),
    graduated!("compaction-batch-limit", Int),
    graduated!("compaction-sleep-interval", Duration),
    graduated!("corrupt-check-time", Duration),
    graduated!("distributed-tracing-address", Text),
    graduated!("distributed-tracing-instance-id", Text),
    graduated!("distributed-tracing-sampling-rate", Uint(1_000_000)),
    graduated!("distributed-tracing-service-name", Text),
    graduated!("downgrade-check-time", Duration),
    graduated!("enable-distributed-tracing", Bool),
    graduated!("memory-mlock", Bool),
    graduated!("peer-skip-client-san-verification", Bool),
    graduated!("snapshot-catchup-entries", Uint(u64::MAX)),
    graduated!("warning-apply-duration", Duration),
    graduated!("warning-unary-request-duration", Duration),
    graduated!("watch-progress-notify-interval", Duration),
    renamed("log-output", List, "log-outputs"),
    etcd("debug", Bool, "false", "Same as --log-level=debug, which it overrides."),
    inert("log-package-levels", Text, "", "--log-level applies to all components"),
    inert("experimental-compact-hash-check-enabled", Bool, "false", COMPARED),
    inert("experimental-initial-corrupt-check", Bool, "false", COMPARED),
    inert("experimental-enable-lease-checkpoint", Bool, "false", FULL_TTL),
    inert("experimental-enable-lease-checkpoint-persist", Bool, "false", FULL_TTL),
    inert("experimental-stop-grpc-service-on-defrag", Bool, "false", DEFRAGMENTED),
    inert("experimental-txn-mode-write-with-shared-buffer", Bool, "true", NO_BUFFER),
    inert("next-cluster-version-compatible", Bool, "false", "members never share a cluster with etcd"),
    inert("enable-v2", Bool, "false", NO_V2),
    inert("experimental-enable-v2v3", Text, "", NO_V2),
    inert("discovery", Text, "", ONLY_WITH_DATA),
    inert("discovery-proxy", Text, "", NO_V2),
    inert("proxy", Text, "off", ONLY_WITH_DATA),
    inert("proxy-dial-timeout", MILLIS, "1000", NO_V2),
    inert("proxy-failure-wait", MILLIS, "5000", NO_V2),
    inert("proxy-read-timeout", MILLIS, "0", NO_V2),
    inert("proxy-refresh-interval", MILLIS, "30000", NO_V2),
    inert("proxy-write-timeout", MILLIS, "5000", NO_V2),
];
