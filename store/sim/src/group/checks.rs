//! The invariants of a replication group. A violation is a panic, like a failed assertion of the core.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_api::admin::ClusterInfo;
use quorate_api::mvccpb::KeyValue;
use quorate_core::apply::Response;
use quorate_core::command::Request;
use quorate_core::mvcc;
use quorate_core::standby::{self, Phase, epoch, group};

use super::site::Site;
use super::world::{SITES, TICK_MS, World};

/// No client deletes or overwrites a key with this prefix.
pub(super) const LEDGER_PREFIX: &str = "ledger/";
/// How long two primaries may be connected after the last delayed message: its delay, and a few meetings.
const CONTACT_MS_MAX: u64 = 11_000;

#[derive(Default)]
pub(super) struct Ledger {
    /// The keys that any primary has had at each revision.
    states: BTreeMap<i64, Vec<Vec<KeyValue>>>,
    /// The ledger's keys that each site has had, and has not exported.
    held: [BTreeSet<Bytes>; SITES],
    exported: [BTreeSet<Bytes>; SITES],
    /// The leases whose revocation each site has acknowledged.
    revoked: [BTreeSet<i64>; SITES],
    /// For each link, how long it has connected two primaries.
    contact_ms: [u64; SITES],
    acknowledged_revision: i64,
    promoted_epoch: u64,
}

impl Ledger {
    /// The newest acknowledged revision, and the newest epoch.
    pub fn progress(&self) -> (i64, u64) {
        (self.acknowledged_revision, self.promoted_epoch)
    }

    /// A delayed message counts as a partition.
    pub fn forgive_writers(&mut self) {
        self.contact_ms = [0; SITES];
    }

    /// The administrator has made this site a copy of a standby, which may lag behind the revocations as it does behind the keys.
    pub fn forget_revocations(&mut self, at: usize) {
        self.revoked[at].clear();
    }

    /// The administrator has replaced this site's data.
    pub fn forget(&mut self, at: usize) {
        self.held[at].clear();
        self.forgive_writers();
    }
}

impl World {
    pub fn export(&mut self, at: usize, data: &Site) {
        self.ledger.exported[at].extend(data.keys(0).into_iter().flatten().map(|kv| kv.key));
        self.record(at, "group: exports");
    }

    /// Called after each command.
    pub fn check_site(&mut self, at: usize, before: &ClusterInfo, response: Option<&Response>) {
        self.record_role(at, before);
        let (site, ledger) = (&self.sites[at], &mut self.ledger);
        let (phase, revision, was) = (site.phase(), site.machine.revision(), epoch::state(before).phase());
        assert!(
            before.fences.is_empty() || !matches!(response, Some(Response::Auth(_))),
            "a fenced site has changed its users"
        );
        if self.is_planned {
            assert!(!site.state().diverged || group(site.state()).rejoining, "a standby has stopped without a reason");
            let is_revoked = |id: &i64| ledger.revoked[at].contains(id);
            assert!(
                phase == Phase::Seeding || !site.machine.leases().keys().any(is_revoked),
                "a revoked lease is back"
            );
        }
        if phase == Phase::Seeding {
            let is_safe = standby::is_unstaging(site.state()) || ledger.held[at].is_subset(&ledger.exported[at]);
            return assert!(is_safe, "a site needs its source to become promotable again");
        }
        if (revision, phase) == (before.revision, was) {
            return;
        }
        let keys = site.keys(0).unwrap_or_default();
        let held: BTreeSet<Bytes> =
            keys.iter().map(|kv| kv.key.clone()).filter(|key| key.starts_with(LEDGER_PREFIX.as_bytes())).collect();
        let lost = ledger.held[at].difference(&held).find(|key| !ledger.exported[at].contains(*key));
        assert!(lost.is_none(), "a site has discarded {lost:?} without an export");
        ledger.held[at] = held;
        let states = ledger.states.entry(revision).or_default();
        if !states.contains(&keys) {
            assert!(phase == Phase::Primary, "a standby has keys that no primary had at revision {revision}");
            assert!(states.is_empty() || !self.is_planned, "the history has forked at revision {revision}");
            states.push(keys);
        }
    }

    fn record_role(&mut self, at: usize, before: &ClusterInfo) {
        let (was, now) = (epoch::state(before), self.sites[at].machine.standby().clone());
        let is_promoted = now.promotion.is_some() && now.promotion != was.promotion;
        let is_forced = now.promotion.as_ref().is_some_and(|promotion| promotion.forced);
        let follows = standby::is_standby(&now) && !now.diverged;
        for (has_happened, what) in [
            (is_promoted && !is_forced, "group: planned promotions"),
            (is_promoted && is_forced, "group: forced promotions"),
            (follows && was.phase() == Phase::Primary, "group: primaries that became standbys"),
            (
                follows && was.phase() == Phase::Following && was.source_cluster_id != now.source_cluster_id,
                "group: changes of the source",
            ),
            (group(&now).successor.is_some() && group(&now).successor != group(was).successor, "group: final fences"),
            (now.diverged && !was.diverged, "group: standbys stopped"),
            (standby::is_unstaging(&now) && !standby::is_unstaging(was), "group: staged seedings"),
        ] {
            if has_happened {
                self.record(at, what);
            }
        }
        if let Some(epoch) = group(&now).epochs.last().filter(|epoch| group(was).epochs.last() != Some(epoch)) {
            self.ledger.promoted_epoch = self.ledger.promoted_epoch.max(epoch.number);
            self.mark(
                at,
                "is in epoch {} of group {}, at revision {}",
                [epoch.number, epoch.group, before.revision.cast_unsigned()],
            );
        }
    }

    /// Called after each tick.
    pub fn check_writers(&mut self) {
        for link in 0..SITES {
            let (one, other) = ((link + 1) % SITES, (link + 2) % SITES);
            let both_write = self.sites[one].is_writable() && self.sites[other].is_writable();
            assert!(!(both_write && self.is_planned), "two sites accept writes without a forced promotion");
            let contact_ms =
                if both_write && self.is_connected(one, other) { self.ledger.contact_ms[link] + TICK_MS } else { 0 };
            assert!(
                contact_ms <= CONTACT_MS_MAX,
                "two sites accept writes although they reach each other: {}",
                self.describe()
            );
            self.ledger.contact_ms[link] = contact_ms;
        }
    }

    pub fn check_forwarded(&mut self, at: usize, request: &Request) {
        if let Request::Put(put) = request
            && put.key.starts_with(LEDGER_PREFIX.as_bytes())
        {
            assert!(
                matches!(mvcc::lookup(&self.sites[at].rows, &put.key), Ok(Some(_))),
                "a standby acknowledges a write that it lacks"
            );
            self.counts.add("group: forwarded writes checked");
        }
    }

    pub fn acknowledge(&mut self, at: usize, request: &Request, revision: i64) {
        self.ledger.acknowledged_revision = self.ledger.acknowledged_revision.max(revision);
        if let Request::LeaseRevoke { id, .. } = request {
            self.ledger.revoked[at].insert(*id);
        }
    }

    /// With one history, a read is linearizable if it has every revision that was acknowledged before its start. A keep-alive is safe if
    /// every later primary was promoted after its start, and so has restarted the lease.
    pub fn check_read(&mut self, at: usize, primary: &ClusterInfo, (revision, epoch): (i64, u64)) {
        if self.is_planned {
            assert!(epoch::current(primary).number >= epoch, "a replaced primary has renewed a lease");
            assert!(self.sites[at].machine.revision() >= revision, "a read misses an acknowledged write");
            self.counts.add("group: reads and keep-alives checked");
        }
    }

    pub fn check_end(&self) {
        // Restores may have replaced every complete copy while the other sites were being seeded.
        if self.sites.iter().all(|site| site.phase() == Phase::Seeding) {
            return;
        }
        let primaries: Vec<&Site> = self.sites.iter().filter(|site| site.is_writable()).collect();
        let [primary] = primaries[..] else {
            panic!("there is not one primary long after the faults: {}", self.describe())
        };
        for site in self.sites.iter().filter(|site| !site.is_etcd) {
            let (ours, theirs) = (&site.machine, &primary.machine);
            assert!(site.keys(0) == primary.keys(0), "a site has other keys than the primary: {}", self.describe());
            assert!(
                ours.auth().to_message() == theirs.auth().to_message(),
                "a site has other users than the primary: {}",
                self.describe()
            );
            assert!(
                ours.leases().keys().eq(theirs.leases().keys()),
                "a site has other leases than the primary: {}",
                self.describe()
            );
        }
    }

    fn describe(&self) -> String {
        let line = |site: &Site| {
            let (info, state) = (site.info(), site.state());
            let [current, newest] =
                [epoch::current(&info), epoch::newest(&info)].map(|epoch| (epoch.group, epoch.number, epoch.id));
            format!(
                "\n  cluster {} (etcd: {}) is {:?} (stopped: {}) of {} at revision {}, in epoch {current:?}, knows {newest:?}, has the fences {:?}",
                site.cluster_id,
                site.is_etcd,
                site.phase(),
                state.diverged,
                state.source_cluster_id,
                info.revision,
                info.fences
            )
        };
        self.sites.iter().map(line).collect()
    }
}
