//! The server: threads, sockets, files and RocksDB around `quorate-core`, which decides.
//!
//! In reading order:
//! - a member's life: `member` (everything is connected there), `directory`, `config`, `version`
//! - the threads: `driver` (asks `core/node` what to do, and does it), `storage` (applies entries, and does all else with the database),
//!   `fatal` (what ends them)
//! - how requests reach the driver, and answers their callers: `store` (the handle of every RPC), `inbox`, `waiters`, `wake_ups`
//! - what is on disk: `wal`, `backend` (RocksDB), `snapshot` (for a follower), `backup` (for people), `volume` (how much room is left)
//! - other members: `peer`, `reconfig` (etcd's checks before a change of members)
//! - what a member does beside requests: `watch_hub`, `lessor` (leases), `compactor`, `integrity` (compares members), `scrub` (rereads the disk),
//!   `witness` (hashes of compactions), `count_index`, `paced` (views for long walks)
//! - what clients see: `listen`, `tls`, `rewrite` (filters for input that Go accepts), `access` (who calls), `rpc`, `gateway` (the same calls as JSON), `http`
//! - what the process may use: `memory` (one budget for what clients make a member hold), `native` (what glibc keeps), `resident`, `descriptors`,
//!   `priority` and `slices` (which thread runs first)
//! - what it tells: `metrics`, `logging`, `traces`, `manager` (systemd)
//! - for all of them: `clock`, `places` (where each thread counts by itself)

pub mod api;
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
