//! Fuzz targets for network input, stored formats and configuration. Not every parser has one: see `docs/correctness.md`, "Fuzzing".
//! Each target passes arbitrary bytes to a decoder, which must not panic or trust an unchecked length. Accepted input must round-trip.
//!
//! `make fuzz` runs them under libFuzzer; `tests/targets.rs` runs them over their seeds and a fixed set of mutations.

mod backups;
mod clients;
mod commands;
mod etcd_entries;
mod etcd_peers;
mod log;
mod objects;
mod rows;
mod snapshots;
mod user_input;
mod v2;
mod wire;

use quorate::fuzzing;

/// A decoder under test.
pub struct Target {
    pub name: &'static str,
    /// What it reads, in a few words.
    pub reads: &'static str,
    pub run: fn(&[u8]),
    /// Inputs that the real encoders made.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// Every target, by name.
pub const TARGETS: [Target; 21] = [
    Target { name: "apply", reads: "batches of commands, applied", run: commands::apply, seeds: commands::seeds },
    Target {
        name: "arguments",
        reads: "flags and environment",
        run: user_input::arguments,
        seeds: user_input::argument_seeds,
    },
    Target { name: "backup", reads: "etcd's database files", run: backups::run, seeds: backups::seeds },
    Target { name: "change", reads: "membership changes", run: commands::change, seeds: commands::change_seeds },
    Target { name: "commands", reads: "batches of commands", run: commands::batch, seeds: commands::seeds },
    Target { name: "config", reads: "configuration files", run: fuzzing::config_file, seeds: user_input::config_seeds },
    Target {
        name: "connection",
        reads: "TLS server names, HTTP/2 authorities",
        run: fuzzing::connection,
        seeds: clients::connection_seeds,
    },
    Target {
        name: "etcd-entries",
        reads: "the entries of etcd, applied",
        run: etcd_entries::run,
        seeds: etcd_entries::seeds,
    },
    Target { name: "etcd-peers", reads: "the Raft streams of etcd", run: etcd_peers::run, seeds: etcd_peers::seeds },
    Target { name: "frame", reads: "peer frames, raft messages", run: wire::frame, seeds: wire::frame_seeds },
    Target { name: "hello", reads: "peer handshakes", run: wire::hello, seeds: wire::hello_seeds },
    Target { name: "json", reads: "gateway requests", run: fuzzing::json, seeds: clients::json_seeds },
    Target { name: "jwt", reads: "JSON web tokens", run: clients::jwt, seeds: clients::jwt_seeds },
    Target { name: "manifest", reads: "snapshot manifests, chunks", run: snapshots::run, seeds: snapshots::seeds },
    Target {
        name: "member",
        reads: "member-local files",
        run: user_input::member_file,
        seeds: user_input::member_seeds,
    },
    Target { name: "object", reads: "objects of backups", run: quorate_backup::fuzzing::object, seeds: objects::seeds },
    Target { name: "rows", reads: "rows of the database", run: rows::run, seeds: rows::seeds },
    Target {
        name: "txn",
        reads: "transactions as text",
        run: user_input::transaction,
        seeds: user_input::transaction_seeds,
    },
    Target { name: "v2", reads: "requests of the v2 API", run: v2::run, seeds: v2::seeds },
    Target { name: "wal", reads: "WAL segments", run: log::run, seeds: log::seeds },
    Target { name: "websocket", reads: "WebSocket frames", run: fuzzing::websocket, seeds: clients::websocket_seeds },
];

/// The target of this name.
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}
