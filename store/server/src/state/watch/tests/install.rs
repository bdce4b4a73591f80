//! Tests of watch streams while a snapshot replaces the store.

use std::sync::Arc;

use quorate_api::etcdserverpb as pb;
use tonic::Code;

use super::fixture::{Client, Store, from_key, key, put};
use super::{await_debounce, revision, settings};
use crate::state::watch::CATCH_UPS_MAX;

#[tokio::test]
async fn after_a_snapshot_was_installed_nothing_is_skipped_or_repeated() {
    let store = Store::new(settings());
    let mut client = Client::open(&store);
    client.create(from_key("a"));
    assert!(client.next().await.created);
    store.apply(&[put("a", "1")]);
    assert_eq!(revision(&client.next().await), 2);
    store.apply_unpublished(&[put("a", "2")]);
    store.apply_unpublished(&[put("a", "3")]);
    store.reset();
    store.apply(&[put("a", "4")]);
    let mut revisions = Vec::new();
    while revisions.len() < 3 {
        revisions.extend(client.next().await.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision)));
    }
    assert_eq!(revisions, [3, 4, 5]);
}

#[tokio::test]
async fn after_a_rollback_streams_end_and_new_ones_get_every_event() {
    let store = Store::new(settings());
    let mut before = Client::open(&store);
    before.create(from_key("a"));
    assert!(before.next().await.created);
    for _ in 0..5 {
        store.apply(&[put("a", "wrong")]);
        assert_eq!(before.next().await.events.len(), 1);
    }
    let right = Store::new(settings());
    (0..2).for_each(|_| right.apply_unpublished(&[put("a", "right")]));
    store.hub.prepare_reset(right.revision(), right.compact_revision());
    let mut meanwhile = Client::open(&store);
    store.replace(&right);
    assert_eq!(meanwhile.next_result().await.unwrap_err().code(), Code::Unavailable);
    let recalled = before.next().await;
    assert_eq!((recalled.canceled, recalled.compact_revision), (true, 1), "its client reads everything again");
    assert_eq!(before.next_result().await.unwrap_err().code(), Code::Unavailable);
    let mut after = Client::open(&store);
    after.create(from_key("a"));
    assert!(after.next().await.created);
    for expected in 4..6 {
        store.apply(&[put("a", "right")]);
        assert_eq!(revision(&after.next().await), expected);
    }
}

#[tokio::test]
async fn after_a_rollback_compactions_of_the_corrupt_data_do_not_apply() {
    let store = Store::new(settings());
    (0..5).for_each(|_| store.apply(&[put("a", "wrong")]));
    store.compact(5);
    let right = Store::new(settings());
    (0..2).for_each(|_| right.apply_unpublished(&[put("a", "right")]));
    store.replace(&right);
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { start_revision: 2, ..key("a") });
    assert!(client.next().await.created);
    let mut revisions = Vec::new();
    while revisions.len() < 2 {
        let caught_up = client.next().await;
        assert!(!caught_up.canceled, "{caught_up:?}");
        revisions.extend(caught_up.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision)));
    }
    assert_eq!(revisions, [2, 3]);
}

#[tokio::test]
async fn a_stream_whose_history_was_discarded_gets_no_event_of_the_next_one() {
    // The stream finds its end and its permit to read the log ready together, and chooses one at random.
    for _ in 0..32 {
        let (store, next) = (Store::new(settings()), Store::new(settings()));
        store.apply(&[put("a", "discarded")]);
        (0..3).for_each(|_| next.apply_unpublished(&[put("a", "next")]));
        let permits = Arc::clone(&store.hub.0.catch_ups).acquire_many_owned(u32::try_from(CATCH_UPS_MAX).unwrap());
        let permits = permits.await.unwrap();
        let mut client = Client::open(&store);
        client.create(pb::WatchCreateRequest { start_revision: 2, ..key("a") });
        assert!(client.next().await.created);
        await_debounce().await;
        store.hub.discard();
        store.replace(&next);
        store.hub.reopen();
        drop(permits);
        let response = client.next().await;
        assert!(response.events.is_empty() && response.compact_revision > 0, "{response:?}");
    }
}
