//! Promotes a standby cluster. The members perform the promotion, and the request makes exactly one attempt.

use crate::crd::standby::Promote;
use crate::observed::StandbyPhase;
use crate::plan::facts::standby;
use crate::plan::open_requests::is_running;
use crate::plan::{Action, Step};
use crate::reason::RequestReason;

use super::{Progress, QUICK_TASK_TIMEOUT, Rejection, Request};

impl Request<'_> {
    /// `None` if applications keep their access, or if the request accepts that they may not. A forced promotion only waits until the
    /// revoked users are deleted.
    fn check_users(&self, options: Promote) -> Option<Result<Progress, Rejection>> {
        let (desired, observed) = (self.context.desired, self.context.observed);
        if (options.allow_user_changes && !options.force) || (desired.auth.is_none() && desired.group.is_none()) {
            return None;
        }
        let rejection = |why: &str| {
            Rejection(
                RequestReason::NotPromoted,
                format!("nothing was changed, because {why}. To promote anyway, set allowUserChanges"),
            )
        };
        match observed.users.as_ref().filter(|report| report.checked_promotions.contains(&self.seen.uid)) {
            Some(report) if options.force || report.promotion_obstacles.is_empty() => None,
            Some(report) => Some(Err(rejection(&report.promotion_obstacles.join("; ")))),
            None if self.age() < QUICK_TASK_TIMEOUT => {
                Some(Ok(Progress::Waits("checking that the users keep their access".to_owned())))
            }
            None => (!options.force).then(|| Err(rejection("the operator cannot compare the users with the source's"))),
        }
    }

    pub(super) fn promote(&self, options: Promote) -> Result<Progress, Rejection> {
        let rejected = |message: String| Err(Rejection(RequestReason::NotPromoted, message));
        let Some(standby) = standby(self.context.observed) else {
            return Ok(Progress::Waits("the cluster has no leader".to_owned()));
        };
        // The number of attempts before this request started, and the hash of the users that were checked then.
        let mut recorded = self.before().unwrap_or_default().split(' ');
        let before = recorded.next().and_then(|attempts| attempts.parse::<u32>().ok());
        let users_hash = recorded.next().and_then(|hash| hash.parse::<u64>().ok());
        match (standby.phase, before) {
            (StandbyPhase::Primary, _) => match standby.promoted_at.filter(|_| is_running(self.seen)) {
                Some(revision) if standby.was_forced => Ok(Progress::Complete(format!(
                    "the cluster was promoted by force at revision {revision} of its source, and its revision was bumped. Keep \
                     spec.standby, so that the source is fenced if it returns. Only a promoted restore of the source would fence this cluster instead"
                ))),
                Some(revision) => Ok(Progress::Complete(format!(
                    "the cluster was promoted at revision {revision} of its source: stop the source, unless it is now a standby"
                ))),
                None => rejected("the cluster is a primary, not a standby; nothing was changed".to_owned()),
            },
            (StandbyPhase::Promoting, _) => Ok(Progress::Goes("the standby is being promoted".to_owned())),
            (_, Some(before)) if standby.attempt > before => {
                rejected(format!("the promotion was aborted, and the cluster remains a standby: {}", standby.failure))
            }
            // A promotion must not happen at a time that nobody chose.
            (StandbyPhase::Seeding, None) => {
                rejected("the standby is being seeded, so its data is incomplete".to_owned())
            }
            // A member that has restarted may report an earlier state until it has replayed its log.
            (StandbyPhase::Seeding, Some(_)) => {
                let waits = Progress::Goes("waiting for the result of the promotion".to_owned());
                self.within(QUICK_TASK_TIMEOUT, waits, "the standby is being seeded")
            }
            (StandbyPhase::Following, None) if let Some(obstacle) = self.check_users(options) => obstacle,
            (StandbyPhase::Following, None) => {
                let report = self.context.observed.users.as_ref().filter(|_| !options.allow_user_changes);
                Ok(Progress::Begins(match report.and_then(|report| report.users_hash) {
                    Some(hash) => format!("{} {hash}", standby.attempt),
                    None => standby.attempt.to_string(),
                }))
            }
            (StandbyPhase::Following, Some(before)) => {
                let action = Action::PromoteStandby { attempt: before + 1, options: Promote { users_hash, ..options } };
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
    use crate::plan::request::tests::{act, asked, shown};

    #[test]
    fn a_promotion_of_a_primary_and_a_compaction_of_a_standby_fail() {
        let promoted = Standby { promoted_at: Some(9), ..Default::default() };
        let following = Standby { phase: StandbyPhase::Following, ..Default::default() };
        for (task, standby) in
            [(Task::Promote(Promote::default()), promoted), (Task::Compact { revision: None }, following)]
        {
            let (desired, mut observed) = asked(3, [task]);
            state_of(&mut observed, 0).standby = standby;
            assert_eq!(act(&desired, &mut observed, 0), None);
            assert_eq!(shown(&observed).0, OperationPhase::Failed);
        }
    }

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
            assert!(shown(&observed).0 == phase && shown(&observed).2.contains(text), "{:?}", shown(&observed));
        }
    }

    #[test]
    fn a_promotion_is_bound_to_the_users_that_were_checked_at_its_start() {
        for (allow_user_changes, users_hash) in [(false, Some(7)), (true, None)] {
            let options = Promote { allow_user_changes, ..Default::default() };
            let (mut desired, mut observed) = asked(3, [Task::Promote(options)]);
            desired.auth = Some(Default::default());
            state_of(&mut observed, 0).standby.phase = StandbyPhase::Following;
            let report = observed.users.insert(Default::default());
            (report.checked_promotions, report.users_hash) = (vec!["uid-0".to_owned()], Some(7));
            let action = Some(Action::PromoteStandby { attempt: 1, options: Promote { users_hash, ..options } });
            assert_eq!(act(&desired, &mut observed, 0), action);
            observed.users.as_mut().unwrap().users_hash = Some(8);
            assert_eq!(act(&desired, &mut observed, 1), action);
        }
    }

    #[test]
    fn a_promotion_starts_only_after_a_later_check_of_the_users() {
        let (planned, forced) = (Promote::default(), Promote { force: true, ..Default::default() });
        for (options, checked, obstacle, phase) in [
            (planned, "earlier", None, OperationPhase::Waiting),
            (planned, "uid-0", Some("revoked"), OperationPhase::Failed),
            (planned, "uid-0", None, OperationPhase::Running),
            (forced, "earlier", None, OperationPhase::Waiting),
            (forced, "uid-0", Some("revoked"), OperationPhase::Running),
        ] {
            let (mut desired, mut observed) = asked(3, [Task::Promote(options)]);
            desired.auth = Some(Default::default());
            state_of(&mut observed, 0).standby.phase = StandbyPhase::Following;
            let report = observed.users.insert(Default::default());
            report.checked_promotions.push(checked.to_owned());
            report.promotion_obstacles.extend(obstacle.map(str::to_owned));
            assert_eq!(
                (act(&desired, &mut observed, 0).is_some(), shown(&observed).0),
                (phase == OperationPhase::Running, phase)
            );
        }
    }
}
