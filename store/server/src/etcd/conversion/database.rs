//! Reads what etcd's database file holds besides keys, leases and users: its log position, members and alarms.

use std::fs::File;
use std::path::{Path, PathBuf};

use prost::Message;
use quorate_api::{etcdserverpb as pb, leasepb};
use quorate_core::apply::EtcdState;
use quorate_core::log::{Index, Term};
use quorate_core::membership::{Member, Membership};
use quorate_etcd::formats::{DowngradeJson, MemberJson, member_id};

use super::error::Error;
use crate::etcd::snapshot::import::{self, Buckets, Source};
use crate::etcd::snapshot::source;

/// A database file. etcd cannot start on it while this value exists.
pub struct Database {
    path: PathBuf,
    file: quorate_bolt::Database<File>,
    /// etcd's consistent index.
    pub applied: Index,
    /// The term of that entry; 0 in etcd 3.4.
    pub term: Term,
    /// Whether the file is from etcd 3.6 or later, where it is the authority on the members.
    pub owns_members: bool,
    /// Whether it comes from a Quorate member that was started with `--force-new-cluster`.
    pub is_unattached: bool,
}

impl Database {
    /// # Errors
    /// The file is in use, corrupt, or from a newer etcd.
    pub fn open(path: &Path) -> Result<Database, Error> {
        let file = source::open(path, true)?;
        let buckets = Buckets::of(&file)?;
        import::reject_newer_version(&buckets)?;
        let number = |key: &str| -> Result<u64, Error> {
            Ok(buckets.value("meta", key)?.and_then(|value| value.first_chunk().copied()).map_or(0, u64::from_be_bytes))
        };
        let (applied, term) = (number("consistent_index")?, number("term")?);
        let owns_members = buckets.value("meta", "storageVersion")?.is_some();
        let is_unattached = buckets.is_unattached()?;
        Ok(Database { path: path.to_owned(), file, applied, term, owns_members, is_unattached })
    }

    /// # Errors
    /// The file is corrupt.
    pub fn buckets(&self) -> Result<Buckets<'_>, Error> {
        Ok(Buckets::of(&self.file)?)
    }

    /// The size of the file, including free pages.
    pub fn bytes(&self) -> u64 {
        self.file.bytes()
    }

    /// The size of all versions of all keys. This reads the whole file.
    ///
    /// # Errors
    /// The file is corrupt.
    pub fn key_bytes(&self) -> Result<u64, Error> {
        let mut bytes = 0;
        self.each("key", |key, value| {
            bytes += (key.len() + value.len()) as u64;
            Some(())
        })?;
        Ok(bytes)
    }

    /// # Errors
    /// The file is corrupt.
    pub fn membership(&self) -> Result<Membership, Error> {
        let members = self.each("members", |_, value| serde_json::from_slice::<MemberJson>(value).ok())?;
        let removed = self.each("members_removed", |key, _| member_id(std::str::from_utf8(key).ok()?))?;
        Ok(Membership::imported(members.into_iter().map(Member::from), removed.into_iter().collect()))
    }

    /// # Errors
    /// The file is corrupt.
    pub fn alarms(&self) -> Result<Vec<pb::AlarmMember>, Error> {
        self.each("alarm", |key, _| pb::AlarmMember::decode(key).ok())
    }

    /// The state that only a mixed cluster keeps. This reads the whole file.
    ///
    /// # Errors
    /// The file is corrupt, or its hashes would differ from Quorate's.
    pub fn etcd_state(&self) -> Result<EtcdState, Error> {
        let mut has_empty_row = false;
        self.each("key", |_, value| {
            has_empty_row |= value.is_empty();
            Some(())
        })?;
        if has_empty_row {
            return Err(Error::NotMixable(
                "etcd was restored with --bump-revision, and hashes a row that Quorate does not keep",
            ));
        }
        let buckets = self.buckets()?;
        let version = buckets.value("cluster", "clusterVersion")?.unwrap_or_default();
        let downgrade =
            buckets.value("cluster", "downgrade")?.and_then(|json| serde_json::from_slice::<DowngradeJson>(&json).ok());
        let checkpoints = self.each("lease", |_, value| Some(leasepb::Lease::decode(value).ok()?.remaining_ttl))?;
        Ok(EtcdState {
            cluster_version: String::from_utf8_lossy(&version).into_owned(),
            downgrade_target: downgrade.filter(|info| info.enabled).map(|info| info.target_version).unwrap_or_default(),
            // etcd 3.5 may have them only in memory.
            has_checkpoints: !self.owns_members || checkpoints.iter().any(|seconds| *seconds > 0),
            ..EtcdState::default()
        })
    }

    /// Decodes each row of a bucket. `decode` returns `None` for a malformed row.
    fn each<T>(
        &self,
        bucket: &'static str,
        mut decode: impl FnMut(&[u8], &[u8]) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        let (mut rows, mut decoded) = (self.buckets()?.rows(bucket)?, Vec::new());
        while let Some((key, value)) = rows.next().map_err(|error| Error::corrupt(&self.path, error))? {
            let malformed = || Error::corrupt(&self.path, format!("a row of the bucket {bucket} is malformed"));
            decoded.push(decode(key, value).ok_or_else(malformed)?);
        }
        Ok(decoded)
    }
}
