//! The console's API for undo, and for applying any plan. A plan is kept here between its preview and its confirmation, so that exactly the previewed steps are written.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use quorate_api::admin::HistoryStatusRequest;
use quorate_api::history::{format_undo_id, parse_undo_id};
use serde::Deserialize;
use serde_json::{Value, json};

use super::keys::{self, Parameters};
use super::{Console, Failure, Reply, State};
use crate::Error;
use crate::history::undo::{self, LostLease, Options, Plan, Selection, Step};
use crate::history::{self, show};
use crate::value::escape;

/// Each plan holds the values that it restores.
const PLANS_MAX: usize = 4;
/// The preview lists this many steps of each action.
const LISTED_MAX: usize = 200;

/// The newest plans, by id. An undo has its selection as text, and gets that id.
pub(super) type Plans = Mutex<VecDeque<(u32, Plan, Option<String>)>>;

fn plans(console: &Console) -> MutexGuard<'_, VecDeque<(u32, Plan, Option<String>)>> {
    console.plans.lock().unwrap_or_else(PoisonError::into_inner)
}

fn expired() -> Failure {
    Failure(StatusCode::GONE, "this preview has expired or was applied already: open it again".to_owned())
}

fn steps_json(plan: &Plan, actions: &[&'static str]) -> Vec<Value> {
    let step = |(index, step): (usize, &Step)| json!({ "index": index, "key": escape(&step.key), "action": step.action(), "note": plan.note(step) });
    let of = |action: &'static str| {
        plan.steps.iter().enumerate().filter(move |(_, step)| step.action() == action).take(LISTED_MAX)
    };
    actions.iter().copied().flat_map(of).map(step).collect()
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PlanRequest {
    selection: Parameters,
    force: bool,
    lost_lease: String,
}

pub(super) async fn plan(console: State, Json(request): Json<PlanRequest>) -> Reply {
    let (cluster, query) = (&console.cluster, &request.selection);
    let newest = history::status(cluster, &HistoryStatusRequest {}).await?.revision;
    let (from, until) = query.period(cluster).await?;
    let selection = Selection {
        keys: query.keys(),
        from,
        until: if until == 0 { newest } else { until },
        filter: query.filter()?,
        has_end: until != 0,
    };
    let options = Options { force: request.force, lost_lease: LostLease::parse(&request.lost_lease)?, namespace: None };
    let period =
        format!(" from {}. To resume it, use --to={from} --until={}", escape(&selection.keys.key), selection.until);
    let mut plan = undo::plan(cluster, &selection, options).await?;
    plan.scope = Some((selection.keys.clone(), newest));
    let mut preview = keep_plan(&console, plan, Some(period));
    (preview["from"], preview["until"]) = (from.into(), selection.until.into());
    Ok(Json(preview))
}

/// Keeps a plan until it is applied, and returns its preview.
pub(super) fn keep_plan(console: &Console, plan: Plan, period: Option<String>) -> Value {
    let id = rand::random_range(1..=u32::MAX);
    let preview = json!({
        "id": format_undo_id(id),
        "summary": plan.summary(),
        "skipped": steps_json(&plan, &["skip"]),
        "steps": steps_json(&plan, &["delete", "update", "create"]),
    });
    let mut plans = plans(console);
    plans.truncate(PLANS_MAX - 1);
    plans.push_front((id, plan, period));
    preview
}

#[derive(Deserialize)]
pub(super) struct StepQuery {
    id: String,
    index: usize,
    #[serde(default)]
    reveal: bool,
}

/// What one step would change.
pub(super) async fn step(console: State, Query(query): Query<StepQuery>) -> Reply {
    let (key, target) = {
        let plans = plans(&console);
        let (_, plan, _) = plans.iter().find(|(id, ..)| Some(*id) == parse_undo_id(&query.id)).ok_or_else(expired)?;
        let step = plan.steps.get(query.index).ok_or_else(expired)?;
        (step.key.clone(), plan.target(step)?)
    };
    let current = keys::version(&console.cluster, &key, 0, false).await?;
    Ok(Json(keys::lines_json(&key, current.as_ref(), target.as_ref(), query.reveal)))
}

#[derive(Deserialize)]
pub(super) struct ApplyRequest {
    id: String,
}

pub(super) async fn apply(console: State, Json(request): Json<ApplyRequest>) -> Reply {
    let (id, mut plan, period) = {
        let mut plans = plans(&console);
        let found = plans.iter().position(|(id, ..)| Some(*id) == parse_undo_id(&request.id));
        found.and_then(|found| plans.remove(found)).ok_or_else(expired)?
    };
    let start = plan.start_revision(&console.cluster).await?;
    let name = format_undo_id(id);
    let (title, undo_id, filter) = match &period {
        Some(_) => (format!("Undo {name}"), id, format!(" --undo-id={name}")),
        None => (format!("Edit {name}"), 0, String::new()),
    };
    eprintln!("{title} is changing {}{}", show::keys(plan.summary().writes()), period.unwrap_or_default());
    // A separate task finishes the undo even if the tab is closed.
    let applied = tokio::spawn(async move {
        let mut written = 0;
        let error =
            plan.apply(&console.cluster, undo_id, |done| written = done).await.err().map(|error| error.to_string());
        let end = if error.is_some() { "was interrupted after" } else { "has finished, and changed" };
        eprintln!("{title} {end} {}. To undo it, use --to={start}{filter}", show::keys(written));
        json!({ "start": start, "written": written, "skippedCount": plan.summary().skip, "skipped": steps_json(&plan, &["skip"]), "error": error })
    });
    Ok(Json(applied.await.map_err(|_| Error::Interrupted)?))
}
