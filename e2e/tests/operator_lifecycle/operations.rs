//! Records the operations in the status of a cluster. A watch gets every version of the status, even if it was visible only briefly.

use std::convert::Infallible;
use std::pin::pin;

use futures::future::{Either, select};
use futures::{StreamExt as _, TryStreamExt as _};
use kube::ResourceExt as _;
use kube::api::{WatchEvent, WatchParams};
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use quorate_operator::crd::status::OperationStatus;

/// Runs the work. Also returns every operation that the cluster's status showed since before the work started.
pub async fn while_recorded<T>(
    world: &World,
    name: &str,
    work: impl Future<Output = T>,
) -> Result<(T, Vec<OperationStatus>), Error> {
    let version = world.clusters().get(name).await?.resource_version().unwrap_or_default();
    let only = WatchParams::default().fields(&format!("metadata.name={name}"));
    let mut shown = Vec::new();
    let done = {
        let recorder = pin!(record(world, only, version, &mut shown));
        match select(pin!(work), recorder).await {
            Either::Left((done, _)) => done,
            Either::Right((ended, _)) => match ended? {},
        }
    };
    Ok((done, shown))
}

async fn record(
    world: &World,
    only: WatchParams,
    mut version: String,
    shown: &mut Vec<OperationStatus>,
) -> Result<Infallible, Error> {
    let clusters = world.clusters();
    // The API server ends every watch after some minutes. The next one resumes after the last event.
    loop {
        let mut events = clusters.watch(&only, &version).await?.boxed();
        while let Some(event) = events.try_next().await? {
            match event {
                WatchEvent::Modified(cluster) => {
                    version = cluster.resource_version().unwrap_or_default();
                    shown.extend(cluster.status.and_then(|status| status.operation));
                }
                WatchEvent::Bookmark(bookmark) => version = bookmark.metadata.resource_version,
                WatchEvent::Error(error) => return Err(error.message.clone().into()),
                WatchEvent::Added(_) | WatchEvent::Deleted(_) => {}
            }
        }
    }
}
