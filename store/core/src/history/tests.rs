//! Tests the recorded commits, retention, logs and differences, against rules and against a naive model.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_api::admin::commit::Cause;
use quorate_api::admin::{CommitFilter, DiffRequest, KeyChange, LogRequest};
use quorate_api::etcdserverpb as pb;

use super::*;
use crate::apply::Machine;
use crate::apply::tests::fixture::{Store, bytes, delete, grant, put, put_leased};
use crate::backend::Family;
use crate::command::{BatchBuilder, Command, CommandId, Expiry, Origin, Request};
use crate::feature;
use crate::mvcc::{Position, State};

const PAGE: PageLimits = PageLimits { rows: 1_000, items: 1_000, bytes: 1 << 20 };

fn by(user: &str, origin: Origin, request: Request) -> Command {
    Command {
        user: user.to_owned(),
        origin,
        ..Command::anonymous(CommandId { member: 1, boot: 1, counter: 1 }, request)
    }
}

fn from(address: &str, certificate: &str) -> Origin {
    Origin::new(address.parse().ok(), certificate)
}

impl Store {
    fn recording() -> Store {
        let mut store = Store::new();
        store.at(1_000, Request::FeatureLevel(feature::AUTHORS));
        store
    }

    fn entry_at(&mut self, unix_ms: i64, commands: &[Command]) {
        let (mut entry, before) = (BatchBuilder::default(), self.rows.clone());
        [&[Command::stamp(unix_ms)], commands].concat().iter().for_each(|command| entry.push(command));
        let index = self.machine.applied().index + 1;
        let mut turn = self.machine.turn(&before, self.limits);
        turn.entry(index, self.term, entry.finish()).unwrap();
        self.rows.write(&turn.finish().batch);
        assert_eq!(Machine::open(&self.rows).unwrap(), self.machine);
    }

    fn at(&mut self, unix_ms: i64, request: Request) {
        self.entry_at(unix_ms, &[by("", Origin::default(), request)]);
    }

    /// What a member can read if it retains everything that is not swept.
    fn readable(&self) -> Readable {
        Readable { oldest: oldest_revision(&self.rows, &self.state(), -1).unwrap(), newest: self.machine.revision() }
    }

    fn sweep_to(&mut self, compact_revision: i64) {
        for _ in 0..100_000 {
            let state = State { compact_revision, ..self.state() };
            let step = mvcc::sweep(&self.rows, &state, Position::load(&self.rows).unwrap(), 7).unwrap();
            self.rows.write(&step.batch);
            if step.done {
                return;
            }
        }
        panic!("the sweep does not end");
    }

    fn changes(&self, mut request: LogRequest, limits: PageLimits) -> Vec<KeyChange> {
        let mut changes = Vec::new();
        loop {
            let page = log(&self.rows, self.readable(), &request, limits).unwrap();
            changes.extend(page.changes);
            request.start = page.next;
            if page.next.is_none() {
                return changes;
            }
        }
    }

    fn block_bytes(&self) -> usize {
        self.rows
            .rows(Family::Meta)
            .filter(|(key, _)| key.starts_with(b"ha"))
            .map(|(key, value)| key.len() + value.len())
            .sum()
    }
}

fn all() -> LogRequest {
    LogRequest { key: bytes("\0"), range_end: bytes("\0"), ..Default::default() }
}

#[test]
fn each_revision_has_its_time_and_author() {
    let mut store = Store::recording();
    let expiry = Some(Expiry { grant_index: 2, term: 1 });
    store.entry_at(
        2_000,
        &[by("", Origin::default(), grant(7)), by("alice", from("10.0.0.1", "ignored"), put_leased("a", 7))],
    );
    store.entry_at(
        2_500,
        &[by("", from("::1", "apiserver"), put("b", "1")), by("bob", from("", "").of_undo(9), delete("b", ""))],
    );
    store.at(1_500, Request::LeaseRevoke { id: 7, expiry });
    let commits = store.changes(all(), PAGE).into_iter().map(|change| change.commit.unwrap());
    let shown: Vec<_> = commits
        .map(|c| format!("{} {} {}/{}@{} {}", c.time_ms, c.cause().name(), c.user, c.certificate, c.address, c.undo_id))
        .collect();
    let expected = [
        "2000 client alice/@10.0.0.1 0",
        "2500 client /apiserver@::1 0",
        "2500 undo bob/@ 9",
        "2500 lease-expiry /@ 0",
    ];
    assert_eq!(shown, expected);
}

#[test]
fn a_block_keeps_its_encoding() {
    let mut store = Store::recording();
    store.entry_at(
        1_005,
        &[by("al", from("10.0.0.1", ""), put("a", "1")), by("al", from("10.0.0.1", ""), put("a", "2"))],
    );
    let rows: Vec<_> = store.rows.rows(Family::Meta).filter(|(key, _)| key.starts_with(b"h")).collect();
    let records = [&[1, 0xe8, 7, 1, 0, 0, 0][..], &[3, 5, 3, 1, b'a', b'l', 1, 4, 10, 0, 0, 1], &[2, 1]].concat();
    assert_eq!(rows.len(), 1);
    assert_eq!(
        (&rows[0].0[..], &rows[0].1[..]),
        (&b"ha\0\0\0\0\0\0\0\x01"[..], &[&[1, 0, 29], &records[..]].concat()[..])
    );
}

#[test]
fn a_revision_takes_at_most_16_bytes_even_if_each_has_its_own_entry_and_another_client() {
    for (clients, bytes_max) in [(1, 5), (1_000, 11)] {
        let mut store = Store::recording();
        for number in 0..1_000 {
            let origin = from(
                &format!("10.0.{}.{}", number % clients / 256, number % clients % 256),
                "kube-apiserver-etcd-client",
            );
            store.entry_at(1_800_000_000_000 + 20 * number, &[by("", origin, put("key", "value"))]);
        }
        assert!(store.block_bytes() <= bytes_max * 1_000, "{clients} clients: {} bytes", store.block_bytes());
    }
}

#[test]
fn authors_change_no_other_row_and_so_no_hash_or_snapshot() {
    let rows = |level| {
        let mut store = Store::new();
        store.at(1_000, Request::FeatureLevel(level));
        store.entry_at(
            2_000,
            &[by("", from("10.0.0.1", "app"), put("a", "1")), by("", Origin::default(), delete("a", ""))],
        );
        (mvcc::hash_all(&store.rows).unwrap(), store.machine.integrity().clone(), store.block_bytes() > 0)
    };
    let (with, without) = (rows(feature::AUTHORS), rows(feature::AUTHORS - 1));
    assert_eq!(with, (without.0, without.1, !without.2));
}

#[test]
fn a_time_is_found_only_where_all_commit_times_are_known() {
    let mut store = Store::new();
    store.put("before", "the upgrade");
    store.at(1_000, Request::FeatureLevel(feature::AUTHORS));
    store.at(2_000, put("a", "3"));
    // An entry without a commit time, as during a downgrade.
    store.put("a", "4");
    store.at(4_000, put("a", "5"));
    let found = [999, 1_000, 1_999, 2_000, 3_999, 4_000, 9_999]
        .map(|time| revision_at(&store.rows, store.readable(), time).unwrap());
    assert_eq!(found, [None, Some(2), Some(2), None, None, Some(5), Some(5)]);
    let causes: Vec<_> = store.changes(all(), PAGE).into_iter().map(|change| change.commit.unwrap().cause()).collect();
    assert_eq!(causes, [Cause::Unknown, Cause::Client, Cause::Unknown, Cause::Client]);
    assert_eq!(revision_at(&Store::recording().rows, Readable { oldest: 1, newest: 1 }, 5).unwrap(), Some(1));
}

#[test]
fn retention_is_bounded_by_age_by_size_and_by_a_purge() {
    let (mut store, value) = (Store::recording(), "v".repeat(100_000));
    (2..=201).for_each(|revision| store.at(1_000 * revision, put("key", &value)));
    store.at(300_000, Request::Compact(pb::CompactionRequest { revision: 201, physical: false }));
    let retained = |store: &Store, since_ms, bytes_max| {
        let from =
            retain_from(&store.rows, &store.state(), store.readable().oldest, RetentionLimits { since_ms, bytes_max })
                .unwrap();
        (from, retained_bytes(&store.rows, &store.state(), from).unwrap() / 1_000_000)
    };
    assert_eq!(retained(&store, 0, u64::MAX), (1, 19));
    assert_eq!(retained(&store, 150_500, u64::MAX).0, 150, "the state at that time stays readable");
    let (from, megabytes) = retained(&store, 0, 5_000_000);
    assert!((151..=162).contains(&from) && megabytes == 4, "{from} {megabytes}");
    assert_eq!(retained(&store, 0, 0), (201, 0));
    let bytes_before = store.block_bytes();
    store.sweep_to(150);
    assert!(store.block_bytes() < bytes_before / 2);
    assert_eq!(
        (retained(&store, 0, u64::MAX).0, revision_at(&store.rows, store.readable(), 149_999).unwrap()),
        (150, None)
    );
    store.at(300_000, put("key", "not compacted"));
    store.at(300_000, Request::PurgeHistory { revision: i64::MAX });
    assert_eq!(store.readable(), Readable { oldest: 201, newest: 202 });
    let error = log(&store.rows, store.readable(), &LogRequest { after_revision: 200, ..all() }, PAGE).unwrap_err();
    assert!(matches!(error, Error::NotRetained { revision: 200, oldest: 201 }), "{error}");
}

#[test]
fn the_rows_of_feature_level_13_keep_their_encoding() {
    let setting = super::RetentionSetting { member: 1, age_ms: 2, bytes_max: 3 };
    let row = |key: &'static str, numbers: &[u64]| {
        (key.into(), [1].into_iter().chain(numbers.iter().flat_map(|number| number.to_be_bytes())).collect())
    };
    assert_eq!(super::RetentionSettings::default().with(setting, &Default::default()).row(), row("hr", &[1, 2, 3]));
    assert_eq!(super::purge_index_row(9), row("hs", &[9]));
}

/// The user, the key, and the value or a deletion of that key and the next one.
type Write = (u8, u8, Option<u8>);
/// The revision, user, key and value of a change.
type Modelled = (i64, String, Bytes, Option<Bytes>);

fn play(writes: &[Write]) -> (Store, Vec<Modelled>) {
    let (mut store, mut changes, mut live) = (Store::recording(), Vec::new(), BTreeMap::new());
    for (user, key, value) in writes {
        let (user, name, revision) =
            (format!("{}{user}", "u".repeat(60)), format!("k{key}"), store.machine.revision() + 1);
        let request =
            value.map_or_else(|| delete(&name, &format!("k{}", key + 2)), |value| put(&name, &value.to_string()));
        store.entry_at(1_000 * revision, &[by(&user, Origin::default(), request)]);
        let touched = [name, format!("k{}", key + 1)].map(|key| bytes(&key));
        for key in &touched[..if value.is_some() { 1 } else { 2 }] {
            let value = value.map(|value| bytes(&value.to_string()));
            if live.insert(key.clone(), value.clone()).flatten().is_some() || value.is_some() {
                changes.push((revision, user.clone(), key.clone(), value));
            }
        }
    }
    (store, changes)
}

proptest! {
    #[test]
    fn logs_and_differences_match_a_model_for_any_page_size_filter_and_sweep(
        writes in proptest::collection::vec((0..3u8, 0..4u8, proptest::option::weighted(0.7, 0..3u8)), 1..60),
        cuts in any::<[proptest::sample::Index; 4]>(),
        (user, point, rows) in (proptest::option::of(0..3u8), any::<bool>(), 1..9usize),
    ) {
        let (mut store, model) = play(&writes);
        let mut cuts = cuts.map(|cut| 1 + cut.index(store.machine.revision() as usize) as i64);
        cuts.sort_unstable();
        let [swept, from, to, compacted] = cuts;
        store.at(0, Request::Compact(pb::CompactionRequest { revision: compacted, physical: false }));
        store.sweep_to(swept);
        prop_assert_eq!(revision_at(&store.rows, store.readable(), 1_000 * from + 999).unwrap(), Some(from));

        let author = user.map(|user| format!("{}{user}", "u".repeat(60))).unwrap_or_default();
        let (key, range_end) = (bytes("k1"), bytes(if point { "" } else { "k4" }));
        let interval = mvcc::Interval::new(&key, &range_end);
        let is_selected = |change: &&Modelled| {
            (from + 1..=to).contains(&change.0) && (author.is_empty() || change.1 == author) && interval.contains(&change.2)
        };
        let (filter, limits) = (Some(CommitFilter { author: author.clone(), ..Default::default() }), PageLimits { rows, ..PAGE });
        let value_at = |key: &Bytes, at: i64| model.iter().rfind(|change| change.2 == key && change.0 <= at).and_then(|change| change.3.clone());
        let value = |kv: Option<quorate_api::mvccpb::KeyValue>| kv.map(|kv| kv.value);
        for newest_first in [false, true] {
            let (key, range_end, filter) = (key.clone(), range_end.clone(), filter.clone());
            let request = LogRequest { key, range_end, after_revision: from, until_revision: to, filter, newest_first, with_values: true, ..all() };
            let mut found = Vec::new();
            for change in store.changes(request, limits) {
                let revision = change.id.unwrap().revision;
                prop_assert_eq!(value(change.prev_kv), value_at(&change.key, revision - 1));
                found.insert(if newest_first { 0 } else { found.len() }, (revision, change.commit.unwrap().user, change.key, value(change.kv)));
            }
            prop_assert_eq!(found, model.iter().filter(is_selected).cloned().collect::<Vec<_>>());
        }

        let mut expected = Vec::new();
        for first in model.iter().filter(is_selected) {
            let of_key = || model.iter().filter(|change| change.2 == first.2);
            let (last, before) = (of_key().rfind(is_selected).unwrap(), value_at(&first.2, first.0 - 1));
            if of_key().find(is_selected) == Some(first) && before != last.3 {
                let interleaved = of_key().any(|change| (first.0..last.0).contains(&change.0) && !is_selected(&change));
                let later = of_key().rfind(|change| change.0 > last.0).map(|change| (change.0, change.3.clone()));
                expected.push((first.2.clone(), before, last.3.clone(), last.0, later, interleaved));
            }
        }
        let (mut request, mut found) = (DiffRequest { key, range_end, from_revision: from, to_revision: to, filter, ..Default::default() }, Vec::new());
        loop {
            let page = diff(&store.rows, store.readable(), &request, limits).unwrap();
            found.extend(page.keys.into_iter().map(|diff| {
                let later = diff.later.map(|later| (later.revision, value(later.kv)));
                (diff.key, value(diff.before), value(diff.after), diff.revision, later, diff.interleaved)
            }));
            request.start = page.next;
            if page.next.is_none() {
                break;
            }
        }
        prop_assert_eq!(found, expected);
    }
}
