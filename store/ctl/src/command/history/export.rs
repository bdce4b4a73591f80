//! `standby export show|apply`: the writes in an export that the primary never got.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::admin::state_block::Content;
use quorate_api::admin::{Epoch, ReadStateRequest, StandbyStatusRequest};
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::history::format_undo_id;
use serde_json::{Map, json};
use tonic::Code;

use super::undo::{Extent, FORCE, LOST_LEASE, YES, advise, confirm, list, list_newly_skipped};
use crate::client::failover::Failover;
use crate::command::{Context, text, write};
use crate::flags::{Flag, Kind, flag};
use crate::history::undo::from_backup::State;
use crate::history::undo::from_export::{Export, USER_BUCKETS};
use crate::history::undo::{LostLease, Options, Plan, Summary};
use crate::history::{self, Keys, show};
use crate::value::escape;
use crate::{Error, snapshot};

pub(crate) const DETAILS: &str = "\
An export is a snapshot of data that a rejoin or a new seeding has replaced. show compares it with the primary at --endpoints, and lists the
keys that were changed after the two histories forked. apply writes them as new revisions. It skips a key that the primary has changed too,
unless --force is given, and then exits with 1. Users and roles are compared, but not written.";

const AFTER: Flag =
    flag("after", Kind::Int(0), "the last revision that the export shares with the primary (default from the export)");
const VALUES: Flag = flag("values", Kind::Bool(false), "print the exported values too, including secrets");
pub(crate) const SHOW: &[Flag] = &[AFTER, FORCE, LOST_LEASE, VALUES];
pub(crate) const APPLY: &[Flag] = &[AFTER, FORCE, LOST_LEASE, YES];

pub(crate) async fn show(context: &Context) -> Result<(), Error> {
    let (is_json, plan) = (super::is_json(context)?, plan(context, &context.failover()).await?);
    for step in &plan.steps {
        let value = if context.parsed.bool(&VALUES) { plan.target(step)? } else { None };
        let line = list(&plan, [step].into_iter(), is_json, Extent::All);
        let line = match value {
            Some(kv) if is_json => {
                let mut fields: Map<_, _> = serde_json::from_str(&line).unwrap_or_default();
                fields.extend([show::bytes_json("value", &kv.value)]);
                format!("{}\n", json!(fields))
            }
            Some(kv) => format!("{line}        {}\n", escape(&kv.value)),
            None => line,
        };
        write(line.as_bytes())?;
    }
    advise(&plan);
    Ok(())
}

pub(crate) async fn apply(context: &Context) -> Result<(), Error> {
    let (is_json, cluster) = (super::is_json(context)?, context.failover());
    let mut plan = plan(context, &cluster).await?;
    write(list(&plan, plan.steps.iter(), is_json, Extent::Cut("`standby export show`")).as_bytes())?;
    if plan.summary().writes() > 0 {
        confirm(context, &plan)?;
        let (id, start, mut done) = (rand::random_range(1..=u32::MAX), plan.start_revision(&cluster).await?, 0);
        eprintln!(
            "If this is interrupted, run it again. To undo it on Quorate, run:\n  quoratectl undo '' --prefix --to={start} --undo-id={}",
            format_undo_id(id)
        );
        let was_skipped: Vec<bool> = plan.steps.iter().map(|step| step.skip.is_some()).collect();
        plan.apply(&cluster, id, |count| done = count).await?;
        write(list_newly_skipped(&plan, was_skipped, is_json).as_bytes())?;
        eprintln!("Changed {}", show::keys(done));
    }
    advise(&plan);
    match plan.summary().skip {
        0 => Ok(()),
        skipped => Err(history::Error::ExportSkipped(show::keys(skipped)).into()),
    }
}

async fn plan(context: &Context, cluster: &Failover) -> Result<Plan, Error> {
    let (parsed, all) = (&context.parsed, Keys::with_prefix(Default::default()));
    let (file, selected) = match context.args() {
        [file] => (file, all.clone()),
        [file, prefix] => (file, Keys::with_prefix(prefix.clone())),
        _ => return Err(Error::Arguments("pass the file of an export, and optionally a key prefix")),
    };
    let options = Options {
        force: parsed.bool(&FORCE),
        lost_lease: LostLease::parse(parsed.text(&LOST_LEASE))?,
        namespace: None,
    };
    let file = snapshot::verified(snapshot::open(text(file), Duration::ZERO)?)?;
    let newest = history::kv_range(cluster, &RangeRequest { key: all.key.clone(), ..Default::default() })
        .await?
        .header
        .unwrap_or_default()
        .revision;
    let current = State::of_cluster(cluster, &all, newest).await?;
    let export = Export::read(file, &current)?;
    let (fork, is_exact) =
        if parsed.given(&AFTER) { (parsed.int(&AFTER), true) } else { export.fork(&current, &epochs(context).await?) };
    if !(0..=export.revision).contains(&fork) {
        return Err(history::Error::Value(
            fork.to_string(),
            "a revision of the export: see `quoratectl snapshot status`",
        )
        .into());
    }
    if !is_exact && fork == 0 {
        return Err(Error::Arguments(
            "the export shares no version of a key with this cluster: check --endpoints, or pass --after=0 to list all differences",
        ));
    }
    if !is_exact {
        eprintln!(
            "Warning: the fork is estimated from the keys that both still have, so the list may revive keys that the primary has deleted. Set it with --after; 0 lists all differences"
        );
        let mut missing = export.missing_before(&current, fork).filter(|key| selected.contains(key));
        if let Some(first) = missing.next() {
            eprintln!(
                "Warning: the export has {} from before that revision that the primary lacks, such as {}. They are not listed; --after=0 lists them",
                show::keys(1 + missing.count()),
                escape(first)
            );
        }
        for (key, created) in export.undecided(&current, fork).into_iter().filter(|(key, _)| selected.contains(key)) {
            eprintln!(
                "Warning: {} is not listed, but was deleted in the export if the fork is at revision {created} or later",
                escape(key)
            );
        }
    }
    if let Some(shared) = export.unverified_after(fork).filter(|_| !parsed.given(&AFTER)) {
        eprintln!(
            "Warning: the primary's keys confirm the common history only up to revision {shared}. If the exported cluster was rolled back, pass --after={shared} to list its earlier changes too"
        );
    }
    if export.v2_revision > fork {
        eprintln!(
            "Warning: the export has changes to v2 data, which are not listed: restore it as a separate cluster to read them"
        );
    }
    compare_users(context, &export).await?;
    let plan = export.plan(cluster, &current, &selected, (fork, is_exact), options).await?;
    let Summary { create, update, delete, skip } = plan.summary();
    eprintln!(
        "Changes after revision {fork} that the primary lacks: create {create}, update {update}, delete {delete}, skip {skip}"
    );
    Ok(plan)
}

/// Empty for etcd.
async fn epochs(context: &Context) -> Result<Vec<Epoch>, Error> {
    match context.read(async |client| client.standby().status(StandbyStatusRequest {}).await).await {
        Err(Error::Rpc(status)) if status.code() == Code::Unimplemented => Ok(Vec::new()),
        status => Ok(status?.into_inner().state.and_then(|state| state.group).unwrap_or_default().epochs),
    }
}

async fn compare_users(context: &Context, export: &Export) -> Result<(), Error> {
    let current = context
        .read(async |client| {
            let mut blocks = client
                .backup()
                .read_state(ReadStateRequest { without_keys: true, with_changes: false })
                .await?
                .into_inner();
            let mut users = BTreeMap::new();
            while let Some(block) = blocks.message().await? {
                if let Some(Content::Rows(rows)) = block.content
                    && USER_BUCKETS.contains(&rows.bucket.as_str())
                {
                    users.extend(rows.rows.into_iter().map(|row| ((rows.bucket.clone(), row.key), row.value)));
                }
            }
            Ok(users)
        })
        .await;
    let current = match current {
        Err(Error::Rpc(status)) if status.code() == Code::Unimplemented => {
            eprintln!("Warning: the primary is etcd, so users and roles are not compared");
            return Ok(());
        }
        current => current?,
    };
    let names: BTreeSet<_> = current.keys().chain(export.users.keys()).collect();
    for id @ (bucket, name) in names {
        let difference = match (export.users.get(id), current.get(id)) {
            (exported, now) if exported == now => continue,
            (_, None) => "exists only in the export",
            (None, _) => "exists only in the primary",
            _ => "differs from the primary's",
        };
        eprintln!(
            "Warning: the {} {} {difference}",
            if bucket == USER_BUCKETS[0] { "role" } else { "user" },
            escape(name)
        );
    }
    Ok(())
}
