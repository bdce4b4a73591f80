//! Checks that all members have converged to the same state long after the faults.

use quorate_core::log::MemberId;

use crate::cluster::Cluster;
use crate::env::Env;
use crate::hosts::Hosts;
use crate::taint;

impl Hosts {
    /// Traces each member's state at the end of a failed run.
    pub(crate) fn show_members(&self, env: &Env) {
        for host in self.present() {
            let Some(process) = &host.process else {
                env.mark(host.id, "is down", [0, 0, 0]);
                continue;
            };
            let (status, last) = (process.node.status(), host.dir.log.lock().index().last());
            env.mark(host.id, "is in term {} with leader {}, its log ends at {}", [status.term, status.leader, last]);
            let log = host.dir.log.lock();
            let state = [log.index().first(), log.is_corrupt().into(), host.dir.lost.into()];
            env.mark(host.id, "has a log from {} (corrupt {}, disk lost {})", state);
            let voters = process.machine.membership().voters() as u64;
            env.mark(host.id, "has committed {} and applied {}, {} vote", [status.commit, status.applied, voters]);
        }
    }
}

impl Cluster {
    /// Checks that elections have stopped and that no joint membership change is stuck.
    fn check_at_rest(&mut self) {
        let (settled, term) = (self.settled_term, self.hosts.leader_term());
        // Under CORRUPT, a leader with corrupt data transfers leadership.
        if settled != term && self.env.world.corrupt_at < self.env.settled_at() {
            self.env.violate(format!("term {settled} was led long after the faults ended, and {term} in the end"));
        }
        if self.hosts.leading().is_some_and(|leader| leader.machine.membership().is_joint()) {
            self.env.violate("a joint change has not ended although the faults ended long ago".to_owned());
        }
        self.env.count("clusters without an election at rest");
    }

    pub(crate) fn check_converged(&mut self) {
        let Some(leader) = self.hosts.leading() else {
            return self.env.violate("nobody leads although the faults ended long ago".to_owned());
        };
        let members: Vec<MemberId> = leader.machine.membership().members().map(|member| member.id).collect();
        self.check_at_rest();
        self.observers.check_delivered(&mut self.env, &members, self.settled_revision);
        if !self.env.world.is_unmodeled {
            self.clients.check_history(&mut self.env);
        }
        // Later entries may still be in flight, because a lease can expire at any time.
        let settled = self.settled_index;
        for id in members {
            let Some(process) = self.hosts.process(id) else {
                self.env.violate(format!("member {id} does not run at the end"));
                return;
            };
            let applied = process.machine.applied().index;
            if applied < settled {
                self.env.violate(format!("member {id} stands at entry {applied} at the end, not at {settled}"));
                return;
            }
            if taint::is_diverged(&process.live) {
                self.hosts.check_diverged(&mut self.env, id);
                continue;
            }
            self.env.world.hash(id, &process.live);
            let request = quorate_api::etcdserverpb::RangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                ..Default::default()
            };
            match crate::clients::read(process, &request) {
                Ok(response) => self.env.world.served(id, applied, &request, &response),
                Err(error) => self.env.violate(format!("member {id} cannot read at the end: {error}")),
            }
            self.env.count("members converged");
        }
    }
}
