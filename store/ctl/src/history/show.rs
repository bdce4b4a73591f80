//! Commits, changes and differences as text and JSON.

use std::fmt::Write;

use jiff::Timestamp;
use quorate_api::admin::commit::Cause;
use quorate_api::admin::key_change::Kind;
use quorate_api::admin::{Commit, KeyChange};
use quorate_api::history::format_undo_id;
use quorate_api::mvccpb::KeyValue;
use serde_json::{Map, Value};

use crate::go::json::base64;
use crate::value::{self, DiffLine, escape, escape_line};

/// `1 key`, `2 keys`.
pub(crate) fn keys(count: usize) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}

/// A time in UTC that can be passed to a flag; `None` for 0.
pub(crate) fn time(unix_ms: i64) -> Option<String> {
    Timestamp::from_millisecond(unix_ms).ok().filter(|_| unix_ms != 0).map(|time| format!("{time:.3}"))
}

/// Who made a commit, in one word if it is a plain write: `alice@10.0.0.7`.
pub(crate) fn author(commit: &Commit) -> String {
    let name = escape_line(if commit.user.is_empty() { &commit.certificate } else { &commit.user });
    let client = format!(
        "{}@{}",
        if name.is_empty() { "-" } else { &name },
        if commit.address.is_empty() { "-" } else { &commit.address }
    );
    match commit.cause() {
        Cause::Client => client,
        Cause::Undo => format!("{client}(undo:{})", format_undo_id(commit.undo_id)),
        Cause::LeaseRevoke => format!("{client}(lease-revoke)"),
        cause @ (Cause::LeaseExpiry | Cause::Replication | Cause::Unknown) => format!("({})", cause.name()),
    }
}

/// A revision with its time and author, for messages.
pub(crate) fn revision(revision: i64, commit: Option<&Commit>) -> String {
    match commit.and_then(|commit| Some((time(commit.time_ms)?, author(commit)))) {
        Some((time, author)) => format!("revision {revision}, {time}, {author}"),
        None => format!("revision {revision}"),
    }
}

/// One line of `log`: time, revision, author, type and key.
pub(crate) fn change_line(change: &KeyChange) -> String {
    let commit = change.commit.clone().unwrap_or_default();
    let (time, revision) =
        (time(commit.time_ms).unwrap_or_else(|| "-".to_owned()), change.id.unwrap_or_default().revision);
    format!("{time:24}  {revision:>6}  {:22}  {}  {}\n", author(&commit), change.kind().name(), escape(&change.key))
}

/// The fields of a commit, with the names that the audit log uses.
pub(crate) fn commit_json(commit: Option<&Commit>) -> Map<String, Value> {
    let commit = commit.cloned().unwrap_or_default();
    let undo_id = if commit.undo_id == 0 { String::new() } else { format_undo_id(commit.undo_id) };
    let fields = [
        ("time", time(commit.time_ms).unwrap_or_default()),
        ("cause", commit.cause().name().to_owned()),
        ("user", commit.user),
        ("certificate", commit.certificate),
        ("address", commit.address),
        ("undoId", undo_id),
    ];
    fields.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name.to_owned(), text.into())).collect()
}

/// A field with bytes: as text if they are UTF-8, and otherwise in base64 under a name that ends with `Base64`.
pub(crate) fn bytes_json(name: &str, bytes: &[u8]) -> (String, Value) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (name.to_owned(), text.into()),
        Err(_) => (format!("{name}Base64"), base64(bytes).trim_matches('"').into()),
    }
}

/// What turns one version into another.
pub(crate) fn kind(before: Option<&KeyValue>, after: Option<&KeyValue>) -> Kind {
    match (before, after) {
        (None, _) => Kind::Create,
        (_, None) => Kind::Delete,
        _ => Kind::Update,
    }
}

/// The difference between two versions, including their leases.
pub(crate) fn diff(key: &[u8], before: Option<&KeyValue>, after: Option<&KeyValue>, reveal: bool) -> Vec<DiffLine> {
    let mut lines = value::diff(key, before.map(|kv| &kv.value[..]), after.map(|kv| &kv.value[..]), reveal);
    if let Some((before, after)) = before.zip(after).filter(|(before, after)| before.lease != after.lease) {
        let lease = |kv: &KeyValue| if kv.lease == 0 { "none".to_owned() } else { format!("{:x}", kv.lease) };
        lines.push(DiffLine {
            sign: '@',
            text: format!("the lease changes from {} to {}", lease(before), lease(after)),
        });
    }
    lines
}

/// The lines of a difference, indented below the line of their key.
pub(crate) fn diff_text(lines: &[DiffLine], has_colors: bool) -> String {
    let mut out = String::new();
    for DiffLine { sign, text } in lines {
        let color = [('-', 31), ('+', 32), ('@', 36)].into_iter().find(|(colored, _)| has_colors && colored == sign);
        let _ = match color {
            Some((_, color)) => writeln!(out, "  \x1b[{color}m{sign} {text}\x1b[0m"),
            None => writeln!(out, "  {sign} {text}"),
        };
    }
    out
}
