//! The server: the threads, sockets, files and RocksDB around the deterministic `quorate-core`.
//!
//! The modules are layers. Each imports only those below it, which `store/core/tests/tidy/imports.rs` checks:
//!
//! | Layer | Contents |
//! |---|---|
//! | [`member`] | Startup, bootstrap, joining, recovery, shutdown, and the Admin service |
//! | [`api`] | gRPC services, the JSON gateway, HTTP endpoints and listeners |
//! | [`maintenance`] | History compaction, lease expiry, scrubbing, corruption checks and etcd snapshots |
//! | [`raft`] | The Raft driver, and the thread that applies entries |
//! | [`state`] | The `Store` handle, waiters, authentication, watches and leases |
//! | [`peer`] | The peer transport, and the driver's inbox |
//! | [`net`] | Sockets and TLS |
//! | [`telemetry`] | Metrics, logs and traces |
//! | [`storage`] | The data directory, WAL, RocksDB and Raft snapshots |
//! | [`config`] | Flags, environment variables and the configuration file |
//! | [`sys`] | The memory budget, file descriptors, scheduling, clocks and systemd |

pub mod api;
mod compat;
pub mod config;
#[doc(hidden)]
pub mod fuzzing;
pub mod maintenance;
pub mod member;
pub mod net;
pub mod peer;
pub mod raft;
pub mod state;
pub mod storage;
pub mod sys;
pub mod telemetry;
pub mod version;

pub use compat::*;
