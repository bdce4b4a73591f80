//! Takes over the state of an etcd member at its position in the Raft log, so that the cluster continues with etcd's log.
//!
//! Each member is converted separately, at the index that its etcd had applied. A member that was behind applies the following entries
//! here, so everything that etcd does not record, or records differently on each member, would differ. The state is therefore
//! *converting* until the first leader sets the feature level. No client is served before that, and these rules make all members equal:
//!
//! - A lease has the grant index 0, like the imported ones.
//! - The leader replaces each password hash with its own, because every member of etcd 3.4 chose its own salt.
//! - The index of the configuration, the integrity hash and the change log start at the entry that sets the level.

use std::sync::Arc;

use quorate_api::etcdserverpb as pb;

use super::checks::Refusal;
use super::{AppliedIndex, Machine, Response, Turn};
use crate::backend::Family;
use crate::log::Index;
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
}

impl Turn<'_> {
    /// Completes an import (`adopt`) as the state that etcd had at `applied`, with its members and alarms.
    pub fn take_over(&mut self, applied: AppliedIndex, mut membership: Membership, alarms: &[pb::AlarmMember]) {
        assert_eq!(self.machine.applied.index, 0, "only an imported state can be taken over");
        assert!(applied.index > 0, "a member that joins later must get this state as a snapshot");
        self.machine.applied = applied;
        self.machine.core.feature_level = 0;
        self.machine.integrity.suspend();
        self.adopt_timeline(None);
        membership.set_index(applied.index);
        self.members.extend(membership.members().map(|member| member.id).chain(membership.removed()));
        self.members_changed = true;
        self.machine.membership = membership;
        for &pb::AlarmMember { member_id, alarm } in alarms {
            self.machine.alarms.raised.insert((alarm, member_id));
            self.rows.put(Family::Meta, alarms::row_key(alarm, member_id), vec![mvcc::rows::FORMAT].into());
        }
    }

    /// Stores the leader's hash of an unchanged password. The auth revision stays the same, so signed tokens remain valid.
    pub(super) fn align_password(&mut self, request: pb::AuthUserChangePasswordRequest) -> Result<Response, Refusal> {
        let touched = Arc::make_mut(&mut self.machine.auth).replace_hash(request)?;
        self.store_auth(&touched);
        Ok(Response::Done)
    }

    /// Ends the conversion, if there is one. All members do this at the same entry.
    pub(super) fn end_conversion(&mut self) {
        if self.machine.is_converting() {
            let machine = &mut *self.machine;
            machine.integrity.resume(machine.core.state.revision);
            machine.membership.set_index(machine.applied.index);
            self.members_changed = true;
        }
    }
}
