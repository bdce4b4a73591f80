//! The operator that turns a `QuorateCluster` into a running cluster and keeps it so.
//!
//! A reconcile is a one-way pipeline: `observe` (the only reader) → `plan` (pure) → `status` (one patch) → `act` (one
//! action). The modules are listed in layers, and each imports only those before it. `operator/README.md` says what
//! each is for.

// The API, and access to Kubernetes.
mod compat;
pub mod reason;

pub mod crd;

pub mod kubernetes;

// The inputs of a decision, as plain data.
pub mod desired;

pub mod tls;

pub mod record;

pub mod observed;

// Pure functions of these inputs.
pub mod plan;

pub mod render;

pub mod backup;

mod users;

// Reads and writes.
pub mod member_client;

pub mod observe;

pub mod status;

pub mod act;

// The process.
pub mod telemetry;

pub mod controller;

pub use compat::*;
