//! Crash tests of real servers under load: processes are killed with SIGKILL, and disks lose their power. A checker
//! compares the data afterwards with every acknowledged write.
//!
//! `kill -9` keeps the page cache, so even a store that never syncs passes that test. A power cut needs a dedicated
//! disk (an ext4 image on a loop mount, which is shut down without a flush). It loses everything that was not synced,
//! so a server without fdatasync must fail that test. A file system that turns read-only leaves the server running,
//! although it cannot write any more: the server must exit by itself and log why.
//!
//! The chaos tests (`crate::chaos`) also use [`disk`], [`namespace`], [`process`] and [`workspace`].
//!
//! Reading order: [`plan`], [`rounds`] (one run: load, faults, check), [`cluster`], [`member`], [`process`], [`disk`],
//! [`load`], [`checker`].

pub mod checker;
pub mod cluster;
pub(crate) mod command;
pub mod disk;
mod error;
pub mod load;
pub mod member;
pub mod namespace;
pub mod plan;
pub mod process;
pub mod rounds;
pub mod workspace;

pub use error::Error;
pub use plan::{ELECTION, Fault, Plan};
pub use rounds::{Report, run};
