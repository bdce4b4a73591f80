//! `undo`: plans an undo, asks for confirmation, and writes it.

use std::fmt::Write;
use std::time::Duration;

use jiff::Timestamp;
use quorate_api::admin::HistoryStatusRequest;
use quorate_api::history::format_undo_id;
use quorate_backup::Target;
use serde_json::{Map, json};
use tonic::Code;

use super::{AUTHOR, CAUSE, FROM_KEY, PREFIX, Period, REVISION, UNDO_ID};
use crate::Error;
use crate::client::failover::Failover;
use crate::command::signals::Signals;
use crate::command::{Context, backup, write};
use crate::flags::{Flag, Kind, flag};
use crate::history::undo::from_backup::{self, State, Stored};
use crate::history::undo::{self, LostLease, Options, Plan, Selection, Skip, Step};
use crate::history::{self, Point, show};
use crate::value::escape;

pub(crate) const DETAILS: &str = "\
Returns keys to their state at the point --to, or reverts one --revision. It prints the plan and asks for confirmation, then writes the
difference as new revisions. Only changes up to --until, by default the moment of planning, are undone. A key with a later change is skipped
unless --force is given, and the command then exits with 1.
A point is a revision (1234), a time (2026-12-24T03:00:00Z; 14:05 is today in the local time zone), or an age (10m).
A Kubernetes object is restored in its last version without a deletionTimestamp.
Before it writes, the command prints how to resume it after an interruption, and how to undo it.";

const TO: Flag = flag("to", Kind::Text(""), "the point to return to");
const UNTIL: Flag = flag("until", Kind::Text(""), "undo only the changes up to this point (default now)");
pub(super) const FORCE: Flag = flag("force", Kind::Bool(false), "overwrite changes that are later or are not selected");
pub(super) const LOST_LEASE: Flag = flag(
    "lost-lease",
    Kind::Text("skip"),
    "for keys whose lease is gone: skip, detach, or the TTL of a new lease, such as 1h",
);
const NAMESPACE: Flag =
    flag("kubernetes-namespace", Kind::Text(""), "select only this Kubernetes namespace and its objects");
pub(crate) const YES: Flag = Flag { short: Some('y'), ..flag("yes", Kind::Bool(false), "do not ask for confirmation") };
pub(crate) const DRY_RUN: Flag = flag("dry-run", Kind::Bool(false), "print the whole plan, and change nothing");
const FROM_BACKUP: Flag = flag("from-backup", Kind::Text(""), "read the old versions from the backups at this URL");
const BACKUP_NAME: Flag =
    flag("backup-name", Kind::Text(""), "with --from-backup: return to this backup, instead of --to");
const OTHER_CLUSTER: Flag = flag(
    "allow-other-cluster",
    Kind::Bool(false),
    "with --from-backup: accept the backups of another cluster or timeline",
);
const UNTIL_LIVE: Flag = flag(
    "until-live",
    Kind::Text(""),
    "like --until, but always in this cluster's history, even with --allow-other-cluster or --timeline",
);
const BACKUP_FLAGS: [Flag; 7] = [
    FROM_BACKUP,
    BACKUP_NAME,
    OTHER_CLUSTER,
    backup::TIMELINE,
    backup::ENCRYPTION_KEY_FILE,
    backup::INSTANCE_CREDENTIALS,
    backup::RETRY_TIMEOUT,
];
pub(crate) const FLAGS: &[Flag] = &{
    let [url, name, other, timeline, key, credentials, retry] = BACKUP_FLAGS;
    [
        PREFIX,
        FROM_KEY,
        TO,
        UNTIL,
        UNTIL_LIVE,
        REVISION,
        AUTHOR,
        CAUSE,
        UNDO_ID,
        NAMESPACE,
        FORCE,
        LOST_LEASE,
        YES,
        DRY_RUN,
        url,
        name,
        other,
        timeline,
        key,
        credentials,
        retry,
    ]
};

/// Without `--dry-run`, this many steps of each action are printed.
const LISTED_MAX: usize = 20;
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);

pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let (parsed, is_json, cluster) = (&context.parsed, super::is_json(context)?, context.failover());
    let is_narrow = [REVISION, UNDO_ID].iter().any(|flag| parsed.given(flag));
    if context.args().is_empty() && !is_narrow {
        return Err(Error::Arguments("pass a key, or a prefix with --prefix; '' with --prefix selects all keys"));
    }
    let newest = history::status(&cluster, &HistoryStatusRequest {}).await?.revision;
    if parsed.given(&UNTIL) && parsed.given(&UNTIL_LIVE) {
        return Err(Error::Arguments("pass either --until or --until-live, not both"));
    }
    let period = super::period(context, &TO, if parsed.given(&UNTIL_LIVE) { &UNTIL_LIVE } else { &UNTIL })?;
    let (selection, mut plan) = plan(context, &cluster, period, newest).await?;
    plan.scope = Some((selection.keys.clone(), newest));
    let (summary, is_dry) = (plan.summary(), parsed.bool(&DRY_RUN));
    write(list(&plan, plan.steps.iter(), is_json, Extent::of(is_dry)).as_bytes())?;
    let undo::Summary { create, update, delete, skip } = summary;
    let time = if let Some(Point::Time(time)) = period.0 { format!(" ({time:.3})") } else { String::new() };
    eprintln!(
        "Plan to return to revision {}{time}: create {create}, update {update}, delete {delete}, skip {skip}",
        selection.from
    );
    if !time.is_empty() && !parsed.given(&FROM_BACKUP) && is_clock_ahead(&cluster, newest).await {
        eprintln!(
            "Warning: some commit times are in the future, so a clock is or was wrong and the plan may go back too far: use a revision"
        );
    }
    if is_dry {
        advise(&plan);
        return Ok(());
    }
    if summary.writes() > 0 {
        confirm(context, &plan)?;
        let (id, resume) = (rand::random_range(1..=u32::MAX), resume_command(context, period, &selection));
        let start = plan.start_revision(&cluster).await?.max(newest);
        let revert = command(context, &format!(" --to={start} --undo-id={}", format_undo_id(id)));
        eprintln!("If this is interrupted, resume it with:\n  {resume}\nTo undo it, run:\n  {revert}");
        let skipped_before: Vec<bool> = plan.steps.iter().map(|step| step.skip.is_some()).collect();
        let (mut signals, mut done) = (Signals::listen()?, 0);
        let applied = tokio::select! {
            applied = plan.apply(&cluster, id, |count| done = count) => applied,
            () = signals.received() => Err(Error::Interrupted),
        };
        write(list_newly_skipped(&plan, skipped_before, is_json).as_bytes())?;
        applied.map_err(|source| match source {
            Error::Rpc(ref status) if done == 0 && status.code() == Code::PermissionDenied => source,
            source => history::Error::Interrupted { source: Box::new(source), done: show::keys(done), resume }.into(),
        })?;
        // Another undo has written these, or a transaction whose response was lost.
        let found_done = plan.summary().writes().saturating_sub(done);
        let text = match (is_json, found_done) {
            (true, _) => json!({ "undoId": format_undo_id(id), "planRevision": newest, "written": done, "alreadyRestored": found_done }).to_string(),
            (false, 0) => format!("Undo {} changed {}", format_undo_id(id), show::keys(done)),
            (false, _) => format!("Undo {} changed {}, and found {found_done} already restored", format_undo_id(id), show::keys(done)),
        };
        write(format!("{text}\n").as_bytes())?;
    } else if skip == 0 {
        eprintln!("There is nothing to undo: the keys already are as they were");
    }
    advise(&plan);
    match plan.summary().skip {
        0 => Ok(()),
        skipped => Err(history::Error::Skipped(show::keys(skipped)).into()),
    }
}

async fn plan(
    context: &Context,
    cluster: &Failover,
    (to, until): Period,
    newest: i64,
) -> Result<(Selection, Plan), Error> {
    let parsed = &context.parsed;
    let namespace = Some(super::text(context, &NAMESPACE)?.to_owned()).filter(|namespace| !namespace.is_empty());
    let options =
        Options { force: parsed.bool(&FORCE), lost_lease: LostLease::parse(parsed.text(&LOST_LEASE))?, namespace };
    let (keys, filter) = (super::keys(context)?, super::filter(context)?);
    let has_end = until.is_some();

    let ends_in_backup = names_other_history(context) && has_end && !parsed.given(&UNTIL_LIVE);
    let (url, until) = (super::text(context, &FROM_BACKUP)?, until.unwrap_or(Point::Revision(newest)));
    if url.is_empty() {
        if BACKUP_FLAGS.iter().any(|flag| parsed.given(flag)) {
            return Err(Error::Arguments("the flags for backups need --from-backup"));
        }
        let to = to.ok_or(Error::Arguments("pass --to with a revision, a time or an age, or pass --revision"))?;
        let selection = Selection {
            keys,
            from: to.revision(cluster).await?,
            until: until.last_revision(cluster).await?,
            filter,
            has_end,
        };
        let plan = undo::plan(cluster, &selection, options).await?;
        return Ok((selection, plan));
    }
    if !filter.is_empty() {
        return Err(Error::Arguments(
            "backups have no authors, so --author, --cause and --undo-id do not work with --from-backup",
        ));
    }
    let target = |point| match point {
        Point::Revision(revision) => Target::Revision(revision),
        Point::Time(time) => Target::Time(time),
    };
    let to = match (to, super::text(context, &BACKUP_NAME)?) {
        (Some(to), "") => target(to),
        (None, name) if !name.is_empty() => Target::Name(name.to_owned()),
        _ => return Err(Error::Arguments("with --from-backup, pass one of --to, --revision and --backup-name")),
    };
    let identity = if parsed.bool(&OTHER_CLUSTER) { None } else { Some(backup::identify(cluster).await?) };
    let owner = identity.as_ref();
    let current = State::of_cluster(cluster, &keys, newest).await?;
    let (from, blocks) = backup::read_state(context, url, to, owner).await?;
    let before = Stored::read(blocks, &keys).await?;
    let found = async {
        if ends_in_backup {
            let (revision, blocks) = backup::read_state(context, url, target(until), owner).await?;
            return Ok((revision, Some(Stored::read(blocks, &keys).await?.state)));
        }
        let revision = until.last_revision(cluster).await?;
        Ok((revision, if revision == newest { None } else { Some(State::of_cluster(cluster, &keys, revision).await?) }))
    };
    let (until, after) = match found.await {
        Err(error) if history::is_out_of_range(&error) => {
            match (backup::read_state(context, url, target(until), owner).await, until) {
                (Ok((revision, blocks)), _) => (revision, Some(Stored::read(blocks, &keys).await?.state)),
                // A resumed undo gets here after a compaction.
                (Err(Error::Backup(error)), Point::Revision(revision))
                    if revision < newest && !parsed.given(&REVISION) =>
                {
                    eprintln!(
                        "Warning: {error}\nEvery key that was written after revision {revision} counts as changed later, and every missing key as deleted before it"
                    );
                    (revision, Some(current.rewound_to(revision)))
                }
                (Err(error), _) => return Err(error),
            }
        }
        found => found?,
    };
    if from > until && parsed.given(&UNTIL) {
        return Err(Error::Arguments("--until must not be before the point to return to"));
    }
    if ![&before.state, &current].into_iter().chain(&after).any(|state| state.has_selected(&options)) {
        return Err(undo::no_match(&keys, &options).into());
    }
    if has_end && after.as_ref().unwrap_or(&current) == &before.state {
        return Err(history::Error::NoMatch(undo::NO_CHANGE).into());
    }
    let plan = from_backup::plan(cluster, &before, [after.as_ref().unwrap_or(&current), &current], options).await?;
    Ok((Selection { keys, from, until, filter, has_end }, plan))
}

/// Another cluster or timeline uses the same revisions for other changes.
fn names_other_history(context: &Context) -> bool {
    context.parsed.bool(&OTHER_CLUSTER) || context.parsed.given(&backup::TIMELINE)
}

/// Whether the newest revision has a commit time that this machine has not reached yet.
pub(super) async fn is_clock_ahead(cluster: &Failover, newest: i64) -> bool {
    let soon = Timestamp::now().saturating_add(CLOCK_SKEW_MAX).unwrap_or(Timestamp::MAX);
    Point::Time(soon).last_revision(cluster).await.is_ok_and(|revision| revision < newest)
}

/// Whether a long list of keys is printed in full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    All,
    /// The list is cut, and names this flag or command that prints all of it.
    Cut(&'static str),
}

impl Extent {
    pub(crate) fn of(is_dry_run: bool) -> Extent {
        if is_dry_run { Extent::All } else { Extent::Cut("--dry-run") }
    }
}

/// One line for each step. JSON is never cut.
pub(crate) fn list<'a>(plan: &Plan, steps: impl Iterator<Item = &'a Step>, is_json: bool, extent: Extent) -> String {
    let (mut text, mut counts) = (String::new(), std::collections::BTreeMap::new());
    for step in steps {
        let (action, note) = (step.action(), plan.note(step));
        let count: &mut usize = counts.entry(action).or_default();
        *count += 1;
        if is_json {
            let mut line = Map::from_iter([show::bytes_json("key", &step.key), ("action".to_owned(), action.into())]);
            line.extend((!note.is_empty()).then(|| ("note".to_owned(), note.into())));
            let _ = writeln!(text, "{}", json!(line));
        } else if extent == Extent::All || *count <= LISTED_MAX {
            let note = if note.is_empty() { note } else { format!("  [{note}]") };
            let _ = writeln!(text, "{action:6}  {}{note}", escape(&step.key));
        }
    }
    if let (Extent::Cut(remedy), false) = (extent, is_json) {
        for (action, count) in counts.into_iter().filter(|(_, count)| *count > LISTED_MAX) {
            let _ = writeln!(text, "{action:6}  ... and {} more; {remedy} lists all", count - LISTED_MAX);
        }
    }
    text
}

/// Lists the steps that were skipped while the plan was applied. `before` says for each step whether it was skipped already.
pub(super) fn list_newly_skipped(plan: &Plan, before: Vec<bool>, is_json: bool) -> String {
    let steps = plan.steps.iter().zip(before.into_iter().chain(std::iter::repeat(false)));
    list(
        plan,
        steps.filter(|(step, before)| step.skip.is_some() && !before).map(|(step, _)| step),
        is_json,
        Extent::All,
    )
}

/// Names the flags that would restore skipped keys.
pub(super) fn advise(plan: &Plan) {
    let has = |is_wanted: fn(&Skip) -> bool| plan.steps.iter().any(|step| step.skip.as_ref().is_some_and(is_wanted));
    if has(|skip| matches!(skip, Skip::Conflict(_))) {
        eprintln!("To overwrite the other changes, pass --force");
    }
    if has(|skip| matches!(skip, Skip::LeaseGone(_))) {
        eprintln!("To restore keys whose lease is gone, pass --lost-lease=detach, or a TTL such as --lost-lease=1h");
    }
}

pub(crate) fn confirm(context: &Context, plan: &Plan) -> Result<(), Error> {
    if context.parsed.bool(&YES) {
        return Ok(());
    }
    advise(plan);
    ask(&format!("Change {}?", show::keys(plan.summary().writes())))
}

/// Fails unless the user confirms.
pub(crate) fn ask(question: &str) -> Result<(), Error> {
    eprint!("{question} [y/N] ");
    let mut input = String::new();
    std::io::stdin().read_line(&mut input)?;
    if ["y", "yes"].contains(&input.trim().to_lowercase().as_str()) {
        Ok(())
    } else {
        Err(history::Error::NotConfirmed.into())
    }
}

/// A word for bash and zsh.
fn quoted(word: &[u8]) -> String {
    let escaped = escape(word);
    if !word.is_empty() && word.iter().all(|byte| byte.is_ascii_alphanumeric() || b"/._-:=@".contains(byte)) {
        escaped
    } else if escaped.contains(['\\', '\'']) {
        format!("$'{}'", escaped.replace('\'', "\\'"))
    } else {
        format!("'{escaped}'")
    }
}

/// The given flags among these, as arguments.
fn arguments(context: &Context, flags: &[Flag]) -> String {
    let argument = |flag: &Flag| match (flag.kind, context.parsed.text(flag)) {
        (Kind::Bool(_), "true") => format!(" --{}", flag.name),
        (_, value) => format!(" --{}={}", flag.name, quoted(value.as_bytes())),
    };
    flags.iter().filter(|flag| context.parsed.given(flag)).map(argument).collect()
}

/// The connection flags are left out, because they may contain a password.
fn command(context: &Context, flags: &str) -> String {
    let (keys, range): (String, _) = (
        context.args().iter().map(|key| format!(" {}", quoted(key))).collect(),
        arguments(context, &[PREFIX, FROM_KEY]),
    );
    match context.args() {
        [] => format!("quoratectl undo '' --prefix{flags}"),
        given if given.iter().any(|key| key.starts_with(b"-")) => format!("quoratectl undo{range}{flags} --{keys}"),
        _ => format!("quoratectl undo{keys}{range}{flags}"),
    }
}

/// The same undo with both points fixed, so that it treats everything that is written from now on as a later change.
fn resume_command(context: &Context, (to, until): Period, selection: &Selection) -> String {
    let fixed = |point, revision: i64| match point {
        // In backups, a revision may exist on several timelines.
        Some(Point::Time(time)) if context.parsed.given(&FROM_BACKUP) => time.to_string(),
        _ => revision.to_string(),
    };
    let to = to.map(|_| format!(" --to={}", fixed(to, selection.from))).unwrap_or_default();
    let rest = arguments(
        context,
        &[[AUTHOR, CAUSE, UNDO_ID, NAMESPACE, FORCE, LOST_LEASE].as_slice(), &BACKUP_FLAGS].concat(),
    );
    let is_live = names_other_history(context) && (until.is_none() || context.parsed.given(&UNTIL_LIVE));
    let flag = if is_live { UNTIL_LIVE.name } else { UNTIL.name };
    command(context, &format!("{to} --{flag}={}{rest}", fixed(until, selection.until)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shell_reads_a_quoted_key_as_the_same_bytes() {
        for key in [&b"/plain/key"[..], b"", b"a b;$(id)`id`", b"it's", b"back\\slash\n\x1b\xff!"] {
            let output =
                std::process::Command::new("bash").args(["-c", &format!("printf %s {}", quoted(key))]).output();
            assert_eq!(output.unwrap().stdout, key, "{}", quoted(key));
        }
    }
}
