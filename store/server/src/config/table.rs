//! The one table of flags: what parsing, `--help` and `docs/flags.md` are made from.
//!
//! It holds every flag of etcd 3.7. Those that tune parts we do not have are accepted with a warning, so that existing manifests start.

use super::value::Kind::{self, Bool, Choice, Duration, Gates, Int, Level, List, Text, Uint, Urls};
use super::value::{Effect, Gate};

/// One flag. Its environment variable is made of its name.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    pub name: &'static str,
    pub kind: Kind,
    /// As it would be written on the command line; empty for none.
    pub default: &'static str,
    pub help: &'static str,
    pub standing: Standing,
    /// The version that brought it.
    pub since: &'static str,
}

/// What setting the flag does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// Works, and is etcd's.
    Etcd,
    /// Works, and is ours: its variable is `QUORATE_` only.
    Ours,
    /// etcd's, and without meaning here: accepted with a warning that gives this reason.
    Inert(&'static str),
    /// As `Inert`, and warned of also at its default: who sets it wants something that other flags do here.
    Replaced(&'static str),
}

pub struct Group {
    pub title: &'static str,
    pub flags: &'static [Flag],
}

const SINCE: &str = "0.1.0";

const fn etcd(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    Flag { name, kind, default, help, standing: Standing::Etcd, since: SINCE }
}

const fn ours(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    Flag { name, kind, default, help, standing: Standing::Ours, since: SINCE }
}

const fn inert(name: &'static str, kind: Kind, default: &'static str, reason: &'static str) -> Flag {
    Flag { name, kind, default, help: "Accepted for etcd's sake.", standing: Standing::Inert(reason), since: SINCE }
}

const TLS_VERSIONS: &[&str] = &["", "TLS1.2", "TLS1.3"];
const NO_BBOLT: &str = "the store is RocksDB, there is no bbolt file to tune";
const OWN_CLIENT: &str = "the JSON gateway calls its own server without a connection";
const GROUP_COMMIT: &str =
    "whatever waits is committed together as soon as the disk is free, without a timer or a count";

const COMPARED: &str =
    "the members compare their data every 5 seconds, and --scrub-interval says how often each checks its disk";

const WHOLE_TTL: &str =
    "what a lease has left is known to its leader alone, and a new leader gives every lease its whole time anew";

/// Peers are dialled from the address that this member advertises.
pub const SET_MEMBER_LOCAL_ADDRESS: &str = "SetMemberLocalAddr";

/// Sets every gate that is off by default and is not named itself.
pub const ALL_ALPHA: &str = "AllAlpha";
/// Sets every gate that is on by default and is not named itself.
pub const ALL_BETA: &str = "AllBeta";

/// etcd's feature gates.
pub const GATES: &[Gate] = &[
    gate(ALL_ALPHA, false, "it stands for the gates that are off by default"),
    gate(ALL_BETA, false, "it stands for the gates that are on by default"),
    gate("CompactHashCheck", false, COMPARED),
    gate(
        "FastLeaseKeepAlive",
        true,
        "a lease is renewed without waiting for what is applied, once the leader knows that it leads",
    ),
    gate("InitialCorruptCheck", false, COMPARED),
    Gate { name: "LeaseCheckpoint", default: false, effect: Effect::Refused(WHOLE_TTL) },
    Gate { name: "LeaseCheckpointPersist", default: false, effect: Effect::Refused(WHOLE_TTL) },
    gate(
        "PriorityRequest",
        false,
        "the end of a lease is proposed until it is applied, however many writes wait before it",
    ),
    Gate { name: SET_MEMBER_LOCAL_ADDRESS, default: false, effect: Effect::Works },
    gate(
        "StopGRPCServiceOnDefrag",
        false,
        "a defragmentation runs in the background, and clients are served meanwhile",
    ),
    gate("TxnModeWriteWithSharedBuffer", true, "a transaction reads the store as it stands, and copies no buffer"),
];

const fn gate(name: &'static str, default: bool, reason: &'static str) -> Gate {
    Gate { name, default, effect: Effect::Nothing(reason) }
}

/// Flags of etcd's distant past, which etcd accepts and ignores; so do we.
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

pub const GROUPS: &[Group] = &[
    Group {
        title: "Member",
        flags: &[
            etcd("name", Text, "default", "Name of this member, for people."),
            etcd("data-dir", Text, "", "Directory of the data; ${name}.etcd when empty. Created with mode 0700."),
            etcd("wal-dir", Text, "", "Directory of the write-ahead log, if it is on a disk of its own."),
            etcd("listen-peer-urls", Urls, "http://localhost:2380", "Where to listen for the other members."),
            etcd(
                "listen-client-urls",
                Urls,
                "http://localhost:2379",
                "Where to listen for clients: gRPC, health, version and metrics.",
            ),
            etcd(
                "listen-client-http-urls",
                Urls,
                "",
                "Where to listen for HTTP alone. If it is set, --listen-client-urls serve only gRPC.",
            ),
            Flag {
                standing: Standing::Replaced(
                    "the database is flushed after 32 MiB or 5 minutes, and the log is kept by --snapshot-catchup-entries and --wal-keep-bytes",
                ),
                ..inert("snapshot-count", Uint(u64::MAX), "10000", "")
            },
            etcd("heartbeat-interval", Uint(u32::MAX as u64), "100", "Milliseconds between a leader's heartbeats."),
            etcd(
                "election-timeout",
                Uint(u32::MAX as u64),
                "1000",
                "Milliseconds without a leader after which members elect one.",
            ),
            etcd(
                "quota-backend-bytes",
                Int,
                "0",
                "Size above which writes are refused; 0 is 2 GiB, negative is no limit.",
            ),
            etcd("max-txn-ops", Uint(u32::MAX as u64), "128", "Operations permitted in one transaction."),
            etcd(
                "max-request-bytes",
                Uint(u32::MAX as u64),
                "1572864",
                "Size of a client request above which it is refused.",
            ),
            etcd(
                "max-concurrent-streams",
                Uint(u32::MAX as u64),
                "4294967295",
                "Streams that one client connection may have open.",
            ),
            etcd("grpc-keepalive-interval", Duration, "2h", "Interval between pings to a silent client; 0 is never."),
            etcd(
                "grpc-keepalive-timeout",
                Duration,
                "20s",
                "Wait for the answer to a ping before the connection is closed.",
            ),
            inert(
                "grpc-keepalive-min-time",
                Duration,
                "5s",
                "pings of clients are answered at any rate and never punished",
            ),
            etcd("socket-reuse-port", Bool, "false", "Listen with SO_REUSEPORT."),
            inert("socket-reuse-address", Bool, "false", "listeners have SO_REUSEADDR anyway"),
            inert("max-wals", Uint(u64::MAX), "5", "log segments are kept by what members need, not by number"),
            inert("max-snapshots", Uint(u64::MAX), "5", "there are no snapshot files that would pile up"),
            inert("backend-bbolt-freelist-type", Text, "map", NO_BBOLT),
            inert("backend-batch-interval", Duration, "0", GROUP_COMMIT),
            inert("backend-batch-limit", Int, "0", GROUP_COMMIT),
            inert(
                "bootstrap-defrag-threshold-megabytes",
                Uint(u64::MAX),
                "0",
                "a start never waits for defragmentation",
            ),
            inert("raft-read-timeout", Duration, "5s", "silent peer connections are found by heartbeats of their own"),
            inert("raft-write-timeout", Duration, "5s", "silent peer connections are found by heartbeats of their own"),
            etcd(
                "initial-election-tick-advance",
                Bool,
                "true",
                "Let the first election after a start begin early. Without it a member waits for a whole election timeout to hear of a leader; one that is alone never waits.",
            ),
            etcd(
                "memory-mlock",
                Bool,
                "false",
                "Keep the process in RAM, so that nothing of it is swapped out. Needs CAP_IPC_LOCK or a limit of locked memory that is high enough.",
            ),
            etcd(
                "feature-gates",
                Gates(GATES),
                "",
                "Switch features of etcd on or off: Gate=true,Gate2=false. SetMemberLocalAddr works as in etcd; a gate that changes nothing here is taken with a warning. LeaseCheckpoint and LeaseCheckpointPersist are refused: a new leader gives every lease its whole time anew.",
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
                "URLs under which the other members reach this one.",
            ),
            etcd("advertise-client-urls", Urls, "http://localhost:2379", "URLs under which clients reach this member."),
            etcd(
                "initial-cluster",
                Text,
                "",
                "Members of a cluster that is founded: name=url,name=url. This member alone when empty.",
            ),
            etcd(
                "initial-cluster-state",
                Choice(&["new", "existing", "await"]),
                "new",
                "For an empty directory: found a cluster (new), join one (existing), or wait until the operator founds or admits (await).",
            ),
            etcd(
                "initial-cluster-token",
                Text,
                "etcd-cluster",
                "Goes into the ids, so that two clusters with equal URLs do not mix.",
            ),
            etcd("strict-reconfig-check", Bool, "true", "Refuse membership changes that would endanger the quorum."),
            etcd("pre-vote", Bool, "true", "Ask before raising the term, so that a returning member disturbs nobody."),
            etcd("max-learners", Uint(u32::MAX as u64), "1", "Learners permitted in the cluster."),
            ours(
                "wait-cluster-ready-timeout",
                Duration,
                "0s",
                "After this time a member that has found no quorum since its start serves clients without one; their reads may be old. 0 waits for a quorum, as etcd does.",
            ),
            etcd(
                "auto-compaction-retention",
                Text,
                "0",
                "Compact automatically and keep this much of the history: hours or a duration, or a number of revisions; 0 is off.",
            ),
            etcd(
                "auto-compaction-mode",
                Text,
                "periodic",
                "What the retention counts: time (periodic) or revisions (revision).",
            ),
            etcd(
                "discovery-token",
                Text,
                "",
                "Found the cluster with the members that register under this token at --discovery-endpoints.",
            ),
            etcd(
                "discovery-endpoints",
                List,
                "",
                "Another cluster, of etcd or Quorate, where members find each other; /_etcd/registry/TOKEN/_config/size there says how many they are.",
            ),
            etcd("discovery-dial-timeout", Duration, "2s", "Time to connect to an endpoint."),
            etcd("discovery-request-timeout", Duration, "5s", "Time for a request."),
            etcd("discovery-keepalive-time", Duration, "2s", "Interval of pings while the others are awaited."),
            etcd("discovery-keepalive-timeout", Duration, "6s", "Wait for the answer to a ping."),
            etcd("discovery-insecure-transport", Bool, "true", "Speak without TLS to endpoints that do not say https."),
            etcd("discovery-insecure-skip-tls-verify", Bool, "false", "Take any certificate of an endpoint."),
            etcd("discovery-cert", Text, "", "Certificate to show to endpoints (PEM)."),
            etcd("discovery-key", Text, "", "Its private key (PEM)."),
            etcd("discovery-cacert", Text, "", "CAs of the endpoints' certificates (PEM); the machine's when empty."),
            etcd("discovery-user", Text, "", "User at the endpoints: name, or name:password."),
            etcd("discovery-password", Text, "", "Its password."),
            etcd(
                "discovery-srv",
                Text,
                "",
                "Found or join the cluster whose members are the targets of the SRV records _etcd-server-ssl._tcp and _etcd-server._tcp of this domain.",
            ),
            etcd("discovery-srv-name", Text, "", "Suffix X, for records such as _etcd-server-ssl-X._tcp."),
            etcd(
                "discovery-fallback",
                Choice(&["exit", "proxy"]),
                "exit",
                "When discovery fails the member ends; etcd takes no other value either.",
            ),
            inert("v2-deprecation", Text, "write-only", "there never was a v2 store"),
            etcd(
                "snapshot-catchup-entries",
                Uint(u64::MAX),
                "5000",
                "Applied entries that stay in the log for followers that were away, 512 MiB of them at most.",
            ),
            ours(
                "wal-keep-bytes",
                Uint(u64::MAX),
                "0",
                "Bytes of the log that are kept for followers that were away, while the disk has room. A follower that missed much comes back faster by a snapshot, and clients notice less of it.",
            ),
            ours(
                "catch-up-bytes-per-second",
                Uint(u64::MAX),
                "33554432",
                "How fast a snapshot is sent to a follower that is behind, so that clients do not notice. While clients write, the log is sent at a quarter of this rate. Both are sent faster if the follower could not catch up otherwise, and without a limit while writes wait for it. 0 is as fast as possible.",
            ),
        ],
    },
    Group {
        title: "Security of the client listeners",
        flags: &[
            etcd("cert-file", Text, "", "Certificate of the server (PEM). Read again when it changes."),
            etcd("key-file", Text, "", "Its private key (PEM)."),
            etcd("trusted-ca-file", Text, "", "CAs of client certificates (PEM). If set, clients must present one."),
            etcd("client-cert-auth", Bool, "false", "Clients must present a certificate of --trusted-ca-file."),
            ours("client-cert-allowed-cn", List, "", "Common names of which a client certificate must carry one."),
            etcd("client-cert-allowed-hostname", List, "", "Names of which a client certificate must carry one (SAN)."),
            etcd("client-crl-file", Text, "", "Revoked client certificates (PEM or DER)."),
            etcd(
                "auto-tls",
                Bool,
                "false",
                "Without --cert-file: make a self-signed certificate, kept in the data directory's fixtures/client.",
            ),
            inert("client-cert-file", Text, "", OWN_CLIENT),
            inert("client-key-file", Text, "", OWN_CLIENT),
        ],
    },
    Group {
        title: "Security of the peer listeners (mutual, except with --peer-auto-tls or without a CA)",
        flags: &[
            etcd("peer-cert-file", Text, "", "Certificate of this member (PEM). Read again when it changes."),
            etcd("peer-key-file", Text, "", "Its private key (PEM)."),
            etcd(
                "peer-trusted-ca-file",
                Text,
                "",
                "CAs of the members' certificates (PEM). When empty, those of this machine; members that connect are then asked for a certificate only with --peer-client-cert-auth.",
            ),
            etcd(
                "peer-client-cert-auth",
                Bool,
                "false",
                "Members must present certificates; with --peer-trusted-ca-file they must anyway.",
            ),
            etcd(
                "peer-client-cert-file",
                Text,
                "",
                "Certificate for outgoing connections; --peer-cert-file when empty.",
            ),
            etcd("peer-client-key-file", Text, "", "Its private key."),
            etcd("peer-cert-allowed-cn", List, "", "Common names of which a peer's certificate must carry one."),
            etcd("peer-cert-allowed-hostname", List, "", "Names of which a peer's certificate must carry one (SAN)."),
            etcd("peer-crl-file", Text, "", "Revoked peer certificates (PEM or DER)."),
            etcd(
                "peer-auto-tls",
                Bool,
                "false",
                "Without --peer-cert-file: make a self-signed certificate, kept in fixtures/peer; no peer is verified then.",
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
                "Years for which the certificates of --auto-tls and --peer-auto-tls are valid. To have a new one made, delete the old one.",
            ),
            etcd(
                "cors",
                List,
                "*",
                "Origins whose pages may read answers of HTTP in a browser, such as https://example.org; * is any.",
            ),
            etcd(
                "host-whitelist",
                List,
                "*",
                "Host names that requests of HTTP without TLS may name, as a protection against DNS rebinding; * is any.",
            ),
        ],
    },
    Group {
        title: "Admin (the operator's service)",
        flags: &[
            ours("listen-admin-urls", Urls, "", "Where to listen for the operator; nowhere when empty."),
            ours("admin-cert-file", Text, "", "Certificate of the admin listener (PEM)."),
            ours("admin-key-file", Text, "", "Its private key (PEM)."),
            ours(
                "admin-trusted-ca-file",
                Text,
                "",
                "CAs of the operator's certificate (PEM); only such a certificate is let in.",
            ),
            ours("admin-token-file", Text, "", "File with the token that lets the operator in when there is no TLS."),
            ours(
                "owner-uid",
                Text,
                "",
                "UID of the custom resource that this member belongs to. On a data directory of another one it waits until the operator adopts that.",
            ),
            ours("owner-name", Text, "", "Namespace and name of that resource, as NAMESPACE/NAME."),
            ours(
                "raise-feature-level",
                Bool,
                "true",
                "Use new features as soon as all members know them; after that the previous version can take over only after a downgrade. The operator sets false, and decides itself.",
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
                "Tokens of users: simple, or signed ones with jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m.",
            ),
            etcd("bcrypt-cost", Uint(31), "10", "Cost of hashing passwords; each step doubles it."),
            etcd(
                "auth-token-ttl",
                Uint(u32::MAX as u64),
                "300",
                "Seconds that a simple token lives without being used.",
            ),
        ],
    },
    Group {
        title: "Logging and monitoring",
        flags: &[
            etcd("log-level", Level, "info", "Least severe level that is written."),
            etcd("log-format", Text, "json", "json or console."),
            etcd(
                "log-outputs",
                List,
                "default",
                "default and stderr are the standard error; stdout, systemd/journal, or paths of files.",
            ),
            etcd("logger", Text, "zap", "Only zap: the log has its format."),
            etcd("warning-apply-duration", Duration, "100ms", "A slower apply is logged."),
            etcd("warning-unary-request-duration", Duration, "300ms", "A slower request is logged."),
            etcd(
                "metrics",
                Choice(&["basic", "extensive"]),
                "basic",
                "extensive adds a histogram of every gRPC method.",
            ),
            etcd(
                "listen-metrics-urls",
                Urls,
                "",
                "More listeners, for metrics and health alone; https uses the client certificates.",
            ),
            etcd(
                "enable-log-rotation",
                Bool,
                "false",
                "Put the log file aside when it is full, and go on in a new one. Needs one file among --log-outputs.",
            ),
            etcd(
                "log-rotation-config-json",
                Text,
                r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
                "Megabytes after which the file is full; for how many days, and how many, full files are kept (0 is no limit); whether their names have the local time, and whether they are compressed.",
            ),
            inert(
                "enable-pprof",
                Bool,
                "false",
                "there is no Go runtime to profile, and a profiler inside this program would read stacks in signal handlers, which can hang it; perf reads it from outside",
            ),
            etcd("enable-distributed-tracing", Bool, "false", "Send spans of calls to a collector of OpenTelemetry."),
            etcd("distributed-tracing-address", Text, "localhost:4317", "Collector that takes OTLP over gRPC, no TLS."),
            etcd("distributed-tracing-service-name", Text, "etcd", "Name of the service in traces."),
            etcd("distributed-tracing-instance-id", Text, "", "Name of this member in traces."),
            etcd(
                "distributed-tracing-sampling-rate",
                Uint(1_000_000),
                "0",
                "Calls in a million that are traced, of those whose client does not say whether it traces them.",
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
                "Pause between two checks of all data on the disk against their checksums; 0 is never. Damage raises the alarm CORRUPT.",
            ),
            etcd("enable-grpc-gateway", Bool, "true", "Serve the calls of gRPC as JSON, too, under /v3/."),
            inert("corrupt-check-time", Duration, "0s", COMPARED),
            inert("compact-hash-check-time", Duration, "1m", COMPARED),
            inert("compaction-batch-limit", Int, "0", "compaction paces itself"),
            inert("compaction-sleep-interval", Duration, "0", "compaction paces itself"),
            etcd(
                "downgrade-check-time",
                Duration,
                "5s",
                "How often the leader checks whether all members run the version of a downgrade, which ends it; 0 is never.",
            ),
            etcd(
                "force-new-cluster",
                Bool,
                "false",
                "Become a cluster of one with the data at hand, when the quorum is lost for ever. Leave it out at the next start.",
            ),
            etcd("unsafe-no-fsync", Bool, "false", "Do not sync the log: a power cut loses acknowledged writes."),
            etcd(
                "config-file",
                Text,
                "",
                "File of settings (YAML or JSON) in etcd's format: the keys are the names of the flags, and etcd's sections for TLS. All other flags and variables are ignored then.",
            ),
        ],
    },
];

/// Every flag of the table.
pub fn all() -> impl Iterator<Item = &'static Flag> {
    GROUPS.iter().flat_map(|group| group.flags)
}

pub fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}

impl Flag {
    /// The flag's name in a variable, without the prefix.
    fn variable_suffix(&self) -> String {
        self.name.to_uppercase().replace('-', "_")
    }

    /// The variables that set it, ours first.
    pub fn variables(&self) -> Vec<String> {
        let suffix = self.variable_suffix();
        match self.standing {
            Standing::Ours => vec![format!("QUORATE_{suffix}")],
            _ => vec![format!("QUORATE_{suffix}"), format!("ETCD_{suffix}")],
        }
    }
}
