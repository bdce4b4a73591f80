//! Membership changes requested by the operator, with the checks that need more than the configuration itself, and
//! raising the feature level.

use quorate_api::Error as ApiError;
use quorate_api::admin;
use quorate_api::admin::change_membership_request::Change as Wanted;
use quorate_api::admin::member_change::Change as WantedOne;
use quorate_core::membership::{Change, Member, Refused, added_member_id};
use tonic::Status;

use crate::member::{self, NotRaised};
use crate::state::call::Call;
use crate::state::store::Store;
use crate::sys::clock::unix_seconds;

pub(super) fn requested(wanted: Option<Wanted>) -> Result<Change, Status> {
    let missing = || Status::invalid_argument("change is missing");
    Ok(match wanted.ok_or_else(missing)? {
        Wanted::AddLearner(member) => Change::AddLearner(learner(member)?),
        Wanted::Promote(id) => Change::Promote(id),
        Wanted::Remove(id) => Change::Remove(id),
        Wanted::Joint(admin::JointChange { changes }) => {
            let one = |change: admin::MemberChange| match change.change.ok_or_else(missing)? {
                WantedOne::AddLearner(member) => Ok(Change::AddLearner(learner(member)?)),
                WantedOne::Promote(id) => Ok(Change::Promote(id)),
                WantedOne::Remove(id) => Ok(Change::Remove(id)),
            };
            Change::Joint(changes.into_iter().map(one).collect::<Result<_, Status>>()?)
        }
    })
}

/// Converts the operator's description of a learner, which must name its data directory by `disk_id`.
fn learner(member: admin::Member) -> Result<Member, Status> {
    if member.disk_id.is_empty() {
        return Err(Status::invalid_argument(
            "disk_id is missing: a learner must be added for a specific data directory",
        ));
    }
    if member.peer_urls.is_empty() {
        return Err(ApiError::MemberBadURLs.into());
    }
    let mut member = Member::from_message(member);
    if member.id == 0 {
        member.id = added_member_id(&member.peer_urls, unix_seconds());
    }
    Ok(member)
}

/// Applies a membership change. Must run on the leader.
pub(super) async fn apply_change(
    store: &Store,
    call: &Call,
    change: Change,
    expected_index: u64,
) -> Result<(), Status> {
    let promotes = matches!(change, Change::Promote(_));
    let changed = match change {
        Change::Joint(changes) => store.cluster(call).change_jointly(changes, expected_index).await,
        Change::Promote(id) if !store.cluster(call).is_caught_up(id).await? => Err(ApiError::LearnerNotReady.into()),
        change => store.cluster(call).change(change, Some(expected_index)).await,
    };
    if promotes {
        store.cluster(call).note_promotion(changed.as_ref().err());
    }
    changed.map_err(|rejected| {
        let text = rejected.to_string();
        match rejected {
            Refused::Api(error) => Status::from(error),
            Refused::Moved { .. } | Refused::InFlight => Status::aborted(text),
            Refused::Malformed { .. } => Status::invalid_argument(text),
            Refused::FeatureLevel { .. } | Refused::NotJoint => Status::failed_precondition(text),
        }
    })
}

/// Raises the feature level, once every member is known to support it.
pub(super) async fn raise_feature_level(store: &Store, level: u32) -> Result<(), Status> {
    member::raise_feature_level(store, level).await.map_err(|rejected| match rejected {
        NotRaised::Api(error) => error.into(),
        rejected => Status::failed_precondition(rejected.to_string()),
    })
}
