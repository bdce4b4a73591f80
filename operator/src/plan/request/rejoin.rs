//! Makes a former primary or a stopped standby follow the current primary. The leader performs the rejoin, and a new leader resumes it.

use quorate_api::admin::StartRejoinRequest;

use crate::observed::StandbyPhase;
use crate::plan::facts::standby;
use crate::plan::{Action, Step};
use crate::reason::RequestReason;

use super::{Progress, QUICK_TASK_TIMEOUT, Rejection, Request};

/// The first feature level whose members all have `Admin.StartRejoin` and `Admin.PromoteRestored`.
pub(super) const GROUP_CALLS_LEVEL: u32 = 13;

impl Request<'_> {
    pub(super) fn rejoin(&self) -> Result<Progress, Rejection> {
        let (desired, observed) = (self.context.desired, self.context.observed);
        let rejected = |message: &str| Err(Rejection(RequestReason::NotRejoined, message.to_owned()));
        let waits = |message: &str| Ok(Progress::Waits(message.to_owned()));
        let Some(standby) = standby(observed) else { return waits("the cluster has no leader") };
        let counts = self.before().and_then(|before| before.split_once('/'));
        let Some((Ok(resets), Ok(promotions))) =
            counts.map(|(resets, promotions)| (resets.parse(), promotions.parse()))
        else {
            let revision = self.record.template_revision(&desired.template);
            return if desired.template.standby.is_none() {
                rejected("the cluster has no source: name the current primary in spec.standby")
            } else if observed.leader().is_some_and(|leader| leader.feature_level < GROUP_CALLS_LEVEL) {
                rejected("the members' version cannot rejoin on request: raise spec.version, and finalize the upgrade")
            } else if self.record.template.standby != desired.template.standby
                && observed.pods.values().any(|pod| Some(pod.edition) != revision)
            {
                waits("waiting for the rolling update that applies spec.standby")
            } else if standby.is_writable() && !standby.epoch.detached {
                rejected("the cluster is a primary that accepts writes; nothing was changed")
            } else {
                Ok(Progress::Begins(format!("{}/{}", standby.resets, standby.attempt)))
            };
        };
        match standby.rejoin.as_ref().filter(|attempt| attempt.id == self.seen.uid) {
            Some(attempt) if attempt.running => Ok(Progress::Goes("the members are saving an export".to_owned())),
            Some(attempt) if !attempt.failure.is_empty() && standby.resets == resets => {
                rejected(&format!("the cluster keeps its data: {}", attempt.failure))
            }
            None if standby.resets <= resets => {
                let action = Action::Rejoin(StartRejoinRequest { id: self.seen.uid.clone(), resets, promotions });
                self.within(
                    QUICK_TASK_TIMEOUT,
                    Progress::Does(Step::act(action, "a QuorateOperation requested it")),
                    "create the operation again",
                )
            }
            _ if standby.is_withheld() => waits("the cluster is being seeded from the primary; see status.standby"),
            _ if standby.phase == StandbyPhase::Primary => rejected("the cluster was promoted during the rejoin"),
            _ => Ok(Progress::Complete(format!(
                "the cluster follows the primary. `kubectl quorate ctl {} -n {} standby status` lists the export of its former data",
                desired.name, desired.namespace
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::admin::RejoinAttempt;

    use super::*;
    use crate::crd::operation::OperationPhase::{Complete, Failed, Running};
    use crate::observed::{Standby, Task};
    use crate::plan::fixture::{self, state_of};
    use crate::plan::request::tests::{act, asked, shown};

    #[test]
    fn only_a_replaced_cluster_rejoins_and_the_request_ends_with_the_seeding() {
        let fenced = Standby { is_fenced: true, ..Default::default() };
        let failed = RejoinAttempt { id: "uid-0".to_owned(), running: false, failure: "no space".to_owned() };
        let reset = |phase| Standby { phase, resets: 1, ..Default::default() };
        for (before, after, expected) in [
            (Standby::default(), Standby::default(), Failed),
            (fenced.clone(), Standby { rejoin: Some(failed), ..fenced.clone() }, Failed),
            (fenced.clone(), reset(StandbyPhase::Seeding), Running),
            (fenced.clone(), reset(StandbyPhase::Following), Complete),
        ] {
            let (mut desired, mut observed) = asked(3, [Task::Rejoin]);
            desired.template.standby = Some(Default::default());
            observed.record = fixture::running(&desired, 3).record;
            let leader = state_of(&mut observed, 0);
            (leader.feature_level, leader.standby) = (GROUP_CALLS_LEVEL, before.clone());
            assert_eq!(matches!(act(&desired, &mut observed, 0), Some(Action::Rejoin(_))), before.is_fenced);
            state_of(&mut observed, 0).standby = after;
            assert_eq!((act(&desired, &mut observed, 1), shown(&observed).0), (None, expected));
        }
    }
}
