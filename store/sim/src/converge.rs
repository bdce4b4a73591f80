//! Finds the leader, and checks that all members have converged to the same state long after the faults.

use quorate_core::log::MemberId;

use crate::cluster::Cluster;
use crate::host::Host;
use crate::taint;

impl Cluster {
    /// Traces each member's state at the end of a failed run.
    pub(crate) fn show_members(&self) {
        for host in self.hosts.values().filter(|host| !host.removed) {
            let Some(process) = &host.process else {
                self.mark(host.id, "is down", [0, 0, 0]);
                continue;
            };
            let (status, last) = (process.node.status(), host.log.lock().index().last());
            self.mark(host.id, "is in term {} with leader {}, its log ends at {}", [status.term, status.leader, last]);
            let voters = process.machine.membership().voters() as u64;
            self.mark(host.id, "has committed {} and applied {}, {} vote", [status.commit, status.applied, voters]);
        }
    }

    /// The leader with the highest term among those that know the commit index.
    pub(crate) fn leader(&self) -> Option<&Host> {
        let term = |host: &&Host| {
            let status = host.process.as_ref()?.node.status();
            (status.leads_with_commit && !host.removed).then_some(status.term)
        };
        self.hosts.values().filter(|host| term(host).is_some()).max_by_key(term)
    }

    /// The leader's term, or 0 if there is no leader.
    pub(crate) fn leader_term(&self) -> u64 {
        self.leader().and_then(|host| host.process.as_ref()).map_or(0, |process| process.node.status().term)
    }

    /// Checks that elections have stopped and that no joint membership change is stuck.
    fn check_at_rest(&mut self) {
        let (settled, term) = (self.settled_term, self.leader_term());
        // Under CORRUPT, a leader with corrupt data transfers leadership.
        if settled != term && self.world.corrupt_at < self.settled_at() {
            self.world.violate(format!("term {settled} was led long after the faults ended, and {term} in the end"));
        }
        let joint = |host: &Host| host.process.as_ref().is_some_and(|process| process.machine.membership().is_joint());
        if self.leader().is_some_and(joint) {
            self.world.violate("a joint change has not ended although the faults ended long ago".to_owned());
        }
        self.world.counts.add("clusters without an election at rest");
    }

    pub(crate) fn check_converged(&mut self) {
        let Some(leader) = self.leader() else {
            return self.world.violate("nobody leads although the faults ended long ago".to_owned());
        };
        let members: Vec<MemberId> = leader
            .process
            .iter()
            .flat_map(|process| process.machine.membership().members().map(|member| member.id))
            .collect();
        self.check_at_rest();
        self.check_observers(&members);
        if !self.world.is_unmodeled {
            self.check_history();
        }
        // Later entries may still be in flight, because a lease can expire at any time.
        let settled = self.settled_index;
        for id in members {
            let process = self.hosts.get(&id).and_then(|host| host.process.as_ref());
            let Some(process) = process else {
                self.world.violate(format!("member {id} does not run at the end"));
                return;
            };
            let applied = process.machine.applied().index;
            if applied < settled {
                self.world.violate(format!("member {id} stands at entry {applied} at the end, not at {settled}"));
                return;
            }
            if taint::is_diverged(&process.live) {
                self.check_diverged(id);
                continue;
            }
            self.world.hash(id, &process.live);
            let request = quorate_api::etcdserverpb::RangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                ..Default::default()
            };
            match crate::clients::read(process, &request) {
                Ok(response) => self.world.served(id, applied, &request, &response),
                Err(error) => self.world.violate(format!("member {id} cannot read at the end: {error}")),
            }
            self.world.counts.add("members converged");
        }
    }
}
