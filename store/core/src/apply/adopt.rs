//! Imports state from the rows of an etcd database. The result is the same as if the same commands had been applied
//! here, except that the membership is that of the new cluster.
//!
//! Before the first log entry is applied, call these in order, in any number of turns: [`Turn::adopt_compaction`],
//! [`Turn::adopt_role`], [`Turn::adopt_user`], [`Turn::adopt_lease`], [`Turn::adopt_version`], [`Turn::adopt_auth`],
//! [`Turn::adopt_end`].

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::KeyValue;
use quorate_api::{authpb, leasepb};

use super::checks::Rejection;
use super::{Lease, Turn, lease};
use crate::auth::{Auth, Touched};
use crate::backend::Family;
use crate::feature;
use crate::mvcc::rows::NEVER_REACHED;
use crate::mvcc::{self, KeyRow, Position, Revision, read};
use crate::validate::LEASE_TTL_SECONDS_MAX;

/// Why a state cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Rows(#[from] mvcc::Error),
    #[error("row {key} of bucket {bucket}: {reason}")]
    Malformed { bucket: &'static str, key: String, reason: &'static str },
    #[error("revision {revision} is out of range: use a lower --bump-revision")]
    Revision { revision: i128 },
}

fn malformed(bucket: &'static str, key: &[u8], reason: &'static str) -> Error {
    Error::Malformed { bucket, key: key.iter().map(|byte| format!("{byte:02x}")).collect(), reason }
}

/// How the history of the imported state ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Adopted {
    /// A compaction that etcd had started. The import treats it as complete.
    pub scheduled_compaction: i64,
    /// Number of revisions to skip, so that clients that have seen revisions newer than this state get an error.
    pub bump: u64,
    /// Whether to mark everything up to the last revision as compacted.
    pub mark_compacted: bool,
}

/// Decodes the key of a row in etcd's database: main revision, `_`, sub-revision, and a `t` for a tombstone.
pub fn read_row_key(key: &[u8]) -> Option<(Revision, bool)> {
    let (main, rest) = key.split_first_chunk::<8>()?;
    let (sub, tombstone) = rest.strip_prefix(b"_")?.split_first_chunk::<8>()?;
    let main = Some(i64::from_be_bytes(*main)).filter(|main| (1..NEVER_REACHED).contains(main))?;
    let sub = u32::try_from(u64::from_be_bytes(*sub)).ok()?;
    match tombstone {
        b"" => Some((Revision::new(main, sub.into()), false)),
        b"t" => Some((Revision::new(main, sub.into()), true)),
        _ => None,
    }
}

/// Whether a put at this revision can have produced `kv`.
pub(super) fn is_consistent(kv: &KeyValue, revision: i64) -> bool {
    kv.mod_revision == revision && [kv.create_revision, kv.version].iter().all(|number| (1..=revision).contains(number))
}

/// The name of a user or role, if it is valid and the same in the row's key and value.
fn named(key: &[u8], name: &[u8]) -> Option<String> {
    if key == name && !name.is_empty() { String::from_utf8(name.to_vec()).ok() } else { None }
}

impl Turn<'_> {
    /// Records that history up to this revision was compacted and deleted. If there was a compaction, this must be the
    /// first call.
    ///
    /// # Errors
    /// The revision is out of range.
    pub fn adopt_compaction(&mut self, revision: i64) -> Result<(), Error> {
        assert_eq!(
            (self.machine.applied.index, self.machine.revision()),
            (0, 1),
            "a state can only be imported into an empty store"
        );
        if !(0..NEVER_REACHED).contains(&revision) {
            return Err(Error::Revision { revision: revision.into() });
        }
        self.adopt_revision(revision);
        self.machine.core.state.compact_revision = revision;
        let (key, value) = Position::behind(revision).row();
        self.rows.put(Family::Meta, key, value);
        Ok(())
    }

    /// Raises the state's revision. The hash chain starts at the first row, and must record this if that row's revision
    /// is greater than 1.
    pub(super) fn adopt_revision(&mut self, revision: i64) {
        let state = &mut self.machine.core.state;
        if revision > state.revision {
            state.revision = revision;
            self.machine.integrity.begin();
        }
    }

    /// Imports a row of the `authRoles` bucket.
    ///
    /// # Errors
    /// The row is malformed.
    pub fn adopt_role(&mut self, key: &[u8], value: Bytes) -> Result<(), Error> {
        let bad = |reason| malformed("authRoles", key, reason);
        let role = authpb::Role::decode(value).map_err(|_| bad("its value is not a role"))?;
        let name = named(key, &role.name).ok_or_else(|| bad("its key is not the name of the role"))?;
        let touched = Arc::make_mut(&mut self.machine.auth).adopt_role(name, role);
        self.store_auth(&touched);
        Ok(())
    }

    /// Imports a row of the `authUsers` bucket.
    ///
    /// # Errors
    /// The row is malformed.
    pub fn adopt_user(&mut self, key: &[u8], value: Bytes) -> Result<(), Error> {
        let bad = |reason| malformed("authUsers", key, reason);
        let user = authpb::User::decode(value).map_err(|_| bad("its value is not a user"))?;
        let name = named(key, &user.name).ok_or_else(|| bad("its key is not the name of the user"))?;
        let touched = Arc::make_mut(&mut self.machine.auth).adopt_user(name, user);
        self.store_auth(&touched);
        Ok(())
    }

    /// Imports the `auth` bucket: whether authentication is enabled, and the auth revision.
    ///
    /// # Errors
    /// The revision is out of range.
    pub fn adopt_auth(&mut self, enabled: bool, revision: u64) -> Result<(), Error> {
        if i64::try_from(revision).is_err() {
            return Err(Error::Revision { revision: revision.into() });
        }
        Arc::make_mut(&mut self.machine.auth).adopt(enabled, revision);
        if *self.machine.auth != Auth::default() {
            // A version without authentication would serve all clients unchecked, so such a member must not join.
            let level = &mut self.machine.core.feature_level;
            *level = feature::USERS.max(*level);
            self.store_auth(&Touched::default());
        }
        Ok(())
    }

    /// Imports a row of the `lease` bucket.
    ///
    /// # Errors
    /// The row is malformed.
    pub fn adopt_lease(&mut self, key: &[u8], value: Bytes) -> Result<(), Error> {
        let bad = |reason| malformed("lease", key, reason);
        let leasepb::Lease { id, ttl, .. } =
            leasepb::Lease::decode(value).map_err(|_| bad("its value is not a lease"))?;
        if key != id.to_be_bytes() || id == 0 {
            return Err(bad("its key is not the id of the lease"));
        }
        if !(1..=LEASE_TTL_SECONDS_MAX).contains(&ttl) {
            return Err(bad("its TTL is out of range"));
        }
        // No entry grants a lease at index 0, so this lease's expiry cannot match a later lease with the same id.
        let granted = Lease { ttl_seconds: ttl, grant_index: 0 };
        self.machine.leases.insert(id, granted);
        self.rows.put(Family::Lease, lease::row_key(id), granted.encode());
        Ok(())
    }

    /// Imports a row of the `key` bucket. Rows must arrive in order. `last` is the previous row's revision (the default
    /// for the first row) and is updated to this row's.
    ///
    /// # Errors
    /// The row is malformed, or the store failed.
    pub fn adopt_version(&mut self, last: &mut Revision, key: &[u8], value: Bytes) -> Result<(), Error> {
        let bad = |reason| malformed("key", key, reason);
        let (revision, tombstone) = read_row_key(key).ok_or_else(|| bad("its key is not a revision"))?;
        if revision <= std::mem::replace(last, revision) {
            return Err(bad("another change has its revision"));
        }
        let kv = KeyValue::decode(value.clone()).map_err(|_| bad("its value is not a KeyValue"))?;
        self.adopt_revision(revision.main);
        if kv.key.is_empty() {
            // `etcdutl snapshot restore --bump-revision` writes such a row only to record the current revision.
            return if value.is_empty() { Ok(()) } else { Err(bad("it has no key")) };
        }
        if !tombstone && !is_consistent(&kv, revision.main) {
            return Err(bad("its revisions and version contradict each other"));
        }
        Ok(self.write_version(revision, tombstone, kv, value)?)
    }

    /// Writes a version that another cluster created. `value` is `kv` in wire format.
    pub(super) fn write_version(
        &mut self,
        revision: Revision,
        tombstone: bool,
        kv: KeyValue,
        value: Bytes,
    ) -> Result<(), mvcc::Error> {
        let before = read::lookup(&self.rows, &kv.key)?;
        if tombstone {
            // The previous version may already be compacted.
            let gone = Revision::new(revision.main, i64::from(u32::MAX));
            let gone = KeyRow { modified: gone, create_revision: 0, version: 0, lease: 0, row_bytes: 0 };
            self.writer().delete_version(revision, &kv.key, before.as_ref().unwrap_or(&gone));
            return Ok(());
        }
        let (user_key, lease) = (kv.key.clone(), kv.lease);
        self.writer().put_version(revision, kv, value, before.as_ref());
        if !self.machine.leases.contains_key(&lease) {
            // A later lease with the same id must not delete this key.
            lease::detach(&mut self.rows, lease, &user_key);
        }
        Ok(())
    }

    /// Completes the import after the last row.
    ///
    /// # Errors
    /// A revision is out of range, or the store failed.
    pub fn adopt_end(&mut self, end: Adopted) -> Result<(), Error> {
        let Adopted { scheduled_compaction, bump, mark_compacted } = end;
        let revision = i128::from(self.machine.revision().max(scheduled_compaction)) + i128::from(bump);
        let reached = i64::try_from(revision).ok().filter(|revision| *revision < NEVER_REACHED);
        self.adopt_revision(reached.ok_or(Error::Revision { revision })?);
        let compacted = if mark_compacted { self.machine.revision() } else { scheduled_compaction };
        if compacted <= self.machine.compact_revision() || compacted == 0 {
            return Ok(());
        }
        match self.compact(&pb::CompactionRequest { revision: compacted, physical: false }) {
            Ok(_) => Ok(()),
            Err(Rejection::Fatal(error)) => Err(error.into()),
            Err(Rejection::Client(_) | Rejection::Level(_)) => {
                unreachable!("the revision is between the last compaction and the current revision")
            }
        }
    }
}
