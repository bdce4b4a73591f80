//! Downloads a snapshot of the source, and reads its users.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::{SourceLease, SourceUsers};

use super::SourceError;
use super::error::Error;
use super::leader::{Leader, blocking};
use super::session::Session;
use crate::etcd::snapshot::import::{self, Buckets, Source as _};
use crate::etcd::snapshot::source;

/// A download that makes no progress for this long is started again. A Quorate source first reads its whole database.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// The file is written in pieces of this size.
const WRITE_BYTES: usize = 4 << 20;

/// A verified snapshot. Its file has no name, so the space is freed when this value is dropped.
pub struct Snapshot(quorate_bolt::Database<File>);

/// Removes a file when it is dropped.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // If this fails, the next start removes the file.
        let _ = std::fs::remove_file(&self.0);
    }
}

impl Snapshot {
    pub async fn download(leader: &Leader<'_>, session: &Session) -> Result<Snapshot, Error> {
        let mut pieces = session.snapshot().await?;
        let path = Temporary(leader.downloads.join(format!("source-{:016x}.db", rand::random::<u64>())));
        let (mut file, mut buffer) = (File::create_new(&path.0)?, Vec::new());
        loop {
            let piece = tokio::time::timeout(STALL_TIMEOUT, pieces.message()).await;
            let piece = piece.map_err(|_| SourceError::Lost("its snapshot has stalled".to_owned()))??;
            buffer.extend_from_slice(piece.as_ref().map_or(&[], |piece| &piece.blob));
            if piece.is_none() || buffer.len() >= WRITE_BYTES {
                let bytes = std::mem::take(&mut buffer);
                // One large sync at the end would delay the member's own writes.
                file = blocking(move || Ok(file.write_all(&bytes).and_then(|()| file.sync_data()).map(|()| file)?))
                    .await?;
            }
            if piece.is_none() {
                break;
            }
        }
        blocking(move || {
            let path = path;
            fail::fail_point!("standby::after_download", |_| Err(std::io::Error::other("failpoint").into()));
            let snapshot = Snapshot(source::open(&path.0, false)?);
            import::reject_newer_version(&snapshot.buckets()?)?;
            Ok(snapshot)
        })
        .await
    }

    pub fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    pub fn buckets(&self) -> Result<Buckets<'_>, Error> {
        Ok(Buckets::of(&self.0)?)
    }

    pub fn is_unattached(&self) -> Result<bool, Error> {
        Ok(self.buckets()?.is_unattached()?)
    }

    fn values(&self, bucket: &'static str) -> Result<Vec<Bytes>, Error> {
        let (mut rows, mut values) = (self.buckets()?.rows(bucket)?, Vec::new());
        while let Some((_, value)) = rows.next()? {
            values.push(Bytes::copy_from_slice(value));
        }
        Ok(values)
    }

    pub fn leases(&self) -> Result<Vec<SourceLease>, Error> {
        self.values("lease")?.into_iter().map(|row| SourceLease::decode(row).map_err(|_| Error::Row("lease"))).collect()
    }

    /// The number at the start of a value in a small bucket; 0 if there is none.
    pub fn number(&self, bucket: &'static str, key: &str) -> Result<i64, Error> {
        Ok(self
            .buckets()?
            .value(bucket, key)?
            .and_then(|value| value.first_chunk().copied())
            .map_or(0, i64::from_be_bytes))
    }

    pub fn users(&self) -> Result<SourceUsers, Error> {
        Ok(SourceUsers {
            enabled: self.buckets()?.value("auth", "authEnabled")?.is_some_and(|enabled| enabled == [1]),
            revision: self.number("auth", "authRevision")?.cast_unsigned().max(1),
            roles: self.values("authRoles")?,
            users: self.values("authUsers")?,
        })
    }
}
