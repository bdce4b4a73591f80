//! Runs Raft: `driver` performs the effects of `quorate_core::node`, and `apply` applies committed entries to the database.

pub mod apply;
pub mod driver;
pub mod fatal;
