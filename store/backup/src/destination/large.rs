//! Objects that do not fit into memory, such as etcd's snapshots: written and read in pieces.

use bytes::Bytes;
use futures::stream::{self, Stream, StreamExt};
use object_store::{GetOptions, PutMultipartOptions, WriteMultipart};

use super::multipart::{LinkSpeed, Multipart};
use super::{Destination, Error};

/// Size of a piece. S3 allows at most 10 000 pieces, which is enough for etcd's largest databases.
const PIECE_BYTES: usize = 16 << 20;
/// Number of pieces that are sent or read concurrently.
const PIECES_MAX: usize = 4;

/// An object that is being written. It becomes visible atomically, with [`Upload::finish`].
pub struct Upload<'a> {
    destination: &'a Destination,
    path: String,
    writer: WriteMultipart,
    /// `None` for a directory.
    link: Option<LinkSpeed>,
}

impl Upload<'_> {
    /// Appends bytes. Waits while too many pieces are in flight.
    ///
    /// # Errors
    /// A request to the destination failed, as for the other calls.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        let pieces = if self.link.as_ref().is_none_or(LinkSpeed::is_fast) { PIECES_MAX } else { 1 };
        self.writer.wait_for_capacity(pieces).await.map_err(|error| self.destination.failed(&self.path, error))?;
        self.writer.put(bytes);
        Ok(())
    }

    /// # Errors
    /// A request to the destination failed; the object then does not exist.
    pub async fn finish(self) -> Result<(), Error> {
        let Upload { destination, path, writer, .. } = self;
        destination.check().await?;
        let finished = writer.finish().await;
        destination.check().await?;
        finished.map(|_| ()).map_err(|error| destination.failed(&path, error))
    }

    /// Aborts the upload and removes its data. Data that cannot be removed only wastes space.
    pub async fn give_up(self) {
        let _ = self.writer.abort().await;
    }
}

impl Destination {
    /// Starts writing an object of unknown size.
    ///
    /// # Errors
    /// A request to the destination failed.
    pub async fn upload(&self, path: &str) -> Result<Upload<'_>, Error> {
        self.check().await?;
        let (location, link) = (self.path(path), LinkSpeed::default());
        let begun = match &self.bucket {
            Some(bucket) => Multipart::start(bucket.clone(), self.attempts.clone(), location, link.clone()).await,
            None => self.store.put_multipart_opts(&location, PutMultipartOptions::default()).await,
        };
        let begun = begun.map_err(|error| self.failed(path, error))?;
        let writer = WriteMultipart::new_with_chunk_size(begun, PIECE_BYTES);
        Ok(Upload { destination: self, path: path.to_owned(), writer, link: self.bucket.is_some().then_some(link) })
    }

    /// The length of an object in bytes.
    ///
    /// # Errors
    /// `Missing`, or another error of the destination.
    pub async fn length(&self, path: &str) -> Result<u64, Error> {
        let location = self.path(path);
        let head = || self.store.get_opts(&location, GetOptions { head: true, ..GetOptions::default() });
        Ok(self.on_object(path, || self.attempts.run(head)).await?.meta.size)
    }

    /// An object of this length in pieces. Each piece is a separate request, and several are read concurrently.
    pub fn download<'a>(&'a self, path: &'a str, length: u64) -> impl Stream<Item = Result<Bytes, Error>> + 'a {
        let begins = (0..length).step_by(PIECE_BYTES);
        let read = move |begin: u64| self.read(path, Some(begin..length.min(begin + PIECE_BYTES as u64)));
        stream::iter(begins).map(read).buffered(PIECES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use futures::TryStreamExt;

    use super::*;
    use crate::destination::Access;

    #[tokio::test]
    async fn a_multipart_object_is_written_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let timeout = Duration::from_secs(1);
        let access =
            Access { environment: BTreeMap::new(), instance_credentials: false, patience: timeout, tell: |_| {} };
        let destination = Destination::open(&format!("file://{}", dir.path().display()), &access).unwrap();
        let whole: Vec<u8> = (0..PIECE_BYTES * 2 + 5).map(|at| (at % 251) as u8).collect();
        let mut upload = destination.upload("a/large").await.unwrap();
        for bytes in whole.chunks(3 << 20) {
            upload.write(Bytes::copy_from_slice(bytes)).await.unwrap();
        }
        assert!(matches!(destination.length("a/large").await, Err(Error::Missing { .. })));
        upload.finish().await.unwrap();
        let length = destination.length("a/large").await.unwrap();
        assert_eq!(length, whole.len() as u64);
        let pieces: Vec<Bytes> = destination.download("a/large", length).try_collect().await.unwrap();
        assert!(pieces.len() == 3 && pieces.concat() == whole);
        let mut upload = destination.upload("a/other").await.unwrap();
        upload.write(Bytes::from_static(b"half")).await.unwrap();
        upload.give_up().await;
        assert!(matches!(destination.length("a/other").await, Err(Error::Missing { .. })));
    }
}
