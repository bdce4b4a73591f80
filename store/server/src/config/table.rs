//! The table of all flags, from which the parser, `--help` and `docs/flags.md` are derived.
//!
//! It has every flag of etcd 3.4 to 3.7. Flags for components that Quorate lacks are accepted with a warning, so that existing manifests start.

use quorate_core::health::Preference;

pub use super::legacy::LEGACY;

use super::flag::{Flag, Group, Support, etcd, inert, ours};
use super::gates::GATES;
use super::legacy::{self, COMPARED, CORRUPT_CHECK};
use super::value::Kind::{Bool, Choice, Duration, Gates, Int, Level, List, Text, Uint, Urls};

const TLS_VERSIONS: &[&str] = &["", "TLS1.2", "TLS1.3"];
const NO_BBOLT: &str = "the storage engine is RocksDB, so there is no bbolt file to tune";
const OWN_CLIENT: &str = "the JSON gateway calls the server in process, without a connection";
const GROUP_COMMIT: &str =
    "pending writes are committed together as soon as the disk is free, without a timer or a limit";

pub const GROUPS: &[Group] = &[
    Group {
        title: "Member",
        flags: &[
            etcd("name", Text, "default", "Human-readable name of this member."),
            etcd("data-dir", Text, "", "Path of the data directory; ${name}.etcd when empty. Created with mode 0700."),
            etcd("wal-dir", Text, "", "Directory of the write-ahead log, if it is on a dedicated disk."),
            etcd("listen-peer-urls", Urls, "http://localhost:2380", "URLs to listen on for peer traffic."),
            etcd(
                "listen-client-urls",
                Urls,
                "http://localhost:2379",
                "URLs to listen on for client traffic: gRPC, health, version and metrics.",
            ),
            etcd(
                "listen-client-http-urls",
                Urls,
                "",
                "URLs to listen on for HTTP only. If set, --listen-client-urls serve only gRPC.",
            ),
            Flag {
                standing: Support::Replaced(
                    "the database is flushed after 32 MiB or 5 minutes, and --snapshot-catchup-entries and --wal-keep-bytes control log retention",
                ),
                ..inert("snapshot-count", Uint(u64::MAX), "10000", "")
            },
            etcd("heartbeat-interval", Uint(u32::MAX as u64), "100", "Milliseconds between a leader's heartbeats."),
            etcd(
                "election-timeout",
                Uint(u32::MAX as u64),
                "1000",
                "Milliseconds without a leader after which a member starts an election.",
            ),
            etcd(
                "quota-backend-bytes",
                Int,
                "0",
                "Database size in bytes above which writes are rejected; 0 is 2 GiB, negative is no limit.",
            ),
            etcd("max-txn-ops", Uint(u32::MAX as u64), "128", "Maximum number of operations in a transaction."),
            etcd("max-request-bytes", Uint(u32::MAX as u64), "1572864", "Maximum size of a client request, in bytes."),
            etcd(
                "max-concurrent-streams",
                Uint(u32::MAX as u64),
                "4294967295",
                "Maximum number of concurrent streams per client connection.",
            ),
            etcd("grpc-keepalive-interval", Duration, "2h", "Interval between pings to an idle client; 0 is never."),
            etcd(
                "grpc-keepalive-timeout",
                Duration,
                "20s",
                "Time to wait for a ping response before the connection is closed.",
            ),
            inert("grpc-keepalive-min-time", Duration, "5s", "client pings are accepted at any rate"),
            etcd("socket-reuse-port", Bool, "false", "Listen with SO_REUSEPORT."),
            inert("socket-reuse-address", Bool, "false", "listeners always set SO_REUSEADDR"),
            inert("max-wals", Uint(u64::MAX), "5", "log segments are kept as long as needed, not by count"),
            inert("max-snapshots", Uint(u64::MAX), "5", "no snapshot files accumulate"),
            inert("backend-bbolt-freelist-type", Text, "map", NO_BBOLT),
            inert("backend-batch-interval", Duration, "0", GROUP_COMMIT),
            inert("backend-batch-limit", Int, "0", GROUP_COMMIT),
            inert(
                "bootstrap-defrag-threshold-megabytes",
                Uint(u64::MAX),
                "0",
                "startup never waits for defragmentation",
            ),
            inert("raft-read-timeout", Duration, "5s", "heartbeats detect unresponsive peer connections"),
            inert("raft-write-timeout", Duration, "5s", "heartbeats detect unresponsive peer connections"),
            etcd(
                "initial-election-tick-advance",
                Bool,
                "true",
                "Start the first election early after startup. If false, a member waits a full election timeout for a leader. A single member never waits.",
            ),
            etcd(
                "memory-mlock",
                Bool,
                "false",
                "Lock the process's memory so that it is never swapped out. Requires CAP_IPC_LOCK or a sufficient locked-memory limit.",
            ),
            etcd(
                "feature-gates",
                Gates(GATES),
                "",
                "Enable or disable etcd features: Gate=true,Gate2=false. SetMemberLocalAddr works as in etcd; a gate without effect is accepted with a warning. That includes LeaseCheckpoint: a new leader resets every lease to its full TTL.",
            ),
        ],
    },
    Group {
        title: "Clustering",
        flags: &[
            etcd(
                "initial-advertise-peer-urls",
                Urls,
                "http://localhost:2380",
                "Peer URLs of this member to advertise to the other members.",
            ),
            etcd("advertise-client-urls", Urls, "http://localhost:2379", "Client URLs of this member to advertise."),
            etcd(
                "initial-cluster",
                Text,
                "",
                "Members of the cluster to bootstrap: name=url,name=url. Only this member when empty.",
            ),
            etcd(
                "initial-cluster-state",
                Choice(&["new", "existing", "await"]),
                "new",
                "With an empty data directory: bootstrap a cluster (new), join one (existing), or wait for the operator to bootstrap or admit this member (await).",
            ),
            etcd(
                "initial-cluster-token",
                Text,
                "etcd-cluster",
                "Input to the cluster and member ids, so that two clusters with the same URLs stay separate.",
            ),
            ours(
                "initial-cluster-wait-for-all",
                Bool,
                "false",
                "With an empty data directory: wait until all other members of --initial-cluster respond, so that any of them can reject a member that has lost its data.",
            ).since("0.2.0"),
            etcd("strict-reconfig-check", Bool, "true", "Reject membership changes that would endanger the quorum."),
            etcd("pre-vote", Bool, "true", "Use Raft pre-vote, so that a rejoining member causes no election."),
            ours(
                "leader-preference",
                Choice(&Preference::NAMES),
                "normal",
                "Whether this member should lead: preferred, or last-resort to lead only if no other healthy member can. Health outranks the preference.",
            ).since("0.2.0"),
            ours(
                "transfer-from-slow-leader",
                Bool,
                "true",
                "As the leader, transfer leadership to a member that is clearly faster or much closer to a quorum.",
            ).since("0.2.0"),
            etcd("max-learners", Uint(u32::MAX as u64), "1", "Maximum number of learners in the cluster."),
            ours(
                "wait-cluster-ready-timeout",
                Duration,
                "0s",
                "Time after startup at which a member without a quorum starts serving clients; their reads may be stale. 0 waits for a quorum, as etcd does.",
            ),
            etcd(
                "auto-compaction-retention",
                Text,
                "0",
                "History to retain with automatic compaction: hours, a duration, or a number of revisions; 0 disables it.",
            ),
            etcd(
                "auto-compaction-mode",
                Text,
                "periodic",
                "Unit of the retention: time (periodic) or revisions (revision).",
            ),
            etcd(
                "discovery-token",
                Text,
                "",
                "Bootstrap the cluster with the members that register under this token at --discovery-endpoints.",
            ),
            etcd(
                "discovery-endpoints",
                List,
                "",
                "Endpoints of the etcd or Quorate cluster used for discovery. Its key /_etcd/registry/TOKEN/_config/size holds the number of members.",
            ),
            etcd("discovery-dial-timeout", Duration, "2s", "Timeout for connecting to a discovery endpoint."),
            etcd("discovery-request-timeout", Duration, "5s", "Timeout for a discovery request."),
            etcd("discovery-keepalive-time", Duration, "2s", "Ping interval while waiting for the other members."),
            etcd("discovery-keepalive-timeout", Duration, "6s", "Timeout for a ping to a discovery endpoint."),
            etcd(
                "discovery-insecure-transport",
                Bool,
                "true",
                "Use plaintext for endpoints that do not specify https.",
            ),
            etcd("discovery-insecure-skip-tls-verify", Bool, "false", "Do not verify the endpoints' certificates."),
            etcd("discovery-cert", Text, "", "Client certificate for the discovery endpoints (PEM)."),
            etcd("discovery-key", Text, "", "Private key for --discovery-cert (PEM)."),
            etcd("discovery-cacert", Text, "", "CAs of the endpoints' certificates (PEM); system CAs when empty."),
            etcd("discovery-user", Text, "", "User for the discovery endpoints: name, or name:password."),
            etcd("discovery-password", Text, "", "Password for --discovery-user."),
            etcd(
                "discovery-srv",
                Text,
                "",
                "Bootstrap or join the cluster whose members are the targets of the SRV records _etcd-server-ssl._tcp and _etcd-server._tcp of this domain.",
            ),
            etcd("discovery-srv-name", Text, "", "Suffix X, for records such as _etcd-server-ssl-X._tcp."),
            etcd(
                "discovery-fallback",
                Choice(&["exit", "proxy"]),
                "proxy",
                "What a member does if the cluster at --discovery is already full.",
            ),
            etcd(
                "v2-deprecation",
                Text,
                "write-only",
                "With write-only-drop-data, write-only-skip-check or gone, etcd's data directory is converted even if its v2 store has keys, which are discarded.",
            ),
            etcd(
                "snapshot-catchup-entries",
                Uint(u64::MAX),
                "5000",
                "Number of applied entries retained in the log for lagging followers, up to 512 MiB.",
            ),
            ours(
                "wal-keep-bytes",
                Uint(u64::MAX),
                "0",
                "Bytes of the log retained for lagging followers while the disk has free space. A follower that is far behind catches up faster from a snapshot, with less impact on clients.",
            ),
            ours(
                "catch-up-bytes-per-second",
                Uint(u64::MAX),
                "33554432",
                "Rate limit for sending a snapshot to a lagging follower. Without this flag, the default limit applies only while writes are slower than usual; a limit that you set always applies. While clients write, the log is sent at a quarter of this rate. Both are sent faster if the follower could not catch up otherwise, and without a limit while writes wait for it. 0 is no limit.",
            ),
        ],
    },
    Group {
        title: "Security of the client listeners",
        flags: &[
            etcd("cert-file", Text, "", "Server certificate (PEM). Reloaded when it changes."),
            etcd("key-file", Text, "", "Private key for --cert-file (PEM)."),
            etcd("trusted-ca-file", Text, "", "CAs of client certificates (PEM). If set, clients must present one."),
            etcd("client-cert-auth", Bool, "false", "Require a client certificate from --trusted-ca-file."),
            ours("client-cert-allowed-cn", List, "", "Allowed common names (CN) of client certificates."),
            etcd("client-cert-allowed-hostname", List, "", "Allowed names (SAN) of client certificates."),
            etcd("client-crl-file", Text, "", "Revoked client certificates (PEM or DER)."),
            etcd(
                "auto-tls",
                Bool,
                "false",
                "Without --cert-file, generate a self-signed certificate in the data directory's fixtures/client.",
            ),
            inert("client-cert-file", Text, "", OWN_CLIENT),
            inert("client-key-file", Text, "", OWN_CLIENT),
        ],
    },
    Group {
        title: "Security of the peer listeners (mutual, except with --peer-auto-tls or without a CA)",
        flags: &[
            etcd("peer-cert-file", Text, "", "Certificate of this member (PEM). Reloaded when it changes."),
            etcd("peer-key-file", Text, "", "Private key for --peer-cert-file (PEM)."),
            etcd(
                "peer-trusted-ca-file",
                Text,
                "",
                "CAs of the members' certificates (PEM). When empty, the system CAs are used, and incoming peers need a certificate only with --peer-client-cert-auth.",
            ),
            etcd(
                "peer-client-cert-auth",
                Bool,
                "false",
                "Require certificates from incoming peers. Implied by --peer-trusted-ca-file.",
            ),
            etcd(
                "peer-client-cert-file",
                Text,
                "",
                "Certificate for outgoing connections; --peer-cert-file when empty.",
            ),
            etcd("peer-client-key-file", Text, "", "Private key for --peer-client-cert-file."),
            etcd("peer-cert-allowed-cn", List, "", "Allowed common names (CN) of peer certificates."),
            etcd("peer-cert-allowed-hostname", List, "", "Allowed names (SAN) of peer certificates."),
            etcd("peer-crl-file", Text, "", "Revoked peer certificates (PEM or DER)."),
            etcd(
                "peer-auto-tls",
                Bool,
                "false",
                "Without --peer-cert-file, generate a self-signed certificate in fixtures/peer. Peers are then not verified.",
            ),
            inert(
                "peer-skip-client-san-verification",
                Bool,
                "false",
                "the address of a connecting peer is not compared with its certificate; use --peer-cert-allowed-hostname",
            ),
        ],
    },
    Group {
        title: "Security, general",
        flags: &[
            etcd("tls-min-version", Choice(TLS_VERSIONS), "TLS1.2", "Lowest TLS version."),
            etcd("tls-max-version", Choice(TLS_VERSIONS), "", "Highest TLS version; the newest when empty."),
            etcd(
                "cipher-suites",
                List,
                "",
                "Cipher suites of TLS 1.2 by their IANA names; all secure ones when empty.",
            ),
            etcd(
                "self-signed-cert-validity",
                Uint(100),
                "1",
                "Validity in years of the certificates of --auto-tls and --peer-auto-tls. Delete a certificate to regenerate it.",
            ),
            etcd("cors", List, "*", "Allowed CORS origins, such as https://example.org; * is any."),
            etcd(
                "host-whitelist",
                List,
                "*",
                "Allowed host names in plaintext HTTP requests, as a protection against DNS rebinding; * is any.",
            ),
        ],
    },
    Group {
        title: "Admin (the operator's service)",
        flags: &[
            ours("listen-admin-urls", Urls, "", "URLs to listen on for the operator; disabled when empty."),
            ours("admin-cert-file", Text, "", "Certificate of the admin listener (PEM)."),
            ours("admin-key-file", Text, "", "Private key for --admin-cert-file (PEM)."),
            ours(
                "admin-trusted-ca-file",
                Text,
                "",
                "CAs of the operator's certificate (PEM). Only certificates from these CAs are accepted.",
            ),
            ours("admin-token-file", Text, "", "File with the token that authenticates the operator without mTLS."),
            ours(
                "owner-uid",
                Text,
                "",
                "UID of the custom resource that owns this member. If the data directory has another owner, the member waits until the operator adopts it.",
            ),
            ours("owner-name", Text, "", "Namespace and name of the owning resource, as NAMESPACE/NAME."),
            ours(
                "raise-feature-level",
                Bool,
                "true",
                "Enable new features as soon as all members support them. Returning to the previous version then requires a downgrade. The operator sets false and decides itself.",
            ),
            ours(
                "await-users",
                Bool,
                "false",
                "Serve no clients until the operator has applied the users. The operator sets it after a restore and after hibernation.",
            ).since("0.2.0"),
        ],
    },
    Group {
        title: "Standby",
        flags: &[
            ours(
                "standby-source",
                List,
                "",
                "Client endpoints of an etcd or Quorate cluster, and of its other standbys. A new or restored cluster becomes a standby. A primary uses them to fence a former primary, and to learn of a newer one.",
            ),
            ours("standby-cacert", Text, "", "CAs of the source's certificates (PEM); system CAs when empty."),
            ours("standby-cert", Text, "", "Client certificate for the source (PEM)."),
            ours("standby-key", Text, "", "Private key for --standby-cert (PEM)."),
            ours("standby-user", Text, "", "User with the root role in the source: name, or name:password."),
            ours("standby-password", Text, "", "Password for --standby-user."),
            ours(
                "standby-read-only",
                Bool,
                "false",
                "Reject writes and lease calls instead of forwarding them to the source.",
            ),
        ],
    },
    Group {
        title: "Auth",
        flags: &[
            etcd(
                "auth-token",
                Text,
                "simple",
                "Type of auth tokens: simple, or jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m.",
            ),
            etcd("bcrypt-cost", Uint(31), "10", "Cost of hashing passwords; each step doubles it."),
            etcd("auth-token-ttl", Uint(u32::MAX as u64), "300", "Seconds after which an unused simple token expires."),
        ],
    },
    Group {
        title: "Logging and monitoring",
        flags: &[
            etcd("log-level", Level, "info", "Minimum level that is logged."),
            etcd("log-format", Text, "json", "Log format: json or console."),
            etcd(
                "log-outputs",
                List,
                "default",
                "Log targets: default or stderr (standard error), stdout, systemd/journal, or file paths.",
            ),
            etcd("logger", Text, "zap", "zap, or etcd 3.4's capnslog. The log always uses zap's format."),
            etcd("warning-apply-duration", Duration, "100ms", "Log applies that take longer than this."),
            etcd("warning-unary-request-duration", Duration, "300ms", "Log requests that take longer than this."),
            etcd(
                "metrics",
                Choice(&["basic", "extensive"]),
                "basic",
                "Level of detail of the metrics; extensive adds a histogram for every gRPC method.",
            ),
            etcd(
                "listen-metrics-urls",
                Urls,
                "",
                "Additional URLs to listen on, for metrics and health only. https uses the client listeners' certificates.",
            ),
            etcd(
                "enable-log-rotation",
                Bool,
                "false",
                "Rotate the log file when it is full. Requires exactly one file among --log-outputs.",
            ),
            etcd(
                "log-rotation-config-json",
                Text,
                r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
                "Log rotation settings: the maximum file size in megabytes, the maximum age in days and number of rotated files (0 is no limit), whether their names use local time, and whether they are compressed.",
            ),
            inert(
                "enable-pprof",
                Bool,
                "false",
                "there is no Go runtime to profile, and an in-process profiler would read stacks in signal handlers, which can hang the process; use perf instead",
            ),
            etcd("enable-distributed-tracing", Bool, "false", "Export trace spans to an OpenTelemetry collector."),
            etcd(
                "distributed-tracing-address",
                Text,
                "localhost:4317",
                "Address of the collector (OTLP over gRPC, no TLS).",
            ),
            etcd("distributed-tracing-service-name", Text, "etcd", "Name of the service in traces."),
            etcd("distributed-tracing-instance-id", Text, "", "Name of this member in traces."),
            etcd(
                "distributed-tracing-sampling-rate",
                Uint(1_000_000),
                "0",
                "Calls per million (0 to 1000000) that are traced, among those whose client sends no sampling decision.",
            ),
        ],
    },
    Group {
        title: "Features and tuning",
        flags: &[
            etcd(
                "watch-progress-notify-interval",
                Duration,
                "0",
                "Interval of progress messages to idle watches; 0 is 10m.",
            ),
            ours(
                "memory-budget-bytes",
                Uint(u64::MAX),
                "0",
                "Bytes of memory for requests, responses, watches and peers; below 256 MiB it also limits RocksDB. 0 is a quarter of the memory of the machine or of the member's cgroup.",
            ),
            ours(
                "scrub-interval",
                Duration,
                "1h",
                "Pause between two checksum verifications of all files, keys and values; 0 disables them.",
            ),
            ours(
                "self-repair",
                Bool,
                "true",
                "Replace a corrupt database or WAL from the other members. If false, a corrupt member raises the CORRUPT alarm, which stops all writes, or fails to start.",
            ).since("0.2.0"),
            ours(
                "mixed-cluster",
                Bool,
                "true",
                "Continue in one cluster with members that run etcd. If false, a member that finds a running etcd exits without changing its data directory.",
            ).since("0.2.0"),
            ours(
                "swap-wait",
                Duration,
                "5s",
                "How long a majority with etcd's data directories waits for the members that do not respond, in case they belong to a mixed cluster. After that it leaves etcd without them.",
            ).since("0.2.0"),
            ours(
                "replace-lost-member",
                Text,
                "",
                "Path of quoratectl, followed by its flags for root's credentials, separated by spaces. A member with an empty data directory runs it to remove its former ID from the running cluster, and to add itself again.",
            ).since("0.2.0"),
            ours(
                "history-retention",
                Duration,
                "0s",
                "How long compacted history stays available to quoratectl log, diff and undo, such as 168h. The cluster stores this, and uses the longest value of its members; pass 0s to all of them to disable it. Deleted values stay on disk that long.",
            ),
            ours(
                "history-retention-bytes",
                Uint(u64::MAX),
                "0",
                "Maximum size of that history, which does not count against the quota; 0 is the size of the quota.",
            ),
            ours(
                "audit-log",
                Text,
                "",
                "File that gets one JSON line for each key change, without the value; or stdout or stderr.",
            ),
            ours(
                "audit-log-max-backups",
                Uint(u32::MAX as u64),
                "10",
                "Number of rotated audit log files to keep, of 100 MiB each; 0 keeps all.",
            ),
            etcd("enable-grpc-gateway", Bool, "true", "Serve the gRPC API as JSON under /v3/."),
            etcd("corrupt-check-time", Duration, "0s", CORRUPT_CHECK),
            inert("compact-hash-check-time", Duration, "1m", COMPARED),
            inert("compaction-batch-limit", Int, "0", "compaction is throttled automatically"),
            inert("compaction-sleep-interval", Duration, "0", "compaction is throttled automatically"),
            etcd(
                "downgrade-check-time",
                Duration,
                "5s",
                "How often the leader checks whether all members run the downgrade's target version, which completes the downgrade; 0 is never.",
            ),
            etcd(
                "force-new-cluster",
                Bool,
                "false",
                "Force a single-member cluster from the local data after permanent quorum loss. Remove the flag for the next start.",
            ),
            ours(
                "unsafe-allow-split-brain",
                Bool,
                "false",
                "Accept --force-new-cluster although other members may be running. If they have a quorum, both clusters accept writes.",
            ).since("0.2.0"),
            ours(
                "unsafe-skip-recovery-verification",
                Bool,
                "false",
                "Do not verify the database files before a quorum recovery. The new cluster may have corrupt data.",
            ).since("0.2.0"),
            etcd("unsafe-no-fsync", Bool, "false", "Do not sync the log. A power failure loses acknowledged writes."),
            etcd(
                "config-file",
                Text,
                "",
                "Configuration file (YAML or JSON) in etcd's format: the keys are the flag names, plus etcd's TLS sections. If set, all other flags and variables are ignored.",
            ),
        ],
    },
    Group { title: "Flags of etcd 3.4 to 3.6", flags: legacy::FLAGS },
];

/// Every flag of the table.
pub fn all() -> impl Iterator<Item = &'static Flag> {
    GROUPS.iter().flat_map(|group| group.flags)
}

pub fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}
