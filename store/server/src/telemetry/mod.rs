//! Metrics, logs and traces.

pub(crate) mod activity;
pub(crate) mod link;
pub mod logging;
pub mod metrics;
pub mod traces;
pub(crate) mod write_traces;
