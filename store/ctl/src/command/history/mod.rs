//! The commands that read the history of keys, and undo changes: `log`, `diff`, `undo` and `history`. Quorate only.

pub(crate) mod diff;
pub(crate) mod export;
pub(crate) mod log;
pub(crate) mod purge;
pub(crate) mod status;
pub(crate) mod undo;

use std::io::IsTerminal;

use bytes::Bytes;
use quorate_api::admin::CommitFilter;

use super::{Context, get};
use crate::Error;
use crate::flags::{Flag, Kind, flag};
use crate::history::{self, Keys, Point};
use crate::render::Format;

const PREFIX: Flag = flag("prefix", Kind::Bool(false), "select all keys with the given prefix");
const FROM_KEY: Flag = flag("from-key", Kind::Bool(false), "select all keys greater than or equal to the given key");
const AUTHOR: Flag = flag("author", Kind::Text(""), "select the changes of this user, certificate name or IP address");
const CAUSE: Flag = flag(
    "cause",
    Kind::Text(""),
    "select changes by cause: client, lease-expiry, lease-revoke, undo, replication or unknown",
);
const UNDO_ID: Flag = flag("undo-id", Kind::Text(""), "select the changes of the undo with this id");
const REVISION: Flag = flag("revision", Kind::Int(0), "select the changes of this one revision");
const SHOW_SECRETS: Flag = flag("show-secrets", Kind::Bool(false), "do not mask the data of Kubernetes Secrets");

/// The keys in the arguments; all keys if there are none.
fn keys(context: &Context) -> Result<Keys, Error> {
    let (prefix, from_key) = (context.parsed.bool(&PREFIX), context.parsed.bool(&FROM_KEY));
    match context.args() {
        [] => Ok(Keys::with_prefix(Bytes::new())),
        [key, end @ ..] if end.len() <= 1 => {
            let (key, range_end) = get::range(key, end.first(), prefix, from_key)?;
            match range_end[..] {
                [] | [0] => {}
                _ if range_end > key => {}
                _ => return Err(history::Error::NoMatch("the range end is not after the key").into()),
            }
            Ok(Keys { key, range_end })
        }
        _ => Err(Error::Arguments("too many arguments: pass a key, and optionally a range end")),
    }
}

/// The text of a flag. An empty one is rejected, because it usually is an unset shell variable and would select too much.
pub(super) fn text<'a>(context: &'a Context, flag: &'a Flag) -> Result<&'a str, Error> {
    match context.parsed.text(flag) {
        "" if context.parsed.given(flag) => Err(history::Error::EmptyFlag(flag.name).into()),
        text => Ok(text),
    }
}

fn filter(context: &Context) -> Result<CommitFilter, Error> {
    Ok(history::filter(text(context, &AUTHOR)?, text(context, &CAUSE)?, text(context, &UNDO_ID)?)?)
}

pub(super) fn point(context: &Context, flag: &Flag) -> Result<Option<Point>, Error> {
    Ok(Point::parse(text(context, flag)?)?)
}

/// The points before and after the selected changes.
type Period = (Option<Point>, Option<Point>);

/// The period from these two flags, or from `--revision`.
fn period(context: &Context, start: &Flag, end: &Flag) -> Result<Period, Error> {
    let points = (point(context, start)?, point(context, end)?);
    match context.parsed.int(&REVISION) {
        _ if !context.parsed.given(&REVISION) => Ok(points),
        _ if points != (None, None) => Err(Error::Arguments("pass either --revision or a period, not both")),
        revision @ 2.. => Ok((Some(Point::Revision(revision - 1)), Some(Point::Revision(revision)))),
        _ => Err(Error::Arguments("--revision takes a revision of 2 or higher, because revision 1 is the empty store")),
    }
}

/// Whether the output is JSON. The only other format is simple text.
pub(super) fn is_json(context: &Context) -> Result<bool, Error> {
    let format = context.settings.format;
    format.ensure_not_table().and(format.ensure_not_fields()).and(format.ensure_not_protobuf())?;
    Ok(format == Format::Json)
}

/// For an empty result, which a mistyped selection would give too.
fn note_no_changes(range_end: &[u8]) {
    let hint = if range_end.is_empty() { "; for all keys with this prefix, pass --prefix" } else { "" };
    eprintln!("No change matches the selection{hint}");
}

fn has_colors(context: &Context) -> bool {
    std::io::stdout().is_terminal() && !context.environment.contains_key("NO_COLOR")
}
