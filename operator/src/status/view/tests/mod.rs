//! Tests of the status in the situations in which users consult it.

mod headline;
mod paused;

use serde_json::json;

use super::*;
use crate::observed::ObservedRecord;
use crate::plan::{fixture, plan};
use crate::record::Work;

fn status(observed: &Observed, replicas: u32) -> QuorateClusterStatus {
    status_at(observed, replicas, Timestamp::UNIX_EPOCH)
}

fn status_at(observed: &Observed, replicas: u32, now: Timestamp) -> QuorateClusterStatus {
    status_of(&fixture::desired(replicas), observed, now)
}

fn status_of(desired: &Desired, observed: &Observed, now: Timestamp) -> QuorateClusterStatus {
    status_after(None, desired, observed, now)
}

fn status_after(
    previous: Option<&QuorateClusterStatus>,
    desired: &Desired,
    observed: &Observed,
    now: Timestamp,
) -> QuorateClusterStatus {
    let decision = plan(desired, observed, now, 7);
    view(&View {
        desired,
        observed,
        facts: &decision.facts,
        step: &decision.step,
        answers: &decision.answers,
        overdue: decision.overdue.as_ref(),
        refusal: None,
        certificates: Vec::new(),
        previous,
        now,
    })
}

#[test]
fn status_of_a_whole_cluster() {
    let desired = fixture::desired(3);
    insta::assert_yaml_snapshot!(status(&fixture::running(&desired, 3), 3));
}

#[test]
fn fence_for_a_recovery_is_not_attributed_to_a_quorate_operation() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    fixture::state_of(&mut observed, 2).phase = MemberPhase::Fenced;
    let reported = |observed: &Observed| status(observed, 3).members[2].message.clone().unwrap_or_default();
    assert_eq!(reported(&observed), "it is fenced by a QuorateOperation");
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record.copied = true;
    assert_eq!(reported(&observed), "it is fenced, because the cluster is being recovered from the data of one member");
}

#[test]
fn operation_that_did_not_get_on_in_time_is_stalled_and_still_shown_as_it_is() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 2);
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record.operation = Some(fixture::operation(2, Work::Join { disk: None }));
    let seen = |minutes: i64| {
        let status = status_at(&observed, 3, Timestamp::from_second(minutes * 60).unwrap());
        let pick = |kind: &&str| status.conditions.iter().find(|one| one.type_ == *kind).cloned();
        (status.operation, ["Stalled", "Reconciling", "Ready"].iter().filter_map(pick).collect::<Vec<_>>())
    };
    insta::assert_yaml_snapshot!([seen(59), seen(60)]);
}

#[test]
fn persistently_rejected_action_is_shown_with_the_rejection() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let facts = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).facts;
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record.operation = Some(fixture::operation(0, Work::Update { edition: 0 }));
    let step = Step::Act { action: Action::HandOver { to: fixture::member(1) }, why: "main-0 leads".to_owned() };
    let lane_steps = [LaneStep { lane: Lane::Membership, step: step.clone() }];
    let overdue = Stall { reason: "OperationOverdue", message: "it takes too long".to_owned() };
    let shown = |action: &'static str, overdue: Option<&Stall>| {
        let rejection = PersistentRejection { action, said: "main-0: it lags".to_owned() };
        let status = view(&View {
            desired: &desired,
            observed: &observed,
            facts: &facts,
            step: &step,
            answers: &lane_steps,
            overdue,
            refusal: Some(&rejection),
            certificates: Vec::new(),
            previous: None,
            now: Timestamp::UNIX_EPOCH,
        });
        let reported =
            status.conditions.into_iter().filter(|one| ["Reconciling", "Stalled"].contains(&one.type_.as_str()));
        (status.operation.unwrap().message, reported.map(|one| one.message).collect::<Vec<_>>())
    };
    let rejected = "main-0 leads; it was rejected: main-0: it lags";
    let (operation, conditions) = shown("HandOver", None);
    assert_eq!((operation.as_str(), conditions[0].as_str()), (rejected, rejected));
    assert_eq!(shown("Drain", None).0, "main-0 leads", "that was another act");
    let (_, conditions) = shown("HandOver", Some(&overdue));
    assert_eq!(conditions[1], "it takes too long; HandOver was rejected: main-0: it lags");
}

#[test]
fn first_and_last_backup_are_kept_while_backups_cannot_be_listed() {
    let time = crate::crd::whole_seconds(Timestamp::UNIX_EPOCH);
    let last = Some(crate::crd::status::LastBackupStatus { name: "b".to_owned(), time, revision: 7 });
    let before = QuorateClusterStatus { last_backup: last.clone(), ..QuorateClusterStatus::default() };
    let desired = Desired { backup: Some(crate::backup::fixture::asks("0 0 * * *")), ..fixture::desired(3) };
    let mut observed = fixture::running(&desired, 3);
    let shown = |observed: &Observed| status_after(Some(&before), &desired, observed, Timestamp::UNIX_EPOCH);
    assert_eq!(shown(&observed).last_backup, None, "it was deleted");
    let why = crate::observed::Failure { reason: "NotRead".to_owned(), message: "nobody answers".to_owned() };
    observed.unread_backups = Some(crate::observed::BackupListError { why, may_pass: true });
    assert_eq!(shown(&observed).last_backup, last);
}

#[test]
fn member_with_another_ca_bundle_has_another_hash() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let hashes = |observed: &Observed| -> Vec<Option<String>> {
        status(observed, 3).members.into_iter().map(|member| member.ca_bundle_hash).collect()
    };
    let mut state = fixture::state(&desired, 1, 3);
    state.bundles.peers = "cc".repeat(32);
    observed.members.insert(1, ObservedMember::Answered(Box::new(state.clone())));
    let seen = hashes(&observed);
    // The formula in the field's description, with coreutils: printf '%s\n%s\n' aa… bb… | sha256sum
    assert_eq!(seen[0].as_deref(), Some("913f9338fb6c1725"));
    assert_eq!(seen[2], seen[0]);
    assert_ne!(seen[1], seen[0]);
    state.bundles = Bundles::default();
    observed.members.insert(1, ObservedMember::Answered(Box::new(state)));
    assert_eq!(hashes(&observed)[1], None, "without TLS");
}

#[test]
fn certificates_are_ready_once_members_load_the_current_cas_and_a_new_client_ca_is_reported() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let shown = |observed: &Observed| {
        let conditions = status(observed, 3).conditions;
        let ready = conditions.into_iter().find(|one| one.type_ == "CertificatesReady").unwrap();
        (ready.status, ready.reason, ready.message)
    };
    observed.trust.bundles = fixture::state(&desired, 0, 3).bundles;
    assert_eq!(shown(&observed).1, "AllIssued");
    fixture::state_of(&mut observed, 1).bundles.clients = "cc".repeat(32);
    let (holds, reason, message) = shown(&observed);
    assert_eq!((holds.as_str(), reason.as_str()), ("False", "AwaitMembers"));
    assert!(message.starts_with("main-1 may reject") && message.contains("delete the pod"), "{message}");
    // Members that do not require client certificates load no client CA.
    fixture::state_of(&mut observed, 1).bundles.clients.clear();
    observed.trust.replaced_at = Some(Timestamp::UNIX_EPOCH);
    let (holds, reason, message) = shown(&observed);
    assert_eq!((holds.as_str(), reason.as_str()), ("True", "AuthorityReplaced"));
    assert!(message.contains("main-client-tls"), "{message}");
}

#[test]
fn node_that_runs_too_many_voters_reduces_the_protection() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let reduced = |observed: &Observed| {
        let conditions = status(observed, 3).conditions;
        conditions.into_iter().find(|one| one.type_ == "ProtectionReduced").unwrap()
    };
    assert_eq!(reduced(&observed).reason, "Margin", "one voter a node");
    observed.pods.get_mut(&2).unwrap().node = Some("node1".to_owned());
    let crowded = reduced(&observed);
    assert_eq!((crowded.status.as_str(), crowded.reason.as_str()), ("True", "NodeHoldsQuorum"));
    assert!(crowded.message.starts_with("node1 runs 2 of 3 voters"), "{}", crowded.message);
}

#[test]
fn member_with_a_full_disk_is_reported_with_the_remedy() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let reported = |observed: &Observed| {
        let conditions = status(observed, 3).conditions;
        ["StorageHealthy", "Degraded"].map(|kind| {
            let found = conditions.iter().find(|one| one.type_ == kind).unwrap();
            (found.status.clone(), found.message.clone())
        })
    };
    let is = |status: &str, message: &str| (status.to_owned(), message.to_owned());
    let mut state = fixture::state(&desired, 1, 3);
    (state.disk_full, state.no_space) = (true, vec![fixture::member(1)]);
    observed.members.insert(1, fixture::responding(state.clone()));
    let full = is("False", "the disk of main-1 is full: raise spec.storage.size, or free up space on it");
    assert_eq!(reported(&observed), [full.clone(), is("False", "every voter is healthy")]);
    (state.left_behind, state.no_space) = (true, Vec::new());
    observed.members.insert(1, fixture::responding(state.clone()));
    let left_behind = is("True", "not healthy: main-1 (its disk is full, and the other members continue without it)");
    assert_eq!(reported(&observed), [full, left_behind]);
    (state.disk_full, state.left_behind, state.no_space) = (false, false, vec![fixture::member(1)]);
    let repairing = MemberState { repair: Some("self-repair is blocked".to_owned()), ..state.clone() };
    observed.members.insert(1, fixture::responding(repairing));
    assert_eq!(reported(&observed)[1], is("True", "not healthy: main-1 (self-repair is blocked)"));
    state.db_in_use_bytes = state.limits.quota_bytes;
    observed.members.insert(1, fixture::responding(state));
    let [(_, storage), _] = reported(&observed);
    assert!(
        storage.contains("the database has reached its quota (alarm NOSPACE): raise spec.limits.quotaBytes"),
        "{storage}"
    );
}

#[test]
fn members_are_not_unhealthy_while_hibernated_or_resuming() {
    let mut desired = Desired { hibernated: true, ..fixture::desired(3) };
    let mut observed = fixture::running(&desired, 3);
    (observed.pods, observed.members, observed.configuration) = Default::default();
    let mut previous = None;
    let mut reported = |desired: &Desired, observed: &Observed, seconds| {
        let now = Timestamp::from_second(seconds).unwrap();
        let status = status_after(previous.as_ref(), desired, observed, now);
        let reason = |kind: &str| status.conditions.iter().find(|one| one.type_ == kind).unwrap().reason.clone();
        let reasons = ["Ready", "QuorumLost", "Degraded", "ProtectionReduced"].map(reason);
        let is_counted = status.quorum.is_some();
        previous = Some(status);
        (reasons, is_counted)
    };
    let all = |reason: &str| [(); 4].map(|()| reason.to_owned());
    assert_eq!(reported(&desired, &observed, 0), (all("Hibernated"), false));
    desired.hibernated = false;
    let readiness_since = Timestamp::from_second(10).ok();
    observed.pods.insert(0, crate::observed::ObservedPod { ready: false, readiness_since, ..fixture::pod(0) });
    assert_eq!(reported(&desired, &observed, 20), (all("Resuming"), false));
    let missed = ["NoQuorum", "TooFewVoters", "VotersUnhealthy", "NoMargin"].map(str::to_owned);
    assert_eq!(reported(&desired, &observed, 130), (missed, true));
}

#[test]
fn hibernated_cluster_does_not_forget_which_versions_cannot_read_its_disks() {
    let mut desired = fixture::desired(1);
    desired.template.version = "0.2.0".to_owned();
    let mut observed = fixture::running(&desired, 1);
    let state = MemberState { oldest_release: "0.2.0".to_owned(), ..fixture::state(&desired, 0, 1) };
    observed.members.insert(0, fixture::responding(state));
    let awake = status_of(&desired, &observed, Timestamp::UNIX_EPOCH);
    assert_eq!(awake.versions, ["0.2", "0.3"]);
    desired.hibernated = true;
    (observed.pods, observed.members, observed.configuration) = Default::default();
    let asleep = status_after(Some(&awake), &desired, &observed, Timestamp::UNIX_EPOCH);
    assert_eq!(asleep.versions, awake.versions);
}

#[test]
fn deletion_protection_is_reported_only_if_it_is_enforced() {
    let mut previous = None;
    let mut reported = |is_protected, has_policy| {
        let desired = Desired { is_protected, has_policy, ..fixture::desired(1) };
        let observed = fixture::running(&desired, 1);
        let status = status_after(previous.as_ref(), &desired, &observed, Timestamp::UNIX_EPOCH);
        let found = status.conditions.iter().find(|one| one.type_ == "DeletionProtected").unwrap().clone();
        previous = Some(status);
        (found.status, found.reason)
    };
    let is = |status: &str, reason: &str| (status.to_owned(), reason.to_owned());
    assert_eq!(reported(false, None), is("False", "NotAskedFor"));
    assert_eq!(reported(true, None), is("False", "NotYet"));
    assert_eq!(reported(true, Some(true)), is("True", "Protected"));
    assert_eq!(reported(true, None), is("True", "Protected"), "the policy outlives the operator");
    assert_eq!(reported(true, Some(false)), is("False", "NotEnforced"));
}

#[test]
fn member_on_a_deleted_node_is_reported_as_replaceable_only_if_it_is() {
    for (voters, expected) in [(3, "it is replaced after 300 s"), (1, "with 1 voters cannot replace a member")] {
        let lost_node = Some(jiff::SignedDuration::from_mins(5));
        let desired = Desired { lost_node, ..fixture::desired(voters) };
        let mut observed = fixture::running(&desired, voters);
        observed.members.insert(0, ObservedMember::Silent { reason: "it has no address".to_owned() });
        observed.deleted_nodes.insert(0, "node1".to_owned());
        let status = status_of(&desired, &observed, Timestamp::UNIX_EPOCH);
        let message = status.members[0].message.clone().unwrap();
        assert!(message.starts_with("its node node1 was deleted") && message.contains(expected), "{message}");
    }
}

#[test]
fn member_that_is_catching_up_rarely_changes_the_status() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let mut behind = |lag_entries| {
        let state = MemberState { lag_entries, ..fixture::state(&desired, 1, 3) };
        observed.members.insert(1, fixture::responding(state));
        status(&observed, 3)
    };
    let first = behind(60_000);
    assert_eq!(first.members[1].message.as_deref(), Some("up to 65536 entries behind"));
    assert_eq!(behind(40_000), first);
    assert_ne!(behind(20_000), first);
}

#[test]
fn value_near_a_rounding_boundary_keeps_its_shown_value() {
    let milliseconds =
        |shown| [300, 900, 1_400, 3_500, 5_000].map(|microseconds| coarse_milliseconds(microseconds, shown));
    assert_eq!(milliseconds(None), [1, 1, 2, 4, 8]);
    assert_eq!(milliseconds(Some(1)), [1, 1, 1, 1, 8]);
    assert_eq!(milliseconds(Some(2)), [2, 2, 2, 2, 2]);
    assert_eq!(milliseconds(Some(16)), [1, 1, 2, 4, 16]);
    let mebibytes = |shown: i64| [11, 15, 17, 21].map(|size| coarse(size << 20, Some(shown << 20)) >> 20);
    assert_eq!((mebibytes(0), mebibytes(16)), ([0, 0, 0, 16], [0, 16, 16, 16]));
    let mut observed = fixture::running(&fixture::desired(3), 3);
    let before = status(&observed, 3);
    let state = fixture::state(&fixture::desired(3), 0, 3);
    let progress =
        state.progress.iter().map(|one| crate::observed::Progress { round_trip_microseconds: 4_100, ..*one });
    let slower = MemberState { progress: progress.collect(), ..state.clone() };
    observed.members.insert(0, fixture::responding(slower));
    let shown = |previous| {
        let desired = fixture::desired(3);
        let decision = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7);
        let view = View {
            desired: &desired,
            observed: &observed,
            facts: &decision.facts,
            step: &decision.step,
            answers: &decision.answers,
            overdue: None,
            refusal: None,
            certificates: Vec::new(),
            previous,
            now: Timestamp::UNIX_EPOCH,
        };
        let status = super::view(&view);
        (status.raft.unwrap().max_peer_rtt_milliseconds, status.members[1].rtt_milliseconds)
    };
    assert_eq!((shown(None), shown(Some(&before))), ((Some(8), Some(8)), (Some(4), Some(4))));
}

#[test]
fn min_capacity_is_the_provisioned_size_and_never_more_than_the_requested_one() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let storage = |observed: &Observed| status(observed, 3).storage.unwrap();
    observed.volumes.get_mut(&0).unwrap().capacity = Some("4Gi".to_owned());
    assert_eq!(storage(&observed).min_capacity, "1Gi", "a provisioner may give more");
    observed.volumes.get_mut(&1).unwrap().request = "2Gi".to_owned();
    let growing = storage(&observed);
    assert_eq!((growing.min_capacity.as_str(), growing.resizing), ("1Gi", vec!["data-main-1".to_owned()]));
    observed.volumes.get_mut(&1).unwrap().request = "1025Mi".to_owned();
    let taken_back = storage(&observed);
    assert_eq!((taken_back.min_capacity.as_str(), taken_back.resizing), ("1Gi", Vec::new()), "as good as before");
    let mut alone = fixture::running(&fixture::desired(1), 1);
    alone.volumes.get_mut(&0).unwrap().request = "2Gi".to_owned();
    assert_eq!(status(&alone, 1).storage.unwrap().min_capacity, "1Gi", "it never has less than now");
    assert_eq!(growing.min_wal_capacity, None, "the logs have no volumes");
    let mut desired = fixture::desired_with_wal(1);
    desired.storage.wal.as_mut().unwrap().size = "4Gi".to_owned();
    let storage = status_of(&desired, &fixture::running(&desired, 1), Timestamp::UNIX_EPOCH).storage.unwrap();
    assert_eq!(storage.min_wal_capacity.as_deref(), Some("1Gi"));
}

#[test]
fn second_expansion_can_be_reverted_to_the_same_size_as_the_first() {
    let mut desired = fixture::desired(1);
    let mut observed = fixture::running(&desired, 1);
    let before = status(&observed, 1);
    let volume = observed.volumes.get_mut(&0).unwrap();
    (volume.request, volume.capacity) = ("1025Mi".to_owned(), Some("1025Mi".to_owned()));
    desired.storage.size = "2Gi".to_owned();
    let smallest = |previous| {
        let status = status_after(previous, &desired, &observed, Timestamp::UNIX_EPOCH);
        status.storage.unwrap().min_capacity
    };
    assert_eq!([smallest(Some(&before)), smallest(None)], ["1Gi", "1025Mi"]);
}

#[test]
fn cluster_is_not_ready_from_an_edit_until_it_is_applied() {
    let mut desired = fixture::desired(3);
    let observed = fixture::running(&desired, 3);
    let facts = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).facts;
    let mut shown: Option<QuorateClusterStatus> = None;
    let mut ready = |generation: i64, step: &Step| {
        desired.generation = generation;
        let view = View {
            desired: &desired,
            observed: &observed,
            facts: &facts,
            step,
            answers: &[],
            overdue: None,
            refusal: None,
            certificates: Vec::new(),
            previous: shown.as_ref(),
            now: Timestamp::UNIX_EPOCH,
        };
        let status = super::view(&view);
        let ready = status.conditions.iter().find(|one| one.type_ == "Ready").unwrap().clone();
        shown = Some(status);
        (ready.status == "True", ready.reason)
    };
    let act = Step::Act { action: crate::plan::Action::AddFinalizer, why: "it differs".to_owned() };
    let is = |ready: bool, reason: &str| (ready, reason.to_owned());
    assert_eq!(ready(1, &act), is(false, "AddFinalizer"), "it was never carried out");
    assert_eq!(ready(1, &Step::Steady), is(true, "AllMembersHealthy"));
    assert_eq!(ready(1, &act), is(true, "AllMembersHealthy"), "the operator's own work");
    assert_eq!(ready(2, &act), is(false, "AddFinalizer"));
    assert_eq!(ready(2, &act), is(false, "AddFinalizer"));
    assert_eq!(ready(2, &Step::Steady), is(true, "AllMembersHealthy"));
    assert_eq!(ready(2, &Step::Paused), is(true, "AllMembersHealthy"));
}

#[test]
fn replacement_is_advised_only_if_the_volume_is_unreachable_and_the_others_keep_the_quorum() {
    let elsewhere = "not scheduled: 0/2 nodes are available: 2 node(s) had volume node affinity conflict.";
    let newer_words =
        "not scheduled: 0/2 nodes are available: 2 node(s) didn't match PersistentVolume's node affinity.";
    let short = "not scheduled: 0/3 nodes are available: 3 Insufficient memory.";
    let short_at_home =
        "not scheduled: 0/3 nodes are available: 1 Insufficient memory, 2 node(s) had volume node affinity conflict.";
    let forbidden = "not scheduled: 0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector.";
    for (problem, voters, is_advised) in [
        (elsewhere, 3, true),
        (newer_words, 3, true),
        (elsewhere, 1, false),
        (short, 3, false),
        (short_at_home, 3, false),
        (forbidden, 3, false),
    ] {
        let mut observed = fixture::running(&fixture::desired(voters), voters);
        observed.members.insert(0, ObservedMember::Silent { reason: "it has no address".to_owned() });
        let pod = observed.pods.get_mut(&0).unwrap();
        (pod.node, pod.unschedulable, pod.trouble) = (None, true, problem.to_owned());
        let message = status(&observed, voters).members[0].message.clone().unwrap();
        assert!(message.starts_with(problem), "{message}");
        assert_eq!(message.contains("replaceMember"), is_advised, "{message}");
    }
}

#[test]
fn members_whose_image_is_of_another_version_are_not_up_to_date() {
    let mut desired = fixture::desired(3);
    desired.template.version = "0.2.0".to_owned();
    desired.template.image.digest = Some(format!("sha256:{}", "0a".repeat(32)));
    // Their pods match the spec, but they run 0.1.0.
    let status = status_of(&desired, &fixture::running(&desired, 3), Timestamp::UNIX_EPOCH);
    let reported = status.conditions.iter().find(|one| one.type_ == "UpToDate").unwrap();
    assert_eq!((reported.status.as_str(), reported.reason.as_str()), ("False", "OtherVersion"), "{}", reported.message);
}

#[test]
fn member_count_during_a_scale_in_is_relative_to_the_current_voters() {
    let observed = fixture::running(&fixture::desired(5), 5);
    let status = status(&observed, 3);
    let ready = status.conditions.iter().find(|one| one.type_ == "Ready").unwrap();
    assert_eq!(ready.status, "False");
    let mut lost = Observed { configuration: None, ..observed };
    lost.members.insert(4, ObservedMember::Silent { reason: "refused".to_owned() });
    let reported = self::status(&lost, 3).conditions.into_iter().find(|one| one.type_ == "Ready").unwrap().message;
    assert!(
        reported.starts_with("4 of 5 members are healthy, and the spec asks for 3, but linearizable reads"),
        "{reported}"
    );
}

#[test]
fn cluster_with_an_unreadable_record_is_not_reported_as_not_bootstrapped() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let known = status(&observed, 3);
    observed.record = ObservedRecord::Unusable { reason: "it is torn".to_owned() };
    let decision = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7);
    let shown = |observed: &Observed| {
        view(&View {
            desired: &desired,
            observed,
            facts: &decision.facts,
            step: &decision.step,
            answers: &decision.answers,
            overdue: None,
            refusal: None,
            certificates: Vec::new(),
            previous: Some(&known),
            now: Timestamp::UNIX_EPOCH,
        })
    };
    let available = |status: &QuorateClusterStatus| {
        let found = status.conditions.iter().find(|one| one.type_ == "Available").unwrap();
        (found.status.clone(), found.reason.clone())
    };
    let serving = shown(&observed);
    assert_eq!(available(&serving), ("True".to_owned(), "LinearizableReadWorks".to_owned()));
    assert_eq!(serving.cluster_id, known.cluster_id, "the trace is kept");
    observed.configuration = None;
    assert_eq!(available(&shown(&observed)), ("False".to_owned(), "NoRecord".to_owned()));
    let conditions = shown(&observed).conditions;
    assert!(conditions.iter().all(|one| one.reason != "NotFounded"), "{conditions:?}");
}

#[test]
fn silent_voter_degrades_and_two_lose_the_quorum() {
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    observed.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
    let holds = |status: &QuorateClusterStatus, kind: &str| {
        status.conditions.iter().any(|one| one.type_ == kind && one.status == "True")
    };
    let one = status(&observed, 3);
    for (kind, expected) in [("Ready", false), ("Available", true), ("Degraded", true), ("QuorumLost", false)] {
        assert_eq!(holds(&one, kind), expected, "{kind}");
    }
    observed.members.insert(2, ObservedMember::Silent { reason: "refused".to_owned() });
    observed.configuration = None;
    let two = status(&observed, 3);
    for (kind, expected) in [("Ready", false), ("Available", false), ("Degraded", true), ("QuorumLost", true)] {
        assert_eq!(holds(&two, kind), expected, "{kind}");
    }
    assert_eq!(two.quorum.unwrap().margin, -1);
}
