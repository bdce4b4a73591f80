//! `history status`.

use jiff::SignedDuration;
use quorate_api::admin::HistoryStatusRequest;
use serde_json::json;

use crate::Error;
use crate::command::{Context, write};

use crate::go::number::size;
use crate::history::{self, show};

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
