//! Early lease renewals, like the server's `state/lease_renewal.rs`: when a renewal has waited too long for committed
//! entries to be applied, the leader renews what it can without them. Only enabled in clusters whose databases fall
//! behind; elsewhere renewals wait for the apply.

use quorate_core::lease::{APPLIED_WITHIN, Found};

use super::{Waiting, confirm};
use crate::clients::{Asked, reply};
use crate::cluster::Cluster;
use crate::host::Process;
use crate::model::Response;
use crate::options::Bug;

impl Process {
    /// Confirms leadership again for renewals that have waited too long. Called on every tick.
    pub(crate) fn hurry_renewals(&mut self, cluster: &Cluster) {
        if !cluster.env.falls_behind {
            return;
        }
        let mut late = Vec::new();
        for (operation, waiting) in &mut self.lessor.waiting {
            let asked = cluster.clients.operations.get(operation).map(|operation| &operation.asked);
            let is_late = !waiting.is_hurried && cluster.env.now >= waiting.asked + APPLIED_WITHIN.as_micros() as u64;
            if is_late && matches!(asked, Some(Asked::KeepAlive(_))) {
                waiting.is_hurried = true;
                late.push(*operation);
            }
        }
        for operation in late {
            let token = confirm(self);
            self.lessor.hurried.push((token, operation));
        }
    }

    /// Leadership was confirmed up to `token`: in `term`, if this member leads it.
    pub(crate) fn renew_early(&mut self, cluster: &mut Cluster, token: u64, term: Option<u64>) {
        let confirmed: Vec<_> = self.lessor.hurried.extract_if(.., |(waiting, _)| *waiting <= token).collect();
        let Some(term) = term else { return };
        for (_, operation) in confirmed {
            self.respond_early(cluster, operation, term);
        }
    }

    /// Responds to a renewal, unless the result depends on entries that are not applied yet.
    fn respond_early(&mut self, cluster: &mut Cluster, operation: u64, term: u64) {
        if self.rejects_requests(&cluster.env) {
            return;
        }
        let Some(Waiting { lease, arrived_ms, .. }) = self.lessor.waiting.get(&operation).copied() else { return };
        let Some(began) = cluster.clients.operations.get(&operation).map(|operation| operation.began) else { return };
        let now_ms = self.lessor.now_ms(cluster.env.now);
        let leases = &mut self.lessor.leases;
        let renewed = match cluster.env.options.bug {
            Some(Bug::RenewUnapplied) => match leases.keep_alive(now_ms, arrived_ms, term, lease) {
                Ok(Found::Known(ttl_s)) => Some(ttl_s),
                _ => None,
            },
            _ => leases.keep_alive_early(now_ms, arrived_ms, term, lease),
        };
        let Some(ttl_s) = renewed else { return };
        self.lessor.waiting.remove(&operation);
        let granted = self.machine.leases().get(&lease).map_or(0, |lease| lease.grant_index);
        cluster.env.world.lease_renewed_early((began, term), lease, granted);
        cluster.env.world.leases.renewed((cluster.env.now, term), lease, granted);
        cluster.env.world.lease_responded(began, term);
        let numbers = vec![ttl_s * 1_000, ttl_s, granted.cast_signed(), 1];
        reply(&mut cluster.env, operation, Response { numbers, ..Response::default() });
    }
}
