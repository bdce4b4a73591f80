//! Before a standby's data is replaced, every member checks its free space, and may save an export. The task and its results are
//! replicated state.

use std::time::{Duration, Instant};

use quorate_api::admin::{MemberTask, TaskResult};
use quorate_core::apply::standby_state;
use quorate_core::feature;
use quorate_core::log::{MemberId, Term};
use quorate_core::standby::{StandbyState, Step, group};
use tokio::time::{sleep, timeout};

use super::error::Error;
use super::leader::{Leader, blocking};
use super::{exports, propose_step};
use crate::state::call::Call;
use crate::state::standby::Role;
use crate::state::store::Store;

/// The last members may be down. They get this much more time than a quorum has taken.
const GRACE_PERIOD: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The results of a task, unless it has ended.
fn results(state: &StandbyState, id: u64) -> Option<&[TaskResult]> {
    group(state).task.as_ref().filter(|task| task.id == id).map(|task| &task.results[..])
}

/// Performs each task once. Never returns.
pub(super) async fn serve(store: &Store) {
    let member_id = store.identity().member_id;
    let is_open = |task: &MemberTask| task.results.iter().all(|result| result.member_id != member_id);
    loop {
        let state = store.standby().until(|role| group(&role.state).task.as_ref().is_some_and(is_open)).await.state;
        let task = group(&state).task.clone().unwrap_or_default();
        let error = perform(store, &task).await.err().map(|error| error.to_string()).unwrap_or_default();
        let step = Step::TaskResult(TaskResult { task: task.id, member_id, error });
        while propose_step(store, Call::internal(), 0, step.clone()).await.is_err()
            && results(&store.standby().role().state, task.id).is_some()
        {
            sleep(RETRY_INTERVAL).await;
        }
    }
}

pub(super) fn ensure_space(store: &Store, needed: u64) -> Result<(), Error> {
    let free = store.backend().free_bytes();
    if free >= needed { Ok(()) } else { Err(Error::NoSpace { needed, free }) }
}

async fn perform(store: &Store, task: &MemberTask) -> Result<(), Error> {
    ensure_space(store, task.needed_bytes)?;
    if !task.export {
        return Ok(());
    }
    let view = store.reader(Call::internal()).served_view()?.past_the_cache();
    // The data of a member that lags may be replaced by now.
    if task.id != 0 && results(&standby_state(&*view)?, task.id).is_none() {
        return Err(Error::TaskIncomplete);
    }
    let owned = store.clone();
    let name = blocking(move || exports::save(&owned, &view)).await?;
    store.exports().list().await?;
    tracing::warn!(
        export = name,
        "the source may lack some of this standby's history, so this member keeps an export of the data"
    );
    Ok(())
}

/// Starts tasks as the leader of one term.
pub(super) struct Tasks<'a> {
    pub store: &'a Store,
    pub term: Term,
}

impl Leader<'_> {
    pub(super) fn tasks(&self) -> Tasks<'_> {
        Tasks { store: self.store, term: self.term }
    }
}

impl Tasks<'_> {
    async fn step(&self, step: Step) -> Result<(), Error> {
        Ok(propose_step(self.store, Call::internal(), self.term, step).await?)
    }

    /// Fails if a member that responds has less free space.
    pub(super) async fn ensure_members_have_space(&self, needed_bytes: u64) -> Result<(), Error> {
        self.run_task(MemberTask { needed_bytes, ..Default::default() }).await
    }

    /// Saves the data on at least a quorum, so that the loss of a member does not lose it.
    pub(super) async fn export(&self) -> Result<(), Error> {
        // The export must not fill a volume. If one member lacks the space, the others must not add a file with each retry.
        self.ensure_members_have_space(2 * self.store.status().db_size_in_use).await?;
        self.run_task(MemberTask { export: true, ..Default::default() }).await
    }

    async fn run_task(&self, task: MemberTask) -> Result<(), Error> {
        if self.store.status().feature_level < feature::EPOCHS {
            return perform(self.store, &task).await;
        }
        let (id, started, standby) = (rand::random_range(1..=u64::MAX), Instant::now(), self.store.standby());
        self.step(Step::Task(MemberTask { id, ..task.clone() })).await?;
        // Unless a quorum responds, this leader's term ends.
        standby.until(|role| self.count_voters(role, id, |_| true).is_none_or(|(done, all)| done > all / 2)).await;
        let all_done =
            standby.until(|role| self.count_voters(role, id, |_| true).is_none_or(|(done, all)| done == all));
        let role = timeout(started.elapsed() + GRACE_PERIOD, all_done).await.unwrap_or_else(|_| standby.role());
        self.step(Step::Task(MemberTask::default())).await?;
        let has_quorum =
            self.count_voters(&role, id, |result| result.error.is_empty()).is_some_and(|(done, all)| done > all / 2);
        match results(&role.state, id).unwrap_or_default().iter().find(|result| !result.error.is_empty()) {
            Some(failed) if !(task.export && has_quorum) => Err(Error::Member(failed.member_id, failed.error.clone())),
            _ if has_quorum => Ok(()),
            _ => Err(Error::TaskIncomplete),
        }
    }

    /// The number of voters that have a wanted result, and of all voters; `None` if the task has ended.
    fn count_voters(&self, role: &Role, id: u64, wanted: fn(&TaskResult) -> bool) -> Option<(usize, usize)> {
        let (results, membership) = (results(&role.state, id)?, self.store.membership());
        let has_result = |voter: &MemberId| results.iter().any(|result| result.member_id == *voter && wanted(result));
        Some((membership.voter_ids().filter(has_result).count(), membership.voters()))
    }
}
