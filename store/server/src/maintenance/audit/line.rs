//! The lines of the audit log, and the position that a file's last line implies.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_api::admin::commit::Cause;
use quorate_api::admin::{ChangeId, KeyChange};
use quorate_api::history::format_undo_id;
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Line {
    #[serde(skip_serializing_if = "String::is_empty")]
    time: String,
    cluster: String,
    revision: i64,
    /// Absent in a gap, which includes its last revision completely.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u32>,
    r#type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_revision: Option<i64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    key_base64: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    cause: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    certificate: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    address: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    undo_id: String,
}

impl Line {
    fn append_to(&self, out: &mut Vec<u8>) {
        serde_json::to_writer(&mut *out, self).expect("strings and numbers can be written to a Vec");
        out.push(b'\n');
    }
}

pub(super) fn append_change(cluster: u64, change: KeyChange, out: &mut Vec<u8>) {
    let (kind, id, commit) = (change.kind(), change.id.unwrap_or_default(), change.commit.unwrap_or_default());
    let time = jiff::Timestamp::from_millisecond(commit.time_ms).ok().filter(|_| commit.cause() != Cause::Unknown);
    let (key, key_base64) = match std::str::from_utf8(&change.key) {
        Ok(key) => (key.to_owned(), String::new()),
        Err(_) => (String::new(), STANDARD.encode(&change.key)),
    };
    let line = Line {
        time: time.map(|time| format!("{time:.3}")).unwrap_or_default(),
        cluster: format!("{cluster:x}"),
        revision: id.revision,
        index: Some(id.index),
        r#type: kind.name().to_owned(),
        first_revision: None,
        key,
        key_base64,
        cause: commit.cause().name().to_owned(),
        undo_id: if commit.undo_id == 0 { String::new() } else { format_undo_id(commit.undo_id) },
        user: commit.user,
        certificate: commit.certificate,
        address: commit.address,
    };
    line.append_to(out);
}

/// Reports revisions that this member no longer has.
pub(super) fn append_gap(cluster: u64, first: i64, last: i64, out: &mut Vec<u8>) {
    let (cluster, r#type) = (format!("{cluster:x}"), "gap".to_owned());
    Line { cluster, revision: last, r#type, first_revision: Some(first), ..Line::default() }.append_to(out);
}

/// The end of an audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tail {
    pub next: ChangeId,
    /// The commit time of the last change, if it has one.
    pub time_ms: Option<i64>,
}

/// Reads the last valid line of this text; `None` if there is none, or it is of another cluster.
pub(super) fn resume_after(text: &[u8], cluster: u64) -> Option<Tail> {
    let line = text.rsplit(|byte| *byte == b'\n').find_map(|line| serde_json::from_slice::<Line>(line).ok())?;
    let next = match line.index {
        Some(index) => ChangeId { revision: line.revision, index: index.checked_add(1)? },
        None => ChangeId { revision: line.revision.checked_add(1)?, index: 0 },
    };
    let time_ms = line.time.parse().ok().map(jiff::Timestamp::as_millisecond);
    (line.cluster == format!("{cluster:x}")).then_some(Tail { next, time_ms })
}

#[cfg(test)]
mod tests {
    use quorate_api::admin::Commit;
    use quorate_api::admin::key_change::Kind;

    use super::*;

    fn line(key: &'static [u8]) -> Vec<u8> {
        let (user, address) = ("al\"ice\n".to_owned(), "::1".to_owned());
        let commit =
            Commit { time_ms: 1_500, cause: Cause::Undo.into(), user, address, undo_id: 0xab, ..Default::default() };
        let id = Some(ChangeId { revision: 7, index: 2 });
        let change =
            KeyChange { id, key: key.into(), kind: Kind::Delete.into(), commit: Some(commit), ..Default::default() };
        let mut out = Vec::new();
        append_change(0xc1, change, &mut out);
        out
    }

    #[test]
    fn a_change_is_one_json_line_whatever_its_key_and_user() {
        let expected = r#"{"time":"1970-01-01T00:00:01.500Z","cluster":"c1","revision":7,"index":2,"type":"delete","key":"a\nb","cause":"undo","user":"al\"ice\n","address":"::1","undoId":"000000ab"}"#;
        assert_eq!(String::from_utf8(line(b"a\nb")).unwrap(), format!("{expected}\n"));
        assert!(String::from_utf8(line(b"\xff")).unwrap().contains(r#""keyBase64":"/w==""#));
    }

    #[test]
    fn the_log_resumes_after_its_last_complete_line() {
        let mut text = line(b"k");
        text.extend_from_slice(br#"{"cluster":"c1","revision":9,"ind"#);
        assert_eq!(
            resume_after(&text, 0xc1),
            Some(Tail { next: ChangeId { revision: 7, index: 3 }, time_ms: Some(1_500) })
        );
        assert_eq!(resume_after(&text, 0xc2), None);
        text.push(b'\n');
        append_gap(0xc1, 8, 20, &mut text);
        assert_eq!(resume_after(&text, 0xc1), Some(Tail { next: ChangeId { revision: 21, index: 0 }, time_ms: None }));
    }
}
