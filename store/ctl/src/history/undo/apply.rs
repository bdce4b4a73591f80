//! Writes a plan in transactions that compare each key's revision. They are safe to repeat when their outcome is unknown.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::time::Duration;

use quorate_api::Error as Api;
use quorate_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::request_op::Request as Op;
use quorate_api::etcdserverpb::response_op::Response as OpResponse;
use quorate_api::etcdserverpb::{self as pb};
use quorate_api::history::{UNDO_METADATA, format_undo_id};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

use super::kubernetes::{LEVEL_PAUSE, SETTLE_TIME};
use super::planner::is_lease_gone;
use super::{LostLease, Plan, Skip, Step};
use crate::client::failover::Failover;
use crate::value::{Traits, escape};
use crate::{Error, history};

/// The server's default limits. A server with lower ones makes the transactions smaller.
const OPERATIONS_MAX: usize = 128;
const TRANSACTION_BYTES_MAX: usize = 1 << 20;
/// Long enough for an election or the restart of a member.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// How often an object is written if Kubernetes deletes it again.
const ATTEMPTS_MAX: u32 = 3;

fn is_too_large(status: &Status) -> bool {
    let is_message_limit = matches!(status.code(), Code::ResourceExhausted | Code::OutOfRange)
        && ["larger than max", "length too large"].iter().any(|words| status.message().contains(words));
    is_message_limit || [Api::TooManyOps, Api::RequestTooLarge].iter().any(|error| error.message() == status.message())
}

/// Adds to a denial the first key of the transaction that the user may not write. A server checks the permissions for both branches, so
/// a write in the branch that is never taken tests them.
async fn name_denied_key(cluster: &Failover, txn: pb::TxnRequest, denial: Status) -> Status {
    for (compare, write) in txn.compare.into_iter().zip(txn.success) {
        let probe = pb::TxnRequest { failure: vec![write], ..Default::default() };
        match cluster.call(&probe, |client, probe| async move { client.kv().txn(probe).await }).await {
            Ok(_) => {}
            Err(Error::Rpc(status)) if status.code() == Code::PermissionDenied => {
                let key = escape(&compare.key);
                return Status::permission_denied(format!(
                    "{}: the user may not write {key}, or another key of its lease",
                    denial.message()
                ));
            }
            Err(_) => break,
        }
    }
    denial
}

impl Plan {
    /// Call this directly before `apply`, because a confirmation may take long. Returns a revision before the undo's first write.
    pub async fn start_revision(&self, cluster: &Failover) -> Result<i64, Error> {
        let cluster = &cluster.retrying_for(RETRY_TIMEOUT);
        let header = history::member_status(cluster).await?.header.unwrap_or_default();
        if header.cluster_id == self.cluster_id
            && (self.timeline.is_none() || self.timeline == super::planner::timeline_of(cluster).await?)
        {
            Ok(header.revision)
        } else {
            Err(history::Error::ClusterReplaced.into())
        }
    }

    /// Writes all steps that are not skipped, and marks those that can no longer be written. `progress` gets the number of keys
    /// that were written. With an `undo_id` of 0, the history shows ordinary writes.
    pub async fn apply(
        &mut self,
        cluster: &Failover,
        undo_id: u32,
        mut progress: impl FnMut(usize),
    ) -> Result<(), Error> {
        let cluster = cluster.retrying_for(RETRY_TIMEOUT);
        let mut queue: Vec<usize> = (0..self.steps.len()).filter(|step| self.steps[*step].skip.is_none()).collect();
        let (new_lease, mut written) = (self.grant_lease(&cluster).await?, HashSet::<usize>::new());
        for attempt in 1..=ATTEMPTS_MAX {
            let mut on_written = |batch: &[usize]| {
                written.extend(batch);
                progress(written.len());
            };
            let detached = self.detach_data(&queue)?;
            let mut levels = self.levels(queue, attempt > 1).into_iter().peekable();
            while let Some(steps) = levels.next() {
                let is_last = levels.peek().is_none() && detached.is_empty();
                let pause = self.pause_after(&steps, if is_last { SETTLE_TIME } else { LEVEL_PAUSE * attempt });
                self.write(&cluster, steps.into(), (undo_id, new_lease), &mut on_written).await?;
                tokio::time::sleep(pause).await;
            }
            if !detached.is_empty() {
                for _ in 0..ATTEMPTS_MAX {
                    let steps = self.attach_data(&cluster, &detached).await?;
                    self.write(&cluster, steps.into(), (undo_id, new_lease), &mut on_written).await?;
                }
                for (number, original) in detached {
                    self.steps[number] = Step { skip: self.steps[number].skip.take(), ..original };
                }
                tokio::time::sleep(SETTLE_TIME).await;
            }
            queue = self.verify(&cluster, attempt < ATTEMPTS_MAX).await?;
            if queue.is_empty() {
                break;
            }
        }
        self.add_cascaded_deletions(&cluster).await
    }

    async fn write(
        &mut self,
        cluster: &Failover,
        mut queue: VecDeque<usize>,
        (undo_id, new_lease): (u32, i64),
        mut on_written: impl FnMut(&[usize]),
    ) -> Result<(), Error> {
        let mut operations_max = OPERATIONS_MAX;
        // Each pass finishes or skips a step, or halves the size of the transactions.
        while !queue.is_empty() {
            let batch = self.take_batch(&mut queue, operations_max);
            let txn = self.transaction(&batch, new_lease)?;
            let written = cluster.call(&txn, |client, txn| async move {
                let mut request = Request::new(txn);
                let id =
                    MetadataValue::try_from(format_undo_id(undo_id)).expect("hexadecimal digits are valid metadata");
                if undo_id != 0 {
                    request.metadata_mut().insert(UNDO_METADATA, id);
                }
                client.kv().txn(request).await
            });
            let again = match written.await {
                Ok(response) if response.succeeded => {
                    on_written(&batch);
                    Vec::new()
                }
                Ok(response) => self.keep_unchanged(&batch, response.responses)?,
                Err(Error::Rpc(status)) if is_too_large(&status) && batch.len() > 1 => {
                    operations_max = batch.len() / 2;
                    batch.clone()
                }
                Err(Error::Rpc(status)) if is_too_large(&status) => {
                    self.steps[batch[0]].skip = Some(Skip::TooLarge);
                    Vec::new()
                }
                Err(Error::Rpc(status)) if status.message() == Api::LeaseNotFound.message() => {
                    Some(self.keep_leased(cluster, &batch).await?)
                        .filter(|again| again.len() < batch.len())
                        .ok_or(status)?
                }
                Err(Error::Rpc(status)) if status.code() == Code::PermissionDenied => {
                    return Err(name_denied_key(cluster, txn, status).await.into());
                }
                Err(error) => return Err(error),
            };
            again.into_iter().rev().for_each(|step| queue.push_front(step));
        }
        Ok(())
    }

    /// The lease for keys whose own is gone; 0 if they get none.
    async fn grant_lease(&self, cluster: &Failover) -> Result<i64, Error> {
        let is_needed =
            self.steps.iter().any(|step| step.skip.is_none() && step.target.is_some_and(|target| target.is_lease_gone));
        let (LostLease::Renew(ttl), true) = (self.options.lost_lease, is_needed) else { return Ok(0) };
        // A repeated grant only leaves an unused lease, which expires.
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        Ok(cluster.call(&request, |client, request| async move { client.lease().lease_grant(request).await }).await?.id)
    }

    fn take_batch(&self, queue: &mut VecDeque<usize>, operations_max: usize) -> Vec<usize> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(step) = queue.front().map(|step| &self.steps[*step]).filter(|_| batch.len() < operations_max) {
            bytes += 3 * step.key.len() + step.target.map_or(0, |target| target.value.bytes);
            if bytes > TRANSACTION_BYTES_MAX && !batch.is_empty() {
                break;
            }
            batch.extend(queue.pop_front());
        }
        batch
    }

    /// If any key has changed, the transaction reads them all instead.
    fn transaction(&self, batch: &[usize], new_lease: i64) -> Result<pb::TxnRequest, Error> {
        let mut txn = pb::TxnRequest::default();
        for step in batch.iter().map(|step| &self.steps[*step]) {
            let key = step.key.clone();
            txn.compare.push(pb::Compare {
                result: CompareResult::Equal.into(),
                target: CompareTarget::Mod.into(),
                key: key.clone(),
                target_union: Some(TargetUnion::ModRevision(step.expected)),
                ..Default::default()
            });
            let read = Op::RequestRange(pb::RangeRequest { key: key.clone(), ..Default::default() });
            txn.failure.push(pb::RequestOp { request: Some(read) });
            let write = match step.target {
                Some(target) => {
                    let lease = if target.is_lease_gone { new_lease } else { target.lease };
                    Op::RequestPut(pb::PutRequest {
                        key,
                        value: self.values.read(target.value)?,
                        lease,
                        ..Default::default()
                    })
                }
                None => Op::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
            };
            txn.success.push(pb::RequestOp { request: Some(write) });
        }
        Ok(txn)
    }

    /// After a failed comparison, returns the steps whose keys are unchanged. Another key either has the wanted value, for example from an
    /// attempt whose response was lost, or is skipped.
    fn keep_unchanged(&mut self, batch: &[usize], read: Vec<pb::ResponseOp>) -> Result<Vec<usize>, Error> {
        let mut again = Vec::new();
        for (number, response) in batch.iter().zip(read) {
            let Some(OpResponse::ResponseRange(found)) = response.response else { continue };
            let (step, current) = (&self.steps[*number], found.kvs.into_iter().next());
            if current.as_ref().map_or(0, |kv| kv.mod_revision) == step.expected {
                again.push(*number);
            } else if !current.as_ref().is_some_and(|kv| step.traits.is_regenerated_as(&Traits::of(&kv.value)))
                && current.map(|kv| kv.value) != self.target(step)?.map(|kv| kv.value)
            {
                self.steps[*number].skip = Some(Skip::ChangedAfterPlan);
            }
        }
        match again.len() < batch.len() {
            true => Ok(again),
            false => Err(Status::internal("a transaction failed although none of its keys had changed").into()),
        }
    }

    /// Skips the steps whose lease has ended since the plan was made, and returns the others.
    async fn keep_leased(&mut self, cluster: &Failover, batch: &[usize]) -> Result<Vec<usize>, Error> {
        let lease = |plan: &Plan, step: usize| {
            plan.steps[step].target.filter(|target| !target.is_lease_gone).map_or(0, |target| target.lease)
        };
        let leases: BTreeSet<i64> = batch.iter().map(|step| lease(self, *step)).collect();
        for id in leases {
            if is_lease_gone(cluster, id).await? {
                for step in batch {
                    if lease(self, *step) == id {
                        self.steps[*step].skip = Some(Skip::LeaseGone(id));
                    }
                }
            }
        }
        Ok(batch.iter().copied().filter(|step| self.steps[*step].skip.is_none()).collect())
    }
}
