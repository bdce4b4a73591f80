//! Describes applied entries for log messages: the members in a membership change, and the largest command in a slow
//! apply. The descriptions contain no values.

use quorate_core::command::{self, Request};
use quorate_core::log::Entry;
use quorate_core::membership::{Member, Membership};

/// Longest part of a key that is logged.
const KEY_BYTES_MAX: usize = 256;

/// Describes the result of a membership change.
pub(super) fn changes(before: &Membership, now: &Membership) -> String {
    let changed = now.members().filter_map(|member| {
        let what = match before.get(member.id) {
            None if member.learner => "added as a learner",
            None => "added",
            Some(known) if known.learner && !member.learner => "promoted",
            Some(known) if known.peer_urls != member.peer_urls => "moved",
            Some(_) => return None,
        };
        Some(format!("{} {what}", show(member)))
    });
    let removed = before.members().filter(|member| now.get(member.id).is_none());
    let removed = removed.map(|member| format!("{} removed", show(member)));
    changed.chain(removed).collect::<Vec<_>>().join("; ")
}

fn show(member: &Member) -> String {
    format!("member {:x} ({}) at {}", member.id, member.name, member.peer_urls.join(","))
}

/// Describes the first key-value command in the largest of these entries.
pub(super) fn largest(entries: &[Entry]) -> Option<String> {
    let entry = entries.iter().max_by_key(|entry| entry.data.len())?;
    let commands = command::decode(entry.data.clone()).ok()?;
    commands.iter().find_map(|command| {
        Some(match &command.request {
            Request::Put(put) => format!("put key:\"{}\"", key(&put.key)),
            Request::DeleteRange(delete) => {
                format!("delete_range key:\"{}\" range_end:\"{}\"", key(&delete.key), key(&delete.range_end))
            }
            Request::Txn(txn) => {
                let compared = txn.compare.first().map(|compare| &compare.key[..]).unwrap_or_default();
                let operations = txn.success.len() + txn.failure.len();
                format!("txn compare:\"{}\" operations:{operations}", key(compared))
            }
            Request::Compact(compaction) => format!("compaction revision:{}", compaction.revision),
            _ => return None,
        })
    })
}

fn key(key: &[u8]) -> String {
    key[..key.len().min(KEY_BYTES_MAX)].escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use quorate_core::membership::Change;

    use super::*;

    #[test]
    fn a_change_is_described_with_the_members_that_it_affects() {
        let member = |id, port: u16| Member {
            id,
            name: format!("m{id}"),
            peer_urls: vec![format!("http://h:{port}")],
            learner: id > 2,
            ..Default::default()
        };
        let first = Membership::seeded([member(1, 1), member(2, 2)]);
        assert_eq!(changes(&first, &first), "");
        let mut now = first.clone();
        now.apply(3, Change::AddLearner(member(0xa3, 3)));
        assert_eq!(changes(&first, &now), "member a3 (m163) at http://h:3 added as a learner");
        now.apply(4, Change::UpdatePeerUrls { id: 2, peer_urls: vec!["http://h:9".to_owned()] });
        now.apply(5, Change::Remove(1));
        let text = changes(&first, &now);
        assert!(text.contains("member 2 (m2) at http://h:9 moved; "), "{text}");
        assert!(text.ends_with("; member 1 (m1) at http://h:1 removed"), "{text}");
    }
}
