//! Takes over the state of an etcd member at its position in the Raft log, so that the cluster continues with etcd's log.
//!
//! Each member is converted separately, at the index that its etcd had applied. A member that was behind applies the following entries
//! here, so everything that etcd does not record, or records differently on each member, would differ. The state is therefore
//! *converting* until the first leader sets the feature level. No client is served before that, and these rules make all members equal:
//!
//! - A lease has the grant index 0, like the imported ones.
//! - Commands follow etcd's rules where Quorate's differ, because other members have applied them in etcd.
//! - The leader replaces the users and roles with its own. Every member of etcd 3.4 chose its own salt for a password.
//! - The index of the configuration, the integrity hash and the change log start at the entry that sets the level. The hash starts with a
//!   digest of the state, so members that differ anyway are found at once.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::changes::row_hash;
use quorate_api::etcdserverpb::{self as pb, alarm_request::AlarmAction, request_op::Request as Op};

use super::auth::permit;
use super::checks::Rejection;
use super::{AppliedIndex, Error, Machine, Response, Turn};
use crate::backend::{Family, View};
use crate::command::{self, Command, Request};
use crate::log::{Entry, EntryKind, Index};
use crate::membership::Membership;
use crate::{alarms, mvcc};

impl Machine {
    /// Whether this state was taken over from etcd, and no leader has set the feature level since.
    pub(super) fn is_converting(&self) -> bool {
        self.integrity.is_suspended()
    }

    /// The grant index of a lease that the current entry grants.
    pub(super) fn grant_index(&self) -> Index {
        if self.is_converting() { 0 } else { self.applied.index }
    }

    /// The part of a request whose permissions are checked. Older patch releases of etcd check neither nested transactions, nor the lease
    /// and `prev_kv` of a put in a transaction. The log does not show the release, and a write that etcd acknowledged must not be denied.
    /// A mixed cluster has no such release.
    pub(super) fn checked<'r>(&self, request: &'r Request) -> Cow<'r, Request> {
        let (Request::Txn(txn), true) = (request, self.is_converting() && self.etcd.is_none()) else {
            return Cow::Borrowed(request);
        };
        let mut txn = txn.clone();
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut op.request {
                Some(Op::RequestPut(put)) => (put.lease, put.prev_kv) = (0, false),
                Some(Op::RequestTxn(_)) => op.request = None,
                _ => {}
            }
        }
        Cow::Owned(Request::Txn(txn))
    }

    /// Whether etcd's releases disagree on the effect of this command, given the current users, leases and alarms.
    ///
    /// # Errors
    /// The rows are unreadable.
    pub fn is_ambiguous(&self, view: &dyn View, command: &Command) -> Result<bool, mvcc::Error> {
        let is_permitted =
            |request: &Request| permit(&self.auth, view, &command.caller(), request).map(|permitted| permitted.is_ok());
        Ok(match &command.request {
            Request::Txn(txn) if self.auth.is_enabled() && is_permitted(&self.checked(&command.request))? => {
                let denies_range =
                    |orders_ends: bool| self.auth.etcd_denies_inverted_range(&command.user, txn, orders_ends);
                !is_permitted(&command.request)? || denies_range(false) || denies_range(true)
            }
            // Before 3.6, raising or disarming one type lifts the other.
            Request::Alarm(request) if request.action() != AlarmAction::Get => {
                let has_other = |raised: pb::AlarmMember| raised.alarm != request.alarm;
                self.alarms.iter().any(has_other)
            }
            _ => false,
        })
    }

    /// Hashes the revisions and the ids of the leases. Hashing the keys would block apply for too long.
    fn digest(&self) -> u64 {
        let numbers = [self.revision(), self.compact_revision().max(0)].into_iter().chain(self.leases.keys().copied());
        numbers.fold(0, |hash: u64, number| row_hash("", &hash.to_be_bytes(), &number.to_be_bytes()))
    }
}

impl Turn<'_> {
    /// Completes an import (`adopt`) as the state that etcd had at `applied`, with its members and alarms.
    pub fn take_over(&mut self, applied: AppliedIndex, mut membership: Membership, alarms: &[pb::AlarmMember]) {
        assert_eq!(self.machine.applied.index, 0, "only an imported state can be taken over");
        assert!(applied.index > 0, "a member that joins later must get this state as a snapshot");
        self.machine.applied = applied;
        self.machine.core.feature_level = 0;
        self.start_conversion();
        membership.set_index(applied.index);
        self.members.extend(membership.members().map(|member| member.id).chain(membership.removed()));
        self.members_changed = true;
        self.machine.membership = membership;
        for &pb::AlarmMember { member_id, alarm } in alarms {
            self.machine.alarms.raised.insert((alarm, member_id));
            self.rows.put(Family::Meta, alarms::row_key(alarm, member_id), vec![mvcc::rows::FORMAT].into());
        }
    }

    /// Applies entries of etcd's log up to the first that [is ambiguous](Machine::is_ambiguous), and returns its index. The turn must be
    /// discarded, because they may be uncommitted.
    ///
    /// # Errors
    /// As [`Turn::entry`].
    pub fn find_ambiguous(mut self, entries: &[Entry]) -> Result<Option<Index>, Error> {
        for Entry { index, term, kind, data } in entries.iter().cloned() {
            let data = if kind == EntryKind::Normal { data } else { Bytes::new() };
            for command in command::decode(data.clone()).map_err(|source| Error::Command { index, source })? {
                if self.machine.is_ambiguous(&self.rows, &command)? {
                    return Ok(Some(index));
                }
            }
            self.entry(index, term, data)?;
        }
        Ok(None)
    }

    pub(super) fn start_conversion(&mut self) {
        self.machine.integrity.suspend();
        self.adopt_timeline(None);
    }

    pub(super) fn grant_permission_as_etcd(
        &mut self,
        request: pb::AuthRoleGrantPermissionRequest,
    ) -> Result<Response, Rejection> {
        let touched = Arc::make_mut(&mut self.machine.auth).grant_permission_as_etcd(request)?;
        self.store_auth(&touched);
        Ok(Response::Auth(self.header()))
    }

    /// Ends the conversion, if there is one. All members do this at the same entry.
    pub(super) fn end_conversion(&mut self) {
        if self.machine.is_converting() {
            let machine = &mut *self.machine;
            machine.integrity.resume(machine.revision(), machine.digest());
            machine.membership.set_index(machine.applied.index);
            self.members_changed = true;
            self.store_etcd(None);
        }
    }
}
