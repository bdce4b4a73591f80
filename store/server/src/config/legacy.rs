//! The flags of etcd 3.4 to 3.6 that 3.7 has renamed, turned into feature gates, or removed.

use super::flag::{Flag, Support, etcd, inert};
use super::value::Kind::{self, Bool, Choice, Duration, Int, List, Text, Uint};

// Why a flag and the feature gate that succeeded it have no effect.
pub const COMPARED: &str = "the members compare a hash of their changes every five seconds, and --scrub-interval sets how often each checks its disk";
pub(crate) const CORRUPT_CHECK: &str = "In a mixed cluster, the interval at which a Quorate leader compares hashes, and raises the CORRUPT alarm \
    of an etcd member that differs. Finalized clusters always compare them.";
pub const FULL_TTL: &str =
    "only the leader knows a lease's remaining TTL, and a new leader resets every lease to its full TTL";
pub const DEFRAGMENTED: &str = "defragmentation runs in the background while clients are served";
pub const NO_BUFFER: &str = "a transaction reads the store directly and copies no buffer";

/// Obsolete flags that both etcd and Quorate accept and ignore.
pub const LEGACY: &[&str] = &[
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-election-timeout",
    "peer-heartbeat-interval",
    "retry-interval",
    "snapshot",
    "test.coverprofile",
    "test.outputdir",
    "v",
    "vv",
];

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
    etcd("experimental-compact-hash-check-enabled", Bool, "false", "Same as --feature-gates=CompactHashCheck=true."),
    inert("experimental-initial-corrupt-check", Bool, "false", COMPARED),
    inert("experimental-enable-lease-checkpoint", Bool, "false", FULL_TTL),
    inert("experimental-enable-lease-checkpoint-persist", Bool, "false", FULL_TTL),
    inert("experimental-stop-grpc-service-on-defrag", Bool, "false", DEFRAGMENTED),
    inert("experimental-txn-mode-write-with-shared-buffer", Bool, "true", NO_BUFFER),
    inert("next-cluster-version-compatible", Bool, "false", "members never share a cluster with etcd"),
    etcd("enable-v2", Bool, "false", "Serve etcd's v2 API. Set it on all members."),
    inert("experimental-enable-v2v3", Text, "", "--enable-v2 stores v2 data in the v3 store, under a fixed prefix"),
    etcd(
        "discovery",
        Text,
        "",
        "Bootstrap the cluster with the members that register at this URL, a directory of a v2 API.",
    ),
    inert("discovery-proxy", Text, "", "the discovery URL is contacted directly"),
    etcd(
        "proxy",
        Choice(&["off", "on", "readonly"]),
        "off",
        "Run as an HTTP proxy for the cluster, unless the data directory has a member.",
    ),
    etcd(
        "proxy-dial-timeout",
        MILLIS,
        "1000",
        "Milliseconds that the proxy waits for a connection to a member; 0 for no limit.",
    ),
    etcd(
        "proxy-failure-wait",
        MILLIS,
        "5000",
        "Milliseconds for which the proxy tries a member that has failed only after the others.",
    ),
    etcd(
        "proxy-read-timeout",
        MILLIS,
        "0",
        "Milliseconds that the proxy waits for a member's response headers; 0 means 15 s for the v2 API, and no limit otherwise.",
    ),
    etcd("proxy-refresh-interval", MILLIS, "30000", "Milliseconds between the proxy's queries for the members' URLs."),
    inert("proxy-write-timeout", MILLIS, "5000", "the proxy reads a whole request before it forwards it"),
];
