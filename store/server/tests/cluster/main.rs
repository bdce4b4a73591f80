//! Clusters of real members: founded by flags or by the operator's calls, grown and shrunk, killed and caught up.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod addresses;
mod admission;
mod alarms;
mod auto_compaction;
mod auto_tls;
mod corruption;
mod discovery;
mod disk_full;
mod disks;
mod doors;
mod downgrade;
mod faults;
mod formats;
mod full_maintenance;
#[path = "../common/handshake.rs"]
mod handshake;
mod joint;
mod large;
mod lead;
mod live;
mod member;
mod member_dir;
mod peer_metrics;
mod peer_planes;
#[path = "../common/ports.rs"]
mod ports;
mod recover;
mod refusals;
mod refused;
mod reload_tls;
mod settings;
mod slow_disk;
mod small_disk;
mod space;
#[path = "../common/tools.rs"]
mod tools;
mod unknown_leader;
mod users;
