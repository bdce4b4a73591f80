//! Makes restored Kubernetes objects stay. The garbage collector remembers deleted owners, and has a separate watch for each resource. If
//! it sees a dependent before its owner, it examines that owner, and deletes it because its own owner was deleted.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_api::admin::{DiffRequest, KeyDiff};
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::mvccpb::KeyValue;

use super::{Plan, Skip, Step};
use crate::client::failover::Failover;
use crate::value::{Traits, is_being_deleted, with_owners};
use crate::{Error, history};

/// Longer chains of owners are cycles.
pub(super) const OWNERS_MAX: usize = 16;
/// The level of deletions, which come last.
const DELETIONS: usize = usize::MAX;
/// The time for the garbage collector to see one level before the next is written.
pub(super) const LEVEL_PAUSE: Duration = Duration::from_secs(2);
/// The time for it to delete what it would, before the result is checked. The namespace controller starts after 5 s.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(8);
/// It looks for new resources every 30 s.
const DISCOVERY_TIME: Duration = Duration::from_secs(35);
pub(super) const CRDS: &str = "/apiextensions.k8s.io/customresourcedefinitions/";
const READS_MAX: usize = 16;

impl Step {
    pub(super) fn is_object(&self) -> bool {
        self.traits.uid.is_some() || self.traits.encryption_key.is_some()
    }

    /// An update can bring back a reference to a deleted owner, or end a deletion that a controller then continues.
    pub(super) fn may_be_deleted_again(&self) -> bool {
        self.is_object() && self.target.is_some() && self.skip.is_none()
    }

    /// An object with a lease, such as an Event, may expire.
    fn is_verified(&self) -> bool {
        self.is_object()
            && self.skip.is_none()
            && self.target.map_or(!self.traits.is_generated(), |target| target.lease == 0)
    }

    /// How the current object differs from the one that was written.
    fn deviation(&self, written: Option<&KeyValue>, current: Option<&KeyValue>) -> Option<Skip> {
        let Some(written) = written else { return current.map(|_| Skip::Overwritten) };
        match current.filter(|current| !is_being_deleted(&current.value)) {
            // The undo of an undo restores a terminating object as it was.
            _ if is_being_deleted(&written.value) => None,
            None => Some(Skip::DeletedAgain),
            Some(current) if current.value == written.value => None,
            Some(current) => match Traits::of(&current.value) {
                traits if traits.encryption_key.is_some() || self.traits.encryption_key.is_some() => {
                    Some(Skip::Unverifiable)
                }
                traits => self.traits.is_overwritten_by(&traits, self.replaced_metadata).then_some(Skip::Overwritten),
            },
        }
    }

    fn creates_object(&self) -> bool {
        self.may_be_deleted_again() && self.expected == 0
    }
}

/// Puts each object one level below its lowest restored owner.
pub(super) fn assign_levels(steps: &mut [Step]) {
    let created = steps.iter().enumerate().filter(|(_, step)| step.creates_object());
    let by_uid: HashMap<Box<str>, usize> =
        created.filter_map(|(number, step)| Some((step.traits.uid.clone()?, number))).collect();
    for number in std::iter::repeat_n(0..steps.len(), OWNERS_MAX).flatten() {
        let owners = steps[number].traits.owners.iter().filter_map(|(uid, _)| by_uid.get(uid.as_str()));
        let level = owners.map(|owner| steps[*owner].order.0 + 1).max().unwrap_or(0).min(OWNERS_MAX);
        steps[number].order.0 = if steps[number].target.is_some() { level } else { DELETIONS };
    }
    // The owners of an encrypted object are unreadable, but were created before it. Each resource gets a level, in that order.
    let mut encrypted: Vec<&mut Step> =
        steps.iter_mut().filter(|step| step.creates_object() && step.traits.uid.is_none()).collect();
    encrypted.sort_by_key(|step| step.order.1);
    let mut levels: HashMap<Vec<u8>, usize> = HashMap::new();
    for step in encrypted {
        let (resource, next) =
            (step.key.rsplitn(3, |byte| *byte == b'/').last().unwrap_or_default(), OWNERS_MAX + 1 + levels.len());
        step.order.0 = *levels.entry(resource.to_vec()).or_insert(next);
    }
}

impl Plan {
    /// Groups steps into those that are written without a pause. A pause lets controllers regenerate what is missing, such as a password, so
    /// there are few. The topmost owners need none, because the collector finds no deleted owner above them. Encrypted objects are
    /// usually such Secrets, so their levels count only once they were deleted again.
    pub(super) fn levels(&self, mut steps: Vec<usize>, is_repeated: bool) -> Vec<Vec<usize>> {
        let level = |step: &usize| match self.steps[*step].order.0 {
            level if is_repeated || level == DELETIONS || (2..=OWNERS_MAX).contains(&level) => level,
            _ => 0,
        };
        steps.sort_by_key(|step| (level(step), self.steps[*step].order));
        steps.chunk_by(|one, next| [level(one), DELETIONS].contains(&level(next))).map(<[usize]>::to_vec).collect()
    }

    /// Moves the objects with data to the first level, without their owner references, which the collector would follow. Otherwise a
    /// StatefulSet would get an empty PVC during a pause. Returns their original steps.
    pub(super) fn detach_data(&mut self, steps: &[usize]) -> Result<Vec<(usize, Step)>, Error> {
        let mut originals = Vec::new();
        for number in steps {
            let step = self.steps[*number].clone();
            if step.creates_object()
                && step.traits.holds_data
                && step.order.0 >= 2
                && let Some(orphan) = self.target(&step)?.and_then(|kv| with_owners(&kv.value, None))
            {
                self.replace_step(*number, &orphan, 0)?;
                originals.push((*number, step));
            }
        }
        Ok(originals)
    }

    /// Makes the detached steps put the owner references back. Returns those whose objects still lack them.
    pub(super) async fn attach_data(
        &mut self,
        cluster: &Failover,
        originals: &[(usize, Step)],
    ) -> Result<Vec<usize>, Error> {
        let mut steps = Vec::new();
        for (number, original) in originals {
            let current = history::kv_range(cluster, &RangeRequest { key: original.key.clone(), ..Default::default() })
                .await?
                .kvs
                .pop();
            let Some((current, owned)) = current.zip(self.target(original)?) else { continue };
            let traits = Traits::of(&current.value);
            self.steps[*number].skip = (traits.uid != original.traits.uid).then_some(Skip::ChangedAfterPlan);
            if traits.uid == original.traits.uid && traits.owners != original.traits.owners {
                // A controller may have written it since.
                let value = if current.version == 1 { None } else { with_owners(&current.value, Some(&owned.value)) };
                self.replace_step(*number, value.as_deref().unwrap_or(&owned.value), current.mod_revision)?;
                steps.push(*number);
            }
        }
        Ok(steps)
    }

    fn replace_step(&mut self, number: usize, value: &[u8], expected: i64) -> Result<(), Error> {
        let (value, step) = (self.values.add(&Bytes::copy_from_slice(value))?, &mut self.steps[number]);
        step.target.iter_mut().for_each(|target| target.value = value);
        (step.expected, step.order.0) = (expected, 0);
        Ok(())
    }

    /// The time that the garbage collector needs after these steps.
    pub(super) fn pause_after(&self, steps: &[usize], usual: Duration) -> Duration {
        let steps = steps.iter().map(|step| &self.steps[*step]);
        let objects = steps.filter(|step| step.is_verified());
        objects
            .map(|step| {
                if step.target.is_some() && String::from_utf8_lossy(&step.key).contains(CRDS) {
                    DISCOVERY_TIME
                } else {
                    usual
                }
            })
            .max()
            .unwrap_or_default()
    }

    /// Adds a skipped step for each dependent of a restored object that Kubernetes has deleted since the plan was made.
    pub(super) async fn add_cascaded_deletions(&mut self, cluster: &Failover) -> Result<(), Error> {
        let restored: Vec<&Step> = self.steps.iter().filter(|step| step.may_be_deleted_again()).collect();
        let Some((keys, from_revision)) = self.scope.clone().filter(|_| !restored.is_empty()) else { return Ok(()) };
        let uids: HashSet<&str> = restored.iter().filter_map(|step| step.traits.uid.as_deref()).collect();
        let is_affected = |key: &[u8], traits: &Traits| match &self.options.namespace {
            Some(namespace) => traits.is_in_namespace(key, namespace),
            None => traits.encryption_key.is_some() || traits.owners.iter().any(|(uid, _)| uids.contains(uid.as_str())),
        };
        let (mut request, mut deleted) =
            (DiffRequest { key: keys.key, range_end: keys.range_end, from_revision, ..Default::default() }, Vec::new());
        loop {
            let page = match history::diff(cluster, &request).await {
                Err(error) if history::is_out_of_range(&error) => {
                    eprintln!(
                        "Warning: the history was compacted during the undo, so other objects that were deleted since its plan are not listed"
                    );
                    break;
                }
                page => page?,
            };
            for KeyDiff { key, before, after, .. } in page.keys {
                let Some(before) =
                    before.filter(|kv| kv.lease == 0 && after.is_none_or(|kv| is_being_deleted(&kv.value)))
                else {
                    continue;
                };
                let traits = Traits::of(&before.value);
                if !traits.has_pod_ips
                    && is_affected(&key, &traits)
                    && self.steps.binary_search_by(|step| step.key.cmp(&key)).is_err()
                {
                    deleted.push(Step {
                        key,
                        target: None,
                        expected: 0,
                        order: (0, 0),
                        overwrites: None,
                        replaced_metadata: Default::default(),
                        traits,
                        skip: Some(Skip::DeletedAfterPlan),
                    });
                }
            }
            (request.start, request.to_revision) = (page.next, page.to_revision);
            if page.next.is_none() {
                break;
            }
        }
        self.steps.extend(deleted);
        Ok(())
    }

    /// Checks that the objects are still as they were written. Returns the steps to repeat, and skips those for which that is useless.
    pub(super) async fn verify(&mut self, cluster: &Failover, may_repeat: bool) -> Result<Vec<usize>, Error> {
        let checked = self.steps.iter().enumerate().filter(|(_, step)| step.is_verified());
        let keys: Vec<(usize, Bytes)> = checked.map(|(number, step)| (number, step.key.clone())).collect();
        let reads = stream::iter(keys).map(|(number, key)| async move {
            Ok::<_, Error>((
                number,
                history::kv_range(cluster, &RangeRequest { key, ..Default::default() }).await?.kvs.pop(),
            ))
        });
        let (mut reads, mut again) = (reads.buffered(READS_MAX), Vec::new());
        while let Some((number, current)) = reads.try_next().await? {
            let step = &self.steps[number];
            let Some(skip) = step.deviation(self.target(step)?.as_ref(), current.as_ref()) else { continue };
            // Without an owner, the garbage collector is not the cause. A controller deletes surplus pods deliberately.
            let may_be_collected =
                (!step.traits.owners.is_empty() || step.traits.uid.is_none()) && !step.traits.has_pod_ips;
            if may_repeat && may_be_collected && step.expected == 0 && current.is_none() {
                again.push(number);
            } else {
                self.steps[number].skip = Some(skip);
            }
        }
        Ok(again)
    }
}
