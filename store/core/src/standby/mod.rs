//! The rules of standby clusters that both the state machine and the server need (`docs/design/standby.md`).
//!
//! A standby changes only through [`StandbyStep`]s, which its leader derives from the source. `seed` and `batch` turn the source's
//! history into steps, `replication` drives them, `promotion` takes over from the source, and `apply::standby` applies the steps.
//! `epoch` orders promotions, `peers` decides what a cluster does when it meets another, and `continuity` compares their histories.

mod batch;
pub mod continuity;
pub mod epoch;
pub mod forwarded;
pub mod peers;
pub mod promotion;
pub mod replication;
mod seed;

pub use batch::{Batcher, Gap};
pub use quorate_api::admin::standby_state::Phase;
pub use quorate_api::admin::standby_step::Kind as Step;
pub use quorate_api::admin::{StandbyState, StandbyStep};
pub use seed::{SeedError, Seeder, Stager, compaction_step, needs_linearizable_snapshot};

use quorate_api::Error as ApiError;
use quorate_api::admin::GroupState;
use quorate_api::etcdserverpb::AlarmType;

use crate::alarms::Alarms;
use crate::feature;
use crate::log::MemberId;
use crate::membership::Membership;

/// A forced promotion skips at least this many revisions, like a restore, so that no client confuses new revisions with lost ones.
pub const FORCED_BUMP: i64 = 1_000_000_000;
/// The attempt's number must fit into the id of its fence.
pub const ATTEMPTS_MAX: u32 = u16::MAX as u32;
/// The top 16 bits of a fence's id: "QU".
const FENCE_TAG: u64 = 0x5155;
/// The fence that an unattached primary raises on itself when it meets another primary. No standby has the `fence_owner` 0.
pub const OWN_FENCE: MemberId = fence_id(0, ATTEMPTS_MAX);

const REJECTED: &str = "etcdserver: this cluster is a standby: send the request to its source, or promote it first";

/// The error of a command that a standby does not apply. The command had no effect.
pub fn rejection() -> ApiError {
    ApiError::Unmapped(REJECTED.to_owned())
}

/// Whether the state is that of a standby.
pub fn is_standby(state: &StandbyState) -> bool {
    state.phase() != Phase::Primary
}

/// The part of the state that feature level 12 has added; empty below that level.
pub fn group(state: &StandbyState) -> &GroupState {
    static EMPTY: GroupState = GroupState {
        epochs: Vec::new(),
        successor: None,
        reserved: None,
        unattached: false,
        source_position: None,
        fork_revision: 0,
        seed: None,
        lease_changes: 0,
        denied: false,
        rejoining: false,
        resets: 0,
        discarded_revision: 0,
        watch_floor: 0,
        needs_seed: false,
        task: None,
        users_diverged: false,
        endpoints: Vec::new(),
    };
    state.group.as_ref().unwrap_or(&EMPTY)
}

/// Whether a complete seed is being applied, which does not need the source.
pub fn is_unstaging(state: &StandbyState) -> bool {
    state.phase() == Phase::Seeding && group(state).seed.is_some()
}

/// The feature level that a step requires.
pub fn feature_level(step: &Step) -> u32 {
    use Step::*;
    match step {
        Promote(promotion) if promotion.epoch.is_some() => feature::EPOCHS,
        Seed(_) | Replay(_) | Seeded(_) | Compact(_) | Leases(_) | Users(_) | Compared(_) | Problem(_) | Request(_)
        | Fence(_) | Abort(_) | Promote(_) | Demote(_) => feature::STANDBY,
        SourceFenced(_) | SourceUnfenced(_) => feature::SOURCE_FENCES,
        FenceChange(_) | Follow(_) | Renumber(_) | Freeze(_) | Reset(_) | Restored(_) | Attach(_) | Detach(_)
        | Verified(_) | Denied(_) | Stage(_) | Unstage(_) | LeaseUpdate(_) | Gap(_) | Task(_) | TaskResult(_)
        | Endpoint(_) => feature::EPOCHS,
    }
}

/// Whether this status is that of a new cluster that waits to be seeded. Such a cluster has no data, and accepts no writes.
pub fn is_unseeded(state: &StandbyState) -> bool {
    state.phase() == Phase::Seeding && state.source_cluster_id == 0
}

/// The member id of the CORRUPT alarm with which the standby with this `fence_owner` fences its source in one attempt. Each attempt has its own id, so
/// a delayed request to disarm an aborted attempt cannot lift the fence of the next.
pub const fn fence_id(owner: u32, attempt: u32) -> MemberId {
    FENCE_TAG << 48 | (owner as u64) << 16 | (attempt & ATTEMPTS_MAX) as u64
}

/// Whether some standby may have raised the alarm with this id.
pub fn is_fence_id(id: MemberId) -> bool {
    id >> 48 == FENCE_TAG
}

/// The attempt in which this standby cluster raised the alarm with this id, if it did.
pub fn attempt_of(owner: u32, id: MemberId) -> Option<u32> {
    let attempt = (id & u64::from(ATTEMPTS_MAX)) as u32;
    (fence_id(owner, attempt) == id).then_some(attempt)
}

/// Whether this attempt can never lead to a promotion any more. That stays true, so it can be decided on an outdated state.
pub fn is_aborted(state: &StandbyState, attempt: u32) -> bool {
    match state.phase() {
        Phase::Primary => false,
        Phase::Seeding | Phase::Following => attempt <= state.attempt,
        Phase::Checking | Phase::Fencing => attempt < state.attempt,
    }
}

/// The id of the alarm with which a standby has fenced this cluster, if one has.
pub fn fence(alarms: &Alarms, membership: &Membership) -> Option<MemberId> {
    fences(alarms, membership).next()
}

/// The ids of all such alarms.
pub fn fences(alarms: &Alarms, membership: &Membership) -> impl Iterator<Item = MemberId> {
    let ids = alarms.iter().filter(|raised| raised.alarm() == AlarmType::Corrupt).map(|raised| raised.member_id);
    ids.filter(|id| is_fence_id(*id) && membership.get(*id).is_none() && !membership.is_removed(*id))
}
