//! Side-by-side measurements of Quorate and a real etcd: both servers are started here in turn, with the same flags on the
//! same disk, and loaded by the same lean client.
//!
//! Reading order: [`arguments`] says what to run, [`suite`] which rows ([`cell`]) that are and in which order, [`comparison`] finds both programs and
//! a [`folder`] for their data, [`run`] alternates the servers, and [`server`] is one process of either. [`loader`] drives it over [`grpc`] and [`tls`] with the
//! requests of [`workload`], in a closed loop or by [`open_loop`], [`fan_out`], [`renewals`] or [`expiry`], while it may do a [`job`] beside, such as
//! a [`backup`]; [`process`] reads what it cost in the [`window`]. Each round gives a [`measurement`] of each, and all of them a [`report`]: [`summary`] makes medians and
//! ratios with [`statistics`], [`change`] says what a change of Quorate is worth, and [`page`] with its [`sections`], [`picture`] and [`table`] show all that with the facts of
//! [`machine`]. [`floor`] is a third server, which shows what no tuning can save.
//! [`soak`] loads three members of each for long instead, and judges whether they keep their pace; [`burst`] loads them all at once.

pub mod arguments;
pub mod backup;
pub mod burst;
pub mod cell;
pub mod change;
pub mod comparison;
pub mod error;
pub mod expiry;
pub mod fan_out;
pub mod floor;
pub mod folder;
pub mod grpc;
pub mod job;
pub mod loader;
pub mod machine;
pub mod measurement;
pub mod open_loop;
pub mod page;
pub mod picture;
pub mod process;
pub mod renewals;
pub mod report;
pub mod run;
pub mod sections;
pub mod server;
pub mod soak;
pub mod statistics;
pub mod suite;
pub mod summary;
pub mod table;
pub mod tasks;
pub mod tls;
pub mod window;
pub mod workload;

pub use error::{Error, Result};
