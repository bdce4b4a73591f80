//! Conditions: the kstatus trio (Ready, Reconciling, Stalled) and those of this kind.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::backup;
use crate::crd::{QuorateClusterStatus, whole_seconds};
use crate::desired::Desired;
use crate::observed::{Bundles, MemberPhase, PodSeen};
use crate::plan::{
    MaintenanceState, Step, awaited_feature_level, is_at_rest, maintenance_state, misnamed, shortages, sleeps,
};
use crate::protection::CLUSTERS;
use crate::record::Work;
use crate::render::{Child, Drift};
use crate::tls::{LeafKind, SecretKind};

use super::problems::{self, decisions};
use super::{View, variables};

/// Types of conditions.
pub mod type_ {
    pub const READY: &str = "Ready";
    pub const RECONCILING: &str = "Reconciling";
    pub const STALLED: &str = "Stalled";
    pub const AVAILABLE: &str = "Available";
    pub const QUORUM_LOST: &str = "QuorumLost";
    pub const DEGRADED: &str = "Degraded";
    pub const UP_TO_DATE: &str = "UpToDate";
    pub const CERTIFICATES_READY: &str = "CertificatesReady";
    pub const STORAGE_HEALTHY: &str = "StorageHealthy";
    pub const CLUSTER_ID_CONSISTENT: &str = "ClusterIDConsistent";
    pub const PROTECTION_REDUCED: &str = "ProtectionReduced";
    pub const MAINTAINED: &str = "Maintained";
    pub const DELETION_PROTECTED: &str = "DeletionProtected";
    pub const PAUSED: &str = "Paused";
    /// Only of a cluster whose spec asks for backups.
    pub const BACKUP_HEALTHY: &str = "BackupHealthy";
    /// Only of a cluster with `spec.pods.env`.
    pub(crate) const VARIABLES_RECOGNIZED: &str = "VariablesRecognized";
    /// All of them.
    pub const ALL: [&str; 16] = [
        READY,
        RECONCILING,
        STALLED,
        AVAILABLE,
        QUORUM_LOST,
        DEGRADED,
        UP_TO_DATE,
        CERTIFICATES_READY,
        STORAGE_HEALTHY,
        CLUSTER_ID_CONSISTENT,
        PROTECTION_REDUCED,
        MAINTAINED,
        DELETION_PROTECTED,
        PAUSED,
        BACKUP_HEALTHY,
        VARIABLES_RECOGNIZED,
    ];
}

/// Longest message; the API server takes 32768.
const MESSAGE_CHARS_MAX: usize = 1_024;

/// Reasons while no member is missed.
const HIBERNATING: &str = "Hibernating";
const HIBERNATED: &str = "Hibernated";
const RESUMING: &str = "Resuming";
/// Pods have this long to start after a hibernation before their members are missed.
const RESUMING_MAX: SignedDuration = SignedDuration::from_mins(2);

struct Said {
    kind: &'static str,
    holds: bool,
    reason: String,
    message: String,
}

fn said(kind: &'static str, holds: bool, reason: &str, message: impl Into<String>) -> Said {
    Said { kind, holds, reason: reason.to_owned(), message: message.into() }
}

/// All conditions of a view.
pub(super) fn all(view: &View<'_>) -> Vec<Condition> {
    let said = [
        ready(view),
        reconciling(view),
        stalled(view),
        available(view),
        quorum_lost(view),
        degraded(view),
        up_to_date(view),
        certificates(view),
        storage(view),
        cluster_id(view),
        protection(view),
        maintained(view),
        deletion(view),
        paused(view),
    ];
    let said = said.into_iter().chain(backups(view)).chain(variables(view));
    said.map(|said| condition(said, view.previous, view.desired.generation, view.now)).collect()
}

/// Why no member is missed although some do not serve: the cluster is hibernated, or just no more. A paused one stays as it is, whatever the
/// spec says.
pub(super) fn at_rest(view: &View<'_>) -> Option<(&'static str, &'static str)> {
    let (desired, pods) = (view.desired, &view.observed.pods);
    if sleeps(desired, view.observed) {
        return match pods.is_empty() {
            true => Some((HIBERNATED, "spec.hibernated is true: no pod runs, and the volumes stay")),
            false if desired.paused => None,
            false => Some((HIBERNATING, "spec.hibernated is true: the pods end")),
        };
    }
    let before = view.previous?.conditions.iter().find(|one| one.type_ == type_::READY)?;
    let is_new = |since: Timestamp| view.now.duration_since(since) < RESUMING_MAX;
    let starts = |pod: &PodSeen| pod.readiness_since.is_none_or(is_new) && pod.trouble.is_empty();
    let was_hibernated = match before.reason.as_str() {
        HIBERNATING | HIBERNATED => true,
        // It ceased to be ready when it was woken.
        RESUMING => is_new(before.last_transition_time.0),
        _ => false,
    };
    let resumes = was_hibernated
        && !desired.paused
        && view.facts.healthy.len() < view.facts.voters.len()
        && view.observed.refused_pods.is_empty()
        && view.observed.pods.values().all(starts);
    resumes.then_some((RESUMING, "the members start on their disks after a hibernation"))
}

/// The status of an object whose spec cannot be acted on; what was known before stays.
pub fn invalid(
    previous: Option<&QuorateClusterStatus>,
    generation: i64,
    message: &str,
    now: Timestamp,
) -> QuorateClusterStatus {
    stalled_unseen(previous, generation, "InvalidSpec", message, now)
}

/// The status of an object of which only the spec of this generation was read; what was known before stays.
pub(super) fn stalled_unseen(
    previous: Option<&QuorateClusterStatus>,
    generation: i64,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> QuorateClusterStatus {
    let mut status = previous.cloned().unwrap_or_default();
    status.observed_generation = Some(generation);
    let ready = said(type_::READY, false, reason, message);
    replace(&mut status, [ready].into_iter().chain(stall(reason, message)), previous, now);
    status
}

/// The same status, stalled for a reason that lies outside of what was observed. What it is stalled for already is more urgent.
pub(super) fn stalled_besides(
    mut status: QuorateClusterStatus,
    previous: Option<&QuorateClusterStatus>,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> QuorateClusterStatus {
    let is_other = |one: &Condition| one.type_ == type_::STALLED && one.status == "True" && one.reason != reason;
    if !status.conditions.iter().any(is_other) {
        replace(&mut status, stall(reason, message), previous, now);
    }
    status
}

/// Stalled, and never Reconciling beside it.
fn stall(reason: &str, message: &str) -> [Said; 2] {
    [said(type_::RECONCILING, false, reason, message), said(type_::STALLED, true, reason, message)]
}

fn replace(
    status: &mut QuorateClusterStatus,
    said: impl IntoIterator<Item = Said>,
    previous: Option<&QuorateClusterStatus>,
    now: Timestamp,
) {
    let generation = status.observed_generation.unwrap_or(0);
    let fresh: Vec<Condition> = said.into_iter().map(|said| condition(said, previous, generation, now)).collect();
    status.conditions.retain(|old| fresh.iter().all(|new| new.type_ != old.type_));
    status.conditions.extend(fresh);
}

/// The time of transition changes only when the status flips.
fn condition(said: Said, previous: Option<&QuorateClusterStatus>, generation: i64, now: Timestamp) -> Condition {
    let status = if said.holds { "True" } else { "False" };
    let before = previous.and_then(|status| status.conditions.iter().find(|one| one.type_ == said.kind));
    let before = before.filter(|one| one.status == status);
    let since = before.map_or_else(|| whole_seconds(now), |one| one.last_transition_time.clone());
    Condition {
        type_: said.kind.to_owned(),
        status: status.to_owned(),
        reason: said.reason,
        message: said.message.chars().take(MESSAGE_CHARS_MAX).collect(),
        observed_generation: Some(generation),
        last_transition_time: since,
    }
}

/// Ready: as many healthy voters as asked for, and the spec is carried out. A hibernated cluster is ready without any: for GitOps tools it is as
/// the spec asks, and `Available` says that it does not serve.
fn ready(view: &View<'_>) -> Said {
    let (facts, wanted) = (view.facts, view.desired.replicas);
    let voters = facts.voters.len();
    let all_serve = facts.healthy.len() == voters && view.ready_pods() as usize >= voters;
    let whole = all_serve && voters == wanted as usize;
    let (doing, doings) = view.doings();
    let problems = problems::ranked(view, at_rest(view).is_some());
    if !problems.is_empty() {
        let (reason, message) = decisions(&problems.iter().collect::<Vec<_>>());
        return said(type_::READY, false, reason, message);
    }
    if let Some((reason, message)) = at_rest(view) {
        return said(type_::READY, reason == HIBERNATED && is_carried_out(view), reason, message);
    }
    match view.step {
        _ if whole && view.overdue.is_none() && is_carried_out(view) => {
            said(type_::READY, true, "AllMembersHealthy", view.member_count())
        }
        // However many there are: another number waits, too.
        Step::Paused if all_serve => {
            said(type_::READY, false, "Paused", "the spec is not carried out while the cluster is paused")
        }
        Step::Wait { .. } | Step::Act { .. } => said(type_::READY, false, doing, doings),
        _ => said(type_::READY, false, "MembersUnhealthy", view.member_count()),
    }
}

/// Whether nothing is left of an edit of the spec. What the operator does on its own, such as renewing a certificate, makes a cluster no
/// less ready.
fn is_carried_out(view: &View<'_>) -> bool {
    let generation = Some(view.desired.generation);
    let before = view.previous.and_then(|status| status.conditions.iter().find(|one| one.type_ == type_::READY));
    let was = before.is_some_and(|one| one.status == "True" && one.observed_generation == generation);
    match view.step {
        Step::Steady | Step::Hibernated => true,
        // A member may have failed and come back since.
        Step::Paused => was || is_at_rest(view.desired, view.observed, view.now),
        _ => was,
    }
}

/// What is said of a cluster without a record that can be read: it may exist all the same.
fn without_record(view: &View<'_>, kind: &'static str, holds: bool, unfounded: &str) -> Said {
    match view.remembered_cluster_id() {
        Some(id) => said(kind, holds, "NoRecord", format!("the record of cluster {id} cannot be read; see Stalled")),
        None => said(kind, holds, "NotFounded", unfounded),
    }
}

/// Never together with Stalled: kstatus takes the first of the two that is true.
fn reconciling(view: &View<'_>) -> Said {
    let (doing, doings) = view.doings();
    let out_of_space = problems::out_of_space(view);
    match (view.step, view.stalls().first().copied().or(out_of_space.as_ref()), view.overdue) {
        (_, Some(stall), _) => {
            said(type_::RECONCILING, false, stall.reason, "manual intervention is required; see Stalled")
        }
        (_, None, Some(stall)) => said(type_::RECONCILING, false, stall.reason, "it takes too long; see Stalled"),
        (Step::Paused, ..) => said(type_::RECONCILING, false, "Paused", "mutations are switched off"),
        (Step::Act { .. } | Step::Wait { .. }, ..) => said(type_::RECONCILING, true, doing, doings),
        _ if view.unhealthy().is_some() && at_rest(view).is_none() => {
            said(type_::RECONCILING, false, "Steady", "waiting for unhealthy members to return; see Degraded")
        }
        _ => said(type_::RECONCILING, false, "Steady", "nothing is left to do"),
    }
}

/// What a person has to look at: no step of a lane is safe, or the operation under way did not get on in time.
fn stalled(view: &View<'_>) -> Said {
    let (mut stalls, out_of_space) = (view.stalls(), problems::out_of_space(view));
    stalls.extend(&out_of_space);
    stalls.extend(view.overdue);
    if stalls.is_empty() {
        return said(type_::STALLED, false, "Progressing", "no step is blocked");
    }
    let (reason, mut message) = decisions(&stalls);
    if let Some(refusal) = view.refusal.filter(|_| view.overdue.is_some()) {
        message = format!("{message}; {} is refused: {}", refusal.action, refusal.said);
    }
    said(type_::STALLED, true, reason, message)
}

/// A linearizable read of the configuration worked a moment ago.
fn available(view: &View<'_>) -> Said {
    let has_copy = view.stalls().iter().any(|stall| stall.reason == "CopiedDisk");
    if has_copy && !view.observed.pods.values().any(|pod| pod.serving) {
        return said(type_::AVAILABLE, false, "CopiedDisk", "no pod is in the client Service; see Stalled");
    }
    match (&view.observed.configuration, view.observed.record.record()) {
        (Some(_), _) => said(type_::AVAILABLE, true, "LinearizableReadWorks", "the cluster answers linearizably"),
        (None, Some(_)) => {
            let (reason, message) = at_rest(view).unwrap_or(("NoQuorum", "no linearizable read works"));
            said(type_::AVAILABLE, false, reason, message)
        }
        (None, None) => without_record(view, type_::AVAILABLE, false, "the cluster is not founded yet"),
    }
}

fn quorum_lost(view: &View<'_>) -> Said {
    if let Some((reason, message)) = at_rest(view) {
        return said(type_::QUORUM_LOST, false, reason, message);
    }
    let facts = view.facts;
    let lost =
        view.observed.configuration.is_none() && facts.healthy.len() < facts.quorum() && !facts.voters.is_empty();
    let message =
        format!("{} of {} voters answer, {} are needed", facts.healthy.len(), facts.voters.len(), facts.quorum());
    said(type_::QUORUM_LOST, lost, if lost { "TooFewVoters" } else { "QuorumHeld" }, message)
}

fn degraded(view: &View<'_>) -> Said {
    if let Some((reason, message)) = at_rest(view) {
        return said(type_::DEGRADED, false, reason, message);
    }
    let operation = view.observed.record.record().and_then(|record| record.operation.as_ref());
    // The record does not distinguish the join of a replacement from a scale-out.
    let has_removed = operation.is_some_and(|operation| matches!(operation.work, Work::Retire { .. }))
        || view.previous.is_some_and(|status| status.conditions.iter().any(|one| one.reason == "MemberRemoved"));
    match view.unhealthy() {
        Some(message) => said(type_::DEGRADED, true, "VotersUnhealthy", message),
        None if has_removed && view.facts.voters.len() < view.desired.replicas as usize => {
            said(type_::DEGRADED, true, "MemberRemoved", view.member_count())
        }
        None => said(type_::DEGRADED, false, "AllVotersHealthy", "every voter is healthy"),
    }
}

fn variables(view: &View<'_>) -> Option<Said> {
    let env = &view.desired.template.pods.env;
    (!env.is_empty()).then(|| match variables::warning(env) {
        Some(warning) => said(type_::VARIABLES_RECOGNIZED, false, "UnknownVariable", warning),
        None => said(type_::VARIABLES_RECOGNIZED, true, "AllKnown", "spec.pods.env has no unknown flag"),
    })
}

fn up_to_date(view: &View<'_>) -> Said {
    let Some(record) = view.observed.record.record() else {
        return without_record(view, type_::UP_TO_DATE, true, "there is no member that could be outdated");
    };
    if record.editions.passed_over.is_some() {
        let message = "an earlier release of the operator adopted the disks and left the members as they were; they are made as the spec asks after the next change of version, image, pods or raft";
        return said(type_::UP_TO_DATE, false, "LeftAsTheyWere", message);
    }
    if view.desired.invalid.is_some() {
        return said(type_::UP_TO_DATE, false, "InvalidSpec", "nobody knows what pods shall be made of; see Stalled");
    }
    if let Some(why) = misnamed(view.desired, view.observed, record) {
        return said(type_::UP_TO_DATE, false, "OtherVersion", why);
    }
    let wanted = record.edition(&view.desired.template);
    let pods = view.observed.pods.iter();
    let outdated: Vec<String> =
        pods.filter(|(_, pod)| Some(pod.edition) != wanted).map(|(ordinal, _)| view.desired.pod(*ordinal)).collect();
    if outdated.is_empty() {
        return match awaited_feature_level(view.observed, view.facts) {
            None => said(type_::UP_TO_DATE, true, "TemplateCurrent", "every pod is made from the spec"),
            Some(_) => said(type_::UP_TO_DATE, true, "NotFinalized", not_finalized(view.desired)),
        };
    }
    said(type_::UP_TO_DATE, false, "PodsOutdated", format!("not yet made as the spec asks: {}", outdated.join(", ")))
}

/// How long the previous version can take over again.
fn not_finalized(desired: &Desired) -> String {
    let version = &desired.template.version;
    let until = if desired.finalized_by_hand {
        format!("a QuorateOperation says finalizeUpgrade: {{version: {version}}}")
    } else {
        format!("all members have served with {version} for {} s", desired.soak.as_secs())
    };
    format!("every pod is made from the spec; the previous version can take over again until {until}")
}

fn certificates(view: &View<'_>) -> Said {
    let (desired, observed) = (view.desired, view.observed);
    // Its authorities are there and go with the disks. Whoever deleted them as another one's would take the clients' trust away.
    if observed.record.record().is_some_and(|record| record.owner_uid != desired.uid) {
        let message = "nobody has decided yet whose the disks are, and their certificate authorities go with them";
        return said(type_::CERTIFICATES_READY, false, "AwaitOwner", message);
    }
    let secrets = observed.drift.iter().filter(|drift| matches!(drift.child, Child::Secret(_)));
    let why = |drift: &Drift| format!("{}: {}", drift.child.name(desired), drift.reason);
    // A conflict names the Secret itself.
    let open: Vec<String> = secrets.map(|drift| drift.conflict.clone().unwrap_or_else(|| why(drift))).collect();
    if !open.is_empty() {
        let remedy =
            if desired.paused { "; a lost authority is replaced when the cluster is not paused any more" } else { "" };
        return said(type_::CERTIFICATES_READY, false, "Issuing", format!("{}{remedy}", open.join(", ")));
    }
    let wanted = &observed.trust.bundles;
    let differs = |wanted: &str, has: &str| !wanted.is_empty() && !has.is_empty() && wanted != has;
    let is_behind = |has: &Bundles| differs(&wanted.peers, &has.peers) || differs(&wanted.clients, &has.clients);
    let members =
        observed.members.iter().filter(|(_, seen)| seen.state().is_some_and(|state| is_behind(&state.bundles)));
    let behind: Vec<String> = members.map(|(ordinal, _)| desired.pod(*ordinal)).collect();
    if !behind.is_empty() {
        let why = "may refuse new certificates until Kubernetes brings the present authorities, which takes up to two minutes; if it takes longer, delete the pod";
        return said(type_::CERTIFICATES_READY, false, "AwaitMembers", format!("{} {why}", behind.join(", ")));
    }
    let Some(at) = observed.trust.replaced_at else {
        return said(type_::CERTIFICATES_READY, true, "AllIssued", "every certificate is issued and current");
    };
    let files = SecretKind::Leaf(LeafKind::Client).name(desired);
    let message = format!(
        "every certificate is issued and current; the clients' authority was replaced at {at}: those that have not read the files of Secret {files} since then have to do it now"
    );
    said(type_::CERTIFICATES_READY, true, "AuthorityReplaced", message)
}

fn storage(view: &View<'_>) -> Said {
    let deleting = view
        .observed
        .claims()
        .filter(|(_, ordinal, volume)| volume.deleting && view.facts.voters.contains_key(ordinal));
    let lost =
        view.facts.lost_disks.iter().map(|ordinal| format!("the disk of {} is gone", view.desired.pod(*ordinal)));
    let going = deleting.map(|(claim, ordinal, _)| {
        format!(
            "the volume claim {} of a voter is being deleted and goes when its pod ends",
            view.desired.claim(claim, ordinal)
        )
    });
    let volumes = lost.chain(going).map(|trouble| ("VolumesTroubled", trouble));
    let shortages = shortages(view.desired, view.observed, view.facts, view.now);
    let shortages = shortages.iter().map(|shortage| (shortage.reason(), shortage.message(view.desired)));
    let (reasons, troubles): (Vec<&str>, Vec<String>) = volumes.chain(shortages).unzip();
    match reasons.first() {
        None => said(type_::STORAGE_HEALTHY, true, "VolumesBound", "every voter has its disk"),
        Some(reason) => said(type_::STORAGE_HEALTHY, false, reason, troubles.join("; ")),
    }
}

fn cluster_id(view: &View<'_>) -> Said {
    let Some(record) = view.observed.record.record() else {
        return without_record(view, type_::CLUSTER_ID_CONSISTENT, true, "there is no cluster id yet");
    };
    let foreign = view.observed.members.iter().find_map(|(ordinal, seen)| {
        let state = seen.state().filter(|state| state.phase != MemberPhase::AwaitingAdmission)?;
        state.cluster_id.filter(|id| *id != record.cluster_id).map(|id| (*ordinal, id))
    });
    match foreign {
        Some((ordinal, id)) => said(
            type_::CLUSTER_ID_CONSISTENT,
            false,
            "ForeignMember",
            format!("{} serves cluster {id}", view.desired.pod(ordinal)),
        ),
        None => said(
            type_::CLUSTER_ID_CONSISTENT,
            true,
            "OneCluster",
            format!("every member that answers is of cluster {}", record.cluster_id),
        ),
    }
}

fn protection(view: &View<'_>) -> Said {
    if let Some((reason, message)) = at_rest(view) {
        return said(type_::PROTECTION_REDUCED, false, reason, message);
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
        return said(type_::PROTECTION_REDUCED, true, "NoMargin", message);
    }
    match crowded_node(view) {
        Some((node, voters)) => {
            let (pod, claims) = (view.desired.pod(voters[0]), view.desired.claims(voters[0]).join(" "));
            let message = format!(
                "{node} runs {} of {} voters, so losing it would lose the quorum: while another node is free, move {pod} there with `kubectl delete pvc {claims} --wait=false`. The operator replaces the member when that is safe",
                voters.len(),
                facts.voters.len()
            );
            said(type_::PROTECTION_REDUCED, true, "NodeHoldsQuorum", message)
        }
        None => said(type_::PROTECTION_REDUCED, false, "Margin", message),
    }
}

/// The node whose loss alone would lose the quorum, and the voters that it runs: the highest first, the leader last.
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

/// Whether the backups are made that the spec asks for, and good, and whether the changes in between are stored.
fn backups(view: &View<'_>) -> Option<Said> {
    let health = backup::health(view.desired, view.observed, view.now)?;
    if let Some(lag) = backup::continuous::hibernated_lag(view.desired, view.previous).filter(|_| health.is_good) {
        let seconds = lag.behind_seconds;
        let message =
            format!("the backups may lack the last {seconds} s before hibernation: resume the cluster to store them");
        return Some(said(type_::BACKUP_HEALTHY, false, "Behind", message));
    }
    Some(said(type_::BACKUP_HEALTHY, health.is_good, &health.reason, health.message))
}

/// Whether everything is done that `spec.maintenance` asks for. It delays nothing else, so only this condition shows what it waits for.
fn maintained(view: &View<'_>) -> Said {
    let pod = |ordinal: u32| view.desired.pod(ordinal);
    let open = |reason: &str, message: String| said(type_::MAINTAINED, false, reason, message);
    match maintenance_state(view.desired, view.observed, view.facts, view.now) {
        MaintenanceState::NotAskedFor => {
            said(type_::MAINTAINED, true, "NotAskedFor", "spec.maintenance asks for nothing")
        }
        MaintenanceState::Invalid(why) => open("InvalidMaintenance", format!("nobody is defragmented: {why}")),
        MaintenanceState::Done => said(type_::MAINTAINED, true, "Done", "no member holds much of what was compacted"),
        MaintenanceState::Defragmenting(ordinal) => {
            open("Defragmenting", format!("{} is being defragmented", pod(ordinal)))
        }
        MaintenanceState::Due(..) if view.desired.paused => {
            open("Paused", "members are defragmented when the cluster is not paused any more".to_owned())
        }
        MaintenanceState::Due(ordinal, _) => open("Defragmenting", format!("{} is defragmented next", pod(ordinal))),
        MaintenanceState::Failed(ordinal, why) => {
            let message = format!("{} could not be defragmented, and is again after an hour: {why}", pod(ordinal));
            open("DefragmentationFailed", message)
        }
        MaintenanceState::NotSupported(ordinal) => {
            let why = "runs a release that leaves it to people: raise spec.version, or use \
                       etcdctl defrag --command-timeout=10m";
            open("NotSupported", format!("{} {why}", pod(ordinal)))
        }
        MaintenanceState::AwaitUpdate => {
            open("AwaitUpdate", "members are defragmented when the update is over".to_owned())
        }
        MaintenanceState::AwaitOperation(ordinal) => {
            let message = format!("members are defragmented when the operation on {} is over", pod(ordinal));
            open("AwaitOperation", message)
        }
        MaintenanceState::AwaitWindow => open("AwaitWindow", "members are defragmented when a window opens".to_owned()),
        MaintenanceState::AwaitMember(ordinal) => {
            let message = format!("nobody is defragmented before {} serves and has room on its disk", pod(ordinal));
            open("AwaitMember", message)
        }
        MaintenanceState::AwaitCrashed(ordinal) => {
            let why = "ended with an error, maybe for want of memory; see its log";
            open("MemberCrashed", format!("nobody is defragmented for an hour: the process of {} {why}", pod(ordinal)))
        }
    }
}

/// Whether the API server refuses to delete the object.
fn deletion(view: &View<'_>) -> Said {
    if !view.desired.is_protected {
        return said(type_::DELETION_PROTECTED, false, "NotAskedFor", "spec.deletionProtection is false");
    }
    // The policy outlives the operator: until this one has looked, what was said before stays.
    let before = view.previous.and_then(|status| {
        status.conditions.iter().find(|one| one.type_ == type_::DELETION_PROTECTED && one.status == "True")
    });
    let (holds, reason, message) = match view.desired.has_policy {
        Some(false) => (
            false,
            "NotEnforced",
            format!(
                "whoever has the right can delete this: the operator may not create the admission policy {CLUSTERS}; give it the rights in config/operator.yaml, which it notices within ten minutes"
            ),
        ),
        None if before.is_none() => {
            (false, "NotYet", format!("the operator has not yet created the admission policy {CLUSTERS}"))
        }
        _ => {
            let message = "the API server refuses to delete this until spec.deletionProtection is false";
            (true, "Protected", message.to_owned())
        }
    };
    said(type_::DELETION_PROTECTED, holds, reason, message)
}

fn paused(view: &View<'_>) -> Said {
    let message = if view.desired.paused { "the annotation quorate.io/paused is \"true\"" } else { "not paused" };
    said(type_::PAUSED, view.desired.paused, if view.desired.paused { "Annotation" } else { "NotPaused" }, message)
}
