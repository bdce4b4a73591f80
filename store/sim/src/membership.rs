//! The simulated operator: it scales the cluster, replaces members (including those whose disk is rejected), upgrades
//! members from the older of two versions, and raises the feature level once every member supports it. Also handles
//! applied membership changes.

use std::collections::BTreeSet;

use quorate_core::command::{self, Command, CommandId, Request};
use quorate_core::feature;
use quorate_core::log::{Index, MemberId};
use quorate_core::membership::{Change, JOINT_LEARNERS_MAX, Member, Membership, Proposed, Refused};
use quorate_core::node::{Event, Payload, Proposal};
use quorate_core::replica::Role;

use crate::cluster::Cluster;
use crate::env::Env;
use crate::event::What;
use crate::host::{Host, member};
use crate::hosts::Hosts;
use crate::moves::Displaced;
use crate::options::Bug;

/// Maximum lag of a learner at its promotion, in entries.
const PROMOTE_LAG_MAX: u64 = 30;

#[derive(Default)]
pub(crate) struct Operator {
    /// How many voters it wants.
    wanted: u64,
    next_id: MemberId,
    /// Log index of the entry that adds the last initial member.
    bootstrapped: u64,
    /// Log indexes of the membership changes that were applied.
    pub changes: BTreeSet<u64>,
    pub displaced: Option<Displaced>,
    /// Number of address changes so far.
    pub moves: u64,
}

/// The cluster according to the leader's applied state.
pub(crate) struct Observed {
    leader: MemberId,
    membership: Membership,
    level: u32,
    voters: Vec<MemberId>,
    learners: Vec<MemberId>,
    /// The learners that are active and have caught up.
    ready: Vec<MemberId>,
}

fn adds(change: &Change) -> bool {
    match change {
        Change::AddLearner(_) | Change::AddVoter(_) => true,
        Change::Joint(changes) => changes.iter().any(adds),
        _ => false,
    }
}

impl Cluster {
    /// The operator's next step towards the wanted number of voters.
    pub(crate) fn administer(&mut self) {
        if !self.env.faults {
            return;
        }
        let at = self.env.now + self.env.chance.between(200_000, 1_500_000);
        self.env.at(at, What::Administer);
        if self.env.chance.percent(8) {
            self.operator.wanted = self.env.chance.between(1, self.env.options.members + 1);
        }
        let Some(seen) = self.hosts.see() else { return };
        if seen.level < feature::KNOWN && self.env.chance.percent(60) {
            self.raise_level(&seen);
        }
        let Some(change) = self.operator.next_change(&mut self.env, &self.hosts, &seen) else { return };
        match seen.voters.last() {
            // Sometimes a new member should find a leader that joined after most of the log was written.
            Some(youngest) if adds(&change) && *youngest != seen.leader && self.env.chance.percent(40) => {
                self.transfer_leadership(*youngest);
            }
            _ => self.propose_change(&seen, change),
        }
    }

    /// Transfers leadership to the newest voter, so that a new member replays entries from before its leader joined.
    pub(crate) fn youngest_leads(&mut self) {
        if let Some(youngest) = self.hosts.see().and_then(|seen| seen.voters.last().copied()) {
            self.transfer_leadership(youngest);
        }
    }

    /// Adds one more member after the faults have ended.
    pub(crate) fn join(&mut self) {
        let Some(seen) = self.hosts.see().filter(|seen| !seen.membership.is_joint()) else { return };
        self.env.count("members added after the faults");
        let fresh = Member { learner: true, ..member(self.operator.next_id) };
        self.propose_change(&seen, Change::AddLearner(fresh));
    }

    /// Raises the feature level if every member supports the new one. Otherwise upgrades an older member.
    fn raise_level(&mut self, seen: &Observed) {
        // The server raises it to the newest level in one step. Single steps stand for the versions in between.
        let next = if self.env.chance.percent(70) { feature::KNOWN } else { seen.level + 1 };
        let knows = |id: MemberId| self.hosts.get(&id).is_some_and(|host| host.knows >= next);
        let behind = seen.membership.members().map(|member| member.id).find(|id| !knows(*id));
        match behind.filter(|_| !self.env.has(Bug::RaiseEarly)) {
            Some(id) => self.with(id, |cluster, host| {
                cluster.env.count("members upgraded");
                cluster.env.mark(id, "is upgraded", [0, 0, 0]);
                host.knows = feature::KNOWN;
                host.crash(cluster, false);
            }),
            None => self.propose_as(seen.leader, |id| {
                let request = Request::FeatureLevel(next);
                let command = Command::anonymous(id, request);
                Payload::Command(command::encode(&command))
            }),
        }
    }

    /// Validates a change, and proposes it.
    pub(crate) fn propose_change(&mut self, seen: &Observed, change: Change) {
        let proposed =
            |id| Proposed { id, change: change.clone(), expected_index: None, learners_max: JOINT_LEARNERS_MAX };
        let is_intact = |id| self.hosts.process(id).map(|process| !process.integrity.is_corrupt);
        match seen.membership.check(&proposed(CommandId::default()), seen.level) {
            Err(Refused::FeatureLevel { .. }) => self.env.count("joint changes refused below their level"),
            Err(_) => {}
            Ok(()) if seen.membership.removes_last_intact_voter(&change, is_intact) => {}
            Ok(()) => {
                for id in change.members() {
                    self.operator.next_id = self.operator.next_id.max(id + 1);
                }
                self.propose_as(seen.leader, |id| Payload::Change(proposed(id)));
            }
        }
    }

    fn propose_as(&mut self, leader: MemberId, payload: impl FnOnce(CommandId) -> Payload) {
        let Some(process) = self.hosts.process_mut(leader) else { return };
        process.next_counter += 1;
        let id = CommandId { member: leader, boot: process.boot, counter: process.next_counter };
        let proposal = Proposal { id, payload: payload(id), patience_ms: None };
        self.notify_member(leader, Event::Propose(proposal));
    }

    /// Reacts to a change that a host applied at `index`: the operator starts machines for added members, and removed
    /// members stop after a delay in which they can pass on what they know.
    pub(crate) fn changed(&mut self, host: &Host, index: Index, before: &Membership, change: &Change) {
        let Some(process) = &host.process else { return };
        let after = process.machine.membership().clone();
        let leads = process.node.status().role == Role::Leader;
        let first = self.operator.changes.insert(index);
        if first {
            match change {
                Change::Joint(_) => self.env.count("joint changes begun"),
                Change::Leave => self.env.count("joint changes ended"),
                _ => {}
            }
            self.hosts.check_disks_left(&mut self.env, &after);
        }
        for member in after.members().filter(|_| first) {
            match before.get(member.id) {
                None if index > self.operator.bootstrapped => {
                    self.env.count("members added");
                    self.add_host(member.id, Membership::seeded(after.members().cloned()), false);
                }
                Some(was) if was.learner && !member.learner => {
                    self.env.count("learners promoted");
                    let promoted = if member.id == host.id { Some(host) } else { self.hosts.get(&member.id) };
                    if promoted.is_some_and(|promoted| !promoted.was_sent_snapshot) {
                        self.env.count("learners that caught up by the log alone");
                    }
                }
                Some(was) if was.peer_urls != member.peer_urls => self.operator.urls_updated(&mut self.env, member),
                _ => {}
            }
        }
        for gone in before.members().filter(|member| after.get(member.id).is_none()) {
            if first {
                self.env.count("members removed");
            }
            if let Some(broken) = self.hosts.get_mut(&gone.id).filter(|host| host.broken.is_some() && !host.removed) {
                broken.removed = true;
                self.env.count("damaged members replaced");
            }
            if gone.id == host.id {
                if leads {
                    self.env.count("leaders removed");
                }
                self.env.after(1_000_000, What::Gone { id: gone.id });
            }
        }
    }
}

impl Hosts {
    pub(crate) fn see(&self) -> Option<Observed> {
        let host = self.leader()?;
        let process = host.process.as_ref()?;
        let membership = process.machine.membership().clone();
        let of = |learner| membership.members().filter(move |m| m.learner == learner).map(|m| m.id).collect();
        let (voters, learners): (_, Vec<MemberId>) = (of(false), of(true));
        let last = process.node.last_index();
        let caught_up = |id: &MemberId| {
            let progress = process.node.progress().into_iter().find(|progress| progress.id == *id);
            progress.is_some_and(|one| one.recently_active && one.match_index + PROMOTE_LAG_MAX >= last)
        };
        let ready = learners.iter().copied().filter(caught_up).collect();
        Some(Observed { leader: host.id, level: process.machine.feature_level(), membership, voters, learners, ready })
    }
}

impl Operator {
    /// The operator of a cluster that starts with `initial` members, and should have `wanted` voters.
    pub(crate) fn new(wanted: u64, initial: u64) -> Operator {
        Operator { wanted, next_id: initial + 1, bootstrapped: initial, ..Operator::default() }
    }

    fn next_change(&self, env: &mut Env, hosts: &Hosts, seen: &Observed) -> Option<Change> {
        let Observed { membership, voters, learners, ready, .. } = seen;
        if membership.is_joint() {
            // The leader leaves the joint configuration automatically.
            return None;
        }
        // First remove a member that cannot start. The next step adds a new one.
        let is_lost = |id: &MemberId| hosts.get(id).is_some_and(|host| host.dir.lost);
        if let Some(lost) = membership.members().map(|m| m.id).find(is_lost) {
            return Some(Change::Remove(lost));
        }
        let is_broken = |id: &MemberId| hosts.get(id).is_some_and(|host| host.broken.is_some());
        if let Some(broken) = membership.members().map(|m| m.id).find(is_broken) {
            return Some(Change::Remove(broken));
        }
        let (count, wanted) = (voters.len() as u64, self.wanted);
        if !learners.is_empty() {
            return self.promote_learners(env, voters, learners, ready);
        }
        // The operator adds a member together with its disk id. A client of etcd's API does not know the id.
        let disk_id = |id: MemberId| if id.is_multiple_of(2) { format!("disk-{id}-0") } else { String::new() };
        let add = |id| Change::AddLearner(Member { learner: true, disk_id: disk_id(id), ..member(id) });
        let fresh = self.next_id;
        match count {
            count if count + 2 <= wanted && env.chance.percent(60) => {
                Some(Change::Joint(vec![add(fresh), add(fresh + 1)]))
            }
            count if count < wanted => Some(add(fresh)),
            count if count >= wanted + 2 && env.chance.percent(60) => {
                Some(Change::Joint(self.pick_two(env, voters).into_iter().map(Change::Remove).collect()))
            }
            count if count > wanted => Some(Change::Remove(env.chance.pick(voters))),
            // Start a replacement.
            _ => env.chance.percent(30).then(|| add(fresh)),
        }
    }

    /// Promotes the learners together once all have caught up, and removes surplus voters. Lagging learners may be
    /// removed instead.
    fn promote_learners(
        &self,
        env: &mut Env,
        voters: &[MemberId],
        learners: &[MemberId],
        ready: &[MemberId],
    ) -> Option<Change> {
        if ready.len() < learners.len() {
            let remove = || learners.iter().copied().map(Change::Remove);
            let all = if learners.len() > 1 { Change::Joint(remove().collect()) } else { remove().next()? };
            return env.chance.percent(5).then_some(all);
        }
        let after = (voters.len() + ready.len()) as u64;
        let surplus = usize::try_from(after.saturating_sub(self.wanted)).unwrap_or(usize::MAX);
        let mut changes: Vec<Change> = ready.iter().copied().map(Change::Promote).collect();
        if surplus == 0 && changes.len() == 1 {
            return changes.pop();
        }
        let mut gone = self.pick_two(env, voters);
        gone.truncate(surplus);
        changes.extend(gone.into_iter().map(Change::Remove));
        Some(Change::Joint(changes))
    }

    /// Two random members, or all if there are fewer.
    fn pick_two(&self, env: &mut Env, from: &[MemberId]) -> Vec<MemberId> {
        let first = env.chance.pick(from);
        let others: Vec<MemberId> = from.iter().copied().filter(|id| *id != first).collect();
        let mut two = vec![first];
        if !others.is_empty() {
            two.push(env.chance.pick(&others));
        }
        two
    }
}

/// Checks that a member never has to apply a feature level that its version does not support, which would stop it.
pub(crate) fn check_known(env: &mut Env, host: &Host, level: u32) {
    if level > feature::BASE_LEVEL {
        env.count("entries of a higher level applied");
    }
    if level > host.knows {
        env.violate(format!("member {} knows feature level {} and must apply {level}", host.id, host.knows));
    }
}
