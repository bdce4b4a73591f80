//! Tests with many streams that watch the same events, so that most get them from their thread's copy.

use quorate_api::etcdserverpb as pb;

use super::fixture::{Client, Store, delete, key, put};
use super::settings;

/// Opens many streams, every second one with previous values.
async fn crowd(store: &Store) -> Vec<Client> {
    let mut clients = Vec::new();
    for number in 0..30 {
        let mut client = Client::open(store);
        client.create(pb::WatchCreateRequest { prev_kv: number % 2 == 0, ..key("a") });
        assert!(client.next().await.created);
        clients.push(client);
    }
    clients
}

async fn all_get(clients: &mut [Client], value: &str, previous: Option<&str>) {
    for (number, client) in clients.iter_mut().enumerate() {
        let [event] = &client.next().await.events[..] else { panic!("not one event for stream {number}") };
        let values = [&event.kv, &event.prev_kv].map(|kv| kv.as_ref().map(|kv| str::from_utf8(&kv.value).unwrap()));
        assert!(values == [Some(value), previous.filter(|_| number % 2 == 0)], "stream {number}");
    }
}

#[tokio::test]
async fn each_of_many_streams_gets_every_event_with_the_previous_value_that_it_wants() {
    let (store, large) = (Store::new(settings()), "v".repeat(20_000));
    store.apply(&[put("a", "in the database")]);
    let mut clients = crowd(&store).await;
    let mut previous = "in the database";
    for value in ["in memory", &large, "after one that is not copied", "last"] {
        store.apply(&[put("b", "for nobody"), put("a", value)]);
        all_get(&mut clients, value, Some(std::mem::replace(&mut previous, value))).await;
    }
    store.apply(&[delete("a")]);
    all_get(&mut clients, "", Some("last")).await;
}

#[tokio::test]
async fn after_a_rollback_no_stream_gets_the_old_events_of_a_reused_revision() {
    let store = Store::new(settings());
    let mut before = crowd(&store).await;
    store.apply(&[put("a", "wrong")]);
    all_get(&mut before, "wrong", None).await;
    store.replace(&Store::new(settings()));
    let mut after = crowd(&store).await;
    store.apply(&[put("a", "right")]);
    all_get(&mut after, "right", None).await;
}
