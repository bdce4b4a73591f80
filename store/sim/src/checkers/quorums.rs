//! Checks commits and ReadIndex results when a node decides them. A client would notice a wrong one only in a rare race.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::log::{Index, MemberId};
use quorate_core::membership::Membership;

/// The last entry that each member has ever synced.
#[derive(Default)]
pub struct SyncJudge(BTreeMap<MemberId, Index>);

impl SyncJudge {
    pub fn synced(&mut self, member: MemberId, index: Index) {
        let last = self.0.entry(member).or_default();
        *last = index.max(*last);
    }

    /// Checks an entry that a member is about to apply. The leader may have committed it in the previous configuration, with one voter less.
    pub fn ensure_durable(&self, member: MemberId, index: Index, membership: &Membership) -> Result<(), String> {
        let voters = if membership.is_joint() { 1 } else { membership.voters().saturating_sub(1) };
        let copies = self.0.values().filter(|last| **last >= index).count();
        if copies > voters / 2 {
            return Ok(());
        }
        Err(format!("member {member} applies entry {index}, which only {copies} members have synced"))
    }
}

/// The unconfirmed read tokens of a process, each with the last entry that any member had applied when it was requested.
#[derive(Default)]
pub struct ReadJudge(VecDeque<(u64, Index)>);

impl ReadJudge {
    pub fn requested(&mut self, token: u64, applied: Index) {
        self.0.push_back((token, applied));
    }

    pub fn confirmed(&mut self, member: MemberId, token: u64, index: Index) -> Result<(), String> {
        let count = self.0.partition_point(|(requested, _)| *requested <= token);
        match self.0.drain(..count).map(|(_, applied)| applied).max() {
            Some(applied) if applied > index => Err(format!(
                "a linearizable read of member {member} is confirmed at entry {index}, but {applied} was applied before"
            )),
            _ => Ok(()),
        }
    }
}
