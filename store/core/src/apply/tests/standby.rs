//! The steps of a standby: replaying a source's history, and the phases of a promotion.

use prost::Message;
use quorate_api::Error as ApiError;
use quorate_api::admin::{Attempt, Demotion, KeyVersion, Promotion, ReplayChunk, Seeded, SourceLease, SourceLeases};
use quorate_api::mvccpb::KeyValue;

use super::fixture::*;
use crate::apply::{Applied, LeaseChange, Machine, attached_keys};
use crate::backend::{Family, View};
use crate::command::Request;
use crate::mvcc::{self, EventKind};
use crate::standby::{self, FORCED_BUMP, Phase, StandbyStep, Step};
use crate::{feature, integrity};

pub(super) const SOURCE: u64 = 77;

pub(super) fn request(step: Step) -> Request {
    Request::Standby(Box::new(StandbyStep { term: 1, kind: Some(step) }))
}

pub(super) fn step(store: &mut Store, step: Step) -> Result<(), ApiError> {
    store.apply(request(step)).map(drop)
}

pub(super) fn following() -> Store {
    following_at(feature::KNOWN)
}

pub(super) fn following_at(level: u32) -> Store {
    let mut store = Store::new();
    store.apply(Request::FeatureLevel(level)).unwrap();
    step(&mut store, Step::Seed(SOURCE)).unwrap();
    step(&mut store, Step::Seeded(Seeded { revision: 1, ..Default::default() })).unwrap();
    store.apply(Request::CommitTime { unix_ms: 1 }).unwrap();
    store
}

fn versions(applied: &Applied) -> Vec<KeyVersion> {
    let version = |event: &mvcc::Event| KeyVersion {
        revision: event.revision.main,
        sub: u32::try_from(event.revision.sub).unwrap(),
        deleted: event.kind != EventKind::Put,
        kv: KeyValue { key: event.key.clone(), ..event.kv.clone() }.encode_to_vec().into(),
    };
    applied.events.iter().map(version).collect()
}

/// A source at revision 5, and its versions. The key `c` is attached to lease 7.
pub(super) fn source() -> (Store, Vec<KeyVersion>) {
    let mut source = Store::new();
    let both = Request::Txn(txn(vec![], vec![op_put("a", "2"), op_put("b", "2")], vec![]));
    let applied = source.turn(vec![vec![grant(7), put("a", "1"), both, delete("a", "c"), put_leased("c", 7)]]);
    (source, versions(&applied))
}

pub(super) fn chunk(number: u32, more: bool, versions: &[KeyVersion]) -> Step {
    Step::Replay(ReplayChunk { after: 1, batch: 9, chunk: number, more, versions: versions.to_vec() })
}

pub(super) fn hash(store: &Store) -> mvcc::HashKv {
    mvcc::hash_kv(&store.rows, &store.state(), 0).unwrap()
}

#[test]
fn a_batch_becomes_visible_with_its_last_chunk_and_has_the_hash_of_the_source() {
    let (mut source, versions) = source();
    let mut store = following();
    step(&mut store, chunk(0, true, &versions[..2])).unwrap();
    step(&mut store, chunk(1, true, &versions[2..4])).unwrap();
    assert_eq!(store.machine.revision(), 1);
    let applied = store.turn(vec![vec![request(chunk(2, false, &versions[4..]))]]);
    assert_eq!((applied.events.len(), applied.skips_history), (versions.len(), false));
    assert_eq!((hash(&store), store.machine.standby().staged), (hash(&source), None));
    source.compact(4).unwrap();
    step(&mut store, Step::Compact(4)).unwrap();
    assert_eq!((hash(&store), store.machine.size_in_use_bytes()), (hash(&source), source.machine.size_in_use_bytes()));
}

#[test]
fn a_repeated_reordered_or_incomplete_history_is_rejected_without_effect() {
    let (_, versions) = source();
    let mut store = following();
    let reordered = [versions[1].clone(), versions[0].clone()];
    for invalid in [chunk(0, false, &versions[1..]), chunk(0, false, &reordered), chunk(1, false, &versions)] {
        step(&mut store, invalid).unwrap_err();
    }
    store.term = 2;
    step(&mut store, chunk(0, false, &versions)).expect_err("it is from a former leader");
    assert_eq!(store.machine.revision(), 1);

    let mut store = following();
    step(&mut store, chunk(0, false, &versions)).unwrap();
    step(&mut store, chunk(0, false, &versions)).unwrap_err();
    assert_eq!(store.apply(put("k", "v")), Err(standby::rejection()));
    assert_eq!(store.machine.revision(), 5);
}

#[test]
fn a_lease_exists_as_long_as_keys_are_attached_and_gets_its_full_ttl_at_the_promotion() {
    let (_, versions) = source();
    let mut store = following();
    step(&mut store, chunk(0, false, &versions)).unwrap();
    let granted = [7, 8].map(|id| SourceLease { id, ttl: 5 }).to_vec();
    step(&mut store, Step::Leases(SourceLeases { granted, revoked: vec![7, 8] })).unwrap();
    assert_eq!(attached_keys(&store.rows, 7).unwrap(), ["c"]);
    let applied = store.turn(vec![vec![request(Step::Promote(Promotion { forced: true, ..Default::default() }))]]);
    assert!(matches!(applied.leases[..], [LeaseChange::Granted { id: 7, ttl_seconds: 5, .. }]));
    assert_eq!((applied.revision, applied.compact_revision), (5 + FORCED_BUMP, 5 + FORCED_BUMP));
    assert!(applied.skips_history);
    store.revoke(7, None).unwrap();
    assert_eq!(store.get("c"), None);
}

#[test]
fn an_attempt_ends_in_either_a_promotion_or_an_abort() {
    let attempt = |number| Attempt { number, ..Default::default() };
    let promote = |attempt, revision| Step::Promote(Promotion { attempt, revision, ..Default::default() });
    let mut store = following();
    step(&mut store, Step::Request(attempt(1))).unwrap();
    step(&mut store, promote(1, 1)).expect_err("the source is not fenced");
    step(&mut store, Step::Fence(attempt(1))).unwrap();
    assert!(!standby::is_aborted(store.machine.standby(), 1));
    step(&mut store, Step::Abort(attempt(1))).unwrap();
    step(&mut store, Step::Request(attempt(2))).unwrap();
    step(&mut store, Step::Fence(attempt(2))).unwrap();
    assert!(standby::is_aborted(store.machine.standby(), 1));
    for late in [promote(1, 1), Step::Abort(attempt(1)), promote(2, 2)] {
        step(&mut store, late).unwrap_err();
    }
    step(&mut store, promote(2, 1)).unwrap();
    for late in [Step::Abort(attempt(2)), Step::Seed(SOURCE)] {
        step(&mut store, late).unwrap_err();
    }
    assert_eq!(store.put("k", "v"), 2);
}

#[test]
fn seeding_again_aborts_a_promotion() {
    let attempt = Attempt { number: 1, ..Default::default() };
    let mut store = following_at(feature::STANDBY);
    for next in [Step::Request(attempt.clone()), Step::Fence(attempt), Step::Seed(SOURCE)] {
        step(&mut store, next).unwrap();
    }
    assert!(standby::is_aborted(store.machine.standby(), 1) && !store.machine.standby().failure.is_empty());
    step(&mut store, Step::Promote(Promotion { attempt: 1, revision: 1, ..Default::default() })).unwrap_err();
}

#[test]
fn a_primary_with_data_becomes_a_standby_only_when_it_is_fenced_at_the_promoted_revision() {
    let (mut store, _) = source();
    let fence = standby::fence_id(5, 3);
    let demote = |revision| Step::Demote(Demotion { source_cluster_id: SOURCE, fence, revision });
    step(&mut store, Step::Seed(SOURCE)).unwrap_err();
    step(&mut store, demote(5)).unwrap_err();
    store.apply(Request::Alarm(integrity::corrupt(fence, true))).unwrap();
    assert_eq!(standby::fence(store.machine.alarms(), store.machine.membership()), Some(fence));
    assert_eq!([5, 6].map(|owner| standby::attempt_of(owner, fence)), [Some(3), None]);
    step(&mut store, demote(4)).unwrap_err();
    step(&mut store, demote(5)).unwrap();
    assert_eq!((store.machine.standby().phase(), store.machine.alarms().is_empty()), (Phase::Following, true));
}

#[test]
fn leases_restart_when_the_fence_of_an_aborted_promotion_is_disarmed() {
    let (mut store, _) = source();
    let fence = |raised| Request::Alarm(integrity::corrupt(standby::fence_id(5, 1), raised));
    store.apply(Request::FeatureLevel(crate::feature::STANDBY)).unwrap();
    store.apply(fence(true)).unwrap();
    let grant_index = store.machine.leases()[&7].grant_index;

    let applied = store.turn(vec![vec![fence(false)]]);

    assert!(matches!(applied.leases[..], [LeaseChange::Granted { id: 7, .. }]));
    let expiry = Some(crate::command::Expiry { grant_index, term: applied.at.term });
    store.apply(Request::LeaseRevoke { id: 7, expiry }).unwrap();
    assert!(store.machine.leases().contains_key(&7), "an expiry that was in flight has no effect");
}

#[test]
fn the_fence_of_the_source_is_stored_until_that_fence_is_lifted_or_the_standby_is_promoted() {
    let mut store = following_at(feature::SOURCE_FENCES);
    step(&mut store, Step::SourceFenced(5)).unwrap();
    step(&mut store, Step::SourceFenced(6)).unwrap();
    step(&mut store, Step::SourceUnfenced(5)).unwrap_err();
    step(&mut store, Step::Seed(SOURCE)).unwrap();
    assert_eq!(store.rows.get(Family::Meta, b"standby").unwrap().unwrap(), [1, 0x08, 1, 0x10, 77, 0x70, 6][..]);
    assert_eq!(Machine::open(&store.rows).unwrap().standby().source_fence, 6);
    step(&mut store, Step::SourceUnfenced(6)).unwrap();
    assert_eq!(store.machine.standby().source_fence, 0);

    let mut store = following();
    step(&mut store, Step::SourceFenced(5)).unwrap();
    step(&mut store, Step::Promote(Promotion { forced: true, ..Default::default() })).unwrap();
    step(&mut store, Step::SourceFenced(5)).unwrap_err();
    assert_eq!(store.machine.standby().source_fence, 0);
}
