//! Starts Quorate and etcd members as child processes of a test. Every function panics on failure, and a member that does
//! not become ready shows its log.
//!
//! - [`Server`] is one Quorate or etcd member that is ready when it is created, for tests of its responses.
//! - [`Cluster`] is a static cluster that is ready when it is created. Its members can be killed, paused and restarted.
//! - [`Member`] has an admin listener and is started by the test, for tests of bootstrap, membership and recovery.

mod cluster;
mod collector;
mod flags;
mod http;
mod member;
mod paths;
mod ports;
mod process;
mod seed;
mod server;
mod small_disk;

pub use cluster::Cluster;
pub use collector::{Collector, OtelCollector};
pub use flags::{PEER, STEADY, TRANSFERS, single_member_flags};
pub use http::{HttpResponse, http, http_get, try_http};
pub use member::{Member, authorized};
pub use paths::{binary, cached, etcd_path, quorate_path, repository, target_tmpdir, tool_path};
pub use ports::{Port, free_address, free_port};
pub use process::{Process, TIMEOUT};
pub use quorate_harness::member_flags;
pub use seed::{is_long_run, seed};
pub use server::Server;
pub use small_disk::{SmallDisk, isolate_mounts};
