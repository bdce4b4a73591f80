//! The planner: a pure function that decides a cluster's next step. `observe` gathers the state, `act` performs the one
//! action, and the next reconcile observes again, so a crash at any point only repeats a step.
//!
//! Most files are one concern. Concerns are grouped into concurrent lanes (`lanes`), and the first concern that can act
//! does so. The predicates that concerns share are below them: `facts`, `guard`, `health`, `terminating`, `tolerance`,
//! `stuck` and `open_requests`.

mod access;
mod action;
mod advice;
mod annotations;
mod backup_first;
mod bootstrap;
mod certificates;
mod children;
mod copies;
mod delete;
mod depart;
mod disruption;
mod divergence;
mod facts;
mod finalize;
pub mod guard;
mod health;
mod hibernate;
mod identity;
mod invalid;
mod join;
mod lanes;
mod lost_nodes;
mod lost_record;
mod maintain;
mod migrate;
mod open_requests;
mod operation;
mod pause;
mod pending;
mod quorum;
pub mod raft_profile;
mod rebalance;
mod rebind;
mod record;
mod remove;
mod replace;
mod request;
mod resize;
mod restore;
mod scale;
mod serving;
mod settings;
mod size;
mod space;
mod stuck;
mod template;
mod terminating;
mod tolerance;
mod tune;
mod unavailable;
mod update;
mod version;

use jiff::Timestamp;

use crate::desired::Desired;
use crate::observed::Observed;

pub use crate::compat::in_plan::*;
pub(crate) use access::{awaiting_users, missing_server_name, must_await_users, outage_until_users_apply};
pub use action::{Action, Decision, MembershipChange, Stall, Step};
pub use children::retry as retry_pods;
pub(crate) use delete::DELETED_WITH_LAG;
pub(crate) use disruption::CLOSED_BUDGET;
pub use disruption::budget;
pub(crate) use facts::is_switching;
pub use facts::{Facts, LAG_ENTRIES_MAX};
pub use finalize::awaited as awaited_feature_level;
pub use hibernate::is_hibernating;
pub use lanes::{Lane, LaneStep};
pub use maintain::{MaintenanceState, maintenance_state};
pub use pause::shutdown;
pub(crate) use request::restore::has_stopped_old_cluster;
pub use request::waiting::{report as report_requests, without_cluster as request_without_cluster};
pub(crate) use resize::grown_size;
pub use serving::{UNHEARD, unheard};
pub(crate) use size::first_ordinal;
pub use size::is_lenient;
pub use size::statefulset_replicas;
pub use space::{Shortage, shortages};
pub use template::in_force;
pub(crate) use terminating::warning as terminating_volumes;
pub use version::{allowed as allowed_versions, misnamed};

/// The input of a concern.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub desired: &'a Desired,
    pub observed: &'a Observed,
    pub facts: &'a Facts,
    pub now: Timestamp,
    /// Randomness for the id of a new operation, supplied by the caller.
    pub entropy: u128,
}

/// The next step and the facts that it is based on. `entropy` becomes part of the id of a new operation.
pub fn plan(desired: &Desired, observed: &Observed, now: Timestamp, entropy: u128) -> Decision {
    let scaled_out = terminating::scaled_out(desired, observed);
    let desired = scaled_out.as_ref().unwrap_or(desired);
    let facts = Facts::new(desired, observed);
    let context = Context { desired, observed, facts: &facts, now, entropy };
    let (step, lane_steps) = decide(context);
    let overdue = overdue(context, &lane_steps);
    Decision { facts, step, answers: lane_steps, overdue }
}

/// What needs an administrator's attention without blocking a lane.
fn overdue(context: Context<'_>, lane_steps: &[LaneStep]) -> Option<Stall> {
    let Context { desired, observed, .. } = context;
    let is_running = !desired.deleting && !is_hibernating(desired, observed) && !facts::is_switching(observed);
    let all = [
        replace::blocked(context).filter(|_| is_running),
        operation::overdue(context, lane_steps),
        unavailable::stall(context).filter(|_| is_running && !desired.paused),
    ];
    let join = |first: Stall, next: Stall| Stall { message: format!("{}; {}", first.message, next.summary()), ..first };
    all.into_iter().flatten().reduce(join)
}

/// Whether a paused cluster has no pending spec changes. Differences that stem from an earlier operator release do not
/// count; they are corrected later.
pub fn is_at_rest(desired: &Desired, observed: &Observed, now: Timestamp) -> bool {
    let (desired, mut observed) = (Desired { paused: false, ..desired.clone() }, observed.clone());
    observed.drift.retain(|drift| drift.conflict.is_some());
    observed.tracked.clear();
    observed.bound_volumes.clear();
    let volumes = observed.volumes.values_mut().chain(observed.wal_volumes.values_mut());
    volumes.for_each(|volume| volume.names_claim = true);
    matches!(plan(&desired, &observed, now, 0).step, Step::Steady | Step::Hibernated)
}

/// The step of this reconcile, and the step of each lane.
fn decide(context: Context<'_>) -> (Step, Vec<LaneStep>) {
    let Context { desired, observed, .. } = context;
    let alone = |step| (step, Vec::new());
    if desired.deleting {
        return alone(delete::next(context));
    }
    if let Some(step) = request::restore::exclusive(context) {
        return alone(step);
    }
    if let Some(why) = &desired.invalid {
        return select(invalid::ask(context, why));
    }
    if desired.paused {
        return alone(pause::next(context));
    }
    if !observed.finalizer {
        return alone(Step::act(Action::AddFinalizer, "the finalizer is missing"));
    }
    if is_hibernating(desired, observed) {
        return alone(hibernate::next(context));
    }
    select(lanes::ask(context))
}

/// Selects the first action, else the first stall, else the first wait.
fn select(lane_steps: Vec<LaneStep>) -> (Step, Vec<LaneStep>) {
    let first =
        |is: fn(&Step) -> bool| lane_steps.iter().map(|lane_step| &lane_step.step).find(|step| is(step)).cloned();
    let step = first(|step| matches!(step, Step::Act { .. })).or_else(|| first(|step| matches!(step, Step::Stall(_))));
    (step.or_else(|| first(|_| true)).unwrap_or(Step::Steady), lane_steps)
}

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
