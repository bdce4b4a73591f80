//! `Ready` names the gravest problem, and warnings precede a rolling update.

use super::*;
use crate::crd::RaftProfile;
use crate::status::events::of_transitions;
use crate::status::kstatus::{Verdict, judge_consistent};

/// The verdict of kstatus, and the reason and message of `Ready`.
fn headline(desired: &Desired, observed: &Observed) -> (Verdict, String) {
    let status = status_of(desired, observed, Timestamp::UNIX_EPOCH);
    let ready = &status.conditions[0];
    (judge_consistent(desired.generation, &status), format!("{}: {}", ready.reason, ready.message))
}

#[track_caller]
fn assert_headline(desired: &Desired, observed: &Observed, verdict: Verdict, start: &str) {
    let (found, text) = headline(desired, observed);
    assert!(found == verdict && text.starts_with(start), "{found:?} {text}");
}

fn kill(observed: &mut Observed, ordinal: u32) {
    observed.members.insert(ordinal, ObservedMember::Silent { reason: "timed out".to_owned() });
    let pod = observed.pods.get_mut(&ordinal).unwrap();
    (pod.ready, pod.serving, pod.readiness_since) = (false, false, Some(Timestamp::UNIX_EPOCH));
}

#[test]
fn a_restore_shows_the_outage_before_it_stops_the_members() {
    use crate::record::{InPlaceRestore, RestoreStage};
    let desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let before = status_of(&desired, &observed, Timestamp::UNIX_EPOCH);
    let crate::observed::ObservedRecord::Present { record, .. } = &mut observed.record else { panic!() };
    record.restore = Some(InPlaceRestore {
        request_uid: "uid".to_owned(),
        ordinal: 3,
        stage: RestoreStage::Switching,
        outcome: String::new(),
    });
    let after = status_after(Some(&before), &desired, &observed, Timestamp::UNIX_EPOCH);
    for kind in ["Ready", "Available"] {
        let holds = [&before, &after]
            .map(|status| status.conditions.iter().any(|one| one.type_ == kind && one.status == "True"));
        assert_eq!(holds, [true, false], "{kind}");
    }
}

#[test]
fn full_quota_fails_the_health_check_until_it_is_being_raised() {
    let mut desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    let leader = fixture::state_of(&mut observed, 0);
    (leader.no_space, leader.db_in_use_bytes) = (vec![fixture::member(0)], desired.limits.quota_bytes);
    assert_headline(&desired, &observed, Verdict::Failed, "QuotaReached: the cluster rejects writes");
    desired.limits.quota_bytes *= 2;
    assert_headline(&desired, &observed, Verdict::InProgress, "QuotaReached");
}

#[test]
fn full_disks_reject_writes_only_without_a_majority_that_has_space() {
    let mut desired = fixture::desired(3);
    let mut observed = fixture::running(&desired, 3);
    fixture::state_of(&mut observed, 1).disk_full = true;
    assert!(!headline(&desired, &observed).1.contains("rejects writes"));
    fixture::state_of(&mut observed, 2).disk_full = true;
    assert_headline(&desired, &observed, Verdict::Failed, "DiskFull: the cluster rejects writes");
    desired.storage.max_bytes = Some(4 << 30);
    assert_headline(&desired, &observed, Verdict::InProgress, "Enlarging: the cluster rejects writes");
}

#[test]
fn dead_members_outrank_a_pending_change_of_timers() {
    let mut observed = fixture::running(&fixture::desired(5), 5);
    let desired =
        Desired { profile: RaftProfile::Wan, timers: RaftProfile::Wan.timers().unwrap(), ..fixture::desired(5) };
    kill(&mut observed, 3);
    kill(&mut observed, 4);
    assert_headline(
        &desired,
        &observed,
        Verdict::InProgress,
        "MembersUnhealthy: 3 of 5 members are healthy; not healthy: main-3",
    );
    let raft = status_of(&desired, &observed, Timestamp::UNIX_EPOCH).raft.unwrap();
    assert_eq!((raft.profile.as_str(), raft.election_timeout_milliseconds), ("LowLatency", 1_000));
}

#[test]
fn lost_quorum_outranks_an_invalid_spec() {
    let desired = Desired { invalid: Some("spec.replicas is 4".to_owned()), ..fixture::desired(3) };
    let mut observed = fixture::running(&desired, 3);
    assert_headline(&desired, &observed, Verdict::Failed, "InvalidSpec");
    kill(&mut observed, 1);
    kill(&mut observed, 2);
    observed.configuration = None;
    assert_headline(&desired, &observed, Verdict::Failed, "NoQuorum");
    assert!(headline(&desired, &observed).1.contains("spec.replicas is 4"));
}

#[test]
fn unknown_variable_is_reported_once_and_before_any_pod_is_replaced() {
    let mut desired = fixture::desired(3);
    let observed = fixture::running(&desired, 3);
    let mut previous = None;
    let mut warnings = |name: &str| {
        desired.template.pods.env.push(serde_json::from_value(json!({"name": name})).unwrap());
        let status = status_of(&desired, &observed, Timestamp::UNIX_EPOCH);
        let events = of_transitions(previous.replace(status.clone()).as_ref(), &status);
        events.into_iter().filter(|event| event.warning).map(|event| event.note).collect::<String>()
    };
    assert_eq!(warnings("ETCD_AUTO_COMPACTION_MODE"), "");
    assert!(warnings("ETCD_AUTO_COMPACTION_RETENTON").contains("did you mean ETCD_AUTO_COMPACTION_RETENTION?"));
    assert_eq!(warnings("LANG"), "");
    assert!(warnings("QUORATE_XYZZY").contains("QUORATE_XYZZY."));
}

#[test]
fn a_hibernated_cluster_that_lost_its_only_volume_is_not_ready() {
    let desired = Desired { hibernated: true, ..fixture::desired(1) };
    let mut observed = fixture::running(&desired, 1);
    (observed.pods, observed.members, observed.volumes, observed.configuration) = Default::default();
    let status = status_of(&desired, &observed, Timestamp::UNIX_EPOCH);
    assert_eq!((status.conditions[0].status.as_str(), status.conditions[0].reason.as_str()), ("False", "DisksLost"));
}

#[test]
fn a_standby_that_stops_following_is_not_ready_even_while_paused() {
    let desired = Desired { paused: true, ..fixture::desired(3) };
    let mut observed = fixture::running(&desired, 3);
    fixture::state_of(&mut observed, 0).standby.problem = "the source has another ID".to_owned();
    assert_headline(&desired, &observed, Verdict::InProgress, "AwaitSource: the source has another ID");
}
