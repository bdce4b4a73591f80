//! Copies a source's keys, leases and users into a standby.
//!
//! Rows of `meta`: `standby/` ∥ chunk number → a `ReplayChunk` whose batch is not complete yet; `standby#` ∥ slot → the id of a
//! lease that a forwarded request has changed, in a ring.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::{KeyVersion, LeaseUpdate, ReplayChunk, SourceLeases, SourceUsers, StagedBatch};
use quorate_api::mvccpb::KeyValue;

use super::{Transition, require};
use crate::apply::adopt::is_consistent;
use crate::apply::checks::Rejection;
use crate::apply::{Lease, LeaseChange, TokenChange, lease};
use crate::auth::{Auth, Touched};
use crate::backend::{Family, View};
use crate::mvcc::rows::{NEVER_REACHED, etcd_row_checksum, etcd_tombstone};
use crate::mvcc::{Error, Revision};
use crate::standby::{Phase, group};
use crate::validate::LEASE_TTL_SECONDS_MAX;

/// The TTL of a lease that a key refers to, until the leader has asked the source. It matters only if the source is lost before that.
const PLACEHOLDER_TTL_SECONDS: i64 = 60;

/// The slots of the ring. A standby forwards far fewer lease requests during one call to its source.
const LEASE_CHANGES_MAX: u64 = 1 << 14;

fn lease_change_key(number: u64) -> Bytes {
    [&b"standby#"[..], &(number % LEASE_CHANGES_MAX).to_be_bytes()].concat().into()
}

fn staged_key(chunk: u32) -> Bytes {
    [&b"standby/"[..], &chunk.to_be_bytes()].concat().into()
}

/// The content of a version, if it is valid.
fn decode(version: &KeyVersion) -> Option<KeyValue> {
    let kv = KeyValue::decode(version.kv.clone()).ok().filter(|kv| !kv.key.is_empty())?;
    (version.revision < NEVER_REACHED && (version.deleted || is_consistent(&kv, version.revision))).then_some(kv)
}

impl Transition<'_, '_> {
    /// Stages a chunk, or applies its batch if it is the last. A snapshot has gaps where it was compacted, but a followed history has none.
    pub(super) fn replay(&mut self, chunk: ReplayChunk) -> Result<(), Rejection> {
        let (is_seeding, revision) = (self.state.phase() == Phase::Seeding, self.turn.machine.revision());
        require(chunk.after == revision && !self.state.diverged)?;
        let continues = |staged: &StagedBatch| (staged.id, staged.chunks) == (chunk.batch, chunk.chunk);
        let staged = self.state.staged.filter(|staged| chunk.chunk > 0 && continues(staged));
        require(staged.is_some() || chunk.chunk == 0)?;
        let mut last = staged.map_or((revision, u32::MAX), |staged| (staged.revision, staged.sub));
        let mut leases = BTreeSet::new();
        for version in &chunk.versions {
            let (at, kv) = ((version.revision, version.sub), decode(version));
            require(kv.is_some() && at > last && (is_seeding || at.0 <= last.0 + 1))?;
            last = at;
            leases.extend(kv.map(|kv| kv.lease).filter(|lease| *lease != 0 && !is_seeding));
        }
        if chunk.chunk == 0 {
            self.discard_staged();
        }
        for id in leases {
            if !self.turn.machine.leases.contains_key(&id) {
                self.store_lease(id, PLACEHOLDER_TTL_SECONDS);
            }
        }
        if chunk.more {
            self.turn.rows.put(Family::Meta, staged_key(chunk.chunk), chunk.encode_to_vec().into());
            self.state.staged =
                Some(StagedBatch { id: chunk.batch, chunks: chunk.chunk + 1, revision: last.0, sub: last.1 });
            return Ok(());
        }
        for key in (0..chunk.chunk).map(staged_key) {
            let row = self.turn.rows.get(Family::Meta, &key).map_err(Error::from)?;
            let staged = row.and_then(|row| ReplayChunk::decode(row).ok());
            let staged = staged.ok_or_else(|| Error::malformed(Family::Meta, &key, "it is not a staged chunk"))?;
            self.write_versions(staged.versions)?;
        }
        self.discard_staged();
        Ok(self.write_versions(chunk.versions)?)
    }

    fn write_versions(&mut self, versions: Vec<KeyVersion>) -> Result<(), Error> {
        for version in versions {
            let kv =
                decode(&version).ok_or_else(|| Error::malformed(Family::Meta, b"standby/", "a version is invalid"))?;
            self.turn.adopt_revision(version.revision);
            let at = Revision::new(version.revision, version.sub.into());
            if let Some(position) = &mut self.group().source_position {
                let row = if version.deleted { etcd_tombstone(kv.key.clone()).into() } else { version.kv.clone() };
                position.add_key(etcd_row_checksum(at, version.deleted, &row).1);
                position.revision = version.revision;
            }
            self.turn.write_version(at, version.deleted, kv, version.kv)?;
            self.turn.rows.relieve()?;
        }
        Ok(())
    }

    pub(super) fn discard_staged(&mut self) {
        for chunk in 0..self.state.staged.take().map_or(0, |staged| staged.chunks) {
            self.turn.rows.delete(Family::Meta, staged_key(chunk));
        }
    }

    /// Like `copy_leases`, but an older response of the source cannot undo a grant or a revocation that this standby has acknowledged.
    pub(super) fn update_leases(&mut self, update: LeaseUpdate) -> Result<(), Rejection> {
        let (mut leases, next) = (update.leases.unwrap_or_default(), group(&self.state).lease_changes);
        require(next.checked_sub(update.seen).is_some_and(|since| since <= LEASE_CHANGES_MAX) && !self.state.diverged)?;
        let changed = (update.seen..next).map(|number| self.turn.rows.get(Family::Meta, &lease_change_key(number)));
        let changed: BTreeSet<Bytes> =
            changed.filter_map(Result::transpose).collect::<Result<_, _>>().map_err(Error::from)?;
        let is_current = |id: &i64| !changed.contains(&id.to_be_bytes()[..]);
        let ids = leases.granted.iter().map(|lease| lease.id).chain(leases.revoked.iter().copied());
        let forwarded: Vec<i64> = ids.filter(|_| update.forwarded).collect();
        require(forwarded.iter().all(is_current))?;
        leases.granted.retain(|lease| is_current(&lease.id));
        leases.revoked.retain(is_current);
        self.copy_leases(leases)?;
        for (number, id) in (next..).zip(forwarded) {
            self.turn.rows.put(Family::Meta, lease_change_key(number), Bytes::copy_from_slice(&id.to_be_bytes()));
            self.group().lease_changes = number + 1;
        }
        Ok(())
    }

    /// Adds, corrects and removes leases. The keys of a revoked lease are deleted by the source's revision, not here.
    pub(super) fn copy_leases(&mut self, leases: SourceLeases) -> Result<(), Rejection> {
        require(leases.granted.iter().all(|lease| lease.id != 0 && (1..=LEASE_TTL_SECONDS_MAX).contains(&lease.ttl)))?;
        for lease in leases.granted {
            self.store_lease(lease.id, lease.ttl);
        }
        for id in leases.revoked {
            let mut has_keys = false;
            lease::each_attached(&self.turn.rows, id, &[], |_| {
                has_keys = true;
                Ok(false)
            })?;
            if !has_keys && let Some(before) = self.turn.machine.leases.remove(&id) {
                self.turn.rows.delete(Family::Lease, lease::row_key(id));
                self.turn.record_lease(id, Some(before), None);
                self.turn.leases.push(LeaseChange::Revoked { id });
            }
        }
        Ok(())
    }

    fn store_lease(&mut self, id: i64, ttl_seconds: i64) {
        let before = self.turn.machine.leases.get(&id).copied();
        if before.is_some_and(|lease| lease.ttl_seconds == ttl_seconds) {
            return;
        }
        let lease = Lease { ttl_seconds, grant_index: self.turn.machine.applied.index };
        self.turn.machine.leases.insert(id, lease);
        self.turn.rows.put(Family::Lease, lease::row_key(id), lease.encode());
        self.turn.record_lease(id, before, Some(lease));
        self.turn.leases.push(LeaseChange::Granted { id, ttl_seconds, grant_index: lease.grant_index });
    }

    /// Replaces the users and roles, and revokes the tokens that the source's changes have invalidated.
    pub(super) fn copy_users(&mut self, source: SourceUsers) -> Result<(), Rejection> {
        let Some(auth) = Auth::from_message(source) else { return require(false) };
        let before = std::mem::replace(&mut self.turn.machine.auth, Arc::new(auth));
        let after = self.turn.machine.auth.clone();
        let owned = |names: BTreeSet<&str>| names.into_iter().map(str::to_owned).collect();
        let (users, roles) =
            (before.users().chain(after.users()).collect(), before.roles().chain(after.roles()).collect());
        let touched = Touched { users: owned(users), roles: owned(roles) };
        self.turn.record_auth(&before, &touched);
        self.turn.store_auth(&touched);
        let changed = before.users().filter(|user| before.proof(user) != after.proof(user));
        self.turn.tokens.extend(changed.map(|user| TokenChange::Revoked { user: user.to_owned() }));
        self.turn.tokens.extend((!after.is_enabled()).then_some(TokenChange::RevokedAll));
        Ok(())
    }
}
