//! Tests with clusters of real member processes: bootstrapped by flags or by the operator's calls, grown, shrunk,
//! killed and caught up.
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
mod distant;
mod downgrade;
mod failover;
mod faults;
mod formats;
mod from_etcd;
mod full_maintenance;
mod handshake;
mod history;
mod invalid_datadir;
mod joint;
mod large;
mod leadership;
mod ledger;
mod live_settings;
mod managed_datadir;
mod member_dir;
mod mixed;
mod peer_metrics;
mod peer_planes;
mod proxies;
mod readiness;
mod recover;
mod released;
mod reload_tls;
mod self_repair;
mod settings;
mod slow_disk;
mod slow_member;
mod space;
mod standby;
mod tools;
mod unknown_leader;
mod users;
mod v2;
