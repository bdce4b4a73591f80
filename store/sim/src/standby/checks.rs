//! The invariants of a standby: it equals its source at each revision, and at most one of the two accepts writes.

use quorate_api::admin::Promotion;
use quorate_api::etcdserverpb as pb;
use quorate_core::log::MemberId;
use quorate_core::mvcc;
use quorate_core::standby::{self, Phase};

use super::sites::{Plan, Sites, processes};
use crate::clients;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::host::Process;

/// Compares a member's keys with the source's at this revision. `end` limits the range.
fn compare_keys(source: &Cluster, process: &Process, revision: i64, end: &'static str) -> Result<(), String> {
    let range = pb::RangeRequest { key: "k".into(), range_end: end.into(), ..Default::default() };
    let found = clients::read(process, &range).map_err(|error| error.to_string())?.kvs;
    let model = &source.env.world.model;
    let expected = model.range(&pb::RangeRequest { revision, ..range }, model.revision, -1);
    match expected.map(|response| response.kvs) {
        Ok(expected) if expected == found => Ok(()),
        expected => Err(format!("has the keys {found:?} at revision {revision}, but the source has {expected:?}")),
    }
}

/// Compares a member's HashKV with the source's. Returns false if no member of the source has the same compaction and this revision.
fn compare_hashes(source: &Cluster, process: &Process) -> Result<bool, String> {
    let state = process.machine.state();
    let is_comparable = |other: &&Process| {
        other.machine.compact_revision().max(0) == state.compact_revision.max(0)
            && other.machine.revision() >= state.revision
    };
    let Some(other) = processes(source).map(|(_, other)| other).find(is_comparable) else { return Ok(false) };
    let hash = |of: &Process| mvcc::hash_kv(&of.live, &of.machine.state(), state.revision).map(|hashed| hashed.hash);
    match (hash(process), hash(other)) {
        (Ok(found), Ok(expected)) if found == expected => Ok(true),
        (found, expected) => Err(format!("has HashKV {found:?} at {state:?}, but the source has {expected:?}")),
    }
}

/// Checks the first member that has applied the promotion.
fn check_promoted(source: &Cluster, process: &Process, promotion: &Promotion) -> Result<(), String> {
    compare_keys(source, process, promotion.revision, "l")?;
    let found: Vec<(i64, i64)> = process.machine.leases().iter().map(|(id, lease)| (*id, lease.ttl_seconds)).collect();
    let expected: Vec<(i64, i64)> =
        source.env.world.model.leases.iter().map(|(id, lease)| (*id, lease.ttl_seconds)).collect();
    match promotion.forced || found == expected {
        true => Ok(()),
        false => Err(format!("is promoted with the leases {found:?}, but the source has {expected:?}")),
    }
}

impl Sites {
    /// Called after every step of time.
    pub fn check(&mut self) {
        let members: Vec<MemberId> = processes(&self.standby).map(|(id, _)| id).collect();
        for member in members {
            if let Err(why) = self.check_member(member) {
                self.standby.env.violate(format!("member {member} of the standby {why}"));
            }
        }
        let model = &self.source.env.world.model;
        if let Some(promotion) = self.promotion.as_ref().filter(|promotion| !promotion.forced)
            && (model.revision != promotion.revision || !model.is_corrupt())
        {
            let (promoted, revision) = (promotion.revision, model.revision);
            self.standby.env.violate(format!(
                "the standby was promoted at revision {promoted}, but the source is not fenced there; it is at {revision}"
            ));
        }
    }

    fn check_member(&mut self, member: MemberId) -> Result<(), String> {
        let Cluster { hosts, env: Env { world, .. }, .. } = &mut self.standby;
        let Some(process) = hosts.process(member) else { return Ok(()) };
        let (state, mvcc::State { revision, compact_revision }) = (process.machine.standby(), process.machine.state());
        if let Some(promotion) = state.promotion.as_ref().filter(|_| self.promotion.is_none()) {
            self.promotion = Some(promotion.clone());
            world.counts.add(if promotion.forced { "standby: forced promotions" } else { "standby: promotions" });
            return check_promoted(&self.source, process, promotion);
        }
        let serves = standby::is_standby(state) && state.phase() != Phase::Seeding;
        if serves && self.checked.insert(member, (revision, compact_revision)) != Some((revision, compact_revision)) {
            compare_keys(&self.source, process, revision, "\0")?;
            world.counts.add("standby: keys compared with the source");
            if compare_hashes(&self.source, process)? {
                world.counts.add("standby: HashKV compared with the source");
            }
        }
        Ok(())
    }

    /// Checks that exactly one cluster accepts writes, long after the faults.
    pub fn check_end(&mut self) {
        if self.standby.env.world.is_over() || self.source.env.world.is_over() {
            return;
        }
        if !self.is_source_lost() {
            self.source.check_converged();
            self.source.env.world.finish();
        }
        self.standby.check_converged();
        let is_accepted = |operation: &u64| {
            self.standby.clients.response(*operation).flatten().is_some_and(|response| response.error.is_none())
        };
        let accepts_writes = self.writes.iter().any(is_accepted);
        let Some(leader) = self.standby.hosts.leading() else { return };
        let (phase, revision) = (leader.machine.standby().phase(), leader.machine.revision());
        let failure = match (&self.promotion, self.plan) {
            (Some(_), _) if accepts_writes => return,
            (Some(_), _) => "the promoted standby accepts no writes",
            (None, _) if accepts_writes => "the standby has accepted a write",
            // It has no complete copy.
            (None, Plan::LoseSource(_)) if matches!(phase, Phase::Primary | Phase::Seeding) => return,
            (None, Plan::Promote | Plan::LoseSource(_)) => "the standby is not promoted",
            (None, Plan::GiveUp) if self.source.env.world.model.is_corrupt() => "the source is still fenced",
            (None, Plan::GiveUp) if revision < self.source.settled_revision => "the standby lags",
            (None, Plan::GiveUp) => return self.count("standby: runs that ended as a standby"),
        };
        self.standby.env.violate(format!("{failure} although the faults ended long ago"));
    }
}
