//! Leases, users and roles as rows of etcd's database, the form in which the change log and backups contain them.

use bytes::Bytes;
use prost::Message;
use quorate_api::changes::row_hash;
use quorate_api::leasepb;

use crate::apply::{Lease, Machine, each_lease};
use crate::auth::{Auth, Touched};
use crate::backend::View;
use crate::mvcc::Error;

pub(crate) const LEASES: &str = "lease";

/// Bucket, key and value. The value is empty if the row does not exist.
type Row = (&'static str, Bytes, Bytes);

/// The key and value of a row of the bucket `lease`.
pub fn lease_row(id: i64, lease: Lease) -> ([u8; 8], Vec<u8>) {
    (id.to_be_bytes(), leasepb::Lease { id, ttl: lease.ttl_seconds, remaining_ttl: 0 }.encode_to_vec())
}

/// The rows of the bucket `auth`, and those of the touched roles and users, whether or not they exist.
pub(crate) fn touched_rows(auth: &Auth, touched: &Touched) -> Vec<Row> {
    let row = |bucket, key: &str, value: Option<Vec<u8>>| -> Row {
        (bucket, Bytes::copy_from_slice(key.as_bytes()), value.unwrap_or_default().into())
    };
    let state = [
        row("auth", "authEnabled", auth.is_enabled().then(|| vec![1])),
        row("auth", "authRevision", Some(auth.revision().to_be_bytes().to_vec())),
    ];
    let role = |name: &String| row("authRoles", name, auth.to_role(name).map(|role| role.encode_to_vec()));
    let user = |name: &String| row("authUsers", name, auth.to_user(name).map(|user| user.encode_to_vec()));
    state.into_iter().chain(touched.roles.iter().map(role)).chain(touched.users.iter().map(user)).collect()
}

/// All rows of the buckets `auth`, `authRoles` and `authUsers`, sorted by bucket and key.
pub fn auth_rows(auth: &Auth) -> Vec<Row> {
    let (users, roles) = (auth.users().map(str::to_owned).collect(), auth.roles().map(str::to_owned).collect());
    let mut rows = touched_rows(auth, &Touched { users, roles });
    rows.retain(|(.., value)| !value.is_empty());
    rows
}

/// `Position::rows_hash` of a state.
pub(crate) fn rows_hash(machine: &Machine) -> u64 {
    machine
        .leases()
        .iter()
        .map(|(id, lease)| lease_hash(*id, *lease))
        .fold(users_hash(machine.auth()), u64::wrapping_add)
}

/// The part of `Position::rows_hash` that covers users and roles.
pub fn users_hash(auth: &Auth) -> u64 {
    auth_rows(auth).into_iter().map(|(bucket, key, value)| row_hash(bucket, &key, &value)).fold(0, u64::wrapping_add)
}

/// The part of `Position::rows_hash` that covers leases.
///
/// # Errors
/// A backend error or a malformed row.
pub fn leases_hash(view: &dyn View) -> Result<u64, Error> {
    let mut hash = 0_u64;
    each_lease(view, |id, lease| {
        hash = hash.wrapping_add(lease_hash(id, lease));
        Ok::<(), Error>(())
    })?;
    Ok(hash)
}

fn lease_hash(id: i64, lease: Lease) -> u64 {
    let (key, value) = lease_row(id, lease);
    row_hash(LEASES, &key, &value)
}
