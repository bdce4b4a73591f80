//! Checkers that complement the command history (`world`): each records what clients were promised and verifies it.
//! They depend on the API contract and the model, not on the core.

pub mod alarms;
pub mod history;
pub mod leases;
pub mod quorums;
pub mod timeouts;
pub mod watches;
