//! The client side of `Backup.ReadChanges`, and other questions about positions.

use quorate_api::admin::{AncestryRequest, ChangeBatch, Position, ReadChangesRequest};
use quorate_backup::changes::ship::Lookup;
use tonic::{Code, Status, Streaming};

use crate::Error;
use crate::client::{Client, Options};

/// Opens the stream after a position, and returns all fields of that position. If the token has expired, it logs in once more.
pub async fn open(
    client: &Client,
    options: &Options,
    after: Position,
) -> Result<(Position, Streaming<ChangeBatch>), Error> {
    let request = ReadChangesRequest { after: Some(after) };
    let opened = match client.backup().read_changes(request).await {
        Err(status) if status.code() == Code::Unauthenticated => {
            Client::connect(options).await?.backup().read_changes(request).await
        }
        opened => opened,
    };
    let mut batches = opened.map_err(error)?.into_inner();
    let after = batches.message().await.map_err(error)?.and_then(|first| first.after);
    Ok((after.ok_or_else(ended)?, batches))
}

/// The error for a stream that has ended without one.
pub fn ended() -> Error {
    Status::unavailable("the member closed the stream of changes").into()
}

/// The error of the call or of its stream. A member without this call has been downgraded, which ends the timeline.
pub fn error(status: Status) -> Error {
    match status.code() {
        Code::Aborted | Code::Unimplemented => Error::TimelineEnded,
        _ => status.into(),
    }
}

/// Whether the cluster has never been at the requested position. etcd's own errors with this code have other causes.
pub fn is_diverged(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition && status.message().contains("has never been at position")
}

/// Asks the cluster whether it has been at a position.
pub async fn lookup(client: &Client, options: &Options, position: Position) -> Result<Lookup, Error> {
    match open(client, options, position).await {
        Ok((found, _)) => Ok(Lookup::Found(found)),
        Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => Ok(Lookup::Compacted),
        Err(Error::Rpc(status)) if is_diverged(&status) => Ok(Lookup::Diverged),
        Err(error) => Err(error),
    }
}

/// Like `lookup`, for a position on an earlier timeline.
pub async fn descends_from(client: &Client, options: &Options, position: Position) -> Result<bool, Error> {
    let request = AncestryRequest { position: Some(position) };
    let response = match client.history().ancestry(request).await {
        Err(status) if status.code() == Code::Unauthenticated => {
            Client::connect(options).await?.history().ancestry(request).await
        }
        response => response,
    };
    match response {
        // An earlier version cannot refute it.
        Err(status) if status.code() == Code::Unimplemented => Ok(true),
        response => Ok(response?.into_inner().is_ancestor),
    }
}
