//! Planning while the spec is invalid, for example because of a wrong annotation. The problem is reported, and the
//! cluster is kept running: certificates are renewed, lost pods are recreated unchanged, clients are routed to serving
//! members, and full volumes grow. The size, the template and the membership do not change.

use crate::crd::quantity;
use crate::desired::Desired;
use crate::desired::claim::Claim;
use crate::observed::Observed;
use crate::reason::StallReason;
use crate::record::Phase;

use super::lanes::{self, Concern};
use super::{Context, Lane, LaneStep, Step, is_hibernating, pause, serving};

/// The concerns that need no valid spec. `Desired::kept` substitutes the current state for it.
const KEPT: [Concern; 14] = [
    Concern::Renewal,
    Concern::Service,
    Concern::Members,
    Concern::Annotations,
    Concern::Fences,
    Concern::Turns,
    Concern::Secrets,
    Concern::Services,
    Concern::Pods,
    Concern::Record,
    Concern::Quorum,
    Concern::Divergence,
    Concern::Templates,
    Concern::Space,
];

/// The `InvalidSpec` stall, followed by the steps of the lanes that continue.
pub(super) fn ask(context: Context<'_>, why: &str) -> Vec<LaneStep> {
    let Context { desired, observed, .. } = context;
    let mut lane_steps = vec![LaneStep { lane: Lane::Settings, step: Step::stall(StallReason::InvalidSpec, why) }];
    let is_act = |step: &Step| matches!(step, Step::Act { .. });
    if desired.paused {
        let step = Some(pause::next(context)).filter(is_act);
        lane_steps.extend(step.map(|step| LaneStep { lane: Lane::Children, step }));
        return lane_steps;
    }
    let record = observed.record.record();
    let is_bootstrapped =
        record.is_some_and(|record| record.owner_uid == desired.uid && record.phase == Phase::Founded);
    let serves = is_bootstrapped && !is_hibernating(desired, observed);
    lane_steps.extend(lanes::ask_some(context, |one| one == Concern::Renewal || serves && KEPT.contains(&one)));
    if serves && !lane_steps.iter().any(|lane_step| is_act(&lane_step.step)) {
        // This includes members that were about to leave.
        lane_steps.extend(serving::bring_back(context).map(|step| LaneStep { lane: Lane::Identity, step }));
    }
    lane_steps
}

impl Desired {
    /// If the spec is invalid, replaces the desired state with the observed one.
    pub fn kept(mut self, observed: &Observed) -> Self {
        if self.invalid.is_none() {
            return self;
        }
        self.hibernated = observed.statefulset.as_ref().is_some_and(|set| set.replicas == 0);
        if let Some(record) = observed.record.record() {
            self.template = record.template.clone();
            (self.timers, self.limits) = (record.tuning.timers, record.tuning.limits);
            let voters = record.members.iter().filter(|member| member.voter).count();
            self.replicas = u32::try_from(voters).unwrap_or(u32::MAX).max(1);
        }
        let largest = |claim: Claim| {
            let sizes = observed.claims().filter(|(of, ..)| *of == claim).map(|(.., volume)| &volume.request);
            sizes.max_by_key(|size| quantity::bytes(size).unwrap_or(0)).cloned()
        };
        if let Some(size) = largest(Claim::Data) {
            self.storage.size = size;
        }
        if let Some((wal, size)) = self.storage.wal.as_mut().zip(largest(Claim::Wal)) {
            wal.size = size;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{Child, Drift, Observed, ObservedMember, ObservedRecord};
    use crate::plan::fixture::{self, state_of};
    use crate::plan::{Action, Decision, in_force, plan};
    use crate::record::{PodReplacement, Record, RemovalReason, Work};
    use crate::tls::{LeafKind, SecretKind};

    /// The decision for a cluster whose spec requests one member of a nonexistent version.
    fn decide(observed: &Observed) -> (Desired, Decision) {
        let mut desired = Desired { invalid: Some("spec.replicas is 4".to_owned()), ..fixture::desired(1) };
        desired.template.version = "0.0.0".to_owned();
        let desired = desired.kept(observed);
        let decision = plan(&desired, observed, Timestamp::UNIX_EPOCH, 7);
        assert_eq!(decision.stalled().map(|stall| stall.reason), Some("InvalidSpec"), "a person is told");
        (desired, decision)
    }

    fn action(observed: &Observed) -> Option<Action> {
        match decide(observed).1.step {
            Step::Act { action, .. } => Some(action),
            Step::Stall(_) => None,
            other => panic!("{other:?}"),
        }
    }

    fn record(observed: &mut Observed) -> &mut Record {
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record
    }

    #[test]
    fn certificates_are_renewed_and_nothing_else_changes() {
        let mut observed = fixture::running(&fixture::desired(3), 3);
        assert_eq!(action(&observed), None);
        let leaf = Child::Secret(SecretKind::Leaf(LeafKind::Peer));
        observed.drift = vec![Drift { child: leaf.clone(), reason: "it ends".to_owned(), conflict: None }];
        assert_eq!(action(&observed), Some(Action::Apply(leaf.clone())));
        // Also during hibernation.
        (observed.pods, observed.members, observed.configuration) = Default::default();
        observed.statefulset.as_mut().unwrap().replicas = 0;
        assert_eq!(action(&observed), Some(Action::Apply(leaf)));
        observed.drift.clear();
        assert_eq!(action(&observed), None);
    }

    #[test]
    fn pod_replacement_ends_and_lost_pods_are_recreated_unchanged() {
        let before = fixture::desired(3);
        let mut observed = fixture::running(&before, 3);
        let mut template = before.template.clone();
        template.version = "0.2.0".to_owned();
        let revision = record(&mut observed).add_template_revision(template);
        let (since, until) = (Timestamp::UNIX_EPOCH, Timestamp::MAX);
        record(&mut observed).editions.turn = Some(PodReplacement { ordinal: 2, edition: revision, since, until });
        record(&mut observed).operation = Some(fixture::operation(2, Work::Update { edition: revision }));
        observed.pods.get_mut(&2).unwrap().serving = false;
        state_of(&mut observed, 2).draining = true;
        assert_eq!(in_force(&decide(&observed).0, &observed).1.version, "0.1.0");
        let mut done = Vec::new();
        while let Some(action) = action(&observed) {
            done.push(action.name());
            match action {
                Action::WriteRecord { record, resource_version, .. } => {
                    observed.record = ObservedRecord::Present { record, resource_version };
                }
                Action::Drain { ordinal, draining } => state_of(&mut observed, ordinal).draining = draining,
                Action::SetServing { serving, .. } => observed.pods.get_mut(&2).unwrap().serving = serving,
                other => panic!("{other:?} after {done:?}"),
            }
            assert!(done.len() < 10, "{done:?}");
        }
        assert!(done.contains(&"Drain") && done.contains(&"SetServing"), "its clients come back: {done:?}");
        assert_eq!(record(&mut observed).editions.turn, None);
    }

    #[test]
    fn clients_are_routed_to_serving_members_and_no_member_is_removed() {
        let mut observed = fixture::running(&fixture::desired(3), 3);
        let removal = Work::Remove { disk: fixture::disk(2), reason: RemovalReason::ScaleIn };
        record(&mut observed).operation = Some(fixture::operation(2, removal));
        assert_eq!(action(&observed), None);
        observed.pods.get_mut(&2).unwrap().serving = false;
        assert!(matches!(action(&observed), Some(Action::SetServing { serving: true, .. })));
        observed.pods.get_mut(&2).unwrap().serving = true;
        state_of(&mut observed, 1).cluster_id = Some(crate::crd::id::Id(9));
        assert!(matches!(action(&observed), Some(Action::SetServing { serving: false, .. })), "it is another's");
    }

    #[test]
    fn lost_quorum_is_reported_along_with_the_invalid_spec() {
        let mut observed = fixture::running(&fixture::desired(3), 3);
        observed.configuration = None;
        observed.volumes.retain(|ordinal, _| *ordinal == 0);
        for ordinal in 1..3 {
            observed.members.insert(ordinal, ObservedMember::Silent { reason: "refused".to_owned() });
        }
        let (_, decision) = decide(&observed);
        let reasons =
            decision.answers.iter().filter_map(|lane_step| lane_step.step.stalled()).map(|stall| stall.reason);
        assert_eq!(reasons.collect::<Vec<_>>(), ["InvalidSpec", "DisksLost"]);
    }
}
