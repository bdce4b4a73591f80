//! Finds lost objects without a test restore, so that nothing is reported as restorable, or reused, only because its name is known.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use super::{Archive, Parts};
use crate::changes::segment::{Listed, SEGMENTS, SegmentName};

use crate::destination::ObjectInfo;
use crate::manifest::Part;
use crate::{Error, destination};

/// No size of a segment is recorded, so the newest ones are read, up to this size. In a directory that takes about a second.
const READ_BYTES_MAX: u64 = 256 << 20;
/// A bucket charges for each request, but changes an object only by replacing it, which makes it the newest.
const BUCKET_READS_MAX: usize = 16;

impl Archive {
    /// This archive, in which missing and truncated objects count as corrupt. Nothing is written.
    ///
    /// # Errors
    /// A request to the destination failed.
    pub async fn inspected(&self) -> Result<Archive, Error> {
        let manifests = self.backups().await?.into_iter().flat_map(|backup| backup.manifest);
        let mut lost = self.lost_parts(manifests.flat_map(|manifest| manifest.parts).collect()).await?;
        let listed = self.destination.list(&self.path(SEGMENTS)).await?.into_iter();
        let listed = listed.filter_map(|found| {
            Some(Listed { name: SegmentName::parse_path(&found.name)?, modified: found.modified, bytes: found.bytes })
        });
        lost.extend(self.corrupt_segments(listed.collect()).await?);
        Ok(Archive { lost: Arc::new(lost), ..self.clone() })
    }

    /// Inspects only one backup, and the markers of these segments.
    pub(crate) async fn is_intact_from(&self, backup: &str, listed: &[Listed]) -> Result<bool, Error> {
        let manifest = match self.manifest(backup).await {
            Err(error) if error.is_corruption() => return Ok(false),
            manifest => manifest?,
        };
        let marked = self.corrupt_parts().await?;
        let is_marked = listed.iter().any(|listed| marked.contains(&listed.name.marker()));
        Ok(!is_marked && self.lost_parts(manifest.parts).await?.is_empty())
    }

    /// Call it after reading the manifests of these parts, because parts are written first.
    pub(crate) async fn lost_parts(&self, parts: Vec<Part>) -> Result<HashSet<String>, Error> {
        let (stored, mut lost) = (self.parts().await?.whole, HashSet::new());
        let sizes: BTreeMap<String, Option<u64>> = parts.into_iter().map(|part| (part.id, part.stored_bytes)).collect();
        for (id, expected) in sizes {
            let is_lost = match stored.get(&id) {
                None => true,
                Some(found) if expected.is_none_or(|bytes| bytes == found.bytes) => false,
                // Another version of zstd may have compressed it again.
                Some(_) => !self.is_readable(&Archive::part_path(&id)).await?,
            };
            lost.extend(is_lost.then_some(id));
        }
        Ok(lost)
    }

    /// Returns their markers.
    async fn corrupt_segments(&self, mut listed: Vec<Listed>) -> Result<Vec<String>, Error> {
        let (mut corrupt, mut left) = (Vec::new(), READ_BYTES_MAX);
        let reads = if self.destination.is_directory() { usize::MAX } else { BUCKET_READS_MAX };
        // A file that was changed in place is among the newest.
        listed.sort_by_key(|listed| std::cmp::Reverse(listed.modified));
        for (number, Listed { name, bytes, .. }) in listed.into_iter().enumerate() {
            let Some(rest) = left.checked_sub(bytes).filter(|_| number < reads || bytes == 0) else { continue };
            left = rest;
            corrupt.extend(self.is_corrupt(name).await?.then(|| name.marker()));
        }
        Ok(corrupt)
    }

    pub(crate) async fn is_corrupt(&self, segment: SegmentName) -> Result<bool, Error> {
        match self.get(&segment.path()).await {
            // It was merged or pruned since the listing.
            Ok(_) | Err(Error::Place(destination::Error::Missing { .. })) => Ok(false),
            Err(error) if error.is_corruption() => Ok(true),
            // A restore says how to get it back.
            Err(error) if error.is_cold() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether an object can be read now, and has its checksum.
    pub(crate) async fn is_readable(&self, path: &str) -> Result<bool, Error> {
        match self.get(path).await {
            Err(error) if error.is_corruption() || error.is_cold() => Ok(false),
            read => read.map(|_| true),
        }
    }

    /// The parts that a backup may reuse without reading them: those in a bucket that are unchanged since the last backup.
    pub(crate) async fn trusted_parts(&self, stored: &Parts) -> Result<HashSet<String>, Error> {
        let manifests = self.destination.list(&self.path("full")).await?;
        let last =
            manifests.into_iter().max_by_key(|found| found.modified).filter(|_| !self.destination.is_directory());
        let Some(last) = last else { return Ok(HashSet::new()) };
        // Without this manifest, all parts are read.
        let parts = self.manifest(&last.name).await.map(|manifest| manifest.parts).unwrap_or_default();
        let stored: &HashMap<String, ObjectInfo> = &stored.whole;
        let is_unchanged = |part: &Part| {
            stored
                .get(&part.id)
                .is_some_and(|found| Some(found.bytes) == part.stored_bytes && found.modified <= last.modified)
        };
        Ok(parts.into_iter().filter(is_unchanged).map(|part| part.id).collect())
    }
}
