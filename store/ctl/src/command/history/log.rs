//! `log`: lists changes with their time and author.

use std::time::Duration;

use quorate_api::admin::{HistoryStatusRequest, KeyChange, LogRequest};
use serde_json::Value;

use super::{AUTHOR, CAUSE, FROM_KEY, PREFIX, REVISION, SHOW_SECRETS, UNDO_ID};
use crate::Error;
use crate::client::failover::Failover;
use crate::command::{Context, write};
use crate::flags::{Flag, Kind, flag};
use crate::history::{self, Keys, Point, show};

pub(crate) const DETAILS: &str = "\
Prints the time, revision, author, type and key of each change, oldest first. Without a key, it lists the changes of all keys.
Without --since or --revision, it prints the last 100 changes.
A point is a revision (1234), a time (2026-12-24T03:00:00Z; 14:05 is today in the local time zone), or an age (10m).
Compacted changes are listed as long as the member retains them (--history-retention).";

const SINCE: Flag = flag("since", Kind::Text(""), "list the changes from this point on");
const UNTIL: Flag = flag("until", Kind::Text(""), "list the changes up to this point");
const LIMIT: Flag = Flag {
    short: Some('n'),
    ..flag("limit", Kind::Int(0), "print only this many of the newest changes; 0 prints all")
};
const FOLLOW: Flag = Flag { short: Some('f'), ..flag("follow", Kind::Bool(false), "keep printing new changes") };
const PATCH: Flag =
    Flag { short: Some('p'), ..flag("patch", Kind::Bool(false), "print the difference that each change made") };
pub(crate) const FLAGS: &[Flag] =
    &[PREFIX, FROM_KEY, SINCE, UNTIL, REVISION, AUTHOR, CAUSE, UNDO_ID, LIMIT, FOLLOW, PATCH, SHOW_SECRETS];

const LIMIT_DEFAULT: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long `--follow` waits for a cluster that is unavailable.
const FOLLOW_RETRY_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let (parsed, is_json) = (&context.parsed, super::is_json(context)?);
    let (Keys { key, range_end }, (since, until)) = (super::keys(context)?, super::period(context, &SINCE, &UNTIL)?);
    let limit = match usize::try_from(parsed.int(&LIMIT)) {
        Ok(_) if !parsed.given(&LIMIT) && since.is_none() => LIMIT_DEFAULT,
        limit => limit.map_err(|_| Error::Arguments("--limit takes 0 or more"))?,
    };
    if parsed.bool(&FOLLOW) && until.is_some() {
        return Err(Error::Arguments("--follow cannot be combined with --until or --revision"));
    }
    let (filter, mut cluster) = (Some(super::filter(context)?), context.failover());
    let status = history::status(&cluster, &HistoryStatusRequest {}).await?;
    // A member's history is shorter than the retention after its disk was nearly full. A log would just start later.
    if status.oldest_revision > 1
        && status.retention_ms > 0
        && jiff::Timestamp::now().as_millisecond() - status.oldest_time_ms < status.retention_ms
    {
        history::use_longest_history(&cluster).await;
    }
    let after_revision = match since {
        Some(before) if parsed.given(&REVISION) => before.revision(&cluster).await?,
        Some(since) => after(&cluster, since).await?,
        None => 0,
    };
    let until_revision = Point::revision_or_newest(until, &cluster).await?;
    let mut request = LogRequest { key, range_end, after_revision, until_revision, filter, ..Default::default() };
    if limit > 0 {
        start_at_newest(&cluster, &mut request, limit).await?;
    }
    request.with_values = parsed.bool(&PATCH);
    let (mut resets, mut is_empty) = (None, true);
    loop {
        let page = match history::log(&cluster, &request).await {
            Err(error) if parsed.bool(&FOLLOW) && history::is_out_of_range(&error) => {
                let oldest = history::status(&cluster, &HistoryStatusRequest {}).await?.oldest_revision;
                if oldest <= request.after_revision {
                    return Err(error);
                }
                let first = request.after_revision + 1;
                eprintln!(
                    "Warning: changes of the revisions {first} to {oldest} may be missing, because they were compacted"
                );
                (request.after_revision, request.until_revision, request.start) = (oldest, 0, None);
                continue;
            }
            page => page?,
        };
        is_empty &= page.changes.is_empty();
        if *resets.get_or_insert(page.resets) != page.resets {
            return Err(history::Error::Replaced.into());
        }
        if limit == 0 && request.after_revision == 0 && request.start.is_none() {
            warn_of_start(page.after_revision);
        }
        write(page.changes.iter().map(|change| render(context, change, is_json)).collect::<String>().as_bytes())?;
        (request.start, request.until_revision) = (page.next, page.until_revision);
        if page.next.is_none() {
            if !parsed.bool(&FOLLOW) {
                if is_empty {
                    super::note_no_changes(&request.range_end);
                }
                return Ok(());
            }
            (request.after_revision, request.until_revision) = (page.until_revision, 0);
            cluster = cluster.retrying_for(FOLLOW_RETRY_TIMEOUT);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The revision before the first change to list; 0 if the history starts later.
async fn after(cluster: &Failover, since: Point) -> Result<i64, Error> {
    let status = history::status(cluster, &HistoryStatusRequest {}).await?;
    let after = match since {
        // The server rejects this revision, so the error names the one that the user gave.
        Point::Revision(revision) if revision > status.revision.saturating_add(1) => Some(revision),
        Point::Revision(revision) => Some((revision - 1).max(1)).filter(|after| *after >= status.oldest_revision),
        // A change at exactly this time is included, so that a time can be copied from the output.
        Point::Time(time) => match Point::Time(time.saturating_sub(Duration::from_millis(1)).unwrap_or(time))
            .revision(cluster)
            .await
        {
            Err(error) if history::is_out_of_range(&error) && time.as_millisecond() <= status.oldest_time_ms => None,
            after => Some(after?),
        },
    };
    Ok(after.unwrap_or(0))
}

/// For a list that would reach further back if the history did.
fn warn_of_start(oldest_revision: i64) {
    if oldest_revision > 1 {
        eprintln!("Warning: the history starts after revision {oldest_revision}, so earlier changes are missing");
    }
}

/// Makes the request start at the oldest of the newest `limit` changes.
async fn start_at_newest(cluster: &Failover, request: &mut LogRequest, limit: usize) -> Result<(), Error> {
    let (mut backwards, mut found) = (LogRequest { newest_first: true, ..request.clone() }, 0);
    loop {
        backwards.limit = u32::try_from(limit - found + 1).unwrap_or(u32::MAX);
        let page = history::log(cluster, &backwards).await?;
        (backwards.start, backwards.until_revision, request.until_revision) =
            (page.next, page.until_revision, page.until_revision);
        for change in page.changes {
            if found == limit {
                eprintln!("Earlier changes are not shown: use --limit or --since");
                return Ok(());
            }
            (request.start, found) = (change.id, found + 1);
        }
        if page.next.is_none() {
            if request.after_revision == 0 {
                warn_of_start(page.after_revision);
            }
            if found == 0 {
                request.after_revision = page.until_revision;
            }
            return Ok(());
        }
    }
}

fn render(context: &Context, change: &KeyChange, is_json: bool) -> String {
    let (before, after) = (change.prev_kv.as_ref(), change.kv.as_ref());
    let patch =
        context.parsed.bool(&PATCH).then(|| show::diff(&change.key, before, after, context.parsed.bool(&SHOW_SECRETS)));
    if !is_json {
        return show::change_line(change) + &show::diff_text(&patch.unwrap_or_default(), super::has_colors(context));
    }
    let (mut line, id) = (show::commit_json(change.commit.as_ref()), change.id.unwrap_or_default());
    line.extend([show::bytes_json("key", &change.key), ("type".to_owned(), change.kind().name().into())]);
    line.extend([("revision".to_owned(), id.revision.into()), ("index".to_owned(), id.index.into())]);
    line.extend(patch.map(|patch| ("patch".to_owned(), serde_json::json!(patch))));
    format!("{}\n", Value::from(line))
}
