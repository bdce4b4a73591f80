//! Promotes a standby cluster. The members perform the promotion, and the request makes exactly one attempt.

use crate::crd::standby::Promote;
use crate::observed::StandbyPhase;
use crate::plan::facts::standby;
use crate::plan::{Action, Step};
use crate::reason::RequestReason;

use super::{Progress, QUICK_TASK_TIMEOUT, Refused, Request};

impl Request<'_> {
    pub(super) fn promote(&self, options: Promote) -> Result<Progress, Refused> {
        let refused = |message: String| Err(Refused(RequestReason::NotPromoted, message));
        let Some(standby) = standby(self.context.observed) else {
            return Ok(Progress::Waits("the cluster has no leader".to_owned()));
        };
        // The number of attempts before this request started.
        let before = self.before().and_then(|before| before.parse::<u32>().ok());
        match (standby.phase, before) {
            (StandbyPhase::Primary, _) => match standby.promoted_at {
                Some(revision) => Ok(Progress::Complete(format!(
                    "the cluster was promoted at revision {revision} of its source: stop the source, unless it is now a standby"
                ))),
                None => refused("the cluster is not a standby".to_owned()),
            },
            (StandbyPhase::Promoting, _) => Ok(Progress::Goes("the standby is being promoted".to_owned())),
            (_, Some(before)) if standby.attempt > before => {
                refused(format!("the promotion was aborted, and the cluster remains a standby: {}", standby.failure))
            }
            // A promotion must not happen at a time that nobody chose.
            (StandbyPhase::Seeding, _) => refused("the standby is being seeded, so its data is incomplete".to_owned()),
            (StandbyPhase::Following, None) => Ok(Progress::Begins(standby.attempt.to_string())),
            (StandbyPhase::Following, Some(before)) => {
                let action = Action::PromoteStandby { attempt: before + 1, options };
                let step = Step::act(action, "a QuorateOperation requested it");
                self.within(QUICK_TASK_TIMEOUT, Progress::Does(step), "see the logs of the members")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::operation::OperationPhase;
    use crate::observed::{Standby, Task};
    use crate::plan::fixture::state_of;
    use crate::plan::request::tests::{act, asked, said};

    #[test]
    fn a_promotion_makes_one_attempt_and_reports_its_result() {
        let options = Promote::default();
        let aborted =
            Standby { phase: StandbyPhase::Following, attempt: 4, failure: "clients".to_owned(), ..Default::default() };
        let promoted = Standby { attempt: 4, promoted_at: Some(9), ..Default::default() };
        for (result, phase, text) in
            [(aborted, OperationPhase::Failed, "clients"), (promoted, OperationPhase::Complete, "revision 9")]
        {
            let (desired, mut observed) = asked(3, [Task::Promote(options)]);
            state_of(&mut observed, 0).standby =
                Standby { phase: StandbyPhase::Following, attempt: 3, ..Default::default() };
            assert_eq!(act(&desired, &mut observed, 0), Some(Action::PromoteStandby { attempt: 4, options }));
            state_of(&mut observed, 0).standby =
                Standby { phase: StandbyPhase::Promoting, attempt: 4, ..Default::default() };
            assert_eq!(act(&desired, &mut observed, 1), None);
            state_of(&mut observed, 0).standby = result;
            assert_eq!(act(&desired, &mut observed, 2), None);
            assert!(said(&observed).0 == phase && said(&observed).2.contains(text), "{:?}", said(&observed));
        }
    }
}
