//! The state machine of a mixed cluster, which applies etcd's log as an etcd of the cluster's version does.
//!
//! The state is also *converting* (`conversion.rs`), so it has no feature level and records nothing that etcd lacks. One entry finalizes it.

use bytes::Bytes;
use prost::Message;
use quorate_api::Error as ApiError;
use quorate_api::admin::StandbyStep;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op};

use super::checks::Rejection;
use super::{Machine, Response, Turn};
use crate::auth::Auth;
use crate::backend::{Family, View};
use crate::command::etcd::{self, Finalize, Step};
use crate::command::{Command, Request};
use crate::mvcc::rows::FORMAT;
use crate::mvcc::txn::check_range;
use crate::{feature, mvcc, standby};

const KEY: &[u8] = b"etcd";

/// What etcd replicates and Quorate does not. It exists until the cluster is finalized.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EtcdState {
    /// Such as `3.7.0`; empty until a leader has decided it.
    #[prost(string, tag = "1")]
    pub cluster_version: String,
    /// Empty unless a downgrade is enabled.
    #[prost(string, tag = "2")]
    pub downgrade_target: String,
    /// Whether etcd has stored the remaining TTL of any lease, with which its next leader would continue.
    #[prost(bool, tag = "3")]
    pub has_checkpoints: bool,
    /// The types of the raised alarms that etcd 3.5 does not enforce. It enforces only the type that was raised last, and none once a type
    /// is disarmed.
    #[prost(int32, repeated, tag = "4")]
    pub lifted_alarms: Vec<i32>,
    /// Whether this member has applied a write to the v2 store of etcd 3.5, whose keys it does not keep.
    #[prost(bool, tag = "5")]
    pub has_v2_data: bool,
}

impl EtcdState {
    /// # Errors
    /// The row is unreadable.
    pub fn load(view: &dyn View) -> Result<Option<EtcdState>, mvcc::Error> {
        let decode = |value: &[u8]| EtcdState::decode(value.strip_prefix(&[FORMAT])?).ok();
        let malformed = || mvcc::Error::malformed(Family::Meta, KEY, "it is not the state of a mixed cluster");
        view.get(Family::Meta, KEY)?.map(|value| decode(&value).ok_or_else(malformed)).transpose()
    }

    /// Before 3.7, only the proposer checks the top-level ranges of a transaction.
    pub fn is_before_3_7(&self) -> bool {
        self.is_before(7)
    }

    /// Before 3.6, etcd has a v2 store, which is also the authority on the members.
    pub fn is_before_3_6(&self) -> bool {
        self.is_before(6)
    }

    fn is_before(&self, minor: u32) -> bool {
        let own = self.cluster_version.strip_prefix("3.").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
        own.is_some_and(|own| (1..minor).contains(&own))
    }
}

impl Machine {
    /// `None` unless the cluster is mixed.
    pub fn etcd(&self) -> Option<&EtcdState> {
        self.etcd.as_ref()
    }

    /// Whether an alarm of this type rejects writes.
    pub(super) fn enforces(&self, alarm: pb::AlarmType) -> bool {
        self.alarms.is_raised(alarm)
            && self.etcd.as_ref().is_none_or(|etcd| !etcd.lifted_alarms.contains(&alarm.into()))
    }
}

impl Turn<'_> {
    /// Sets the TTL to which grants are raised in a mixed cluster. etcd's members derive it from their own election timeout.
    #[must_use]
    pub fn with_lease_ttl_min(mut self, seconds: i64) -> Self {
        self.lease_ttl_min_s = seconds;
        self
    }

    /// Makes a state that was taken over from etcd that of a mixed cluster.
    pub fn adopt_etcd(&mut self, state: EtcdState) {
        assert!(self.machine.is_converting(), "a mixed cluster has no feature level");
        self.store_etcd(Some(state));
    }

    /// A member that replays etcd's log from its start becomes mixed at the first request.
    pub(super) fn note_format(&mut self, data: &[u8]) {
        if self.machine.feature_level() == 0 && self.machine.etcd.is_none() && etcd::is_entry(data) {
            self.start_conversion();
            self.adopt_etcd(EtcdState::default());
        }
    }

    pub(super) fn store_etcd(&mut self, state: Option<EtcdState>) {
        let key = Bytes::from_static(KEY);
        match &state {
            _ if state == self.machine.etcd => {}
            Some(state) => self.rows.put(Family::Meta, key, [&[FORMAT][..], &state.encode_to_vec()].concat().into()),
            None => self.rows.delete(Family::Meta, key),
        }
        self.machine.etcd = state;
    }

    /// Applies a command with the deviations of etcd.
    pub(super) fn command_as_etcd(&mut self, mut command: Command) -> Result<Response, Rejection> {
        let errors = self.remove_failing_ranges(&mut command);
        let orders_ends = !self.machine.etcd.as_ref().is_some_and(EtcdState::is_before_3_7);
        match &mut command.request {
            Request::LeaseGrant(grant) => grant.ttl = grant.ttl.max(self.lease_ttl_min_s),
            Request::Alarm(request) if self.machine.etcd.as_ref().is_some_and(EtcdState::is_before_3_6) => {
                return Ok(self.alarm_as_etcd_3_5(request));
            }
            Request::Txn(txn)
                if self.machine.auth.is_enabled()
                    && self.machine.auth.etcd_denies_inverted_range(&command.user, txn, orders_ends) =>
            {
                return Err(ApiError::PermissionDenied.into());
            }
            _ => {}
        }
        let response = self.command(command)?;
        let Response::Txn(pb::TxnResponse { succeeded, .. }) = response else { return Ok(response) };
        match &errors[usize::from(!succeeded)] {
            None => Ok(response),
            Some(error) => Err(ApiError::Unmapped(format!(
                "etcdserver: the transaction was applied, but its range failed: {error}"
            ))
            .into()),
        }
    }

    fn alarm_as_etcd_3_5(&mut self, request: &pb::AlarmRequest) -> Response {
        let was_raised = self.machine.alarms.is_raised(request.alarm());
        let response = self.alarm(request);
        let alarms = &self.machine.alarms;
        if alarms.is_raised(request.alarm()) != was_raised {
            let mut lifted_alarms: Vec<i32> = alarms.iter().map(|raised| raised.alarm).collect();
            lifted_alarms.retain(|alarm| *alarm != request.alarm);
            lifted_alarms.dedup();
            self.store_etcd(self.machine.etcd.clone().map(|state| EtcdState { lifted_alarms, ..state }));
        }
        response
    }

    /// Removes the ranges that would fail a transaction which etcd's other members apply. Returns an error of each branch.
    fn remove_failing_ranges(&self, command: &mut Command) -> [Option<ApiError>; 2] {
        if !self.machine.etcd.as_ref().is_some_and(EtcdState::is_before_3_7) {
            return [None, None];
        }
        let (auth, caller) = (&self.machine.auth, command.caller());
        let Request::Txn(txn) = &mut command.request else { return [None, None] };
        let error_of = |op: &pb::RequestOp| {
            let Some(Op::RequestRange(range)) = &op.request else { return None };
            let alone = || pb::TxnRequest { success: vec![op.clone()], ..Default::default() };
            let is_denied = auth.is_enabled() && auth.etcd_denies_inverted_range(&caller.user, &alone(), false);
            (auth.permit_read(&caller, &range.key, &range.range_end).err())
                .or(is_denied.then_some(ApiError::PermissionDenied))
                .or_else(|| check_range(&self.machine.state(), range).err()?.for_client())
        };
        [&mut txn.success, &mut txn.failure].map(|ops| {
            let error = ops.iter().find_map(error_of)?;
            ops.retain(|op| error_of(op).is_none());
            Some(error)
        })
    }

    pub(super) fn etcd_step(&mut self, step: Step) -> Result<(), Rejection> {
        let Some(mut state) = self.machine.etcd.clone() else { return Ok(()) };
        match step {
            Step::ClusterVersion(version) => {
                state.cluster_version = version;
                if !state.is_before_3_6() {
                    // Every etcd member has restarted, which requires an empty v2 store.
                    (state.lifted_alarms, state.has_v2_data) = Default::default();
                }
            }
            Step::V2Write => state.has_v2_data = true,
            Step::Downgrade(target) => state.downgrade_target = target,
            Step::Checkpoints(checkpoints) => {
                state.has_checkpoints |= checkpoints.iter().any(|checkpoint| checkpoint.remaining_ttl > 0);
            }
            Step::Finalize(finalize) => return self.finalize(finalize),
        }
        self.store_etcd(Some(state));
        Ok(())
    }

    fn finalize(&mut self, Finalize { feature_level, promised, users }: Finalize) -> Result<(), Rejection> {
        let (auth, users) = (&self.machine.auth, users.unwrap_or_default());
        if self.machine.membership.members().any(|member| !promised.contains(&member.id))
            || (users.revision, users.enabled) != (auth.revision(), auth.is_enabled())
        {
            let reason =
                "etcdserver: the members or the users changed while the cluster was being finalized: try again";
            return Err(ApiError::Unmapped(reason.to_owned()).into());
        }
        if feature_level > feature::KNOWN {
            return Err(Rejection::Level(feature_level));
        }
        if **auth != Auth::default() {
            self.standby_step(StandbyStep { term: 0, kind: Some(standby::Step::Users(users)) })?;
        }
        self.end_conversion();
        self.raise_level(feature_level.max(feature::USERS));
        Ok(())
    }
}
