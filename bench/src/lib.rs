//! Side-by-side benchmarks of Quorate and a real etcd. Both servers are started here in turn, with the same flags on
//! the same disk, and loaded by the same lean client.
//!
//! Reading order:
//!
//! - Setup: [`arguments`] selects what to run, and [`suite`] its rows ([`cell`]) and their order. [`comparison`] finds
//!   both binaries and a directory ([`dir`]) for their data. [`run`] alternates the servers, and [`server`] is one
//!   process of either.
//! - Load: [`loader`] sends the requests of [`workload`] over [`grpc`] and [`tls`], in a closed loop or with
//!   [`open_loop`], [`fan_out`], [`renewals`] or [`expiry`]. The server may run a background [`job`], such as a
//!   [`backup`]. [`process`] reads its resource usage during the [`window`].
//! - Results: each round gives a [`measurement`] of each server, and all rounds a [`report`]. [`summary`] computes
//!   medians and ratios with [`statistics`], and [`change`] the effect of a change to Quorate. [`page`], [`sections`],
//!   [`picture`] and [`table`] show them with the facts of [`machine`].
//! - [`floor`] is a baseline server, which shows the cost that no tuning can remove. [`soak`] loads three members of
//!   each server for a long time and checks that they sustain their performance. [`burst`] loads them suddenly.
//! - [`kubernetes`] runs a large Kubernetes cluster on each server, and [`capacity`] a very large database.

pub mod arguments;
pub mod backup;
pub mod burst;
pub mod capacity;
pub mod cell;
pub mod change;
pub mod chart;
pub mod comparison;
mod compat;
mod counts;
pub mod error;
pub mod expiry;
pub mod fan_out;
pub mod floor;
pub mod grpc;
pub mod job;
pub mod kubernetes;
pub mod load_generator;
pub mod machine;
pub mod measurement;
mod objects;
pub mod open_loop;
pub mod page;
pub mod process;
pub mod renewals;
pub mod report;
mod results;
pub mod run;
pub mod scratch_dir;
pub mod sections;
pub mod server;
pub mod slow_member;
pub mod soak;
pub mod statistics;
pub mod suite;
pub mod summary;
pub mod table;
pub mod tasks;
pub mod tls;
mod tool;
pub mod window;
pub mod workload;

pub use compat::*;

pub use error::{Error, Result};
