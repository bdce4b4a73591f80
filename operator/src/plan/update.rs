//! Rolling updates of serving members: one at a time, followers first. A member's clients are drained and its
//! leadership is transferred before it restarts. The next member waits until it votes again, has caught up, and has
//! served for the soak period.

use crate::crd::UpdateStrategy;
use crate::observed::ObservedRecord;
use crate::reason::{StallReason, WaitReason};
use crate::record::{Operation, Record, Work};

use super::facts::{defragmenting, is_full, responding};
use super::health::{self, await_member, has_soaked, is_ready, is_whole};
use super::tolerance::{Obstacle, may_go};
use super::{Action, Context, Step, backup_first, depart, operation, stuck, template};

/// Reasons of waits that end only when an administrator lets the update continue.
const HELD: [WaitReason; 3] = [WaitReason::UpdatePaused, WaitReason::Canary, WaitReason::Manual];

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    // `template` records the spec's revision, and reports when it has failed.
    let wanted = record.template_revision(&context.desired.template)?;
    let update = Update { context, record, resource_version, wanted };
    match &record.operation {
        Some(operation @ Operation { work: Work::Update { edition: revision }, .. }) => {
            Some(update.go_on(operation, *revision))
        }
        Some(operation) if !stuck::hangs(context, operation) => None,
        _ => update.begin(),
    }
}

/// Whether an update is running or waits for its next member. An update that waits for an administrator does not count.
pub(super) fn is_under_way(context: Context<'_>) -> bool {
    next(context).is_some_and(|step| match step {
        Step::Wait { reason, .. } => HELD.iter().all(|held| reason != *held),
        Step::Stall(stall) => stall.reason != StallReason::BackupFailed,
        _ => true,
    })
}

struct Update<'a> {
    context: Context<'a>,
    record: &'a Record,
    resource_version: &'a str,
    /// The template revision that the spec requests.
    wanted: u32,
}

impl Update<'_> {
    /// Starts the next member's update: the highest follower first, the leader last.
    fn begin(&self) -> Option<Step> {
        let (context, wanted) = (self.context, self.wanted);
        let Context { desired, observed, facts, .. } = context;
        // The cluster serves only until its pre-hibernation backup is complete. The update starts after hibernation.
        if desired.hibernated {
            return None;
        }
        let revision = |ordinal: u32| observed.pods.get(&ordinal).map(|pod| pod.edition);
        // A pod that got the revision through a repair also counts as a test of it.
        let mut made = facts.voters.keys().copied().filter(|ordinal| revision(*ordinal) == Some(wanted));
        let is_proof = |ordinal: u32| is_whole(context, ordinal) && has_soaked(context, ordinal);
        // The StatefulSet recreates a missing pod.
        let is_outdated = |ordinal: u32| revision(ordinal).is_some_and(|revision| revision != wanted);
        let outdated = facts.voters.keys().rev().filter(|ordinal| is_outdated(**ordinal));
        let is_cordoned = |ordinal: u32| observed.cordoned_nodes.contains_key(&ordinal);
        let outdated = outdated.min_by_key(|ordinal| (is_cordoned(**ordinal), facts.leads(**ordinal)));
        let held = outdated.and_then(|_| self.held(made.clone().next()));
        // Every pod that is recreated gets the last known good revision.
        if held.is_none() && wanted != self.record.editions.proven && made.clone().any(is_proof) {
            let what = "the new template becomes the last known good revision";
            return Some(
                self.write(what, "a member has served with it for the soak period", |record| record.prove(wanted)),
            );
        }
        let soaks = made.find(|ordinal| is_ready(context, *ordinal) && !has_soaked(context, *ordinal));
        let soaks = soaks.map(|ordinal| await_soak(context, ordinal));
        let Some(&ordinal) = outdated else {
            return soaks.filter(|_| wanted != self.record.editions.proven);
        };
        if held.is_some() {
            return held;
        }
        // Another version may need space when it starts.
        let (now, version) = (self.record.template_of(revision(ordinal)?), &desired.template.version);
        let is_other = now.is_none_or(|now| now.version != *version);
        if is_other && responding(observed).any(|(_, state)| !state.no_space.is_empty()) {
            let pod = desired.pod(ordinal);
            let message =
                format!("{pod} is updated to {version} once the NOSPACE alarm is cleared; see StorageHealthy");
            return Some(Step::wait(WaitReason::AwaitAlarm, message));
        }
        if let Some(other) = facts.voters.keys().find(|other| !is_whole(context, **other) || is_full(observed, **other))
        {
            return Some(await_member(context, *other));
        }
        if soaks.is_some() {
            return soaks;
        }
        let pod = desired.pod(ordinal);
        // The disk of a defragmenting member is already busy.
        if let Some(other) = defragmenting(observed, facts) {
            let message = format!("{pod} is updated once {} has been defragmented", desired.pod(other));
            return Some(Step::wait(WaitReason::AwaitDefragmentation, message));
        }
        // Draining is pointless while the StatefulSet controller does not process templates.
        if observed.statefulset.as_ref().is_none_or(|set| !set.settled) {
            let message = format!("{pod} is updated once the StatefulSet controller has seen the current pod template");
            return Some(Step::wait(WaitReason::AwaitTemplate, message));
        }
        // Its volume may be bound to that node, and the member would then be down until the node is uncordoned.
        if let Some(node) = observed.cordoned_nodes.get(&ordinal) {
            let message = format!("{pod} is updated once its node is schedulable again: `kubectl uncordon {node}`");
            return Some(Step::wait(WaitReason::AwaitNode, message));
        }
        // Do not start an operation that would be cancelled immediately.
        match may_go(context, ordinal, observed.pods.get(&ordinal)?) {
            Ok(()) => {}
            Err(Obstacle::Passing(step)) => return Some(*step),
            Err(Obstacle::Lasting(why)) => {
                return Some(Step::wait(WaitReason::AwaitMember, format!("{pod} is not yet updated: {why}")));
            }
        }
        if let Some(step) = backup_first::of_update(context, self.record, wanted) {
            return Some(step);
        }
        let operation = operation::begin(context, ordinal, Work::Update { edition: wanted });
        let what = "a member is being updated";
        Some(self.write(what, "its pod template differs from the spec", |record| {
            stuck::postpone(context, record);
            record.operation = Some(operation);
        }))
    }

    /// The wait, if the user has held the update of the remaining members. A member whose update has started is still
    /// updated. The strategy does not hold a rollback to the last known good revision.
    fn held(&self, first: Option<u32>) -> Option<Step> {
        let desired = self.context.desired;
        if desired.update_paused {
            return Some(Step::wait(
                WaitReason::UpdatePaused,
                "members are not updated while spec.update.paused is true",
            ));
        }
        if self.wanted == self.record.editions.proven {
            return None;
        }
        let (reason, message) = match desired.strategy {
            UpdateStrategy::Automatic => return None,
            UpdateStrategy::Canary => {
                (WaitReason::Canary, format!("{} is updated; the others follow", desired.pod(first?)))
            }
            UpdateStrategy::Manual => {
                (WaitReason::Manual, "members are updated when a QuorateOperation restarts them, or".to_owned())
            }
        };
        Some(Step::wait(reason, format!("{message} when spec.update.strategy is Automatic")))
    }

    fn go_on(&self, operation: &Operation, revision: u32) -> Step {
        let (context, ordinal) = (self.context, operation.ordinal);
        let Context { observed, facts, .. } = context;
        let over = "the member update has ended";
        let Some(id) = facts.voters.get(&ordinal).copied().filter(|_| revision == self.wanted) else {
            let why = "the spec requests a different template, or the member was removed";
            return self.write(over, why, |record| record.operation = None);
        };
        let pod = match observed.pods.get(&ordinal) {
            Some(pod) if pod.edition == revision && is_whole(context, ordinal) => {
                return self.write(over, "the member votes and has caught up", |record| record.operation = None);
            }
            Some(pod) if pod.edition != revision && !pod.deleting => pod,
            _ => return await_member(context, ordinal),
        };
        match may_go(context, ordinal, pod) {
            Ok(()) => {}
            Err(Obstacle::Passing(step)) => return *step,
            Err(Obstacle::Lasting(why)) => {
                return self.write("the member update is cancelled", &why, |record| record.operation = None);
            }
        }
        // A single member's clients cannot be drained.
        if facts.voters.len() > 1
            && let Some(step) = depart::next(context, operation, id, "its pod is about to be recreated")
        {
            return step;
        }
        let turn = template::turn(context, ordinal, revision);
        let why = "its member is drained and is not the leader";
        self.write("a pod is being recreated", why, |record| record.editions.turn = Some(turn))
    }

    fn write(&self, what: &'static str, why: &str, change: impl FnOnce(&mut Record)) -> Step {
        let mut record = self.record.clone();
        change(&mut record);
        Step::act(Action::write_record(record, self.resource_version, what), why)
    }
}

fn await_soak(context: Context<'_>, ordinal: u32) -> Step {
    let (pod, seconds) = (context.desired.pod(ordinal), context.desired.soak.as_secs());
    let message = format!("{pod} is updated; the update continues once it has served for {seconds} s");
    Step::wait(WaitReason::AwaitSoak, message)
}

/// Whether an update blocks membership changes, because its pod is about to be deleted, is missing, or is starting.
pub(super) fn is_between(context: Context<'_>, record: &Record) -> bool {
    let Some(Operation { ordinal, work: Work::Update { edition: revision }, deadline, .. }) = &record.operation else {
        return false;
    };
    let is_late = deadline.is_some_and(|deadline| deadline <= context.now);
    let goes = record.editions.turn.is_some_and(|turn| turn.ordinal == *ordinal);
    let pod = context.observed.pods.get(ordinal);
    let comes_back = || pod.is_none_or(|pod| pod.deleting || pod.edition == *revision);
    (goes || comes_back()) && !is_late && health::problem(context.observed, *ordinal).is_none()
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{Observed, ObservedMember, ObservedPod, Standby, StandbyPhase};
    use crate::plan::fixture::{self, state_of};
    use crate::plan::tolerance::AWAY_MAX;
    use crate::plan::{in_force, plan};

    /// Applies the plan's actions until it is idle, and returns what happened to the members.
    fn run_to_idle(desired: &Desired, observed: &mut Observed) -> Vec<String> {
        run_until(&["Canary", "UpdatePaused", "AwaitPod", "AwaitNode"], desired, observed)
    }

    /// Like `run_to_idle`, until the planner waits for one of these reasons.
    fn run_until(waits: &[&str], desired: &Desired, observed: &mut Observed) -> Vec<String> {
        let mut done = Vec::new();
        for _ in 0..100 {
            let action = match plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step {
                Step::Act { action, .. } => action,
                Step::Steady => return done,
                Step::Wait { reason, .. } if waits.contains(&reason) => return done,
                other => panic!("{other:?} after {done:?}"),
            };
            match action {
                Action::WriteRecord { record, resource_version, .. }
                | Action::ProposeTemplate { record, resource_version } => {
                    observed.record = ObservedRecord::Present { record, resource_version };
                }
                Action::SetServing { pod, serving, .. } => {
                    observed.pods.get_mut(&desired.ordinal(&pod).unwrap()).unwrap().serving = serving;
                }
                Action::Drain { ordinal, draining } => {
                    state_of(observed, ordinal).draining = draining;
                    done.push(format!("{ordinal} drains"));
                }
                Action::HandOver { to } => {
                    let progress = std::mem::take(&mut state_of(observed, 0).progress);
                    let leader = u32::try_from(to.0 - fixture::member(0).0).unwrap();
                    state_of(observed, leader).progress = progress;
                    let of_first = crate::observed::Progress {
                        member_id: fixture::member(0),
                        ..state_of(observed, leader).progress[0]
                    };
                    state_of(observed, leader).progress.push(of_first);
                    for ordinal in 0..3 {
                        state_of(observed, ordinal).leader_id = Some(to);
                    }
                    done.push(format!("{leader} leads"));
                }
                Action::DeletePod { ordinal, .. } => {
                    let (revision, template) = in_force(desired, observed);
                    done.push(format!("{ordinal} gets {}", template.version));
                    observed.pods.insert(ordinal, ObservedPod { edition: revision, ..fixture::pod(ordinal) });
                    state_of(observed, ordinal).draining = false;
                    assert_eq!(
                        in_force(desired, observed).0,
                        record(observed).editions.proven,
                        "at rest it is what was proven"
                    );
                }
                other => panic!("{other:?}"),
            }
        }
        panic!("it never ends: {done:?}")
    }

    /// Applies the next step, which must be a record write.
    fn take(desired: &Desired, observed: &mut Observed, now: Timestamp) {
        match plan(desired, observed, now, 7).step {
            Step::Act {
                action:
                    Action::WriteRecord { record, resource_version, .. }
                    | Action::ProposeTemplate { record, resource_version },
                ..
            } => observed.record = ObservedRecord::Present { record, resource_version },
            other => panic!("the record was to be written, not {other:?}"),
        }
    }

    fn record(observed: &Observed) -> &Record {
        observed.record.record().unwrap()
    }

    #[test]
    fn followers_are_updated_first_and_the_leader_once_another_leads() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        let expected = ["2 drains", "2 gets 0.2.0", "1 drains", "1 gets 0.2.0", "0 drains", "1 leads", "0 gets 0.2.0"];
        assert_eq!(run_to_idle(&desired, &mut observed), expected);
        let record = record(&observed);
        assert_eq!((record.template.version.as_str(), record.editions.proven), ("0.2.0", 1));
        assert!(record.operation.is_none() && record.editions.others.is_empty() && record.editions.turn.is_none());
    }

    #[test]
    fn all_members_are_updated_while_a_joining_pod_is_unschedulable() {
        let mut desired = fixture::desired(5);
        let mut observed = fixture::running(&desired, 3);
        let ObservedRecord::Present { record: own, .. } = &mut observed.record else { panic!("no record") };
        own.operation = Some(fixture::operation(3, Work::Join { disk: None }));
        observed.pods.insert(3, ObservedPod { ready: false, unschedulable: true, node: None, ..fixture::pod(3) });
        desired.template.version = "0.2.0".to_owned();
        let expected = ["2 drains", "2 gets 0.2.0", "1 drains", "1 gets 0.2.0", "0 drains", "1 leads", "0 gets 0.2.0"];
        assert_eq!(run_to_idle(&desired, &mut observed), expected);
        let record = record(&observed);
        let work = record.operation.as_ref().map(|operation| &operation.work);
        assert!(record.postponed.is_empty() && matches!(work, Some(Work::Join { .. })), "it continues: {work:?}");
    }

    #[test]
    fn a_leader_through_which_the_others_are_connected_is_not_drained() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        (1..3).for_each(|ordinal| state_of(&mut observed, ordinal).slow = Some("network".to_owned()));
        assert_eq!(
            run_until(&["AwaitMember"], &desired, &mut observed),
            ["2 drains", "2 gets 0.2.0", "1 drains", "1 gets 0.2.0"]
        );
    }

    #[test]
    fn full_disk_blocks_the_update_and_the_drained_member_returns_to_service() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        let mut taken = 0;
        while record(&observed).operation.is_none() {
            take(&desired, &mut observed, Timestamp::UNIX_EPOCH);
            taken += 1;
            assert!(taken < 3, "it is proposed, and begins");
        }
        state_of(&mut observed, 2).draining = true;
        observed.pods.get_mut(&2).unwrap().serving = false;
        state_of(&mut observed, 1).disk_full = true;
        let step = |observed: &Observed| plan(&desired, observed, Timestamp::UNIX_EPOCH, 7).step;
        let Step::Act { action: Action::Drain { ordinal: 2, draining: false }, .. } = step(&observed) else {
            panic!("writes need a majority with room: {:?}", step(&observed))
        };
        state_of(&mut observed, 2).draining = false;
        let Step::Act { action: Action::SetServing { serving: true, .. }, .. } = step(&observed) else {
            panic!("{:?}", step(&observed))
        };
        observed.pods.get_mut(&2).unwrap().serving = true;
        take(&desired, &mut observed, Timestamp::UNIX_EPOCH);
        assert!(record(&observed).operation.is_none());
        let Step::Wait { reason: "AwaitMember", message } = step(&observed) else { panic!("{:?}", step(&observed)) };
        assert!(message.contains("main-1 serves: its disk is full: raise spec.storage.size"), "{message}");
    }

    #[test]
    fn next_member_follows_when_the_last_one_has_served_for_a_while() {
        let mut desired = fixture::desired(3);
        desired.soak = SignedDuration::from_secs(60);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        let at = |seconds| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds);
        take(&desired, &mut observed, at(0));
        let made = ObservedPod { edition: 1, readiness_since: Some(at(0)), ..fixture::pod(2) };
        observed.pods.insert(2, made.clone());
        let step = |observed: &Observed, seconds| plan(&desired, observed, at(seconds), 7).step;
        let Step::Wait { reason: "AwaitSoak", message } = step(&observed, 59) else {
            panic!("{:?}", step(&observed, 59))
        };
        assert!(message.contains("main-2") && message.contains("60 s"), "{message}");
        // It is OOM-killed before any other member gets its revision.
        let killed =
            ObservedPod { ready: false, readiness_since: Some(at(50)), trouble: "OOMKilled".to_owned(), ..made };
        let mut failing = observed.clone();
        failing.pods.insert(2, killed);
        failing.members.insert(2, ObservedMember::Silent { reason: "refused".to_owned() });
        assert_eq!(step(&failing, 70).stalled().map(|stall| stall.reason), Some("UpdateStopped"));
        assert_eq!(record(&failing).editions.proven, 0);
        take(&desired, &mut observed, at(60));
        assert_eq!(record(&observed).editions.proven, 1);
        take(&desired, &mut observed, at(60));
        assert_eq!(record(&observed).operation.as_ref().map(|operation| operation.ordinal), Some(1));
    }

    #[test]
    fn no_member_is_drained_while_the_statefulset_controller_lags() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        take(&desired, &mut observed, Timestamp::UNIX_EPOCH);
        observed.statefulset.as_mut().unwrap().settled = false;
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step, Step::Wait { reason: "AwaitTemplate", .. }), "{step:?}");
    }

    #[test]
    fn drained_member_returns_to_service_when_another_one_keeps_lagging() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        take(&desired, &mut observed, Timestamp::UNIX_EPOCH);
        take(&desired, &mut observed, Timestamp::UNIX_EPOCH);
        observed.pods.get_mut(&2).unwrap().serving = false;
        state_of(&mut observed, 1).lag_entries = 5_000;
        let step = |now| plan(&desired, &observed, now, 7).step;
        assert!(matches!(step(Timestamp::UNIX_EPOCH), Step::Wait { reason: "AwaitMember", .. }));
        let later = step(Timestamp::UNIX_EPOCH + AWAY_MAX);
        assert!(matches!(later, Step::Act { action: Action::SetServing { serving: true, .. }, .. }), "{later:?}");
    }

    #[test]
    fn canary_updates_one_member_and_the_others_follow_when_the_strategy_changes() {
        let mut desired = Desired { strategy: UpdateStrategy::Canary, ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        let before = desired.clone();
        desired.template.version = "0.2.0".to_owned();
        assert_eq!(run_to_idle(&desired, &mut observed), ["2 drains", "2 gets 0.2.0"]);
        assert_eq!(record(&observed).template.version, "0.1.0", "the version of recreated pods");
        assert_eq!(run_to_idle(&before, &mut observed.clone()), ["2 drains", "2 gets 0.1.0"], "it goes back at once");
        desired.strategy = UpdateStrategy::Automatic;
        let rest = ["1 drains", "1 gets 0.2.0", "0 drains", "1 leads", "0 gets 0.2.0"];
        assert_eq!(run_to_idle(&desired, &mut observed), rest);
    }

    #[test]
    fn no_member_is_updated_while_another_is_being_defragmented() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.add_template_revision(desired.template.clone());
        let mut busy = observed.clone();
        let Some(ObservedMember::Answered(state)) = busy.members.get_mut(&0) else { panic!("it answers") };
        state.defragmentation.running = true;
        let step = plan(&desired, &busy, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step, Step::Wait { reason: "AwaitDefragmentation", .. }), "{step:?}");
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step, Step::Act { action: Action::WriteRecord { .. }, .. }), "{step:?}");
    }

    #[test]
    fn member_on_a_cordoned_node_is_updated_last_and_only_after_uncordon() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        observed.cordoned_nodes = [(2, "node3".to_owned())].into();
        let updated = |done: Vec<String>| done.into_iter().filter(|one| one.contains(" gets ")).collect::<Vec<_>>();
        assert_eq!(updated(run_to_idle(&desired, &mut observed)), ["1 gets 0.2.0", "0 gets 0.2.0"]);
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(
            matches!(&step, Step::Wait { message, .. } if message.ends_with("`kubectl uncordon node3`")),
            "{step:?}"
        );
        observed.cordoned_nodes.clear();
        assert_eq!(updated(run_to_idle(&desired, &mut observed)), ["2 gets 0.2.0"]);
    }

    #[test]
    fn version_change_waits_for_an_alarm_to_clear_and_other_changes_do_not() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        state_of(&mut observed, 1).no_space.push(fixture::member(1));
        state_of(&mut observed, 1).db_in_use_bytes = i64::MAX;
        let mut other = desired.clone();
        other.template.snapshot_entries += 1;
        assert_eq!(run_to_idle(&other, &mut observed.clone()).len(), 7);
        desired.template.version = "0.2.0".to_owned();
        take(&desired, &mut observed, Timestamp::UNIX_EPOCH);
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step, Step::Wait { reason: "AwaitAlarm", .. }), "{step:?}");
    }

    #[test]
    fn paused_update_resumes_where_it_stopped() {
        let mut desired = Desired { strategy: UpdateStrategy::Canary, ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        desired.template.version = "0.2.0".to_owned();
        run_to_idle(&desired, &mut observed);
        (desired.strategy, desired.update_paused) = (UpdateStrategy::Automatic, true);
        assert_eq!(run_to_idle(&desired, &mut observed), Vec::<String>::new());
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step, Step::Wait { reason: "UpdatePaused", .. }), "{step:?}");
        desired.update_paused = false;
        assert_eq!(run_to_idle(&desired, &mut observed).len(), 5, "the other two");
    }

    #[test]
    fn a_standby_without_data_and_a_fenced_primary_are_updated_although_no_pod_is_ready() {
        let seeding = Standby { phase: StandbyPhase::Seeding, ..Default::default() };
        let fenced = |phase| Standby { phase, problem: "fenced".to_owned(), ..Default::default() };
        for standby in [seeding, fenced(StandbyPhase::Primary), fenced(StandbyPhase::Following)] {
            let mut desired = fixture::desired(3);
            let mut observed = fixture::running(&desired, 3);
            for ordinal in 0..3 {
                state_of(&mut observed, ordinal).standby = standby.clone();
                observed.pods.get_mut(&ordinal).unwrap().ready = false;
            }
            desired.template.snapshot_entries += 1;
            (0..2).for_each(|_| take(&desired, &mut observed, Timestamp::UNIX_EPOCH));
            assert_eq!(record(&observed).operation.as_ref().map(|operation| operation.ordinal), Some(2));
        }
    }

    #[test]
    fn single_member_is_updated_despite_the_downtime() {
        let mut desired = fixture::desired(1);
        let mut observed = fixture::running(&desired, 1);
        desired.template.snapshot_entries += 1;
        assert_eq!(run_to_idle(&desired, &mut observed), ["0 gets 0.1.0"]);
    }

    #[test]
    fn timers_and_limits_update_no_pod() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.template.limits.quota_bytes *= 2;
        desired.template.timers.election_milliseconds *= 2;
        assert_eq!(run_to_idle(&desired, &mut observed), Vec::<String>::new());
    }
}
