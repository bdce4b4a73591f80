//! `history status` and `history purge`.

use std::time::Duration;

use jiff::SignedDuration;
use quorate_api::admin::{HistoryStatusRequest, PurgeRequest};
use serde_json::json;

use crate::Error;
use crate::command::{Context, write};
use crate::flags::{Flag, Kind, flag};
use crate::go::number::size;
use crate::history::{self, Point, show};

pub(crate) const PURGE_DETAILS: &str = "\
Deletes compacted history that members retain, on every member; a member that is down does so when it returns. This cannot be undone.
History that is not compacted yet stays: run `compaction` first. Run `defrag --cluster` afterwards to remove the values from the database files.";

const BEFORE: Flag =
    flag("before", Kind::Text(""), "keep the history from this revision, time or age on (default none of it)");
pub(crate) const PURGE: &[Flag] = &[BEFORE];

/// A member deletes several hundred thousand versions a second.
const PURGE_TIMEOUT: Duration = Duration::from_secs(3_600);

pub(crate) async fn status(context: &Context) -> Result<(), Error> {
    let is_json = super::is_json(context)?;
    if !context.args().is_empty() {
        return Err(Error::Arguments("history status takes no arguments"));
    }
    let status = history::status(&context.failover(), &HistoryStatusRequest {}).await?;
    let oldest_time = show::time(status.oldest_time_ms);
    if is_json {
        let object = json!({
            "revision": status.revision,
            "compactRevision": status.compact_revision,
            "oldestRevision": status.oldest_revision,
            "oldestTime": oldest_time,
            "retainedBytes": status.retained_bytes,
            "retentionMs": status.retention_ms,
            "retentionBytes": status.retention_bytes,
            "recordsAuthors": status.records_authors,
        });
        return Ok(write(format!("{object}\n").as_bytes())?);
    }
    let retention = match status.retention_ms {
        0 => "off (--history-retention)".to_owned(),
        age => format!("{:#}, at most {}", SignedDuration::from_millis(age), size(status.retention_bytes)),
    };
    let rows = [
        ("Readable revisions", format!("{} to {}", status.oldest_revision, status.revision)),
        ("Oldest commit time", oldest_time.unwrap_or_else(|| "none".to_owned())),
        (
            "Compact revision",
            if status.compact_revision < 0 { "none".to_owned() } else { status.compact_revision.to_string() },
        ),
        ("Retention", retention),
        ("Retained size", size(status.retained_bytes)),
        (
            "Authors",
            (if status.records_authors { "recorded" } else { "not recorded below feature level 9" }).to_owned(),
        ),
    ];
    Ok(write(rows.map(|(name, text)| format!("{:20}{text}\n", format!("{name}:"))).concat().as_bytes())?)
}

pub(crate) async fn purge(context: &Context) -> Result<(), Error> {
    let (is_json, cluster) = (super::is_json(context)?, context.failover());
    if !context.args().is_empty() {
        return Err(Error::Arguments("history purge takes no arguments: it purges the history of all keys"));
    }
    let revision = match super::point(context, &BEFORE)? {
        // All history is newer than that.
        Some(Point::Time(time))
            if time.as_millisecond() < history::status(&cluster, &HistoryStatusRequest {}).await?.oldest_time_ms =>
        {
            1
        }
        before => Point::revision_or_newest(before, &cluster).await?,
    };
    let purged = history::purge(&cluster.waiting_longer(PURGE_TIMEOUT), &PurgeRequest { revision }).await?;
    let text = match is_json {
        true => {
            json!({ "oldestRevision": purged.oldest_revision, "compactRevision": purged.compact_revision }).to_string()
        }
        false => format!("The history now starts at revision {}", purged.oldest_revision),
    };
    let wanted =
        if revision == 0 { history::status(&cluster, &HistoryStatusRequest {}).await?.revision } else { revision };
    if wanted > purged.oldest_revision {
        eprintln!(
            "The history from revision {} to {wanted} is not compacted, and stays readable. Only a compaction lets a purge remove it",
            purged.oldest_revision
        );
    }
    Ok(write(format!("{text}\n").as_bytes())?)
}
