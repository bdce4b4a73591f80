//! quoratectl: etcdctl's commands, flags, texts and exit codes, so that scripts written for etcd work with Quorate. The
//! binary is a thin wrapper around this library; other crates also use [`client`].
//!
//! Reading order: `flags` (argument parsing), `settings` (the global flags and their environment variables), `commands`
//! (the table of commands), `command` (their implementations), `render` (their output), `snapshot` (reading saved
//! snapshots), `go` (Go's formatting of values), `doctor` (health checks), `v2` (the commands of `ETCDCTL_API=2`),
//! `history` (log, diff, undo and top), `value` (keys and values for display), `console` (the web console), `plugin` (`kubectl quorate`).

/// Shadows the standard macro, which panics if standard error is a closed pipe or a full disk. A message must not interrupt a command.
macro_rules! eprint {
    ($($arguments:tt)*) => {{
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($arguments)*));
    }};
}

macro_rules! eprintln {
    ($($arguments:tt)*) => { eprint!("{}\n", format_args!($($arguments)*)) };
}

pub mod client;
pub mod command;
pub mod command_tree;
mod compat;
pub mod completion;
mod console;
mod doctor;
pub mod error;
pub mod flags;
pub mod go;
mod history;
mod password;
pub mod plugin;
pub mod program;
pub mod render;
pub mod settings;
pub mod snapshot;
mod transfer;
pub mod txn;
pub mod v2;
mod value;

pub use compat::*;

pub use error::Error;
