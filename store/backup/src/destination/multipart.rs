//! A multipart upload to a bucket in which every request is retried. The uploads of `object_store` cannot repeat their final request.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{MultipartId, MultipartUpload, PutPayload, PutResult, Result, UploadPart};
use tokio::time::Instant;

use super::cloud::Bucket;
use super::retry::Attempts;

/// A link is slow if a part takes longer than this. Concurrent parts share the link and finish together, and until then nothing is read from the
/// member, which cancels a snapshot after ten minutes without a read. Four parts of this duration stay below that.
const PART_DURATION_MAX: Duration = Duration::from_secs(120);

/// Whether the last part was uploaded quickly. A link counts as slow until the first part is done. Clones share the value.
#[derive(Debug, Clone, Default)]
pub(super) struct LinkSpeed(Arc<AtomicBool>);

impl LinkSpeed {
    pub fn is_fast(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn record(&self, part_duration: Duration) {
        self.0.store(part_duration <= PART_DURATION_MAX, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(super) struct Multipart {
    shared: Arc<Shared>,
    parts_started: usize,
}

/// The state that the tasks of the parts share.
#[derive(Debug)]
struct Shared {
    bucket: Arc<dyn Bucket>,
    attempts: Arc<Attempts>,
    location: Path,
    id: MultipartId,
    link: LinkSpeed,
    /// The uploaded parts by index.
    parts: Mutex<BTreeMap<usize, PartId>>,
}

impl Multipart {
    pub async fn start(
        bucket: Arc<dyn Bucket>,
        attempts: Arc<Attempts>,
        location: Path,
        link: LinkSpeed,
    ) -> Result<Box<dyn MultipartUpload>> {
        let id = attempts.run(|| bucket.create_multipart(&location)).await?;
        let shared = Arc::new(Shared { bucket, attempts, location, id, link, parts: Mutex::default() });
        Ok(Box::new(Multipart { shared, parts_started: 0 }))
    }
}

#[async_trait]
impl MultipartUpload for Multipart {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let (shared, index) = (self.shared.clone(), self.parts_started);
        self.parts_started += 1;
        Box::pin(async move {
            let Shared { bucket, attempts, location, id, link, parts } = &*shared;
            let started = Instant::now();
            let part = attempts.run(|| bucket.put_part(location, id, index, data.clone())).await?;
            link.record(started.elapsed());
            parts.lock().unwrap_or_else(PoisonError::into_inner).insert(index, part);
            Ok(())
        })
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let Shared { bucket, attempts, location, id, parts, .. } = &*self.shared;
        let parts: Vec<PartId> = parts.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect();
        // A caller may ignore the error of a part. The object must not be stored with a gap then.
        if parts.len() != self.parts_started {
            let source = format!("only {} of {} parts were uploaded", parts.len(), self.parts_started).into();
            return Err(object_store::Error::Generic { store: "multipart upload", source });
        }
        attempts.run(|| bucket.complete_multipart(location, id, parts.clone())).await
    }

    async fn abort(&mut self) -> Result<()> {
        let Shared { bucket, location, id, .. } = &*self.shared;
        // Leftover parts only use space, and an error here would hide the one that caused the abort.
        let _ = bucket.abort_multipart(location, id).await;
        Ok(())
    }
}
