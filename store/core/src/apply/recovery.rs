//! Applies a quorum recovery to the replicated state. It changes the configuration and the timeline, but no data.

use quorate_api::admin::timeline::Cause;

use super::Turn;
use crate::alarms::row_key;
use crate::backend::Family;
use crate::log::{Index, Term};
use crate::membership::{self, Member};

impl Turn<'_> {
    /// Makes `survivor` the only member, as an entry at `index` would. It needs a separate turn. Also removes the
    /// alarms of all lost members, which could never be disarmed and would block all writes.
    pub fn recover(&mut self, index: Index, term: Term, survivor: Member) {
        self.recover_as(index, term, survivor, true);
    }

    /// Like `recover`. Unless the data may be a test copy, the cluster stays attached to its replication group.
    pub fn recover_as(&mut self, index: Index, term: Term, survivor: Member, may_be_copy: bool) {
        assert!(self.outcomes.is_empty() && self.change.is_none(), "a recovery must be applied in a separate turn");
        self.advance(index, term);
        self.end_timeline(Cause::Recovery);
        self.recover_standby(may_be_copy);
        let id = survivor.id;
        let membership = &mut self.machine.membership;
        if membership.is_removed(id) {
            self.rows.delete(Family::Members, membership::removed_key(id));
        }
        self.members.extend(membership.recover(index, survivor));
        self.members_changed = true;
        let lost: Vec<_> =
            self.machine.alarms.raised.extract_if(.., |(_, member)| membership.is_removed(*member)).collect();
        for (alarm, member) in lost {
            self.rows.delete(Family::Meta, row_key(alarm, member));
            self.alarms_changed = true;
        }
    }
}
