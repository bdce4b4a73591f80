//! Distinguishes a missing object from a denied request.
//!
//! S3 responds to a read of a missing object with 404 only if the caller may list the whole bucket, and otherwise with 403. A policy that is
//! limited to a prefix still allows listings below that prefix, so a listing decides.

use object_store::Error as Failure;
use object_store::list::PaginatedListOptions;

use super::retry::is_transient;
use super::{Destination, Error, FailureCause};

impl Destination {
    /// Runs an idempotent request for an object that may not exist.
    ///
    /// # Errors
    /// `Missing` only if the destination has confirmed that the object does not exist.
    pub(super) async fn on_object<T, F>(&self, path: &str, request: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let result = match request().await {
            Err(denied) if FailureCause::of(&denied).is_forbidden() => match self.is_listed(path).await {
                Ok(Some(false)) => return Err(Error::Missing { url: self.url.clone(), path: path.to_owned() }),
                // Another process may have created the object after the first request.
                Ok(Some(true)) => request().await,
                Err(failure) if is_transient(&failure) => Err(failure),
                Ok(None) | Err(_) => Err(denied),
            },
            result => result,
        };
        self.check().await?;
        result.map_err(|failure| self.failed(path, failure))
    }

    /// Whether a listing contains the object; `None` if one page of a listing does not decide that.
    async fn is_listed(&self, path: &str) -> Result<Option<bool>, Failure> {
        let Some(bucket) = &self.bucket else { return Ok(None) };
        let location = self.path(path);
        // With the whole name as the prefix, the cost does not depend on the number of other objects.
        let list = || bucket.list_paginated(Some(location.as_ref()), PaginatedListOptions::default());
        let page = self.attempts.run(list).await?;
        let is_listed = page.result.objects.iter().any(|object| object.location == location);
        Ok((is_listed || page.page_token.is_none()).then_some(is_listed))
    }
}
