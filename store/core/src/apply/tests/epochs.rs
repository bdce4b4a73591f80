//! The standby steps of feature level 12: fences with epochs, staged seeds, resets, and their stored form.

use prost::Message;
use quorate_api::Error as ApiError;
use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::{Attempt, ClusterInfo, Epoch, LeaseUpdate, Promotion, Seeded, SourceLease, SourceLeases};

use super::fixture::*;
use super::standby::{SOURCE, chunk, following, hash, request, source, step};
use crate::apply::{Limits, Machine};
use crate::backend::{Family, View, WriteBatch};
use crate::command::Request;
use crate::membership::Member;
use crate::standby::peers::{self, Action, fence_step};
use crate::standby::promotion::forced_step;
use crate::standby::{self, Stager, StandbyStep, Step, fence_id, group};
use crate::{feature, integrity};

fn primary() -> Store {
    let (mut store, _) = source();
    store.apply(Request::FeatureLevel(feature::KNOWN)).unwrap();
    store
}

fn info(store: &Store, cluster_id: u64) -> ClusterInfo {
    let machine = &store.machine;
    let fences = standby::fences(machine.alarms(), machine.membership()).collect();
    let state = Some((**machine.standby()).clone());
    ClusterInfo { cluster_id, state, fences, revision: machine.revision(), has_epochs: true, ..Default::default() }
}

fn epoch(number: u64, owner: u32) -> Epoch {
    Epoch { group: SOURCE, number, id: fence_id(owner, 1), ..Default::default() }
}

#[test]
fn one_standby_reserves_the_next_epoch_and_nothing_lifts_its_final_fence() {
    let mut store = primary();
    let mut change = |kind| step(&mut store, fence_step(kind));
    change(FenceKind::Raise(epoch(2, 5))).expect_err("it skips an epoch");
    change(FenceKind::Raise(epoch(1, 5))).unwrap();
    change(FenceKind::Raise(epoch(1, 6))).unwrap_err();
    change(FenceKind::Lift(fence_id(5, 1))).unwrap();
    for kind in [FenceKind::Raise(epoch(1, 6)), FenceKind::Supersede(epoch(1, 6)), FenceKind::Lift(fence_id(6, 1))] {
        step(&mut store, fence_step(kind)).unwrap();
        store.apply(Request::Alarm(integrity::corrupt(fence_id(6, 1), false))).unwrap();
        assert_eq!(store.apply(put("k", "v")), Err(ApiError::Corrupt));
        assert_eq!(store.apply(Request::Downgrade { target: "3.6.0".to_owned() }), Err(ApiError::Corrupt));
    }
}

#[test]
fn a_standby_is_promotable_until_its_seed_is_complete_and_then_needs_no_source() {
    let (source, versions) = source();
    let mut stager = Stager::new(1, 9);
    let steps = [chunk(0, false, &versions), Step::Seeded(Seeded { revision: 5, ..Default::default() })]
        .map(|one| stager.wrap(one));
    let mut store = following();
    step(&mut store, steps[0].clone()).unwrap();
    let force = forced_step(&info(&store, 1), 1, Vec::new());
    step(&mut store, force).unwrap();
    assert_eq!((store.get("c"), store.rows.get(Family::Meta, b"standby+\0\0\0\0").unwrap()), (None, None));

    let mut store = following();
    steps.into_iter().for_each(|staged| step(&mut store, staged).unwrap());
    step(&mut store, Step::Unstage(1)).unwrap_err();
    (0..2).for_each(|number| step(&mut store, Step::Unstage(number)).unwrap());
    assert_eq!((hash(&store), store.machine.is_seeding()), (hash(&source), false));
}

#[test]
fn a_reset_needs_an_export_and_gives_the_same_rows_in_one_turn_as_in_several() {
    let (source, versions) = source();
    let [apart, together] = [false, true].map(|is_one_turn| {
        let mut store = primary();
        (0..3).for_each(|_| _ = store.put("lost", "v"));
        store.compact(7).unwrap();
        let target = info(&source, SOURCE);
        let [early, freeze] = [peers::reset(&info(&store, 1), &target, 8), peers::freeze(&info(&store, 1), &target)];
        step(&mut store, early).unwrap_err();
        step(&mut store, freeze).unwrap();
        let seeded = Step::Seeded(Seeded { revision: 5, ..Default::default() });
        let entries = [peers::reset(&info(&store, 1), &target, 8), chunk(0, false, &versions), seeded]
            .map(|one| vec![request(one)]);
        entries.chunks(if is_one_turn { 3 } else { 1 }).for_each(|turn| drop(store.turn(turn.to_vec())));
        store
    });
    assert_eq!(apart.rows, together.rows);
    assert_eq!((hash(&apart), apart.machine.size_in_use_bytes()), (hash(&source), source.machine.size_in_use_bytes()));
    assert!(!apart.machine.hashes().disputes(&primary().machine.hashes()));
}

#[test]
fn an_older_list_of_the_source_does_not_undo_a_forwarded_grant_or_revocation() {
    let update = |granted: i64, revoked: i64, forwarded| {
        let leases = SourceLeases { granted: vec![SourceLease { id: granted, ttl: 5 }], revoked: vec![revoked] };
        Step::LeaseUpdate(LeaseUpdate { leases: Some(leases), seen: 0, forwarded })
    };
    let mut store = following();
    step(&mut store, update(7, 8, true)).unwrap();
    step(&mut store, update(8, 7, false)).unwrap();
    step(&mut store, update(8, 9, true)).expect_err("the order of two concurrent requests is unknown");
    assert!(store.machine.leases().keys().eq(&[7]));
}

fn recover(store: &mut Store) {
    let index = store.machine.applied().index + 1;
    let mut turn = store.machine.turn(&store.rows, Limits::default());
    turn.enable_epochs();
    turn.recover(index, 1, Member { id: 1, ..Member::default() });
    let batch = turn.finish().batch;
    store.rows.write(&batch);
}

#[test]
fn a_copy_of_a_standby_of_an_earlier_version_is_unattached() {
    let mut store = super::standby::following_at(feature::AUTHORS);
    recover(&mut store);
    assert!(group(Machine::open(&store.rows).unwrap().standby()).unattached);
}

#[test]
fn an_attached_copy_of_a_first_primary_fences_the_original_and_keeps_its_standby() {
    let (mut original, mut copy) = (primary(), primary());
    let attach = peers::attach_primary(&info(&copy, SOURCE), 7).unwrap();
    step(&mut copy, attach).unwrap();
    let Some(Action::Supersede(epoch)) = peers::meet(&info(&copy, SOURCE), &info(&original, SOURCE), false) else {
        panic!("both accept writes")
    };
    step(&mut original, fence_step(FenceKind::Supersede(epoch))).unwrap();
    assert_eq!(original.apply(put("k", "v")), Err(ApiError::Corrupt));
    assert!(peers::follow(&info(&following(), 1), &info(&copy, SOURCE)).is_some());
}

fn fencing() -> Store {
    let (mut store, attempt) = (following(), Attempt { number: 1, fence_owner: 5, ..Default::default() });
    [Step::Request(attempt.clone()), Step::Fence(attempt)].into_iter().for_each(|next| step(&mut store, next).unwrap());
    store
}

#[test]
fn a_recovered_standby_owns_no_fence_and_is_promoted_only_once_it_is_attached() {
    let mut store = fencing();
    recover(&mut store);
    assert_eq!(standby::attempt_of(store.machine.standby().fence_owner, fence_id(5, 1)), None);
    let force = forced_step(&info(&store, 1), 1, Vec::new());
    step(&mut store, force.clone()).unwrap_err();
    step(&mut store, Step::Attach(true)).unwrap();
    step(&mut store, force).unwrap();
}

#[test]
fn the_fence_of_an_earlier_version_becomes_final_only_if_it_is_intact() {
    let (mut old, mut new) = (primary(), fencing());
    step(&mut new, Step::Promote(Promotion { attempt: 1, revision: 1, ..Default::default() })).unwrap();
    let meet = |new: &Store, old: &Store| peers::meet(&info(new, 1), &info(old, SOURCE), false);
    assert_eq!(meet(&new, &old), Some(Action::Conflict));
    old.apply(Request::Alarm(integrity::corrupt(fence_id(5, 1), true))).unwrap();
    let Some(Action::Step(renumber)) = meet(&new, &old) else { panic!("the promotion gets no epoch") };
    step(&mut new, renumber).unwrap();
    let earlier_source = info(&old, 3);
    assert!(matches!(peers::meet(&info(&new, 1), &earlier_source, false), Some(Action::Supersede(_))));
    assert!(
        matches!(meet(&new, &old), Some(Action::Supersede(found)) if standby::epoch::is_same(&found, &epoch(1, 5)))
    );
}

#[test]
fn a_final_fence_keeps_its_encoding_in_the_log_and_in_the_database() {
    let encoded = [0x09, 77, 0, 0, 0, 0, 0, 0, 0, 0x10, 1, 0x19, 1, 0, 5, 0, 0, 0, 0x55, 0x51];
    let kind = fence_step(FenceKind::Supersede(epoch(1, 5)));
    assert_eq!(request(kind.clone()).feature_level(), 12);
    assert_eq!(
        StandbyStep { term: 0, kind: Some(kind) }.encode_to_vec(),
        [&[0x8a, 1, 22, 0x1a, 20][..], &encoded].concat()
    );
    let (mut store, mut batch) = (primary(), WriteBatch::default());
    batch.put(Family::Meta, "standby", [&[1, 0x7a, 22, 0x12, 20][..], &encoded].concat());
    store.rows.write(&batch);
    assert_eq!(group(Machine::open(&store.rows).unwrap().standby()).successor, Some(epoch(1, 5)));
}

#[test]
fn a_new_cluster_is_not_seeded_from_a_drill_while_another_cluster_may_have_its_data() {
    let mut detached = following();
    step(&mut detached, Step::Detach(Epoch { group: 9, cluster_id: 2, detached: true, ..Default::default() })).unwrap();
    let (drill, production, standby) = (info(&detached, 2), info(&primary(), SOURCE), info(&following(), 3));
    for (own_id, found, is_complete, expected) in [
        (4, vec![production, drill.clone()], true, Ok(SOURCE)),
        (SOURCE, vec![standby, drill.clone()], true, Err(peers::NoSource::Cycle)),
        (4, vec![drill.clone()], false, Err(peers::NoSource::Ambiguous)),
        (SOURCE, vec![drill.clone()], true, Err(peers::NoSource::Drill)),
        (4, vec![drill], true, Ok(2)),
    ] {
        let own = ClusterInfo { cluster_id: own_id, ..Default::default() };
        assert_eq!(peers::first_step(&own, &found, is_complete), expected.map(Step::Seed));
    }
}

#[test]
fn primaries_of_two_groups_are_ordered_unless_one_group_is_detached() {
    let promoted = |group, detached| {
        let (mut store, epoch) = (following(), Some(Epoch { group, detached, ..epoch(1, 5) }));
        step(&mut store, Step::Promote(Promotion { forced: true, epoch, ..Default::default() })).unwrap();
        info(&store, group)
    };
    let [low, high, drill] = [promoted(1, false), promoted(2, false), promoted(3, true)];
    assert!(matches!(peers::meet(&low, &high, true), Some(Action::Yield(_))));
    assert!(matches!(peers::meet(&high, &low, true), Some(Action::Supersede(_))));
    assert!(peers::is_rival(&info(&following(), 4), &high));
    for other in [low, info(&primary(), SOURCE)] {
        assert_eq!((peers::meet(&drill, &other, false), peers::meet(&other, &drill, true)), (None, None));
    }
}

#[test]
fn the_later_of_two_planned_promotions_with_one_number_wins() {
    for (first, second) in [(5, 6), (6, 5)] {
        let [earlier, later] = [Epoch { revision: 7, ..epoch(1, first) }, Epoch { revision: 8, ..epoch(1, second) }];
        assert!(standby::epoch::is_newer(&later, &earlier));
    }
}

#[test]
fn a_recovered_copy_fences_itself_when_it_meets_its_original() {
    let original = ClusterInfo { cluster_id: 1, has_epochs: true, ..Default::default() };
    let mut copy = original.clone();
    copy.state.get_or_insert_default().group.get_or_insert_default().unattached = true;
    assert!(matches!(peers::meet(&copy, &original, false), Some(Action::Step(_))));
    assert_eq!([peers::meet(&original, &copy, false), peers::meet(&copy, &copy, false)], [None, None]);
}

#[test]
fn only_an_unattached_cluster_can_fence_itself() {
    let own = Epoch { id: standby::OWN_FENCE, ..epoch(1, 0) };
    step(&mut primary(), fence_step(FenceKind::Raise(own))).unwrap_err();
}

#[test]
fn a_promotion_by_an_earlier_version_yields_to_a_lifted_fence_and_reports_a_sibling() {
    let (mut old, mut new) = (primary(), fencing());
    step(&mut new, chunk(0, false, &source().1)).unwrap();
    step(&mut new, Step::Promote(Promotion { attempt: 1, revision: 5, ..Default::default() })).unwrap();
    assert_eq!(peers::meet(&info(&new, 1), &info(&new, 2), false), Some(Action::Conflict));
    old.apply(Request::Alarm(integrity::corrupt(fence_id(5, 1), true))).unwrap();
    let force = forced_step(&info(&old, SOURCE), 1, Vec::new());
    step(&mut old, force).unwrap();
    assert!(matches!(peers::meet(&info(&new, 1), &info(&old, SOURCE), false), Some(Action::Yield(_))));
    assert!(matches!(peers::meet(&info(&old, SOURCE), &info(&new, 1), true), Some(Action::Supersede(_))));
}

#[test]
fn a_watch_far_in_the_future_is_canceled_only_if_the_history_may_have_forked() {
    for (has_source, revision, expected) in [(false, 5, false), (true, 5, true), (false, standby::FORCED_BUMP, true)] {
        let canceled =
            |ahead| standby::continuity::foreign_watch(&Default::default(), has_source, revision, revision + ahead);
        assert_eq!((canceled(1_000), canceled(2_000_000)), (None, expected.then_some(revision)));
    }
}

#[test]
fn a_forced_promotion_by_an_earlier_version_fences_its_source_once_it_is_attached() {
    let (old, mut new) = (info(&primary(), SOURCE), following());
    step(&mut new, Step::Promote(Promotion { forced: true, ..Default::default() })).unwrap();
    assert_eq!(peers::meet(&info(&new, 1), &old, false), Some(Action::Conflict));
    let attach = peers::attach_primary(&info(&new, 1), 7).unwrap();
    step(&mut new, attach).unwrap();
    assert!(matches!(peers::meet(&info(&new, 1), &old, false), Some(Action::Supersede(_))));
}
