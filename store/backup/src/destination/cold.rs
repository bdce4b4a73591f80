//! A test double: a directory that responds like a bucket in which a lifecycle rule has moved some objects to cold
//! storage. No server used in tests has such a storage class.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use super::Destination;

/// S3's response, as the client reports it.
const RESPONSE: &str = "Server returned non-2xx status code: 403 Forbidden: <Error><Code>InvalidObjectState</Code>\
                      <Message>The operation is not valid for the object's storage class</Message></Error>";

#[derive(Debug)]
struct Cooled {
    store: Arc<dyn ObjectStore>,
    cold: Path,
}

impl fmt::Display for Cooled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.store)
    }
}

#[async_trait]
impl ObjectStore for Cooled {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.store.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        if *location == self.cold {
            return Err(Error::Generic { store: "S3", source: RESPONSE.into() });
        }
        self.store.get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.store.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}

impl Destination {
    /// The same destination, with this object in cold storage.
    pub(crate) fn with_cold(self, path: &str) -> Destination {
        let cold = self.path(path);
        Destination { store: Arc::new(Cooled { store: self.store.clone(), cold }), ..self }
    }
}
