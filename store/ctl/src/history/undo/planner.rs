//! Decides what happens to one key, whether its old version comes from the history or from a backup.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use quorate_api::admin::AncestryRequest;
use quorate_api::etcdserverpb::LeaseTimeToLiveRequest;
use quorate_api::mvccpb::KeyValue;
use sha2::{Digest, Sha256};

use super::dependencies::skip_orphans;
use super::kubernetes::{OWNERS_MAX, assign_levels};
use super::spool::Spool;
use super::{Conflict, LostLease, Options, Plan, Skip, Step, Target};
use crate::Error;
use crate::client::failover::Failover;
use crate::history::{ancestry, member_status, time_to_live};
use crate::value::Traits;

/// What matters about a version when it is compared with another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Content {
    digest: [u8; 32],
    pub lease: i64,
}

impl Content {
    pub fn of(kv: &KeyValue) -> Content {
        Content { digest: Sha256::digest(&kv.value).into(), lease: kv.lease }
    }
}

/// A version of a key without its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Version {
    pub revision: i64,
    pub created: i64,
    pub content: Content,
    pub traits: Traits,
}

impl Version {
    pub fn of(kv: &KeyValue) -> Version {
        Version {
            revision: kv.mod_revision,
            created: kv.create_revision,
            content: Content::of(kv),
            traits: Traits::of(&kv.value),
        }
    }

    /// An earlier version of the same key, of which only its existence is known.
    pub fn unknown_predecessor(&self) -> Version {
        Version { revision: 0, content: Content { digest: [0; 32], lease: 0 }, ..self.clone() }
    }
}

/// The version to restore.
pub(super) enum Wanted {
    Absent,
    Version(KeyValue),
    /// An earlier version than the one asked for, which had a `deletionTimestamp`.
    Earlier(KeyValue),
    /// It has a `deletionTimestamp`, and there is no earlier version.
    BeingDeleted(KeyValue),
}

pub(super) struct Planner<'a> {
    cluster: &'a Failover,
    plan: Plan,
    /// Whether each lease still exists.
    leases: HashMap<i64, bool>,
    /// The old and the current UIDs of the Kubernetes objects that are skipped.
    skipped_uids: HashSet<Box<str>>,
}

pub(super) async fn is_lease_gone(cluster: &Failover, id: i64) -> Result<bool, Error> {
    Ok(id != 0 && time_to_live(cluster, &LeaseTimeToLiveRequest { id, keys: false }).await?.ttl < 0)
}

/// `None` if the server reports no timeline, as between a recovery or a restore and the next write.
pub(super) async fn timeline_of(cluster: &Failover) -> Result<Option<u64>, Error> {
    match ancestry(cluster, &AncestryRequest::default()).await {
        Err(Error::History(crate::history::Error::Unsupported)) => Ok(None),
        response => Ok(Some(response?.timeline).filter(|timeline| *timeline != 0)),
    }
}

impl<'a> Planner<'a> {
    pub async fn new(cluster: &'a Failover, options: Options) -> Result<Planner<'a>, Error> {
        let cluster_id = member_status(cluster).await?.header.unwrap_or_default().cluster_id;
        let timeline = timeline_of(cluster).await?;
        let plan = Plan { steps: Vec::new(), scope: None, cluster_id, timeline, options, values: Spool::default() };
        Ok(Planner { cluster, plan, leases: HashMap::new(), skipped_uids: HashSet::new() })
    }

    /// Adds a step, unless the key already is as wanted.
    pub async fn add(
        &mut self,
        key: &[u8],
        wanted: Wanted,
        current: Option<&Version>,
        conflict: Option<Conflict>,
    ) -> Result<(), Error> {
        let (is_earlier, is_being_deleted) =
            (matches!(wanted, Wanted::Earlier(_)), matches!(wanted, Wanted::BeingDeleted(_)));
        let kv = match wanted {
            Wanted::Absent => None,
            Wanted::Version(kv) | Wanted::Earlier(kv) | Wanted::BeingDeleted(kv) => Some(kv),
        };
        let current_traits = current.map(|current| current.traits.clone()).unwrap_or_default();
        let traits = kv.as_ref().map_or_else(|| current_traits.clone(), |kv| Traits::of(&kv.value));
        if !self.plan.options.selects(key, &traits) {
            return Ok(());
        }
        let lease = kv.as_ref().map_or(0, |kv| kv.lease);
        let is_lease_gone = match self.leases.get(&lease) {
            Some(is_gone) => *is_gone,
            None => *self.leases.entry(lease).or_insert(is_lease_gone(self.cluster, lease).await?),
        };
        let Options { force, lost_lease, .. } = self.plan.options;
        let is_done = match (kv.as_ref().map(Content::of), current.map(|current| current.content)) {
            (Some(wanted), Some(current)) if wanted.digest == current.digest && is_lease_gone => {
                // The key's owner may have registered it again.
                (conflict.is_some() && !force) || self.replaces_lost_lease(current.lease).await?
            }
            (Some(wanted), Some(current)) => wanted == current,
            (wanted, current) => wanted.is_none() && current.is_none(),
        };
        if is_done || traits.is_regenerated_as(&current_traits) {
            return Ok(());
        }
        if self.plan.options.namespace.is_some() && traits.has_pod_ips && !traits.owners.is_empty() {
            // The owner's controller replaces it.
            return Ok(());
        }
        let is_recreated = match traits.uid.as_ref().zip(current_traits.uid.as_ref()) {
            Some((old, new)) => old != new,
            // The UID of an encrypted object is unreadable. A file has no create revisions.
            None => {
                (traits.encryption_key.is_some() || current_traits.encryption_key.is_some())
                    && kv
                        .as_ref()
                        .zip(current)
                        .is_some_and(|(old, new)| ![0, new.created].contains(&old.create_revision))
            }
        };
        let skip = match conflict.clone().filter(|_| !force) {
            _ if is_recreated => Some(Skip::Recreated),
            Some(conflict) => Some(Skip::Conflict(conflict)),
            None if is_being_deleted => Some(Skip::BeingDeleted),
            None => (is_lease_gone && lost_lease == LostLease::Skip).then_some(Skip::LeaseGone(lease)),
        };
        if skip.is_some() {
            self.skipped_uids.extend(traits.uid.clone().into_iter().chain(current_traits.uid));
        }
        let target = match &kv {
            Some(kv) => Some(Target {
                value: self.plan.values.add(&kv.value)?,
                revision: kv.mod_revision,
                lease,
                is_lease_gone,
                is_earlier,
            }),
            None => None,
        };
        self.plan.steps.push(Step {
            // A copy, because the key shares its memory with a whole page of values.
            key: Bytes::copy_from_slice(key),
            target,
            expected: current.map_or(0, |current| current.revision),
            order: (0, kv.map_or(i64::MAX, |kv| kv.create_revision)),
            traits,
            replaced_metadata: current_traits.metadata,
            overwrites: conflict,
            skip,
        });
        Ok(())
    }

    /// Whether this lease, or 0, is what the options give a key whose lease is gone. An interrupted undo may have granted it.
    async fn replaces_lost_lease(&self, id: i64) -> Result<bool, Error> {
        Ok(match self.plan.options.lost_lease {
            LostLease::Skip => true,
            LostLease::Detach => id == 0,
            LostLease::Renew(seconds) => {
                let request = LeaseTimeToLiveRequest { id, keys: false };
                id != 0 && time_to_live(self.cluster, &request).await?.granted_ttl == seconds
            }
        })
    }

    fn skip_dependents(&mut self) {
        for _ in 0..OWNERS_MAX {
            for step in self.plan.steps.iter_mut().filter(|step| step.skip.is_none()) {
                if step.traits.owners.iter().any(|owner| self.skipped_uids.contains(owner.0.as_str())) {
                    step.skip = Some(Skip::OwnerSkipped);
                    self.skipped_uids.extend(step.traits.uid.clone());
                }
            }
        }
    }

    pub async fn finish(mut self) -> Result<Plan, Error> {
        if !self.plan.options.force {
            self.skipped_uids.extend(skip_orphans(self.cluster, &mut self.plan.steps).await?);
        }
        self.skip_dependents();
        assign_levels(&mut self.plan.steps);
        self.plan.steps.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        Ok(self.plan)
    }
}
