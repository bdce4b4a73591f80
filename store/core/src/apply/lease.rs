//! The replicated part of leases: which exist, and which keys are attached to them. The leader's `lease` module decides when they expire.
//!
//! Rows of `lease`: `l` ∥ id → TTL and index of the grant; `k` ∥ id ∥ user key → nothing, one for each attached key.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;

use super::checks::Rejection;
use super::overlay::Overlay;
use super::parts::KEYS_AT_ONCE;
use super::{LeaseChange, Response, Turn};
use crate::backend::{Family, View};
use crate::command::Expiry;
use crate::log::Index;
use crate::mvcc::rows::{FORMAT, body};
use crate::mvcc::{Error, read};
use crate::validate;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// As granted.
    pub ttl_seconds: i64,
    /// Raft index of the grant.
    pub grant_index: Index,
}

impl Lease {
    const BYTES: usize = 17;

    pub(super) fn encode(&self) -> Bytes {
        let mut value = Vec::with_capacity(Lease::BYTES);
        value.put_u8(FORMAT);
        value.put_i64(self.ttl_seconds);
        value.put_u64(self.grant_index);
        value.into()
    }
}

pub(super) fn row_key(id: i64) -> Bytes {
    [&b"l"[..], &id.to_be_bytes()].concat().into()
}

/// Start (inclusive) and end (exclusive) of the rows of attached keys.
pub(super) const ATTACHED: &[u8] = b"k";
pub(super) const AFTER_ATTACHED: &[u8] = b"l";

fn attached_prefix(id: i64) -> [u8; 9] {
    let mut prefix = [b'k'; 9];
    prefix[1..].copy_from_slice(&id.to_be_bytes());
    prefix
}

pub(super) fn attached_key(id: i64, key: &[u8]) -> Bytes {
    [&attached_prefix(id)[..], key].concat().into()
}

/// Does nothing for lease 0.
pub(super) fn attach(rows: &mut Overlay<'_>, lease: i64, key: &[u8]) {
    if lease != 0 {
        rows.put(Family::Lease, attached_key(lease, key), Bytes::new());
    }
}

/// Does nothing for lease 0.
pub(super) fn detach(rows: &mut Overlay<'_>, lease: i64, key: &[u8]) {
    if lease != 0 {
        rows.delete(Family::Lease, attached_key(lease, key));
    }
}

/// The keys attached to a lease, in key order; none for a lease that does not exist.
///
/// # Errors
/// A backend error, or the keys exceed the memory budget.
pub fn attached_keys(view: &dyn View, id: i64) -> Result<Vec<Bytes>, Error> {
    let mut keys = Vec::new();
    each_attached(view, id, &[], |key| {
        if !view.admits(size_of::<Bytes>() + key.len()) {
            return Err(Error::NoRoom);
        }
        keys.push(Bytes::copy_from_slice(key));
        Ok(true)
    })?;
    Ok(keys)
}

/// Visits the keys attached to a lease in key order, starting at or after `from`, until `visit` returns false.
///
/// # Errors
/// An error from `visit` or the backend.
pub fn each_attached(
    view: &dyn View,
    id: i64,
    from: &[u8],
    mut visit: impl FnMut(&[u8]) -> Result<bool, Error>,
) -> Result<(), Error> {
    let (first, after) = (attached_key(id, from), attached_after(id));
    let mut cursor = view.cursor(Family::Lease, &first, Some(&after))?;
    while let Some(row) = cursor.next()? {
        if !visit(&row.key[attached_prefix(id).len()..])? {
            break;
        }
    }
    Ok(())
}

/// The exclusive upper bound of a lease's attached keys. Handles an id with all bits set.
fn attached_after(id: i64) -> Vec<u8> {
    match u64::from_be_bytes(id.to_be_bytes()).checked_add(1) {
        Some(next) => [&b"k"[..], &next.to_be_bytes()].concat(),
        None => b"l".to_vec(),
    }
}

pub(super) fn load(view: &dyn View) -> Result<BTreeMap<i64, Lease>, Error> {
    let mut leases = BTreeMap::new();
    each_lease(view, |id, lease| {
        leases.insert(id, lease);
        Ok::<(), Error>(())
    })?;
    Ok(leases)
}

/// Visits the leases in the order of their ids as unsigned numbers.
///
/// # Errors
/// An error from `visit` or the backend, or a malformed row.
pub fn each_lease<E: From<Error>>(
    view: &dyn View,
    mut visit: impl FnMut(i64, Lease) -> Result<(), E>,
) -> Result<(), E> {
    let mut cursor = view.cursor(Family::Lease, b"l", Some(b"m")).map_err(Error::from)?;
    while let Some(row) = cursor.next().map_err(Error::from)? {
        let bad = || Error::malformed(Family::Lease, row.key, "it is not a lease");
        let id = i64::from_be_bytes(row.key[1..].try_into().map_err(|_| bad())?);
        let mut body = body(Family::Lease, row.key, row.value, Lease::BYTES - 1)?;
        visit(id, Lease { ttl_seconds: body.get_i64(), grant_index: body.get_u64() })?;
    }
    Ok(())
}

impl Turn<'_> {
    /// Grants a lease. The member that proposed this has chosen the id, and raised the TTL to its minimum, which depends on the election
    /// timeout.
    pub(super) fn lease_grant(&mut self, request: &pb::LeaseGrantRequest) -> Result<Response, Rejection> {
        let over = self.is_over_quota(super::quota::LEASE_COST_BYTES);
        let pb::LeaseGrantRequest { ttl, id } = *request;
        if id == 0 {
            return Err(ApiError::LeaseNotFound.into());
        }
        validate::lease_grant(request)?;
        if self.machine.leases.contains_key(&id) {
            return Err(ApiError::LeaseExist.into());
        }
        let lease = Lease { ttl_seconds: ttl, grant_index: self.machine.grant_index() };
        self.machine.leases.insert(id, lease);
        self.rows.put(Family::Lease, row_key(id), lease.encode());
        self.record_lease(id, None, Some(lease));
        self.leases.push(LeaseChange::Granted { id, ttl_seconds: ttl, grant_index: lease.grant_index });
        let response = pb::LeaseGrantResponse { header: self.header(), id, ttl, error: String::new() };
        self.respond(over, Response::LeaseGrant(response))
    }

    /// Revokes a lease. A revocation that the leader proposed on expiry takes effect only for the same grant, and only
    /// in that leader's term.
    pub(super) fn lease_revoke(&mut self, id: i64, expiry: Option<Expiry>) -> Result<Response, Rejection> {
        let lease = self.machine.leases.get(&id).copied();
        if let Some(Expiry { grant_index, term }) = expiry {
            let current = lease.is_some_and(|lease| lease.grant_index == grant_index);
            if !current || term != self.machine.applied.term {
                return Ok(Response::Done);
            }
        }
        if lease.is_none() {
            return Err(ApiError::LeaseNotFound.into());
        }
        let mut writer = self.writer();
        let mut next = Vec::new();
        loop {
            let mut keys = Vec::new();
            each_attached(writer.rows, id, &next, |key| {
                keys.push(Bytes::copy_from_slice(key));
                Ok(keys.len() < KEYS_AT_ONCE)
            })?;
            for key in &keys {
                let row = read::lookup(writer.rows, key)?;
                let row = row.filter(|row| row.lease == id);
                let row = row.ok_or_else(|| {
                    Error::malformed(Family::Lease, &attached_key(id, key), "it refers to a key that is not attached")
                })?;
                writer.delete(key, &row);
                writer.rows.relieve().map_err(Error::from)?;
            }
            match keys.last() {
                Some(last) if keys.len() == KEYS_AT_ONCE => next = [&last[..], b"\0"].concat(),
                _ => break,
            }
        }
        writer.finish();
        self.machine.leases.remove(&id);
        self.rows.delete(Family::Lease, row_key(id));
        self.record_lease(id, lease, None);
        self.leases.push(LeaseChange::Revoked { id });
        Ok(Response::LeaseRevoke(pb::LeaseRevokeResponse { header: self.header() }))
    }

    /// Gives each lease its full TTL. It counts as a new grant, so that an expiry that was proposed earlier has no effect.
    pub(super) fn restart_leases(&mut self) {
        let grant_index = self.machine.applied.index;
        for (&id, granted) in &mut self.machine.leases {
            granted.grant_index = grant_index;
            self.rows.put(Family::Lease, row_key(id), granted.encode());
            self.leases.push(LeaseChange::Granted { id, ttl_seconds: granted.ttl_seconds, grant_index });
        }
    }
}
