//! Starts servers ([`Process`]) for all tools and tests, so that none leaves processes behind, however it exits.
//!
//! A harness that is asked to stop ([`Interrupt`]) shuts its processes down gracefully, and reports that. A killed
//! harness cannot do that. So the kernel kills its servers with it ([`tie`]), and the next run sees from its
//! [`Identity`] that it is dead, and cleans up. [`Status`] is what /proc shows of a process, and [`Processors`] what it
//! shows of the machine. [`signal`] returns once a process that was sent a stop signal has stopped.

mod cache;
mod compat;
mod flags;
mod identity;
mod interrupt;
mod metrics;
mod ports;
mod process;
pub mod processors;
mod signal;
pub mod status;
mod tie;

pub use cache::{build_dir, built_commit, cache_dir, server_path};
pub use compat::*;
pub use flags::member_flags;
pub use identity::Identity;
pub use interrupt::{Interrupt, Interrupted};
pub use metrics::{fetch_metrics, metric};
pub use ports::{ReservedPort, free_addresses};
pub use process::{Process, StartError, has_cluster_version, log_tail};
pub use processors::Processors;
pub use signal::{signal, stands_still};
pub use status::Status;
pub use tie::tie;
