//! The machines of a cluster. One that is handling an event is taken out (`Cluster::with`), so it sees only its peers here.

use std::collections::BTreeMap;
use std::ops::Index;

use quorate_core::log::MemberId;

use crate::host::{Host, Process};

/// Boxed, because machines are moved often.
#[derive(Default)]
pub struct Hosts(BTreeMap<MemberId, Box<Host>>);

impl Hosts {
    /// Returns the machine that had the same id.
    pub fn insert(&mut self, host: Box<Host>) -> Option<Box<Host>> {
        self.0.insert(host.id, host)
    }

    pub fn remove(&mut self, id: &MemberId) -> Option<Box<Host>> {
        self.0.remove(id)
    }

    pub fn get(&self, id: &MemberId) -> Option<&Host> {
        self.0.get(id).map(Box::as_ref)
    }

    pub fn get_mut(&mut self, id: &MemberId) -> Option<&mut Host> {
        self.0.get_mut(id).map(Box::as_mut)
    }

    pub fn values(&self) -> impl Iterator<Item = &Host> {
        self.0.values().map(Box::as_ref)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Host> {
        self.0.values_mut().map(Box::as_mut)
    }

    /// The machines whose members were not removed.
    pub fn present(&self) -> impl Iterator<Item = &Host> {
        self.values().filter(|host| !host.removed)
    }

    pub fn ids(&self) -> Vec<MemberId> {
        self.present().map(|host| host.id).collect()
    }

    pub fn process(&self, id: MemberId) -> Option<&Process> {
        self.get(&id)?.process.as_deref()
    }

    pub fn process_mut(&mut self, id: MemberId) -> Option<&mut Process> {
        self.get_mut(&id)?.process.as_deref_mut()
    }

    /// The leader's process.
    pub fn leading(&self) -> Option<&Process> {
        self.leader()?.process.as_deref()
    }

    /// The leader with the highest term among those that know the commit index.
    pub(crate) fn leader(&self) -> Option<&Host> {
        let term = |host: &&Host| {
            let status = host.process.as_ref()?.node.status();
            (status.leads_with_commit && !host.removed).then_some(status.term)
        };
        self.values().filter(|host| term(host).is_some()).max_by_key(term)
    }

    /// The leader's term, or 0 if there is no leader.
    pub(crate) fn leader_term(&self) -> u64 {
        self.leader().and_then(|host| host.process.as_ref()).map_or(0, |process| process.node.status().term)
    }
}

impl Index<&MemberId> for Hosts {
    type Output = Host;

    fn index(&self, id: &MemberId) -> &Host {
        &self.0[id]
    }
}
