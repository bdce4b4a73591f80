//! Tests that previous values for watchers are the same from the cache (`watch::Recent`) as from the rows.

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message;

use super::fixture::Store;
use super::model::Model;
use super::random::{history, run};
use crate::mvcc;
use crate::watch::{Recent, encode};

proptest! {
    #[test]
    fn cached_previous_values_match_the_rows(
        history in history(),
        bytes_max in prop::sample::select(vec![300, 1_000, usize::MAX]),
        unseen in prop::collection::vec(prop::bool::weighted(0.1), 12),
    ) {
        // The first store makes the requests, and the second one publishes what they change.
        let (mut first, mut model, mut store) = (Store::new(), Model::new(), Store::new());
        let mut recent = Recent::new(bytes_max);
        let sees_all = bytes_max == usize::MAX && !unseen.contains(&true);
        for (turn, unseen) in history.iter().zip(unseen) {
            let published = encode(store.turn(run(&mut first, &mut model, turn)).events);
            if unseen {
                continue;
            }
            recent.follow(&published);
            let events = published.iter().flat_map(|(main, events)| events.iter().map(move |event| (*main, event)));
            for (main, event) in events {
                if let Some(found) = event.previous() {
                    let row = mvcc::value_at(&store.rows, event.key(), main - 1).unwrap();
                    let row = row.map(|kv| Bytes::from(kv.encode_to_vec()));
                    prop_assert_eq!(found, &row, "revision {}", main);
                }
                let replaces = event.replaced().is_some_and(|replaced| replaced.revision.main < main);
                prop_assert!(event.previous().is_some() == replaces || !sees_all, "revision {main}");
            }
        }
    }
}
