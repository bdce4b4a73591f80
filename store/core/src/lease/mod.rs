//! Decides when leases expire. Only the leader tracks expiry, in memory; the caller passes in the time.
//!
//! Leases with the same TTL expire in the order of their last renewals, so there is one queue per TTL, and a renewal
//! moves a lease to the end of its queue. This takes constant time and is exact to the millisecond. A new leader gives
//! every lease its full TTL again. All leases in a queue then expire together, so becoming leader updates a single
//! number rather than each lease.
//!
//! Reading order: `leases` with `queues`, `confirmed` (operations that require confirmed leadership), `duty` (when a
//! member starts and stops tracking expiry), `expiry`, `ttl`.
//!
//! Lease clocks are paused while the leader applies one large request, because renewals may have to wait for it.
//!
//! Every member knows which leases exist; only the leader knows their expiry times. The keys attached to a lease are
//! stored in the store's lease rows, not here.

mod confirmed;
mod duty;
pub mod expiry;
mod leases;
mod queues;
#[cfg(test)]
mod tests;
mod ttl;

pub use confirmed::{APPLIED_WITHIN, Found, OtherTerm};
pub use duty::Duty;
pub use leases::{Due, Leases, Listed, Remaining, Renewal};
pub use ttl::{TTL_MAX_S, TtlTooLarge, effective_ttl_s, minimum_ttl_s};
