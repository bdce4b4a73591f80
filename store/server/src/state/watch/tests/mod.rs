//! Tests of the hub over a real in-memory state machine, with clients that read only when the test tells them to.

mod crowd;
mod fixture;
mod install;
mod model;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb as pb;
use quorate_core::watch::Limits;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Code;

use super::{CATCH_UPS_MAX, Counts, LOOK_UPS_MAX, PREVIOUS_AT_ONCE, Settings, lock};
use crate::sys::memory::{Budget, Part};
use fixture::{Client, Store, delete, from_key, key, put, wait_until};

fn settings() -> Settings {
    Settings {
        progress_interval: Duration::from_secs(3600),
        fragment_bytes: 1000,
        previous_at_once: PREVIOUS_AT_ONCE,
        ring: Limits::DEFAULT,
        recent_bytes_max: 1 << 20,
    }
}

#[tokio::test]
async fn a_watcher_is_announced_before_its_events_and_gets_one_message_per_revision() {
    let store = Store::new(settings());
    store.apply(&[put("a", "0")]);
    let mut client = Client::open(&store);
    client.create(from_key("a"));
    let created = client.next().await;
    assert!((created.created, created.watch_id, revision(&created)) == (true, 0, 2), "{created:?}");
    store.apply(&[put("b", "1"), put("c", "2")]);
    store.apply(&[delete("b")]);
    let first = client.next().await;
    assert_eq!((first.events.len(), revision(&first)), (2, 3));
    let second = client.next().await;
    let event = &second.events[0];
    assert_eq!((event.r#type, revision(&second)), (1, 4));
    let kv = event.kv.as_ref().unwrap();
    assert_eq!((&kv.key[..], kv.mod_revision, kv.create_revision, kv.version), (&b"b"[..], 4, 0, 0));
}

fn revision(response: &pb::WatchResponse) -> i64 {
    response.header.as_ref().map_or(-1, |header| header.revision)
}

#[tokio::test]
async fn a_start_below_the_compacted_revision_is_announced_and_then_canceled() {
    let store = Store::new(settings());
    (0..5).for_each(|_| store.apply(&[put("a", "0")]));
    store.compact(4);
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { start_revision: 3, ..key("a") });
    let created = client.next().await;
    assert!(created.created && !created.canceled && created.compact_revision == 0, "{created:?}");
    let canceled = client.next().await;
    assert!(canceled.canceled && !canceled.created && canceled.cancel_reason.is_empty(), "{canceled:?}");
    assert_eq!((canceled.compact_revision, revision(&canceled), canceled.watch_id), (4, 0, 0));
    client.create(pb::WatchCreateRequest { start_revision: 4, ..key("a") });
    assert!(client.next().await.created);
    let caught_up = client.next().await;
    assert_eq!((caught_up.events.len(), revision(&caught_up)), (3, 6));
    // Unlike in etcd, where a canceled watcher blocks its stream's progress indefinitely.
    client.request_progress();
    assert_eq!(client.next().await.watch_id, -1);
}

#[tokio::test]
async fn a_delete_at_the_compacted_revision_is_still_delivered() {
    let store = Store::new(settings());
    store.apply(&[put("a", "0")]);
    store.apply(&[delete("a")]);
    store.compact(3);
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { start_revision: 3, ..key("a") });
    assert!(client.next().await.created);
    let caught_up = client.next().await;
    assert_eq!(caught_up.events.len(), 1);
    assert_eq!(caught_up.events[0].r#type, 1);
}

#[tokio::test]
async fn a_rejected_watcher_is_created_and_canceled_at_once_and_the_stream_lives_on() {
    let store = Store::new(settings());
    let mut client = Client::open(&store);
    let empty = pb::WatchCreateRequest { range_end: "a".into(), ..key("b") };
    let negative = pb::WatchCreateRequest { start_revision: -1, ..key("b") };
    for (request, reason) in
        [(empty, "mvcc: watcher range is empty"), (negative, "etcdserver: mvcc: required revision has been compacted")]
    {
        client.create(request);
        let rejected = client.next().await;
        assert!(rejected.created && rejected.canceled && rejected.watch_id == -1, "{rejected:?}");
        assert_eq!(rejected.cancel_reason, reason);
    }
    client.create(key("b"));
    assert!(!client.next().await.canceled);
}

#[tokio::test]
async fn the_previous_value_is_that_of_the_revision_before_and_never_of_the_same_one() {
    let store = Store::new(settings());
    store.apply(&[put("a", "old")]);
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { prev_kv: true, ..key("a") });
    assert!(client.next().await.created);
    // One transaction deletes the key and puts it again. Both events refer to the state before the transaction.
    store.apply(&[delete("a"), put("a", "new")]);
    let response = client.next().await;
    let previous = |event: &quorate_api::mvccpb::Event| event.prev_kv.as_ref().map(|kv| kv.value.clone());
    assert_eq!(previous(&response.events[0]).as_deref(), Some(&b"old"[..]));
    assert_eq!(previous(&response.events[1]), None, "the put created the key again");
    store.apply(&[put("a", "newer")]);
    assert_eq!(previous(&client.next().await.events[0]).as_deref(), Some(&b"new"[..]));
    store.apply(&[put("fresh", "x")]);
    store.apply(&[put("a", "newest")]);
    assert_eq!(previous(&client.next().await.events[0]).as_deref(), Some(&b"newer"[..]));
    store.compact(6);
    client.create(pb::WatchCreateRequest { prev_kv: true, start_revision: 6, ..key("a") });
    assert!(client.next().await.created);
    let at_compacted = client.next().await;
    assert_eq!(previous(&at_compacted.events[0]), None, "the revision before is compacted, swept or not");
}

#[tokio::test]
async fn previous_values_are_read_from_the_database_only_if_written_before_a_watcher_wanted_them() {
    let budget = Budget::new(1 << 30);
    let store = Store::within(settings(), budget.clone());
    let mut events = Client::open(&store);
    events.create(from_key("a"));
    assert!(events.next().await.created);
    store.apply(&[put("a", "0"), put("b", "0")]);
    assert_eq!((events.next().await.events.len(), budget.charged(Part::Versions)), (2, 0));
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { prev_kv: true, ..from_key("a") });
    assert!(client.next().await.created);
    let last = delete("a");
    for (op, previous, is_read) in [(put("a", "1"), "0", true), (put("a", "2"), "1", false), (last, "2", false)] {
        store.apply(&[op]);
        let response = client.next().await;
        let found = response.events[0].prev_kv.as_ref().map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
        assert_eq!(found.as_deref(), Some(previous));
        assert_eq!(!store.take_readers().is_empty(), is_read, "{previous}");
    }
    store.apply(&[put("b", "1")]);
    assert!(budget.charged(Part::Versions) > 0);
    store.reset();
    assert_eq!(budget.charged(Part::Versions), 0, "the database that it was written to is gone");
    store.apply(&[put("b", "2")]);
    assert!(budget.charged(Part::Versions) > 0);
    drop(client);
    wait_until(&store, |counts| counts.streams == 1).await;
    assert_eq!(budget.charged(Part::Versions), 0, "nobody wants previous values any more");
}

#[tokio::test]
async fn many_previous_values_are_looked_up_on_another_thread_than_that_of_the_connection() {
    let store = Store::new(Settings { recent_bytes_max: 0, ..settings() });
    let keys: Vec<String> = (0..=PREVIOUS_AT_ONCE).map(|number| format!("k{number:03}")).collect();
    let write = |keys: &[String]| store.apply(&keys.iter().map(|key| put(key, "value")).collect::<Vec<_>>());
    write(&keys[..]);
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { prev_kv: true, ..from_key("k") });
    assert!(client.next().await.created);
    for (changed, on_this_thread) in [(&keys[1..], true), (&keys[..], false)] {
        write(changed);
        let response = client.next().await;
        let with_previous = response.events.iter().filter(|event| event.prev_kv.is_some()).count();
        assert_eq!(with_previous, changed.len());
        assert_eq!(store.take_readers().contains(&std::thread::current().id()), on_this_thread, "{with_previous}");
    }
}

/// A store whose streams look up every previous value on another thread, and cannot do so until the returned permit is
/// dropped.
async fn without_turns() -> (Store, Arc<Budget>, OwnedSemaphorePermit) {
    let budget = Budget::new(1 << 30);
    let store = Store::within(Settings { previous_at_once: 0, ..settings() }, budget.clone());
    let turns = Arc::clone(&store.hub.0.look_ups).acquire_many_owned(u32::try_from(LOOK_UPS_MAX).unwrap());
    let turns = turns.await.unwrap();
    (store, budget, turns)
}

/// Opens a watcher that wants previous values, and writes a key so that the watcher waits for a permit.
async fn waits_for_turn(store: &Store, budget: &Budget) -> Client {
    let mut client = Client::open(store);
    client.create(pb::WatchCreateRequest { prev_kv: true, ..key("a") });
    assert!(client.next().await.created);
    assert_eq!(budget.charged(Part::Watches), 0);
    store.apply(&[put("a", "waits")]);
    let held = async {
        while budget.charged(Part::Watches) == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), held).await.expect("what waits is charged");
    client
}

#[tokio::test]
async fn events_waiting_for_previous_values_arrive_once_in_order_without_compacted_values() {
    let (store, budget, turns) = without_turns().await;
    store.apply(&[put("a", "old")]);
    let mut client = waits_for_turn(&store, &budget).await;
    store.apply(&[put("a", "new")]);
    store.compact(3);
    drop(turns);
    let mut seen = Vec::new();
    for _ in 0..2 {
        let response = client.next().await;
        let previous = response.events[0].prev_kv.as_ref().map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
        seen.push((revision(&response), response.events.len(), previous));
    }
    assert_eq!(seen, [(3, 1, None), (4, 1, Some("waits".to_owned()))]);
    assert_eq!(budget.charged(Part::Watches), 0);
}

#[tokio::test]
async fn a_stream_that_waits_for_previous_values_ends_with_its_client_and_with_the_server() {
    let (store, budget, _turns) = without_turns().await;
    store.apply(&[put("a", "old")]);
    drop(waits_for_turn(&store, &budget).await);
    wait_until(&store, |counts| counts == &Counts::default()).await;
    let mut client = waits_for_turn(&store, &budget).await;
    store.hub.stop();
    assert_eq!(client.next_result().await.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn a_cancel_drops_queued_events_and_frees_the_watcher_immediately() {
    let store = Store::new(settings());
    let mut client = Client::open(&store);
    client.create(from_key("a"));
    client.create(from_key("b"));
    assert!(client.next().await.created && client.next().await.created);
    for _ in 0..100 {
        store.apply(&[put("a", &"x".repeat(8000))]);
    }
    wait_until(&store, |counts| counts.pending_events > 0).await;
    client.cancel(0);
    client.cancel(77);
    wait_until(&store, |counts| counts.watchers == 1).await;
    let canceled = client.next().await;
    assert!(canceled.canceled && canceled.watch_id == 0 && canceled.cancel_reason.is_empty(), "{canceled:?}");
    assert_eq!(store.hub.counts(), Counts { streams: 1, watchers: 1, ..Counts::default() });
    store.apply(&[put("b", "1")]);
    assert_eq!(client.next().await.watch_id, 1, "nothing follows a cancel, and an unknown id is not answered");
}

/// etcd's Go client drops messages for other watchers that arrive before the last fragment.
#[tokio::test]
async fn a_cancel_between_the_parts_of_a_message_waits_for_the_last_one() {
    let store = Store::new(settings());
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { fragment: true, range_end: "b".into(), ..key("a") });
    client.create(key("b"));
    assert!(client.next().await.created && client.next().await.created);
    store.apply(&["a1", "a2", "a3"].map(|key| put(key, &"x".repeat(600))));
    store.apply(&[put("b", "1")]);
    wait_until(&store, |counts| counts.pending_events == 4).await;
    let mut seen = Vec::new();
    while seen.len() < 5 {
        let response = client.next().await;
        seen.push((response.watch_id, response.fragment, response.canceled));
        if seen.len() == 1 {
            client.cancel(0);
            wait_until(&store, |counts| counts.watchers == 1).await;
        }
    }
    let parts = [(0, true, false), (0, true, false), (0, false, false)];
    assert_eq!((&seen[..3], &seen[3..]), (&parts[..], &[(1, false, false), (0, false, true)][..]));
}

#[tokio::test]
async fn a_client_that_goes_away_leaves_nothing_behind() {
    let store = Store::new(settings());
    let mut client = Client::open(&store);
    client.create(from_key("a"));
    assert!(client.next().await.created);
    store.apply(&[put("a", "1")]);
    drop(client);
    wait_until(&store, |counts| counts == &Counts::default()).await;
}

#[tokio::test]
async fn a_half_closed_stream_keeps_delivering() {
    let store = Store::new(settings());
    let mut client = Client::open(&store);
    client.create(from_key("a"));
    assert!(client.next().await.created);
    client.half_close();
    store.apply(&[put("a", "1")]);
    assert_eq!(client.next().await.events.len(), 1);
}

#[tokio::test]
async fn a_client_that_does_not_read_holds_little_memory_and_delays_no_other_client() {
    let store = Store::new(Settings { ring: Limits { events: 20, bytes: usize::MAX }, ..settings() });
    let (mut slow, mut quick) = (Client::open(&store), Client::open(&store));
    slow.create(from_key("a"));
    quick.create(from_key("a"));
    assert!(slow.next().await.created && quick.next().await.created);
    for _ in 0..200 {
        store.apply(&[put("a", &"x".repeat(8000))]);
        assert_eq!(quick.next().await.events.len(), 1);
    }
    let waiting = store.hub.counts().pending_events;
    assert!(waiting <= 70, "{waiting} events of 8 KB wait for a client that does not read");
    let mut seen = 0;
    while seen < 200 {
        seen += slow.next().await.events.len();
    }
    assert_eq!(seen, 200);
}

#[tokio::test]
async fn with_a_full_memory_budget_a_stream_gets_more_only_after_draining_its_queue() {
    let budget = Budget::new(1);
    let others = budget.charge(Part::Requests, 1);
    let ring = Limits { events: 20, bytes: usize::MAX };
    let store = Store::within(Settings { ring, ..settings() }, budget.clone());
    let mut client = Client::open(&store);
    client.create(from_key("a"));
    assert!(client.next().await.created);
    store.apply(&[put("a", "0")]);
    wait_until(&store, |counts| counts.pending_events == 1).await;
    assert!(budget.charged(Part::Watches) > 0);
    for i in 1..200 {
        store.apply(&[put("a", &i.to_string())]);
        tokio::task::yield_now().await;
        assert_eq!(store.hub.counts().pending_events, 1, "one event waits, and there is no memory for more");
    }
    // Most of them have left the ring, and come from the log.
    let mut seen = 0;
    while seen < 100 {
        seen += client.next().await.events.len();
    }
    drop(others);
    while seen < 200 {
        seen += client.next().await.events.len();
    }
    assert_eq!((seen, budget.charged(Part::Watches)), (200, 0));
    store.apply(&[put("a", "after")]);
    assert_eq!(client.next().await.events.len(), 1, "a stream that was starved continues");
}

#[tokio::test]
async fn a_watcher_that_cannot_get_all_events_of_a_revision_must_restart_after_it() {
    let store = Store::within(settings(), Budget::new(1));
    store.apply(&[put("a", "1")]);
    let large: Vec<_> = (0..5).map(|number| put(&format!("b{number}"), &"x".repeat(1 << 20))).collect();
    store.apply(&large);
    store.apply(&[put("c", "1")]);
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { start_revision: 2, ..from_key("a") });
    assert!(client.next().await.created);
    assert_eq!(client.next().await.events.len(), 1, "what comes before is told");
    let ended = client.next().await;
    assert_eq!((ended.canceled, ended.compact_revision), (true, 4));
    client.create(pb::WatchCreateRequest { start_revision: 4, ..from_key("a") });
    assert!(client.next().await.created);
    assert_eq!(client.next().await.events.len(), 1);
}

/// A watcher of everything from this revision on.
fn since(revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { start_revision: revision, ..from_key("a") }
}

#[tokio::test]
async fn a_revision_that_is_too_large_for_one_watcher_ends_no_other_of_its_stream() {
    // A reader may hold 2 MiB.
    let store = Store::within(settings(), Budget::new(1));
    for number in 0..5 {
        store.apply(&[put(&format!("b{number}"), &"x".repeat(1 << 20))]);
    }
    let deletes: Vec<_> = (0..5).map(|number| delete(&format!("b{number}"))).collect();
    store.apply(&deletes);
    store.apply(&[put("c", "1")]);
    store.reset();
    let mut client = Client::open(&store);
    let requests = [
        pb::WatchCreateRequest { prev_kv: true, ..since(7) },
        since(7),
        pb::WatchCreateRequest { start_revision: 7, ..key("c") },
    ];
    for request in requests {
        client.create(request);
    }
    let (mut events, mut ended) = ([0; 3], Vec::new());
    while events[1..] != [6, 1] || ended.is_empty() {
        let response = client.next().await;
        events[usize::try_from(response.watch_id).unwrap()] += response.events.len();
        if response.canceled {
            ended.push((response.watch_id, response.compact_revision));
        }
    }
    assert_eq!((ended, events[0]), (vec![(0, 8)], 0), "the values before the deletes count");
}

#[tokio::test]
async fn watchers_whose_events_do_not_fit_together_get_them_one_at_a_time() {
    let store = Store::within(settings(), Budget::new(1));
    let large = "x".repeat(3 << 19);
    store.apply(&[put("b", &large), put("c", &large)]);
    store.reset();
    let mut client = Client::open(&store);
    for name in ["b", "c"] {
        client.create(pb::WatchCreateRequest { start_revision: 2, ..key(name) });
    }
    let mut seen = [0; 2];
    while seen != [1, 1] {
        let response = client.next().await;
        assert!(!response.canceled, "{response:?}");
        seen[usize::try_from(response.watch_id).unwrap()] += response.events.len();
    }
}

#[tokio::test]
async fn a_watcher_whose_events_exceed_the_free_memory_gets_them_once_it_is_released() {
    let budget = Budget::new(32 << 20);
    let store = Store::within(settings(), budget.clone());
    store.apply(&(0..6).map(|number| put(&format!("b{number}"), &"x".repeat(1 << 20))).collect::<Vec<_>>());
    store.reset();
    let others = budget.charge(Part::Requests, 32 << 20);
    let mut client = Client::open(&store);
    client.create(since(2));
    assert!(client.next().await.created);
    let waits = tokio::time::timeout(Duration::from_millis(100), client.next()).await;
    assert!(waits.is_err(), "{waits:?}");
    drop(others);
    assert_eq!(client.next().await.events.len(), 6);
}

/// Lets all tasks run until they wait for something.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

/// Waits out the debounce interval after a request, after which a stream queues for a permit.
async fn await_debounce() {
    settle().await;
    // This timer is set after the stream's and in the same runtime, so it never ends before it.
    tokio::time::sleep(super::debounce::DEBOUNCE_INTERVAL).await;
    settle().await;
}

#[tokio::test]
async fn new_events_do_not_requeue_a_stream_that_waits_to_read_the_log() {
    let store = Store::new(settings());
    store.apply(&[put("a", "1")]);
    let turns = || Arc::clone(&store.hub.0.catch_ups).acquire_many_owned(u32::try_from(CATCH_UPS_MAX).unwrap());
    let earlier = turns().await.unwrap();
    let mut client = Client::open(&store);
    client.create(since(2));
    assert!(client.next().await.created);
    await_debounce().await;
    let mut later = std::pin::pin!(turns());
    assert!(futures::poll!(later.as_mut()).is_pending());
    store.apply(&[put("a", "2")]);
    settle().await;
    drop(earlier);
    assert_eq!(client.next().await.events.len(), 2, "whoever came later waits for it");
}

#[tokio::test]
async fn requests_and_live_events_do_not_requeue_a_stream_that_waits_to_read_the_log() {
    let store = Store::new(settings());
    store.apply(&[put("a", "1")]);
    let turns = || Arc::clone(&store.hub.0.catch_ups).acquire_many_owned(u32::try_from(CATCH_UPS_MAX).unwrap());
    let earlier = turns().await.unwrap();
    let mut client = Client::open(&store);
    client.create(key("live"));
    client.create(since(2));
    assert!(client.next().await.created && client.next().await.created);
    await_debounce().await;
    let mut later = std::pin::pin!(turns());
    assert!(futures::poll!(later.as_mut()).is_pending());
    client.request_progress();
    store.apply(&[put("live", "1")]);
    assert_eq!(client.next().await.watch_id, 0);
    settle().await;
    drop(earlier);
    assert_eq!(client.next().await.events.len(), 2, "whoever came later waits for it");
}

#[tokio::test]
async fn a_requested_progress_follows_every_event_up_to_it() {
    let store = Store::new(settings());
    let mut client = Client::open(&store);
    client.create(key("a"));
    assert!(client.next().await.created);
    store.apply(&[put("a", "1")]);
    store.apply(&[put("elsewhere", "1")]);
    client.request_progress();
    assert_eq!(revision(&client.next().await), 2);
    let progress = client.next().await;
    assert_eq!((progress.watch_id, progress.events.len(), revision(&progress)), (-1, 0, 3));
}

/// In a large Kubernetes cluster the ring lasts for seconds, and most kinds of objects do not change for hours.
#[tokio::test]
async fn an_idle_watcher_gets_progress_regardless_of_other_writes_and_compactions() {
    let store = Store::new(Settings { ring: Limits { events: 5, bytes: usize::MAX }, ..settings() });
    let (mut quiet, mut busy) = (Client::open(&store), Client::open(&store));
    quiet.create(key("quiet"));
    busy.create(key("busy"));
    assert!(quiet.next().await.created && busy.next().await.created);
    for _ in 0..20 {
        store.apply(&[put("busy", "1")]);
        assert_eq!(busy.next().await.events.len(), 1);
    }
    store.compact(store.revision());
    quiet.request_progress();
    let progress = quiet.next().await;
    assert_eq!((progress.watch_id, progress.canceled, revision(&progress)), (-1, false, store.revision()));
}

#[tokio::test]
async fn an_idle_watcher_with_progress_notify_gets_progress_at_each_interval() {
    let store = Store::new(Settings { progress_interval: Duration::from_millis(100), ..settings() });
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { progress_notify: true, ..key("a") });
    assert!(client.next().await.created);
    store.apply(&[put("elsewhere", "1")]);
    for received in 0..3 {
        let mut progress = client.next().await;
        // An interval may have ended before that change.
        while received == 0 && revision(&progress) < 2 {
            progress = client.next().await;
        }
        assert_eq!((progress.watch_id, progress.events.len(), revision(&progress)), (0, 0, 2));
    }
}

#[tokio::test]
async fn a_long_message_is_fragmented_only_on_request() {
    let store = Store::new(settings());
    let mut client = Client::open(&store);
    client.create(pb::WatchCreateRequest { fragment: true, ..from_key("a") });
    client.create(from_key("a"));
    assert!(client.next().await.created && client.next().await.created);
    store.apply(&[put("a", &"x".repeat(600)), put("b", &"x".repeat(600)), put("c", "x")]);
    let (mut split, mut whole) = (Vec::new(), Vec::new());
    while split.len() + whole.len() < 3 {
        let response = client.next().await;
        if response.watch_id == 0 { &mut split } else { &mut whole }.push((response.events.len(), response.fragment));
    }
    assert_eq!((split, whole), (vec![(1, true), (2, false)], vec![(3, false)]));
}

#[tokio::test]
async fn streams_end_when_the_hub_stops() {
    let store = Store::new(settings());
    let mut client = Client::open(&store);
    client.create(key("a"));
    assert!(client.next().await.created);
    store.hub.stop();
    let status = client.next_result().await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: server stopped"));
}

#[tokio::test]
async fn the_first_stream_does_not_block_the_publisher_and_the_next_starts_after_the_skipped_events() {
    let store = Store::new(settings());
    (0..3).for_each(|_| store.apply(&[put("a", "0")]));
    let (hub, index) = (&store.hub.0, lock(&store.hub.0.index));
    std::thread::scope(|threads| {
        threads.spawn(|| drop(hub.open()));
        let deadline = Instant::now() + Duration::from_secs(60);
        while hub.feed.0.try_lock().map_or(0, |feed| feed.streams()) == 0 {
            assert!(Instant::now() < deadline, "it waits for the index, and the others for it");
            std::thread::yield_now();
        }
        assert_eq!(hub.dispatched.load(Ordering::Acquire), hub.published.load(Ordering::Acquire));
        drop(index);
    });
}
