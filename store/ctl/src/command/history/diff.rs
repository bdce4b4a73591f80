//! `diff`: compares keys at two points in the history.

use quorate_api::admin::{DiffRequest, KeyDiff};
use serde_json::Value;

use super::{AUTHOR, CAUSE, FROM_KEY, PREFIX, REVISION, SHOW_SECRETS, UNDO_ID};
use crate::Error;
use crate::command::{Context, write};
use crate::flags::{Flag, Kind, flag};
use crate::history::{self, Keys, Point, show};
use crate::value::escape;

pub(crate) const DETAILS: &str = "\
Prints each key whose value or lease differs, with its last change and the difference, in the order of the keys' first changes.
Without a key, it compares all keys. Kubernetes objects are shown as YAML.
A point is a revision (1234), a time (2026-12-24T03:00:00Z; 14:05 is today in the local time zone), or an age (10m).";

const FROM: Flag = flag("from", Kind::Text(""), "the earlier point");
const TO: Flag = flag("to", Kind::Text(""), "the later point (default now)");
const KEYS_ONLY: Flag = flag("keys-only", Kind::Bool(false), "print only the keys that differ");
pub(crate) const FLAGS: &[Flag] =
    &[PREFIX, FROM_KEY, FROM, TO, REVISION, AUTHOR, CAUSE, UNDO_ID, KEYS_ONLY, SHOW_SECRETS];

pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let (is_json, Keys { key, range_end }) = (super::is_json(context)?, super::keys(context)?);
    let (Some(from), to) = super::period(context, &FROM, &TO)? else {
        return Err(Error::Arguments("pass --from with a revision, a time or an age, or pass --revision"));
    };
    let (filter, cluster) = (Some(super::filter(context)?), context.failover());
    let (from_revision, to_revision) = (from.revision(&cluster).await?, Point::revision_or_newest(to, &cluster).await?);
    let mut request = DiffRequest { key, range_end, from_revision, to_revision, filter, ..Default::default() };
    let mut is_empty = true;
    loop {
        let page = history::diff(&cluster, &request).await?;
        is_empty &= page.keys.is_empty();
        write(page.keys.iter().map(|diff| render(context, diff, is_json)).collect::<String>().as_bytes())?;
        (request.start, request.to_revision) = (page.next, page.to_revision);
        if page.next.is_none() {
            if is_empty {
                super::note_no_changes(&request.range_end);
            }
            return Ok(());
        }
    }
}

fn render(context: &Context, diff: &KeyDiff, is_json: bool) -> String {
    let (before, after) = (diff.before.as_ref(), diff.after.as_ref());
    let patch = (!context.parsed.bool(&KEYS_ONLY))
        .then(|| show::diff(&diff.key, before, after, context.parsed.bool(&SHOW_SECRETS)));
    let kind = show::kind(before, after).name();
    if !is_json {
        let patch = show::diff_text(&patch.unwrap_or_default(), super::has_colors(context));
        return format!(
            "{kind}  {}  ({})\n{patch}",
            escape(&diff.key),
            show::revision(diff.revision, diff.commit.as_ref())
        );
    }
    let mut line = show::commit_json(diff.commit.as_ref());
    line.extend([
        show::bytes_json("key", &diff.key),
        ("type".to_owned(), kind.into()),
        ("revision".to_owned(), diff.revision.into()),
    ]);
    line.extend(patch.map(|patch| ("patch".to_owned(), serde_json::json!(patch))));
    format!("{}\n", Value::from(line))
}
