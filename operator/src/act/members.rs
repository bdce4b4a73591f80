//! Performs actions on members: on the member that the action names, or otherwise on the leader.

use quorate_api::admin::{FoundRequest, RecoverRequest};

use crate::member_client::{self, Member};
use crate::observed::MemberState;
use crate::plan::Action;

use super::{Context, Error};

/// Performs an action on a member.
pub async fn call(context: &Context<'_>, action: &Action) -> Result<(), Error> {
    let ordinal = target(context, action).ok_or(Error::NoMember)?;
    let at_member = |source| Error::Member { pod: context.desired.pod(ordinal), source };
    let mut member = connect(context, ordinal).await?;
    perform(context, &mut member, action).await.map_err(at_member)
}

fn target(context: &Context<'_>, action: &Action) -> Option<u32> {
    match action {
        Action::Found { ordinal, .. }
        | Action::Admit { ordinal, .. }
        | Action::Adopt { ordinal, .. }
        | Action::SetAside { ordinal, .. }
        | Action::Drain { ordinal, .. }
        | Action::Fence { ordinal, .. }
        | Action::Recover { ordinal, .. }
        | Action::SetTimers { ordinal, .. }
        | Action::SetLimits { ordinal, .. }
        | Action::SetLeaderPreference { ordinal, .. }
        | Action::SetLogLevel { ordinal, .. }
        | Action::Defragment { ordinal } => Some(*ordinal),
        _ => leader(context),
    }
}

pub(super) fn leader(context: &Context<'_>) -> Option<u32> {
    let mut members = context.observation.observed.members.iter();
    members.find(|(_, seen)| seen.state().is_some_and(MemberState::leads)).map(|(ordinal, _)| *ordinal)
}

pub(super) async fn connect(context: &Context<'_>, ordinal: u32) -> Result<Member, Error> {
    let observation = context.observation;
    let address = observation.observed.pods.get(&ordinal).and_then(|pod| pod.address.as_deref());
    let (Some(address), Some(access)) = (address, &observation.access) else { return Err(Error::NoMember) };
    Member::connect(address, &context.desired.pod_host(ordinal), access)
        .await
        .map_err(|source| Error::Member { pod: context.desired.pod(ordinal), source })
}

async fn perform(context: &Context<'_>, member: &mut Member, action: &Action) -> Result<(), member_client::Error> {
    let desired = context.desired;
    let owner_name = desired.owner_name();
    let owner = (desired.uid.as_str(), owner_name.as_str());
    match action {
        Action::Found { ordinal, disk_id, cluster_id } => {
            let request = FoundRequest {
                owner_uid: desired.uid.clone(),
                owner_name: owner_name.clone(),
                member_name: desired.pod(*ordinal),
                peer_urls: vec![desired.peer_url(*ordinal)],
                expected_cluster_id: cluster_id.0,
                disk_id: disk_id.clone(),
            };
            member.found(request).await
        }
        Action::Admit { member_id, disk_id, configuration, .. } => {
            member.admit(*member_id, disk_id, owner, configuration).await
        }
        Action::Adopt { cluster_id, .. } => member.adopt(*cluster_id, owner).await,
        Action::SetAside { owner_uid, .. } => member.set_aside(owner_uid).await,
        Action::ChangeMembership { expected_index, change } => member.change(*expected_index, change).await,
        Action::Drain { draining, .. } => member.drain(*draining).await,
        Action::HandOver { to } => member.hand_over(*to).await,
        Action::Fence { disk_id, generation, fenced, .. } => member.fence(disk_id, *generation, *fenced).await,
        Action::Recover { disk, from, incident, cluster_id, is_copy, .. } => {
            let request = RecoverRequest {
                cluster_id: from.0,
                member_id: disk.member_id.0,
                disk_id: disk.disk_id.clone(),
                owner_uid: desired.uid.clone(),
                incident: incident.clone(),
                expected_cluster_id: cluster_id.0,
                copied: *is_copy,
            };
            member.recover(request).await
        }
        Action::SetTimers { generation, timers, .. } => member.set_timers(*generation, *timers).await,
        Action::SetLimits { generation, limits, .. } => member.set_limits(*generation, *limits).await,
        Action::SetLeaderPreference { preference, .. } => member.set_leader_preference(preference).await,
        Action::SetLogLevel { generation, level, .. } => member.set_log_level(*generation, level).await,
        Action::SetAuth { enabled } => member.set_auth(*enabled).await,
        Action::Defragment { .. } => member.defragment().await,
        Action::Compact { revision } => member.compact(*revision).await,
        Action::PromoteStandby { attempt, options } => member.start_promotion(*attempt, *options).await,
        Action::PromoteRestored { cluster_id } => member.promote_restored(*cluster_id).await,
        Action::Rejoin(request) => member.start_rejoin(request.clone()).await,
        Action::Disarm { member: of } => member.disarm(*of).await,
        Action::RaiseFeatureLevel { level } => member.raise_feature_level(*level).await,
        other => unreachable!("{} is not an action on a member; `act` sends only those here", other.name()),
    }
}
