//! The operator that turns a `QuorateCluster` into a running cluster and keeps it so.
//!
//! Pipeline: `observe` (the only reader) → `plan` (pure) → `status` (one patch) → `act` (the only writer, one action).
//! `operator/README.md` says what each module is for. Here they are in reading order.

pub mod controller;

pub mod backup;
pub mod crd;
pub mod desired;
pub mod observed;
pub mod record;

pub mod act;
pub mod observe;
pub mod plan;
pub mod render;
pub mod status;

pub mod member_client;
pub mod tls;

pub mod kubernetes;
pub mod telemetry;
