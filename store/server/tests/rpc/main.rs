//! Tests of a running server's RPCs with a real client. Most compare it with a real etcd, which must respond
//! identically. Quorate is tested alone where the two differ on purpose, or where etcd cannot be brought into the
//! required state.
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
mod raw;
mod stream_failures;
mod tls;
mod transport;
mod users;
mod watch_memory;
mod watchers;
mod websocket;
