//! Early lease renewals, like the server's `state/lease_renewal.rs`: when a renewal has waited too long for committed
//! entries to be applied, the leader renews what it can without them. Only enabled in clusters whose databases fall
//! behind; elsewhere renewals wait for the apply.

use quorate_core::lease::{APPLIED_WITHIN, Found};

use super::{Waiting, confirm};
use crate::clients::Asked;
use crate::cluster::Cluster;
use crate::host::Host;
use crate::model::Response;
use crate::options::Bug;

impl Cluster {
    /// Confirms leadership again for renewals that have waited too long. Called on every tick.
    pub(crate) fn hurry_renewals(&mut self, host: &mut Host) {
        let Some(process) = host.process.as_mut().filter(|_| self.falls_behind) else { return };
        let mut late = Vec::new();
        for (operation, waiting) in &mut process.lessor.waiting {
            let asked = self.operations.get(operation).map(|operation| &operation.asked);
            let is_late = !waiting.is_hurried && self.now >= waiting.asked + APPLIED_WITHIN.as_micros() as u64;
            if is_late && matches!(asked, Some(Asked::KeepAlive(_))) {
                waiting.is_hurried = true;
                late.push(*operation);
            }
        }
        for operation in late {
            let token = confirm(process);
            process.lessor.hurried.push((token, operation));
        }
    }

    /// Leadership was confirmed up to `token`: in `term`, if this member leads it.
    pub(crate) fn renew_early(&mut self, host: &mut Host, token: u64, term: Option<u64>) {
        let Some(process) = &mut host.process else { return };
        let hurried = std::mem::take(&mut process.lessor.hurried);
        let (confirmed, waiting): (Vec<_>, Vec<_>) = hurried.into_iter().partition(|(waiting, _)| *waiting <= token);
        process.lessor.hurried = waiting;
        let Some(term) = term else { return };
        for (_, operation) in confirmed {
            self.respond_early(host, operation, term);
        }
    }

    /// Responds to a renewal, unless the result depends on entries that are not applied yet.
    fn respond_early(&mut self, host: &mut Host, operation: u64, term: u64) {
        let rejects_requests = self.rejects_requests(host);
        let Some(process) = host.process.as_mut().filter(|_| !rejects_requests) else { return };
        let Some(Waiting { lease, arrived_ms, .. }) = process.lessor.waiting.get(&operation).copied() else { return };
        let Some(began) = self.operations.get(&operation).map(|operation| operation.began) else { return };
        let now_ms = process.lessor.now_ms(self.now);
        let leases = &mut process.lessor.leases;
        let renewed = match self.options.bug {
            Some(Bug::RenewUnapplied) => match leases.keep_alive(now_ms, arrived_ms, term, lease) {
                Ok(Found::Known(ttl_s)) => Some(ttl_s),
                _ => None,
            },
            _ => leases.keep_alive_early(now_ms, arrived_ms, term, lease),
        };
        let Some(ttl_s) = renewed else { return };
        process.lessor.waiting.remove(&operation);
        let granted = process.machine.leases().get(&lease).map_or(0, |lease| lease.grant_index);
        self.world.lease_renewed_early((began, term), lease, granted);
        self.world.leases.renewed((self.now, term), lease, granted);
        self.world.lease_responded(began, term);
        let numbers = vec![ttl_s * 1_000, ttl_s, granted.cast_signed(), 1];
        self.reply(operation, Response { numbers, ..Response::default() });
    }
}
