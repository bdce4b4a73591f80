//! The manifest of a backup, which lists its parts and describes its state.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::changes::timeline::Anchor;

/// The format of manifests, and of rows in parts.
pub const FORMAT: u32 = 1;

/// The metadata of a backup and the list of its parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    /// When the cluster was in this state.
    pub time: Timestamp,
    /// The version of etcd whose storage format the rows have.
    pub version: String,
    pub revision: i64,
    /// Revisions before this one cannot be restored from it; -1 if nothing was compacted.
    pub compact_revision: i64,
    /// HashKV of the cluster at `revision`.
    pub hash: u32,
    /// The number of keys that exist.
    pub keys: u64,
    /// In the order of buckets and rows.
    pub parts: Vec<Part>,
    /// Its position in the change log; absent below feature level 6. Earlier versions ignore it, and restore the backup alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Anchor>,
}

/// Consecutive rows of one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub bucket: String,
    /// Computed from the content.
    pub id: String,
    pub bytes: u64,
    /// The revision of the first row, in the bucket `key`; 0 in others.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub first_revision: i64,
    /// The size of the stored object; absent if an earlier version wrote the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<u64>,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

impl Manifest {
    /// Bytes of all rows.
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// The name of the backup: it sorts by time, and contains the revision.
    pub fn name(&self) -> String {
        self.free_name(&[])
    }

    /// The first name from [`Manifest::name`] on, in steps of a second, that is not `taken`. Two states can have the same second and
    /// revision, because changes of users and leases have no revision.
    pub(crate) fn free_name(&self, taken: &[String]) -> String {
        let mut names = (0..=taken.len()).map(|seconds| {
            let time = self.time.saturating_add(Duration::from_secs(seconds as u64)).unwrap_or(self.time);
            format!("{}-r{}", time.strftime("%Y%m%dT%H%M%SZ"), self.revision)
        });
        names.find(|name| !taken.contains(name)).unwrap_or_default()
    }

    /// Whether one backup can replace the other.
    pub(crate) fn is_same_state(&self, other: &Manifest) -> bool {
        match (self.anchor, other.anchor) {
            (Some(own), Some(other)) => own.position == other.position,
            (None, None) => self.parts.iter().map(|part| &part.id).eq(other.parts.iter().map(|part| &part.id)),
            _ => false,
        }
    }

    /// The time and revision in the name of a backup; `None` if it is not such a name.
    pub fn read_name(name: &str) -> Option<(Timestamp, i64)> {
        let (time, revision) = name.split_once("-r")?;
        Some((time.parse().ok()?, revision.parse().ok()?))
    }
}

/// The main revision of a row of the bucket `key`; 0 if it has none.
pub fn main_revision(key: &[u8]) -> i64 {
    key.first_chunk().map_or(0, |main| i64::from_be_bytes(*main))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_round_trips_and_determines_the_backup_name() {
        let part = |bucket: &str, first_revision| Part {
            bucket: bucket.into(),
            id: "00ff".into(),
            bytes: 9,
            first_revision,
            stored_bytes: None,
        };
        let manifest = Manifest {
            format: FORMAT,
            time: "2026-12-23T22:28:05.5Z".parse().unwrap(),
            version: "3.7.0".into(),
            revision: 91,
            compact_revision: -1,
            hash: 7,
            keys: 3,
            parts: vec![part("auth", 0), part("key", 2)],
            anchor: None,
        };
        let json = serde_json::to_string(&manifest).unwrap();
        assert_eq!(serde_json::from_str::<Manifest>(&json).unwrap(), manifest);
        assert_eq!((manifest.name().as_str(), manifest.bytes()), ("20261223T222805Z-r91", 18));
        let named = ("2026-12-23T22:28:05Z".parse().unwrap(), 91);
        assert_eq!(Manifest::read_name(&manifest.name()), Some(named));
        assert_eq!(Manifest::read_name("somebody's file"), None);
        // Later versions must be able to read what this one writes.
        let stored = r#"{"format":1,"time":"2026-12-23T22:28:05.5Z","version":"3.7.0","revision":91,"compact_revision":-1,"hash":7,"keys":3,"parts":[{"bucket":"auth","id":"00ff","bytes":9},{"bucket":"key","id":"00ff","bytes":9,"first_revision":2}]}"#;
        assert_eq!(json, stored);
    }
}
