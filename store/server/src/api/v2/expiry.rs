//! Deletes v2 nodes whose TTL has passed. The leader does this by its clock, as in etcd.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use http::HeaderMap;
use quorate_v2::Error;

use super::V2;
use super::client::Client;
use crate::state::call::Call;
use crate::state::serving::Operation;

/// How late a node may expire; the same as in etcd.
const INTERVAL: Duration = Duration::from_millis(500);
/// The pause after an error, such as an alarm, which is logged each time.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The deletions in flight. They share syncs of the WAL.
const BATCH: usize = 256;

/// Never returns.
pub(super) async fn run(v2: &V2) {
    let (store, client) = (&v2.store, Client::new(v2, Call::internal(), None, &HeaderMap::new()));
    loop {
        store.health().until(|state| state.check(Operation::Admit).is_ok()).await;
        if !store.is_leader() {
            store.wait_status(|status| status.is_leader()).await;
            continue;
        }
        // A standby replicates the deletions of its source.
        let expired = if store.standby().is_ordinary() { expire_batch(v2, &client).await } else { Ok(0) };
        match expired {
            Ok(BATCH) => {}
            Ok(_) => tokio::time::sleep(INTERVAL).await,
            Err(error) => {
                tracing::warn!(%error, "cannot delete expired v2 keys; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Returns the number of entries that were due.
async fn expire_batch(v2: &V2, client: &Client) -> Result<usize, Error> {
    let due = quorate_v2::due(client, BATCH).await?;
    let expire = |due| async move {
        let is_deleted = quorate_v2::expire(client, &due).await?;
        v2.store.metrics().v2.expired.inc_by(is_deleted.into());
        Ok::<(), Error>(())
    };
    let count = due.len();
    futures::stream::iter(due).map(Ok).try_for_each_concurrent(None, expire).await?;
    Ok(count)
}
