//! End-to-end tests. They have a real Kubernetes on one machine, the images of its pods, a runner for scenarios that
//! share one cluster, and tests that inject faults into servers.
//!
//! Reading order: [`kubernetes`] (the cluster that tests use), [`image`] (images without a registry), [`scenario`].
//! Independent of these: [`crash`] (killed servers and power cuts), [`history`] (what clients may see) and [`chaos`]
//! (clusters under all faults, judged by `history`).

pub mod authority;
pub mod chaos;
mod compat;
pub mod crash;
pub mod history;
pub mod kubernetes;
pub mod scenario;

pub use quorate_image as image;
