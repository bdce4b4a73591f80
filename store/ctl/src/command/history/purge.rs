//! `history purge`: deletes retained history, and waits until every member has removed it from its disk.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use jiff::Timestamp;
use quorate_api::admin::{HistoryStatusRequest, LogRequest, PurgeRequest, PurgeStatusRequest};
use serde_json::json;

use crate::Error;
use crate::client::failover::Failover;
use crate::client::members::{Members, Reached};
use crate::command::{Context, write};
use crate::flags::{Flag, Kind, flag};
use crate::history::{self, Keys, Point};
use crate::value::escape_line;

pub(crate) const DETAILS: &str = "\
Deletes compacted history, and waits until every member has replaced its database files and its WAL. This cannot be
undone. History that is not compacted yet stays: run `compaction` first.

The command lists the copies that it does not reach. It exits with 1 if a member has not finished; a member that is down
does so when it returns.";

const BEFORE: Flag =
    flag("before", Kind::Text(""), "keep the history from this revision, time or age on (default none of it)");
pub(crate) const FLAGS: &[Flag] = &[BEFORE];

/// For deleting the versions, and again for rewriting the files. That is enough for over 100 GB.
const TIMEOUT: Duration = Duration::from_secs(3_600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A step that takes this long is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let (is_json, cluster) = (super::is_json(context)?, context.failover());
    if !context.args().is_empty() {
        return Err(Error::Arguments("history purge takes no arguments: it purges the history of all keys"));
    }
    let status = history::status(&cluster, &HistoryStatusRequest {}).await?;
    let before = super::point(context, &BEFORE)?;
    let revision = match before {
        None => status.revision,
        Some(Point::Time(_)) if super::undo::is_clock_ahead(&cluster, status.revision).await => {
            return Err(Error::Arguments(
                "some commit times are in the future, so a time would select too little: pass a revision to --before",
            ));
        }
        Some(Point::Revision(revision)) if revision > status.revision => {
            return Err(history::Error::FutureRevision { revision, newest: status.revision }.into());
        }
        Some(point) => match (point, point.revision(&cluster).await) {
            (Point::Time(time), Err(error))
                if history::is_out_of_range(&error) && starts_after(&cluster, status.oldest_revision, time).await? =>
            {
                1
            }
            (_, revision) => revision?,
        },
    };
    let purged = history::purge(&cluster.waiting_longer(TIMEOUT), &PurgeRequest { revision }).await?;
    let (copies, mut problems) = match purged.index {
        0 => (
            BTreeMap::new(),
            vec!["the values stay in the members' files until all members are upgraded to feature level 13".to_owned()],
        ),
        index => await_members(&cluster, index).await?,
    };
    let oldest = purged.oldest_revision;
    let text = match is_json {
        true => json!({ "oldestRevision": oldest, "compactRevision": purged.compact_revision, "otherCopies": copies })
            .to_string(),
        false => format!("The history now starts at revision {oldest}"),
    };
    write(format!("{text}\n").as_bytes())?;
    eprintln!("A purge does not reach backups, snapshots, standby clusters, or the volumes of removed members");
    for (member, paths) in &copies {
        paths.iter().for_each(|path| {
            eprintln!("Warning: {} on member {member} is not purged, and may hold the values", escape_line(path))
        });
    }
    if revision > oldest {
        let uncompacted = format!(
            "the history from revision {oldest} to {revision} is not compacted, and stays readable. Only a compaction lets a purge remove it"
        );
        if before.is_some() { problems.push(uncompacted) } else { eprintln!("Warning: {uncompacted}") }
    }
    if problems.is_empty() { Ok(()) } else { Err(history::Error::PurgeIncomplete(problems.join("; ")).into()) }
}

/// Whether all changes after `oldest` are known to be later than `time`. Those that were imported from etcd have no commit time.
async fn starts_after(cluster: &Failover, oldest: i64, time: Timestamp) -> Result<bool, Error> {
    let Keys { key, range_end } = Keys::with_prefix(Bytes::new());
    let request = LogRequest { key, range_end, after_revision: oldest, limit: 1, ..Default::default() };
    let page = history::log(cluster, &request).await?;
    Ok(page.changes.first().map_or(page.next.is_none(), |first| {
        first.commit.as_ref().is_some_and(|commit| commit.time_ms > time.as_millisecond())
    }))
}

/// Returns the other copies on each member that has finished, and a message for each one that has not.
async fn await_members(cluster: &Failover, index: u64) -> Result<(BTreeMap<String, Vec<String>>, Vec<String>), Error> {
    let (mut copies, mut problems, began) = (BTreeMap::new(), Vec::new(), Instant::now());
    for Reached { member, status } in Members::default().reach(cluster).await? {
        if member.id == 0 {
            problems.push("a proxy hides the members, so their progress is unknown: connect to a member".to_owned());
            continue;
        }
        let name = if member.name.is_empty() { format!("{:x}", member.id) } else { escape_line(&member.name) };
        let finished = match status {
            Ok((member, _)) => await_member(&member.retrying_for(REPORT_INTERVAL), &name, index, began).await,
            Err(error) => Err(error.to_string()),
        };
        match finished {
            Ok(paths) => drop(copies.insert(name, paths)),
            Err(reason) => problems.push(format!("member {name} has not confirmed it ({reason}), and continues when it can; run the command again to check")),
        }
    }
    Ok((copies, problems))
}

async fn await_member(member: &Failover, name: &str, index: u64, began: Instant) -> Result<Vec<String>, String> {
    let mut reported = Instant::now();
    loop {
        let status = history::purge_status(member, &PurgeStatusRequest {}).await.map_err(|error| error.to_string())?;
        if status.finished_index >= index {
            return Ok(status.other_copies);
        } else if status.failed_index >= index {
            return Err(status.error);
        } else if reported.elapsed() >= REPORT_INTERVAL {
            if status.step.is_empty() {
                return Err("it has not applied the purge yet".to_owned());
            } else if began.elapsed() >= TIMEOUT {
                return Err(status.step);
            }
            eprintln!("Member {name} is {}", status.step);
            reported = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
