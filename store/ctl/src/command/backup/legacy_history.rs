//! Checks that a cluster below feature level 6, which has no hashes of its history, continues what its archive holds.

use quorate_api::Error as Api;
use quorate_api::etcdserverpb::RangeRequest;
use quorate_backup::follow::{Change, highest_legacy_revision};
use quorate_backup::{Archive, Error as Backup};

use super::create::first_block;
use crate::Error;
use crate::client::Client;

/// Fails if a new backup would not become the newest state, or would be followed by the log of another history.
pub(super) async fn ensure_continues_archive(client: &Client, url: &str, archive: &Archive) -> Result<(), Error> {
    let Some(held) = if_readable(highest_legacy_revision(archive).await)? else { return Ok(()) };
    // This read is linearizable and follows the listing, so no clock is involved.
    let revision = first_block(client.clone()).await?.revision;
    if revision < held {
        return Err(Backup::SetBack { url: url.to_owned(), held, revision }.into());
    }
    match if_readable(Change::last(archive, held).await)? {
        Some(change) => reject_diverged_history(client, url, &change).await,
        None => Ok(()),
    }
}

/// An unreadable object must not prevent a new backup, which is its remedy.
fn if_readable<T>(read: Result<Option<T>, Backup>) -> Result<Option<T>, Backup> {
    read.or_else(|error| if error.is_corruption() || error.is_cold() { Ok(None) } else { Err(error) })
}

/// Fails if the cluster no longer has this change: its data directories were rolled back, and it may since have reused
/// the same revisions.
pub(super) async fn reject_diverged_history(client: &Client, url: &str, change: &Change) -> Result<(), Error> {
    let Change { key, revision, kv } = change;
    let request = RangeRequest { key: key.clone(), revision: *revision, ..RangeRequest::default() };
    let is_there = match client.kv().range(request).await {
        Ok(reply) => reply.into_inner().kvs.first() == kv.as_ref(),
        Err(status) if status.message() == Api::FutureRev.message() => false,
        // The history is compacted, so the change can no longer be checked.
        Err(status) if status.message() == Api::Compacted.message() => true,
        Err(status) => return Err(status.into()),
    };
    if is_there { Ok(()) } else { Err(Backup::OtherHistory { url: url.to_owned(), revision: *revision }.into()) }
}
