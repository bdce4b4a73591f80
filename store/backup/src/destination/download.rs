//! Reads an object, or a range of it, into memory. An interrupted read resumes where it stopped, so it finishes even on a link that breaks often.

use std::ops::Range;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{Error as Failure, GetOptions, GetResult, ObjectStore};

use super::retry::is_transient;
use super::{Destination, Error};

/// The most memory that is reserved based on the server's declared length alone: one piece of a large object.
const RESERVED_BYTES_MAX: u64 = 16 << 20;

impl Destination {
    /// `None` reads the whole object.
    pub(super) async fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        let location = self.path(path);
        self.on_object(path, || self.read_with_retries(&location, range.clone())).await
    }

    async fn read_with_retries(&self, location: &Path, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        if self.bucket.is_none() {
            return self.store.get_opts(location, options(range)).await?.bytes().await;
        }
        let mut download = Download { store: &*self.store, location, range, received: Vec::new(), version: None };
        let (mut backoff, mut furthest) = (self.attempts.backoff(), 0);
        // Only new data restart the retry timeout, so the size of the object bounds this loop.
        loop {
            let Err(failure) = download.attempt().await else { return Ok(download.received.into()) };
            if download.received.len() > furthest {
                (backoff, furthest) = (self.attempts.backoff(), download.received.len());
            }
            backoff.wait(failure).await?;
        }
    }
}

fn options(range: Option<Range<u64>>) -> GetOptions {
    GetOptions { range: range.map(Into::into), ..GetOptions::default() }
}

struct Download<'a> {
    store: &'a dyn ObjectStore,
    location: &'a Path,
    range: Option<Range<u64>>,
    received: Vec<u8>,
    /// The ETag and the range of the response that `received` is the start of.
    version: Option<(String, Range<u64>)>,
}

impl Download<'_> {
    async fn attempt(&mut self) -> Result<(), Failure> {
        let response = match self.resume().await? {
            Some(response) => response,
            None => {
                let response = self.store.get_opts(self.location, options(self.range.clone())).await?;
                let Range { start, end } = response.range;
                self.received = Vec::with_capacity(end.saturating_sub(start).min(RESERVED_BYTES_MAX) as usize);
                self.version = response.meta.e_tag.clone().map(|e_tag| (e_tag, start..end));
                response
            }
        };
        let mut chunks = response.into_stream();
        while let Some(chunk) = chunks.try_next().await? {
            self.received.extend_from_slice(&chunk);
        }
        Ok(())
    }

    /// Requests the rest. `None` if the read has to start from the beginning, for example because the object was replaced.
    async fn resume(&self) -> Result<Option<GetResult>, Failure> {
        let Some((e_tag, range)) = &self.version else { return Ok(None) };
        let rest = range.start + self.received.len() as u64..range.end;
        match self.store.get_opts(self.location, options(Some(rest))).await {
            Ok(response) if response.meta.e_tag.as_ref() == Some(e_tag) => Ok(Some(response)),
            Err(failure) if is_transient(&failure) => Err(failure),
            _ => Ok(None),
        }
    }
}
