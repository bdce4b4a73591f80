//! Tests of watches, leases, locks and elections with real servers and clients: compared with a real etcd, which must
//! respond identically, and on three members whose leader is killed or paused. Also the trace of a write on three members.
#![allow(clippy::unwrap_used)]

mod client;
mod lease;
mod lease_cluster;
mod queues;
mod queues_cluster;
mod traces;
mod watch;
mod watch_cluster;
