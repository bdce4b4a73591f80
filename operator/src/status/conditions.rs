//! Computes the conditions of a cluster: those of kstatus (Ready, Reconciling, Stalled) and Quorate's own.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::backup;
use crate::crd::{QuorateClusterStatus, whole_seconds};
use crate::desired::Desired;
use crate::kubernetes::protection::CLUSTERS;
use crate::observed::{MemberPhase, ObservedPod};
use crate::plan::{
    MaintenanceState, Step, awaited_feature_level, is_at_rest, is_hibernating, is_switching, maintenance_state,
    misnamed, outage_until_users_apply, shortages,
};
use crate::reason::{ConditionReason as Reason, StallReason, WaitReason};
use crate::record::{RestoreStage, Work};

use super::problems::{self, decisions};
use super::{View, certificates, type_, variables};

/// Longest message. The API server accepts 32768.
const MESSAGE_CHARS_MAX: usize = 1_024;

/// How long pods may take to start after hibernation before their members count as unhealthy.
const RESUMING_MAX: SignedDuration = SignedDuration::from_mins(2);

struct Draft {
    kind: &'static str,
    holds: bool,
    reason: String,
    message: String,
}

fn draft(kind: &'static str, holds: bool, reason: Reason, message: impl Into<String>) -> Draft {
    repeat(kind, holds, reason.as_str(), message)
}

/// A condition that repeats the reason of a step, a stall or a backup.
fn repeat(kind: &'static str, holds: bool, reason: &str, message: impl Into<String>) -> Draft {
    Draft { kind, holds, reason: reason.to_owned(), message: message.into() }
}

/// All conditions of a view.
pub(super) fn all(view: &View<'_>) -> Vec<Condition> {
    let draft = [
        ready(view),
        reconciling(view),
        stalled(view),
        available(view),
        quorum_lost(view),
        degraded(view),
        up_to_date(view),
        certificates_ready(view),
        storage(view),
        cluster_id(view),
        protection(view),
        maintained(view),
        deletion(view),
        paused(view),
    ];
    let draft = draft.into_iter().chain(backups(view)).chain(variables(view)).chain(users(view));
    draft.map(|draft| condition(draft, view.previous, view.desired.generation, view.now)).collect()
}

/// Why members are expected to be down: the cluster is hibernated or resuming. A paused cluster ignores the spec.
pub(super) fn at_rest(view: &View<'_>) -> Option<(Reason, &'static str)> {
    let (desired, pods) = (view.desired, &view.observed.pods);
    if is_hibernating(desired, view.observed) {
        return match pods.is_empty() {
            true => Some((Reason::Hibernated, "spec.hibernated is true: no pods run, and the volumes are kept")),
            false if desired.paused => None,
            false => Some((Reason::Hibernating, "spec.hibernated is true: the pods are stopping")),
        };
    }
    let before = view.previous?.conditions.iter().find(|one| one.type_ == type_::READY)?;
    let is_new = |since: Timestamp| view.now.duration_since(since) < RESUMING_MAX;
    let starts = |pod: &ObservedPod| pod.readiness_since.is_none_or(is_new) && pod.trouble.is_empty();
    let was_hibernated = match Reason::parse(&before.reason) {
        Some(Reason::Hibernating | Reason::Hibernated) => true,
        // Ready became false when the cluster resumed.
        Some(Reason::Resuming) => is_new(before.last_transition_time.0),
        _ => false,
    };
    let resumes = was_hibernated
        && !desired.paused
        && view.facts.healthy.len() < view.facts.voters.len()
        && view.observed.refused_pods.is_empty()
        && view.observed.pods.values().all(starts);
    resumes.then_some((Reason::Resuming, "the members are starting after hibernation"))
}

/// The status of an object with an invalid spec. The other fields keep their previous values.
pub fn invalid(
    previous: Option<&QuorateClusterStatus>,
    generation: i64,
    message: &str,
    now: Timestamp,
) -> QuorateClusterStatus {
    stalled_unseen(previous, generation, StallReason::InvalidSpec, message, now)
}

/// A stalled status for an object of which only the spec was read. The other fields keep their previous values.
pub(super) fn stalled_unseen(
    previous: Option<&QuorateClusterStatus>,
    generation: i64,
    reason: StallReason,
    message: &str,
    now: Timestamp,
) -> QuorateClusterStatus {
    let mut status = previous.cloned().unwrap_or_default();
    status.observed_generation = Some(generation);
    let ready = repeat(type_::READY, false, reason.as_str(), message);
    replace(&mut status, [ready].into_iter().chain(stall(reason, message)), previous, now);
    status
}

/// The same status, stalled for a reason outside the observation. An existing stall takes precedence.
pub(super) fn stalled_besides(
    mut status: QuorateClusterStatus,
    previous: Option<&QuorateClusterStatus>,
    reason: StallReason,
    message: &str,
    now: Timestamp,
) -> QuorateClusterStatus {
    let is_other = |one: &Condition| one.type_ == type_::STALLED && one.status == "True" && one.reason != reason;
    if !status.conditions.iter().any(is_other) {
        replace(&mut status, stall(reason, message), previous, now);
    }
    status
}

/// Stalled is true, so Reconciling must be false.
fn stall(reason: StallReason, message: &str) -> [Draft; 2] {
    let reason = reason.as_str();
    [repeat(type_::RECONCILING, false, reason, message), repeat(type_::STALLED, true, reason, message)]
}

fn replace(
    status: &mut QuorateClusterStatus,
    draft: impl IntoIterator<Item = Draft>,
    previous: Option<&QuorateClusterStatus>,
    now: Timestamp,
) {
    let generation = status.observed_generation.unwrap_or(0);
    let fresh: Vec<Condition> = draft.into_iter().map(|draft| condition(draft, previous, generation, now)).collect();
    status.conditions.retain(|old| fresh.iter().all(|new| new.type_ != old.type_));
    status.conditions.extend(fresh);
    status.phase = Some(super::phase::STALLED.to_owned());
}

/// The transition time changes only when the status flips.
fn condition(draft: Draft, previous: Option<&QuorateClusterStatus>, generation: i64, now: Timestamp) -> Condition {
    let status = if draft.holds { "True" } else { "False" };
    let before = previous.and_then(|status| status.conditions.iter().find(|one| one.type_ == draft.kind));
    let before = before.filter(|one| one.status == status);
    let since = before.map_or_else(|| whole_seconds(now), |one| one.last_transition_time.clone());
    Condition {
        type_: draft.kind.to_owned(),
        status: status.to_owned(),
        reason: draft.reason,
        message: draft.message.chars().take(MESSAGE_CHARS_MAX).collect(),
        observed_generation: Some(generation),
        last_transition_time: since,
    }
}

/// Ready: all desired voters are healthy, and the spec is applied. A hibernated cluster is ready too, because for GitOps tools it matches its spec. `Available`
/// shows that it does not serve.
fn ready(view: &View<'_>) -> Draft {
    let (facts, wanted) = (view.facts, view.desired.replicas);
    let voters = facts.voters.len();
    let all_serve = facts.healthy.len() == voters && view.ready_pods() as usize >= voters;
    let whole = all_serve && voters == wanted as usize && !is_switching(view.observed);
    let (doing, activity) = view.activity();
    let problems = problems::ranked(view, at_rest(view).is_some());
    if !problems.is_empty() {
        let (reason, message) = decisions(&problems.iter().collect::<Vec<_>>());
        return repeat(type_::READY, false, reason, message);
    }
    if let Some((reason, message)) = at_rest(view) {
        return draft(type_::READY, reason == Reason::Hibernated && is_spec_applied(view), reason, message);
    }
    let leader = view.observed.leader();
    if let Some(leader) = leader.filter(|leader| whole && !leader.standby.problem.is_empty()) {
        return repeat(type_::READY, false, WaitReason::AwaitSource.as_str(), leader.standby.problem.clone());
    }
    if let Some(message) = outage_until_users_apply(view.desired, view.observed).filter(|_| view.desired.paused) {
        return repeat(type_::READY, false, WaitReason::AwaitUsers.as_str(), message);
    }
    match view.step {
        _ if whole && view.overdue.is_none() && is_spec_applied(view) => {
            draft(type_::READY, true, Reason::AllMembersHealthy, view.member_count())
        }
        // The number of members is ignored, because scaling is paused too.
        Step::Paused if all_serve => {
            draft(type_::READY, false, Reason::Paused, "the spec is not applied while the cluster is paused")
        }
        Step::Wait { .. } | Step::Act { .. } => repeat(type_::READY, false, doing, activity),
        _ if facts.healthy.len() == voters && !all_serve => draft(
            type_::READY,
            false,
            Reason::MembersUnhealthy,
            format!("{} of {voters} pods are ready", view.ready_pods()),
        ),
        _ => draft(type_::READY, false, Reason::MembersUnhealthy, view.member_count()),
    }
}

/// Whether the last edit of the spec is fully applied. Routine work, such as certificate renewal, does not count.
fn is_spec_applied(view: &View<'_>) -> bool {
    let generation = Some(view.desired.generation);
    let before = view.previous.and_then(|status| status.conditions.iter().find(|one| one.type_ == type_::READY));
    let was = before.is_some_and(|one| one.status == "True" && one.observed_generation == generation);
    match view.step {
        Step::Steady | Step::Hibernated => true,
        // A member may have failed and recovered since.
        Step::Paused => was || is_at_rest(view.desired, view.observed, view.now),
        _ => was,
    }
}

/// A condition of a cluster without a readable record. The cluster may still exist.
fn without_record(view: &View<'_>, kind: &'static str, holds: bool, if_new: &str) -> Draft {
    match view.remembered_cluster_id() {
        Some(id) => {
            draft(kind, holds, Reason::NoRecord, format!("the record of cluster {id} cannot be read; see Stalled"))
        }
        None => draft(kind, holds, Reason::NotFounded, if_new),
    }
}

/// Never together with Stalled: kstatus takes the first of the two that is true.
fn reconciling(view: &View<'_>) -> Draft {
    let (doing, activity) = view.activity();
    let out_of_space = problems::out_of_space(view);
    match (view.step, view.stalls().first().copied().or(out_of_space.as_ref()), view.overdue) {
        (_, Some(stall), _) => {
            repeat(type_::RECONCILING, false, stall.reason, "manual intervention is required; see Stalled")
        }
        (_, None, Some(stall)) => repeat(type_::RECONCILING, false, stall.reason, "a deadline was missed; see Stalled"),
        (Step::Paused, ..) => draft(type_::RECONCILING, false, Reason::Paused, "reconciliation is paused"),
        (Step::Act { .. } | Step::Wait { .. }, ..) => repeat(type_::RECONCILING, true, doing, activity),
        _ if view.unhealthy().is_some() && at_rest(view).is_none() => {
            draft(type_::RECONCILING, false, Reason::Steady, "waiting for unhealthy members to return; see Degraded")
        }
        _ => draft(type_::RECONCILING, false, Reason::Steady, "nothing is left to do"),
    }
}

/// Stalled needs an administrator: a lane has no safe step, or the current operation missed its deadline.
fn stalled(view: &View<'_>) -> Draft {
    let (mut stalls, out_of_space) = (view.stalls(), problems::out_of_space(view));
    stalls.extend(&out_of_space);
    stalls.extend(view.overdue);
    if stalls.is_empty() {
        return draft(type_::STALLED, false, Reason::Progressing, "no step is blocked");
    }
    let (reason, mut message) = decisions(&stalls);
    if let Some(rejection) = view.refusal.filter(|_| view.overdue.is_some()) {
        message = format!("{message}; {} was rejected: {}", rejection.action, rejection.said);
    }
    repeat(type_::STALLED, true, reason, message)
}

/// Available: a linearizable read of the configuration has just succeeded.
fn available(view: &View<'_>) -> Draft {
    let has_copy = view.stalls().iter().any(|stall| stall.reason == StallReason::CopiedDisk);
    if has_copy && !view.observed.pods.values().any(|pod| pod.serving) {
        return draft(type_::AVAILABLE, false, Reason::CopiedDisk, "no pod is in the client Service; see Stalled");
    }
    // This is stored before the members stop, so it stays true if the operator fails.
    let restore = view.observed.record.record().and_then(|record| record.restore.as_ref());
    if restore.is_some_and(|restore| restore.is_replacing_members()) {
        return draft(type_::AVAILABLE, false, Reason::NoQuorum, "an in-place restore stops the members");
    }
    let leader = view.observed.leader();
    let fails = leader.is_some_and(|leader| leader.standby.fails_reads());
    match (&view.observed.configuration, view.observed.record.record()) {
        (Some(_), _) if fails => {
            let message = "the cluster does not have the current data of its primary; see Ready";
            draft(type_::AVAILABLE, false, Reason::NotFollowing, message)
        }
        (Some(_), _) => match outage_until_users_apply(view.desired, view.observed) {
            Some(message) => repeat(type_::AVAILABLE, false, WaitReason::AwaitUsers.as_str(), message),
            None => draft(type_::AVAILABLE, true, Reason::LinearizableReadWorks, "linearizable reads succeed"),
        },
        (None, Some(_)) => {
            let (reason, message) = at_rest(view).unwrap_or((Reason::NoQuorum, "linearizable reads fail"));
            draft(type_::AVAILABLE, false, reason, message)
        }
        (None, None) => without_record(view, type_::AVAILABLE, false, "the cluster is not bootstrapped yet"),
    }
}

fn quorum_lost(view: &View<'_>) -> Draft {
    if let Some((reason, message)) = at_rest(view) {
        return draft(type_::QUORUM_LOST, false, reason, message);
    }
    let facts = view.facts;
    let lost =
        view.observed.configuration.is_none() && facts.healthy.len() < facts.quorum() && !facts.voters.is_empty();
    let message =
        format!("{} of {} voters respond, {} are needed", facts.healthy.len(), facts.voters.len(), facts.quorum());
    draft(type_::QUORUM_LOST, lost, if lost { Reason::TooFewVoters } else { Reason::QuorumHeld }, message)
}

fn degraded(view: &View<'_>) -> Draft {
    if let Some((reason, message)) = at_rest(view) {
        return draft(type_::DEGRADED, false, reason, message);
    }
    let operation = view.observed.record.record().and_then(|record| record.operation.as_ref());
    // The record does not distinguish the join of a replacement from a scale-out. The spare member of a restore gets no replacement.
    let has_removed = operation
        .is_some_and(|one| matches!(one.work, Work::Retire { .. }) && one.ordinal < view.desired.replicas)
        || view.previous.is_some_and(|status| status.conditions.iter().any(|one| one.reason == Reason::MemberRemoved));
    match view.unhealthy() {
        Some(message) => draft(type_::DEGRADED, true, Reason::VotersUnhealthy, message),
        None if has_removed && view.facts.voters.len() < view.desired.replicas as usize => {
            draft(type_::DEGRADED, true, Reason::MemberRemoved, view.member_count())
        }
        None => draft(type_::DEGRADED, false, Reason::AllVotersHealthy, "every voter is healthy"),
    }
}

fn variables(view: &View<'_>) -> Option<Draft> {
    let env = &view.desired.template.pods.env;
    (!env.is_empty()).then(|| match variables::warning(env) {
        Some(warning) => draft(type_::VARIABLES_RECOGNIZED, false, Reason::UnknownVariable, warning),
        None => draft(type_::VARIABLES_RECOGNIZED, true, Reason::AllKnown, "spec.pods.env has no unknown flag"),
    })
}

fn users(view: &View<'_>) -> Option<Draft> {
    if view.desired.auth.is_none() && view.desired.group.is_none() {
        return None;
    }
    Some(
        match view.observed.users.as_ref().map(|report| [&report.promotion_obstacles[..], &report.problems].concat()) {
            Some(problems) if problems.is_empty() => {
                draft(type_::USERS_READY, true, Reason::UsersGranted, "every QuorateUser is ready")
            }
            Some(problems) => draft(type_::USERS_READY, false, Reason::UsersNotReady, problems.join("; ")),
            None => {
                let before = view.previous?.conditions.iter().find(|one| one.type_ == type_::USERS_READY)?;
                repeat(type_::USERS_READY, before.status == "True", &before.reason, before.message.clone())
            }
        },
    )
}

fn up_to_date(view: &View<'_>) -> Draft {
    let Some(record) = view.observed.record.record() else {
        return without_record(view, type_::UP_TO_DATE, true, "there are no members yet");
    };
    if record.editions.passed_over.is_some() {
        let message = "an earlier operator release adopted the volumes without updating the members; they are updated after the next change of version, image, pods or raft";
        return draft(type_::UP_TO_DATE, false, Reason::LeftAsTheyWere, message);
    }
    if view.desired.invalid.is_some() {
        return draft(
            type_::UP_TO_DATE,
            false,
            Reason::InvalidSpec,
            "the desired pod template is unknown; see Stalled",
        );
    }
    if let Some(why) = misnamed(view.desired, view.observed, record) {
        return draft(type_::UP_TO_DATE, false, Reason::OtherVersion, why);
    }
    let wanted = record.template_revision(&view.desired.template);
    let pods = view.observed.pods.iter();
    let outdated: Vec<String> =
        pods.filter(|(_, pod)| Some(pod.edition) != wanted).map(|(ordinal, _)| view.desired.pod(*ordinal)).collect();
    if outdated.is_empty() {
        return match awaited_feature_level(view.observed, view.facts) {
            None => draft(type_::UP_TO_DATE, true, Reason::TemplateCurrent, "every pod matches the spec"),
            Some(_) => draft(type_::UP_TO_DATE, true, Reason::NotFinalized, not_finalized(view.desired)),
        };
    }
    draft(type_::UP_TO_DATE, false, Reason::PodsOutdated, format!("not updated yet: {}", outdated.join(", ")))
}

/// Says how long a rollback to the previous version remains possible.
fn not_finalized(desired: &Desired) -> String {
    let version = &desired.template.version;
    let until = if desired.finalized_by_hand {
        format!("a QuorateOperation requests finalizeUpgrade: {{version: {version}}}")
    } else {
        format!("all members have served with {version} for {} s", desired.soak.as_secs())
    };
    format!("every pod matches the spec; you can roll back to the previous version until {until}")
}

fn certificates_ready(view: &View<'_>) -> Draft {
    let (holds, reason, message) = certificates::condition(view);
    draft(type_::CERTIFICATES_READY, holds, reason, message)
}

fn storage(view: &View<'_>) -> Draft {
    let deleting = view
        .observed
        .claims()
        .filter(|(_, ordinal, volume)| volume.deleting && view.facts.voters.contains_key(ordinal));
    let lost =
        view.facts.lost_disks.iter().map(|ordinal| format!("the volume of {} is lost", view.desired.pod(*ordinal)));
    let going = deleting.map(|(claim, ordinal, _)| {
        format!(
            "the PVC {} of a voter is being deleted, and is removed when its pod terminates",
            view.desired.claim(claim, ordinal)
        )
    });
    let volumes = lost.chain(going).map(|problem| (Reason::VolumesTroubled, problem));
    let shortages = shortages(view.desired, view.observed, view.facts, view.now);
    let shortages = shortages.iter().map(|shortage| (shortage.condition_reason(), shortage.message(view.desired)));
    let (reasons, problems): (Vec<Reason>, Vec<String>) = volumes.chain(shortages).unzip();
    match reasons.first() {
        None => draft(type_::STORAGE_HEALTHY, true, Reason::VolumesBound, "every voter has its volume"),
        Some(&reason) => draft(type_::STORAGE_HEALTHY, false, reason, problems.join("; ")),
    }
}

fn cluster_id(view: &View<'_>) -> Draft {
    let Some(record) = view.observed.record.record() else {
        return without_record(view, type_::CLUSTER_ID_CONSISTENT, true, "there is no cluster ID yet");
    };
    let restored =
        record.restore.as_ref().filter(|restore| restore.stage != RestoreStage::Moving).map(|restore| restore.ordinal);
    let foreign =
        view.observed.members.iter().filter(|(ordinal, _)| Some(**ordinal) != restored).find_map(|(ordinal, seen)| {
            let state = seen.state().filter(|state| state.phase != MemberPhase::AwaitingAdmission)?;
            state.cluster_id.filter(|id| *id != record.cluster_id).map(|id| (*ordinal, id))
        });
    match foreign {
        Some((ordinal, id)) => draft(
            type_::CLUSTER_ID_CONSISTENT,
            false,
            Reason::ForeignMember,
            format!("{} serves cluster {id}", view.desired.pod(ordinal)),
        ),
        None => draft(
            type_::CLUSTER_ID_CONSISTENT,
            true,
            Reason::OneCluster,
            format!("every responding member belongs to cluster {}", record.cluster_id),
        ),
    }
}

fn protection(view: &View<'_>) -> Draft {
    if let Some((reason, message)) = at_rest(view) {
        return draft(type_::PROTECTION_REDUCED, false, reason, message);
    }
    let facts = view.facts;
    let reduced = !facts.voters.is_empty() && facts.healthy.len() <= facts.quorum();
    let message = format!(
        "{} of {} voters are healthy and {} are needed",
        facts.healthy.len(),
        facts.voters.len(),
        facts.quorum()
    );
    if reduced {
        return draft(type_::PROTECTION_REDUCED, true, Reason::NoMargin, message);
    }
    match crowded_node(view) {
        Some((node, voters)) => {
            let (pod, claims) = (view.desired.pod(voters[0]), view.desired.claims(voters[0]).join(" "));
            let message = format!(
                "{node} runs {} of {} voters, so losing it would lose the quorum: while another node is free, move {pod} there with `kubectl delete pvc {claims} --wait=false`. The operator replaces the member when that is safe",
                voters.len(),
                facts.voters.len()
            );
            draft(type_::PROTECTION_REDUCED, true, Reason::NodeHoldsQuorum, message)
        }
        None => draft(type_::PROTECTION_REDUCED, false, Reason::Margin, message),
    }
}

/// The node whose loss would lose the quorum, and its voters: highest ordinal first, the leader last.
fn crowded_node(view: &View<'_>) -> Option<(String, Vec<u32>)> {
    let facts = view.facts;
    let mut nodes = std::collections::BTreeMap::<&str, Vec<u32>>::new();
    for ordinal in facts.voters.keys().rev() {
        if let Some(node) = view.observed.pods.get(ordinal).and_then(|pod| pod.node.as_deref()) {
            nodes.entry(node).or_default().push(*ordinal);
        }
    }
    let (node, mut voters) = nodes.into_iter().max_by_key(|(_, voters)| voters.len())?;
    voters.sort_by_key(|ordinal| facts.leads(*ordinal));
    (facts.voters.len().saturating_sub(voters.len()) < facts.quorum()).then(|| (node.to_owned(), voters))
}

/// Whether the configured backups are taken and valid, and continuous backup is up to date.
fn backups(view: &View<'_>) -> Option<Draft> {
    let health = backup::health(view.desired, view.observed, view.now)?;
    if let Some(lag) = backup::continuous::hibernated_lag(view.desired, view.previous).filter(|_| health.is_good) {
        let seconds = lag.behind_seconds;
        let message =
            format!("the backups may lack the last {seconds} s before hibernation: resume the cluster to store them");
        return Some(draft(type_::BACKUP_HEALTHY, false, Reason::Behind, message));
    }
    Some(repeat(type_::BACKUP_HEALTHY, health.is_good, &health.reason, health.message))
}

/// Whether `spec.maintenance` is fulfilled. Maintenance blocks nothing else, so only this shows what it waits for.
fn maintained(view: &View<'_>) -> Draft {
    let pod = |ordinal: u32| view.desired.pod(ordinal);
    let open = |reason: Reason, message: String| draft(type_::MAINTAINED, false, reason, message);
    match maintenance_state(view.desired, view.observed, view.facts, view.now) {
        MaintenanceState::NotAskedFor => {
            draft(type_::MAINTAINED, true, Reason::NotAskedFor, "spec.maintenance enables nothing")
        }
        MaintenanceState::Invalid(why) => {
            open(Reason::InvalidMaintenance, format!("defragmentation is disabled: {why}"))
        }
        MaintenanceState::Done => draft(type_::MAINTAINED, true, Reason::Done, "no member needs defragmentation"),
        MaintenanceState::Defragmenting(ordinal) => {
            open(Reason::Defragmenting, format!("{} is being defragmented", pod(ordinal)))
        }
        MaintenanceState::Due(..) if view.desired.paused => {
            open(Reason::Paused, "members are defragmented when the cluster is unpaused".to_owned())
        }
        MaintenanceState::Due(ordinal, _) => {
            open(Reason::Defragmenting, format!("{} is defragmented next", pod(ordinal)))
        }
        MaintenanceState::Failed(ordinal, why) => {
            let message = format!("cannot defragment {}, retrying after an hour: {why}", pod(ordinal));
            open(Reason::DefragmentationFailed, message)
        }
        MaintenanceState::NotSupported(ordinal) => {
            let why = "runs a release without automatic defragmentation: raise spec.version, or use etcdctl defrag --command-timeout=10m";
            open(Reason::NotSupported, format!("{} {why}", pod(ordinal)))
        }
        MaintenanceState::AwaitUpdate => {
            open(Reason::AwaitUpdate, "members are defragmented after the rolling update".to_owned())
        }
        MaintenanceState::AwaitOperation(ordinal) => {
            let message = format!("members are defragmented after the operation on {}", pod(ordinal));
            open(Reason::AwaitOperation, message)
        }
        MaintenanceState::AwaitWindow => {
            open(Reason::AwaitWindow, "members are defragmented when a window opens".to_owned())
        }
        MaintenanceState::AwaitMember(ordinal) => {
            let message = format!("defragmentation waits until {} is serving and has free disk space", pod(ordinal));
            open(Reason::AwaitMember, message)
        }
        MaintenanceState::AwaitCrashed(ordinal) => {
            let why = "crashed, possibly out of memory; see its log";
            open(Reason::MemberCrashed, format!("defragmentation is suspended for an hour: {} {why}", pod(ordinal)))
        }
    }
}

/// Whether the API server rejects deletion of the object.
fn deletion(view: &View<'_>) -> Draft {
    if !view.desired.is_protected {
        return draft(type_::DELETION_PROTECTED, false, Reason::NotAskedFor, "spec.deletionProtection is false");
    }
    // The policy outlives the operator, so keep the previous value until this process has checked it.
    let before = view.previous.and_then(|status| {
        status.conditions.iter().find(|one| one.type_ == type_::DELETION_PROTECTED && one.status == "True")
    });
    let (holds, reason, message) = match view.desired.has_policy {
        Some(false) => (
            false,
            Reason::NotEnforced,
            format!(
                "deletion protection is not enforced: the operator lacks permission to create the admission policy {CLUSTERS}. Apply the RBAC rules in config/operator.yaml; they take effect within ten minutes"
            ),
        ),
        None if before.is_none() => {
            (false, Reason::NotYet, format!("the operator has not yet created the admission policy {CLUSTERS}"))
        }
        _ => {
            let message = "the API server rejects deletion until spec.deletionProtection is false";
            (true, Reason::Protected, message.to_owned())
        }
    };
    draft(type_::DELETION_PROTECTED, holds, reason, message)
}

fn paused(view: &View<'_>) -> Draft {
    let message = match outage_until_users_apply(view.desired, view.observed) {
        _ if !view.desired.paused => "not paused".to_owned(),
        Some(outage) => outage,
        None => "the annotation quorate.io/paused is \"true\"".to_owned(),
    };
    draft(
        type_::PAUSED,
        view.desired.paused,
        if view.desired.paused { Reason::Annotation } else { Reason::NotPaused },
        message,
    )
}
