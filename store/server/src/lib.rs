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

pub mod access;
pub mod backend;
pub mod backup;
pub mod clock;
pub mod compactor;
pub mod config;
pub mod count_index;
pub mod descriptors;
pub mod directory;
pub mod driver;
pub mod fatal;
#[doc(hidden)]
pub mod fuzzing;
pub mod gateway;
pub mod http;
pub mod inbox;
pub mod integrity;
pub mod lessor;
pub mod listen;
pub mod logging;
pub mod manager;
pub mod member;
pub mod memory;
pub mod metrics;
pub mod native;
pub mod paced;
pub mod peer;
mod places;
pub mod priority;
pub mod reconfig;
pub mod resident;
mod rewrite;
pub mod rpc;
pub mod scrub;
pub mod slices;
pub mod snapshot;
pub mod storage;
pub mod store;
pub mod tls;
pub mod traces;
pub mod version;
pub mod volume;
pub mod waiters;
pub mod wake_ups;
pub mod wal;
pub mod watch_hub;
pub mod witness;
