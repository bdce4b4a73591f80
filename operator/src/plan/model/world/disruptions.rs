//! Node failures, graceful pod termination, terminating PVCs, and the Eviction API with a disruption controller that lags arbitrarily.

use std::collections::BTreeSet;

use crate::crd::id::Id;
use crate::plan::CLOSED_BUDGET;
use crate::plan::guard::quorum;

use super::{Content, Violation, World, violation};

/// The node of a pod or a volume. A failed node never returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Node {
    Up,
    /// Its Node object remains, so its pods never finish terminating.
    Dead,
    /// Its Node object was deleted. Of a pod: it cannot be scheduled.
    Absent,
}

/// The status of the PodDisruptionBudget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct BudgetStatus {
    /// Whether `observedGeneration` is current.
    pub current: bool,
    allowed: u32,
    /// Whether `currentHealthy` reaches `desiredHealthy`, so that unready pods may be evicted.
    healthy: bool,
    /// Granted evictions whose pods the API server has not deleted yet.
    pub granted: BTreeSet<u32>,
}

impl World {
    /// The same world, in which pods terminate gracefully and can be evicted. Other scenarios omit this, because it multiplies the states.
    pub fn with_disruptions(&self) -> World {
        World { budget_status: Some(BudgetStatus::default()), ..self.clone() }.recounted()
    }

    pub(super) fn is_ready(&self, ordinal: u32) -> bool {
        let Some(pod) = self.pods.get(&ordinal) else { return false };
        let votes = || self.running(ordinal).is_some_and(|id| self.voters().contains(&id));
        // The readiness probe notices a removal late.
        let has_left = || self.volumes.get(&ordinal).is_some_and(|one| matches!(one.content, Content::Tombstone(_)));
        let runs = pod.node == Node::Up && !pod.made.fails() && !pod.awaits_users && !self.fence(ordinal).stands;
        runs && (self.budget_status.is_none() || votes() || !pod.serving && has_left())
    }

    pub fn is_budget_closed(&self) -> bool {
        self.budget.is_some_and(|(available, _)| available == CLOSED_BUDGET)
    }

    fn is_selected(&self, ordinal: u32) -> bool {
        self.is_budget_closed() || self.budget.is_some() && self.pods[&ordinal].serving
    }

    /// Pods that are not terminating and not about to.
    fn staying(&self) -> impl Iterator<Item = u32> {
        let is_evicted = |ordinal| self.budget_status.as_ref().is_some_and(|status| status.granted.contains(ordinal));
        let kept = self.pods.range(self.set.map_or(0..0, |set| set.first..set.replicas));
        kept.filter(move |(ordinal, pod)| !pod.deleting && !is_evicted(*ordinal)).map(|(ordinal, _)| *ordinal)
    }

    /// Whether there is a quorum once all terminating pods have exited.
    pub fn keeps_quorum(&self) -> bool {
        let voters = self.voters();
        let staying = self.staying().filter_map(|ordinal| self.running(ordinal));
        staying.filter(|id| voters.contains(id)).count() >= quorum(voters.len())
    }

    pub(super) fn has_terminating_claim(&self, ordinal: u32) -> bool {
        self.claims().any(|(_, of, claim)| of == ordinal && claim.deleting)
    }

    /// Voters whose data is lost when their pod is deleted.
    pub fn endangered(&self) -> Vec<Id> {
        let pods = self.staying().filter(|ordinal| self.has_terminating_claim(*ordinal));
        pods.filter_map(|ordinal| self.running(ordinal)).filter(|id| self.voters().contains(id)).collect()
    }

    /// A voluntary disruption keeps the quorum, unless it restarts the only member, or hibernates or restores the cluster.
    pub(super) fn check_quorum_kept(&self, after: &World, what: &str) -> Result<(), Violation> {
        let is_expected =
            self.desired.hibernated || self.is_switching() || self.voters().len() == 1 && after.voters().len() == 1;
        if self.keeps_quorum() && !after.keeps_quorum() && !is_expected {
            return violation(format!("{what} costs the quorum"));
        }
        Ok(())
    }

    pub(super) fn check_copies_kept(&self, after: &World, what: &str) -> Result<(), Violation> {
        match self.endangered().into_iter().find(|id| after.voters().contains(id) && !after.endangered().contains(id)) {
            Some(id) => violation(format!("{what} destroys the data of voter {id}")),
            None => Ok(()),
        }
    }

    /// The disruption controller catches up.
    pub(super) fn recounted(mut self) -> World {
        let healthy = self.staying().filter(|one| self.is_selected(*one) && self.is_ready(*one)).count();
        let spare = self.budget.and_then(|(available, _)| u32::try_from(healthy).ok()?.checked_sub(available));
        if let Some(status) = &mut self.budget_status {
            (status.current, status.allowed, status.healthy) = (true, spare.unwrap_or(0), spare.is_some());
        }
        self
    }

    /// The next steps of the disruption controller, of granted evictions, and of kubelets.
    pub(super) fn disruption_steps(&self) -> Vec<World> {
        let Some(status) = &self.budget_status else { return Vec::new() };
        let recounted = Some(self.clone().recounted()).filter(|world| world.budget_status != self.budget_status);
        let evicted = status.granted.iter().map(|ordinal| self.with_pod_deleted(*ordinal));
        let exited = self.pods.iter().filter(|(_, pod)| pod.deleting && pod.node != Node::Dead);
        evicted.chain(exited.map(|(ordinal, _)| self.without_pod(*ordinal))).chain(recounted).collect()
    }

    /// The API server accepts the deletion of a pod.
    pub(super) fn with_pod_deleted(&self, ordinal: u32) -> World {
        let mut world = self.clone();
        let Some(status) = &mut world.budget_status else { return self.without_pod(ordinal) };
        status.granted.remove(&ordinal);
        world.pods.entry(ordinal).and_modify(|pod| (pod.deleting, pod.version) = (true, pod.version + 1));
        world
    }

    /// The result of each eviction that the API server would grant now.
    pub fn evictions(&self) -> Result<Vec<World>, Violation> {
        let granted = self.staying().filter_map(|ordinal| Some((ordinal, self.evicted(ordinal)?)));
        let check = |(ordinal, world)| self.check_quorum_kept(&world, &format!("evicting {ordinal}")).map(|()| world);
        granted.map(check).collect()
    }

    fn evicted(&self, ordinal: u32) -> Option<World> {
        let mut status = self.budget_status.clone()?;
        if !self.is_selected(ordinal) || !self.is_ready(ordinal) && status.healthy {
            return Some(self.with_pod_deleted(ordinal));
        }
        status.allowed = status.allowed.checked_sub(1).filter(|_| status.current)?;
        status.granted.insert(ordinal);
        Some(World { budget_status: Some(status), ..self.clone() })
    }

    /// The state, for the message of a failed test.
    pub fn describe(&self) -> String {
        let pods = self.pods.iter().map(|(ordinal, pod)| format!("pod {ordinal}: {pod:?}\n"));
        let claims = self.claims().map(|(kind, of, one)| format!("{kind:?} {of}: {:?}\n", (one.node, one.deleting)));
        let members = self.raft.iter().flat_map(|raft| &raft.members).map(|one| (&one.name, one.learner));
        let record =
            self.record.as_ref().map(|(one, _)| (&one.operation, &one.postponed, one.editions.turn, &one.restore));
        let (objects, members): (String, Vec<_>) = (pods.chain(claims).collect(), members.collect());
        let Self { budget, budget_status, requests, .. } = self;
        format!("{objects}{members:?}\n{record:?}\n{budget:?} {budget_status:?}\n{requests:?}")
    }
}
