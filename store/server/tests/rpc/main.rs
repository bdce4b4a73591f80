//! The RPCs of a running server, asked by a real client: beside a real etcd, which must answer the same, and alone where the two
//! differ on purpose or etcd cannot be brought into the state.
#![allow(clippy::unwrap_used)]

mod alone;
mod backup;
mod beside_etcd;
mod certificates;
mod client;
mod counts;
mod downgrade;
mod fairness;
mod flags;
mod json;
mod metrics;
mod no_quorum;
#[path = "../common/ports.rs"]
mod ports;
mod process;
mod raw;
mod stream_failures;
mod tls;
#[path = "../common/tools.rs"]
mod tools;
mod transport;
mod users;
mod watch_memory;
mod watchers;
mod websocket;
