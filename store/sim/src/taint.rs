//! Silent corruption that no block checksum detects: a row that changes on disk, and an entry that one member applies
//! differently.
//!
//! The simulator tracks it with a marker row, which travels with the corrupt state through flushes, snapshots and
//! copies, and disappears when another state is installed. Such a member's responses are only checked once the
//! corruption is detected: from then on it must not serve data. At the end of a run, no member may have undetected
//! corruption.

use bytes::Bytes;
use prost::Message as _;
use quorate_api::mvccpb::KeyValue;
use quorate_core::backend::{Family, View as _, WriteBatch};
use quorate_core::command::{self, BatchBuilder, Request};
use quorate_core::integrity::CLUSTER_WIDE_ALARM_ID;
use quorate_core::log::{Entry, EntryKind, MemberId};
use quorate_core::memory::Memory;
use quorate_core::mvcc::{APPLIED_KEY, Revision, ScrubLimits, scrub};

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::env::Env;
use crate::host::{Host, Process};
use crate::hosts::Hosts;
use crate::integrity::SCRUB;

/// The marker row. Nothing else in the simulation uses its column family yet.
const MARK: (Family, &[u8]) = (Family::Auth, b"wrong");
/// Column families in which rows are changed, weighted by repetition.
const FAMILIES: [Family; 3] = [Family::Values, Family::Values, Family::Keys];
/// Byte of a row of `keys` that counts the versions of its key.
const VERSION_BYTE: usize = 28;
/// Maximum attempts to find a row that can be changed.
const TRIES_MAX: usize = 4;

/// Whether these rows differ from the result of applying their log.
pub fn is_diverged(rows: &Memory) -> bool {
    rows.rows(MARK.0).any(|(key, _)| key == MARK.1)
}

pub fn mark(batch: &mut WriteBatch) {
    batch.put(MARK.0, Bytes::from_static(MARK.1), Bytes::from_static(&[1]));
}

/// Gives the first put of an entry another value; false when it has none.
pub fn change_put(entry: &mut Entry) -> bool {
    if entry.kind != EntryKind::Normal {
        return false;
    }
    let Ok(mut commands) = command::decode(entry.data.clone()) else { return false };
    let put = commands.iter_mut().find_map(|command| match &mut command.request {
        Request::Put(put) if !put.value.is_empty() => Some(put),
        _ => None,
    });
    let Some(put) = put else { return false };
    put.value = changed(&put.value);
    let mut batch = BatchBuilder::default();
    commands.iter().for_each(|command| batch.push(command));
    entry.data = batch.finish();
    true
}

/// A different value of the same length.
fn changed(value: &[u8]) -> Bytes {
    let mut value = value.to_vec();
    if let Some(last) = value.last_mut() {
        *last ^= 1;
    }
    value.into()
}

fn changed_row(family: Family, row: &Bytes) -> Option<Bytes> {
    if family == Family::Keys {
        let mut row = row.to_vec();
        let version = row.get_mut(VERSION_BYTE)?;
        *version = version.wrapping_add(1).max(1);
        return Some(row.into());
    }
    let kv = KeyValue::decode(row.clone()).ok().filter(|kv| !kv.value.is_empty())?;
    Some(KeyValue { value: changed(&kv.value), ..kv }.encode_to_vec().into())
}

/// Whether a full scrub finds corruption.
fn is_findable(rows: &Memory) -> bool {
    scrub(rows, Revision::default(), ScrubLimits { versions: usize::MAX, bytes: usize::MAX }).is_err()
}

impl Host {
    /// What the state machine would start with.
    fn rows(&self) -> &Memory {
        self.process.as_deref().map_or(&self.dir.database, |process| &process.live)
    }

    /// Changes a row that is flushed and in use; false when none was found.
    fn change_row(&mut self, chance: &mut Chance) -> bool {
        (0..TRIES_MAX).any(|_| {
            let family = chance.pick(&FAMILIES);
            let rows: Vec<(&Bytes, &Bytes)> =
                self.dir.database.rows(family).filter(|(key, _)| *key != APPLIED_KEY).collect();
            if rows.is_empty() || self.rows().is_damaged() {
                return false;
            }
            let (key, row) = chance.pick(&rows);
            let in_use = self.rows().get(family, key).is_ok_and(|found| found.as_ref() == Some(row));
            let Some(other) = changed_row(family, row).filter(|_| in_use) else { return false };
            let mut batch = WriteBatch::default();
            batch.put(family, key.clone(), other);
            mark(&mut batch);
            self.dir.database.write(&batch);
            if let Some(process) = &mut self.process {
                process.live.write(&batch);
            }
            true
        })
    }
}

impl Hosts {
    /// Whether corruption of this member would be identifiable, because a majority has correct data and will report it.
    pub(crate) fn may_corrupt(&self, id: MemberId, voters_min: usize) -> bool {
        let Some(leader) = self.leading() else { return false };
        let membership = leader.machine.membership();
        let all_right = self.present().all(|host| {
            host.broken.is_none()
                && !host.dir.lost
                && host.dir.repair.is_intact()
                && !is_diverged(host.rows())
                && !is_diverged(&host.dir.database)
                && !host.diverges
        });
        membership.voters() >= voters_min && !membership.is_joint() && membership.get(id).is_some() && all_right
    }

    /// Final check of a corrupt member: the corruption must have been detected, and repaired where possible.
    pub(crate) fn check_diverged(&self, env: &mut Env, id: MemberId) {
        let report = |process: &Process| process.machine.hashes();
        let Some(leader) = self.leading().map(report) else { return };
        let Some(process) = self.process(id) else { return };
        if process.machine.alarms().is_corrupt(CLUSTER_WIDE_ALARM_ID) {
            return env.count("integrity: members that stayed undecided");
        }
        if process.quarantine().is_corrupt {
            return env.violate(format!("member {id} is known to be wrong, and was not rebuilt"));
        }
        let own = report(process);
        let differs = own.points.iter().any(|point| {
            leader.points.iter().any(|other| other.revision == point.revision && other.hash != point.hash)
        });
        if differs && own.since == leader.since {
            env.violate(format!("member {id} came to another state, and the comparison has not found it"));
        }
    }
}

impl Cluster {
    /// Changes a row on the disk of a member that scrubs.
    pub(crate) fn rot(&mut self, id: MemberId, chance: &mut Chance) {
        if chance.percent(50) || !self.env.scrubs || !self.hosts.may_corrupt(id, 2) {
            return;
        }
        if self.hosts.get_mut(&id).is_some_and(|host| host.change_row(chance)) {
            self.env.count("rows changed behind their member's back");
        }
    }

    /// Makes the member apply its next put with a different value.
    pub(crate) fn diverge(&mut self, id: MemberId, chance: &mut Chance) {
        if chance.percent(50)
            && self.hosts.may_corrupt(id, 3)
            && let Some(host) = self.hosts.get_mut(&id)
        {
            host.diverges = true;
        }
    }
}

impl Process {
    /// Records corrupt members for the alarm check, and abandons the run when no guarantee holds any more.
    pub(crate) fn see_truth(&self, cluster: &mut Cluster) {
        if is_diverged(&self.live) || self.live.is_damaged() || self.integrity.is_corrupt {
            cluster.env.world.record_corrupt(self.id);
            if !self.is_incomplete() && self.is_beyond_rescue(cluster) {
                cluster.env.mark(self.id, "and too many others are wrong: the run is given up", [0, 0, 0]);
                cluster.env.world.give_up();
            }
        }
    }

    /// Whether more than half of the voters are corrupt, because a snapshot spread undetected corruption, or all voters
    /// are known to be corrupt, so that there is no good copy.
    fn is_beyond_rescue(&self, cluster: &Cluster) -> bool {
        let membership = self.machine.membership();
        let voters: Vec<MemberId> = membership.voter_ids().collect();
        let rows = |id| match id {
            id if id == self.id => Some(&self.live),
            id => cluster.hosts.get(&id).map(Host::rows),
        };
        let diverged = voters.iter().filter(|id| rows(**id).is_some_and(is_diverged)).count();
        2 * diverged > voters.len() || voters.iter().all(|id| self.machine.alarms().is_corrupt(*id))
    }

    /// Checks that the scrub finds detectable corruption within two passes. The first may have just missed it.
    pub(crate) fn check_scrub(&mut self, env: &mut Env) {
        let quarantined = self.is_quarantined();
        if !env.scrubs || quarantined || self.halted || !is_diverged(&self.live) || !is_findable(&self.live) {
            self.integrity.missed_ticks = 0;
            return;
        }
        self.integrity.missed_ticks += 1;
        let pass_ticks = self.live.rows(Family::Log).count() / SCRUB.versions + 1;
        if self.integrity.missed_ticks > 2 * pass_ticks + 1 {
            env.violate(format!("member {} is damaged, and its scrub has not found it", self.id));
        }
    }
}
