//! Decides whether a correct store could have given the responses that clients got from a cluster. It does no I/O: it
//! takes records and returns violations. So tests can also give it wrong histories.
//!
//! Everything is compared with the cluster's true history ([`truth`]): every event of every revision, read by one watch
//! that skips no revision. [`writes`], [`reads`], [`order`], [`watches`] and [`leases`] each compare one kind of record
//! with it. Invariant: every value is written at most once, so a value identifies the operation that wrote it.

pub mod leases;
pub mod order;
pub mod reads;
pub mod record;
#[cfg(test)]
mod tests;
pub mod truth;
mod verdict;
pub mod watches;
pub mod writes;

pub use crate::compat::in_history::*;

pub use record::{Event, Lease, Operation, Outcome, Put, Request, Response, Row, SeenRow, Write, digest};
pub use truth::Truth;
pub use verdict::{Judged, Violation};
pub use watches::Session;

/// Everything that the clients of one run saw.
#[derive(Debug, Default)]
pub struct Observed {
    pub operations: Vec<Operation>,
    pub leases: Vec<Lease>,
    pub sessions: Vec<Session>,
}

/// Compares all records with the true history.
pub fn check(truth: &Truth, observed: &Observed) -> (Judged, Vec<Violation>) {
    let mut judged = Judged::default();
    let mut violations = writes::check(truth, &observed.operations, &observed.leases, &mut judged);
    violations.extend(reads::check(truth, &observed.operations, &mut judged));
    violations.extend(order::check(truth, &observed.operations, &mut judged));
    violations.extend(watches::check(truth, &observed.sessions, &mut judged));
    violations.extend(leases::check(truth, &observed.leases, &mut judged));
    (judged, violations)
}
