//! The server: the threads, sockets, files and RocksDB around the deterministic `quorate-core`.
//!
//! The modules are layers. Each imports only those below it, which `store/core/tests/tidy/imports.rs` checks:
//!
//! | Layer | Contents |
//! |---|---|
//! | [`tools`] | `dump-logs`, `dump-db` and `export-v2` |
//! | [`proxy`] | The TCP gateway, the HTTP proxy and the gRPC proxy |
//! | [`member`] | Startup, bootstrap, joining, recovery, shutdown, and the Admin service |
//! | [`api`] | gRPC services, the JSON gateway, the v2 API, HTTP endpoints and listeners |
//! | `standby` | A standby's replication and promotion, and the routing of requests to the primary |
//! | [`etcd`] | etcd's snapshot format, and the conversion of its data directory |
//! | [`maintenance`] | History compaction and retention, the audit log, lease expiry, scrubbing and corruption checks |
//! | [`raft`] | The Raft driver, and the thread that applies entries |
//! | [`state`] | The `Store` handle, waiters, authentication, watches and leases |
//! | [`peer`] | The peer transport, and the driver's inbox |
//! | [`net`] | Sockets and TLS |
//! | [`telemetry`] | Metrics, logs and traces |
//! | [`storage`] | The data directory, WAL, RocksDB and Raft snapshots |
//! | [`config`] | Flags, environment variables and the configuration file |
//! | [`sys`] | The memory budget, file descriptors, scheduling, clocks and systemd |
//! | `methods` | The policy of every RPC |

pub mod api;
mod compat;
pub mod config;
pub mod etcd;
#[doc(hidden)]
pub mod fuzzing;
pub mod maintenance;
pub mod member;
mod methods;
pub mod net;
pub mod peer;
pub mod proxy;
pub mod raft;
mod standby;
pub mod state;
pub mod storage;
pub mod sys;
pub mod telemetry;
pub mod tools;
pub mod version;

pub use compat::*;
