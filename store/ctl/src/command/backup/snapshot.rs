//! Snapshots in etcd's format in a bucket or directory: stores one next to a backup, and fetches any by its URL for a
//! restore.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use futures::StreamExt;
use quorate_api::Error as Api;
use quorate_api::etcdserverpb::SnapshotRequest;
use quorate_backup::{Archive, Destination};
use sha2::{Digest, Sha256};
use tonic::Status;

use super::source::cut_off;
use crate::Error;
use crate::client::Client;

fn destination_error(error: quorate_backup::destination::Error) -> Error {
    quorate_backup::Error::from(error).into()
}

/// The error for a snapshot request that the member rejected. The token may have expired during the preceding backup. That counts as an
/// interrupted transfer, so that the caller reconnects and thereby logs in again.
fn not_started(status: Status) -> Error {
    if [Api::InvalidAuthToken, Api::AuthOldRevision].iter().any(|stale| stale.message() == status.message()) {
        let reason = format!("the auth token is no longer valid: {}", status.message());
        return quorate_backup::Error::Source(reason.into()).into();
    }
    status.into()
}

/// Stores the state of the client's member, and returns its checksum.
///
/// # Errors
/// The member or the destination failed; nothing is stored then.
pub async fn store(client: &Client, destination: &Destination, path: &str) -> Result<Vec<u8>, Error> {
    let mut pieces = client.maintenance().snapshot(SnapshotRequest {}).await.map_err(not_started)?.into_inner();
    let mut upload = destination.upload(path).await.map_err(destination_error)?;
    let sent = async {
        let (mut bytes, mut checksum) = (0, Vec::new());
        let cut_off = |status| quorate_backup::Error::Source(cut_off(client, status));
        while let Some(piece) = pieces.message().await.map_err(cut_off)? {
            bytes += piece.blob.len() as u64;
            checksum = tail(&[&checksum, tail(&piece.blob)].concat()).to_vec();
            upload.write(piece.blob).await.map_err(destination_error)?;
        }
        // A truncated stream has no hash at its end.
        if quorate_bolt::has_hash(bytes) { Ok(checksum) } else { Err(Error::NoChecksum(bytes)) }
    };
    let sent: Result<Vec<u8>, Error> = sent.await;
    match sent {
        Ok(checksum) => upload.finish().await.map(|()| checksum).map_err(destination_error),
        Err(error) => {
            upload.give_up().await;
            Err(error)
        }
    }
}

/// The last bytes, as many as a checksum has.
fn tail(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.len().saturating_sub(quorate_bolt::HASH_BYTES as usize)..]
}

/// Compares the snapshot of this backup with its checksum. Returns whether the backup has one.
pub(super) async fn verify(destination: &Destination, archive: &Archive, name: &str) -> Result<bool, Error> {
    // It is recorded after the snapshot is stored, so it is read first.
    let recorded = archive.snapshot_checksum(name).await?;
    let path = &archive.snapshot_path(name);
    let length = match destination.length(path).await {
        Err(quorate_backup::destination::Error::Missing { .. }) => {
            return recorded.map_or(Ok(false), |_| Err(Error::MissingSnapshot(path.clone())));
        }
        length => length.map_err(destination_error)?,
    };
    let (mut hash, mut checksum, mut left) =
        (Sha256::new(), Vec::new(), length.saturating_sub(quorate_bolt::HASH_BYTES));
    let mut pieces = std::pin::pin!(destination.download(path, length));
    while let Some(piece) = pieces.next().await.transpose().map_err(destination_error)? {
        let (database, end) = piece.split_at(left.min(piece.len() as u64) as usize);
        hash.update(database);
        checksum.extend_from_slice(end);
        left -= database.len() as u64;
    }
    let is_intact = hash.finalize()[..] == checksum && recorded.is_none_or(|recorded| recorded == checksum);
    if is_intact { Ok(true) } else { Err(Error::CorruptSnapshot(path.to_owned())) }
}

/// Splits the URL of a snapshot into the destination and the path in it.
pub fn split(url: &str) -> Option<(&str, &str)> {
    let (destination, name) = url.rsplit_once('/')?;
    (!name.is_empty() && destination.contains("://") && !destination.ends_with("//")).then_some((destination, name))
}

/// Copies a snapshot to a file.
///
/// # Errors
/// The destination or the local disk failed.
pub async fn fetch(destination: &Destination, name: &str, file: &Path) -> Result<(), Error> {
    let length = destination.length(name).await.map_err(destination_error)?;
    let mut file = File::create_new(file)?;
    let mut pieces = std::pin::pin!(destination.download(name, length));
    while let Some(piece) = pieces.next().await {
        file.write_all(&piece.map_err(destination_error)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_url_splits_into_destination_and_name() {
        for (url, expected) in [
            ("s3://bucket/a/b.db", Some(("s3://bucket/a", "b.db"))),
            ("gs://bucket/b.db", Some(("gs://bucket", "b.db"))),
            ("file:///srv/b.db", Some(("file:///srv", "b.db"))),
            ("s3://bucket", None),
            ("s3://bucket/", None),
            ("b.db", None),
        ] {
            assert_eq!(split(url), expected, "{url}");
        }
    }
}
