//! Checks leases. A key with a lease must exist for at least one TTL after the start of the last acknowledged renewal,
//! and must disappear once the lease is no longer renewed.

use std::collections::HashMap;
use std::time::Duration;

use super::record::{Event, Lease};
use super::truth::Truth;
use super::verdict::{Judged, Violation};

/// Checks that no key of a lease disappeared too early. A client receives an event after it happened, so this never reports a violation
/// wrongly.
pub fn check(truth: &Truth, leases: &[Lease], judged: &mut Judged) -> Vec<Violation> {
    let leases: HashMap<i64, &Lease> = leases.iter().map(|lease| (lease.id, lease)).collect();
    judged.leases += leases.len() as u64;
    let mut violations = Vec::new();
    for event in truth.events().iter().filter(|event| event.row.is_none()) {
        let before = truth.last_event(&event.key, event.revision - 1).and_then(|before| before.row.as_ref());
        let Some(lease) = before.and_then(|row| leases.get(&row.lease)) else { continue };
        judged.expiries += 1;
        violations.extend(early(lease, event));
    }
    violations
}

fn early(lease: &Lease, event: &Event) -> Option<Violation> {
    if lease.revoked.is_some_and(|revoked| revoked <= event.seen) {
        return None;
    }
    let due = *lease.renewed.iter().max()? + lease.ttl;
    (event.seen < due).then(|| Violation::ExpiredEarly {
        lease: lease.id,
        key: event.key.clone(),
        revision: event.revision,
        early_by: due - event.seen,
    })
}

/// Keys that still exist at the end of the run, although their lease should have expired at least `slack` ago. `unrenewed` has for each
/// lease the end of the last request that may have renewed it.
pub fn overdue(
    truth: &Truth,
    leases: &[Lease],
    unrenewed: &HashMap<i64, Duration>,
    now: Duration,
    slack: Duration,
) -> Vec<Violation> {
    let due: HashMap<i64, Duration> =
        leases.iter().filter_map(|lease| Some((lease.id, *unrenewed.get(&lease.id)? + lease.ttl + slack))).collect();
    let mut violations = Vec::new();
    for event in truth.events() {
        let Some(row) = &event.row else { continue };
        let Some(due) = due.get(&row.lease).filter(|due| **due < now) else { continue };
        let stands = truth.mod_revision(&event.key, truth.last_revision()) == event.revision;
        if stands {
            let key = event.key.clone();
            violations.push(Violation::NotExpired { lease: row.lease, key, overdue: now - *due + slack });
        }
    }
    violations
}
