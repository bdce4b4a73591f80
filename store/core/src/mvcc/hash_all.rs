//! The Hash request: a checksum over all replicated rows, for comparing members manually. It also covers leases,
//! members, users, and compacted rows that are not yet deleted, so members differ while their sweeps are at different
//! points. `hash` does not have this dependency.

use super::{APPLIED_KEY, Error};
use crate::backend::{Family, View};

/// Hashes each column family's name and then its rows in order. `meta` is excluded, because some of its data differs
/// between members.
///
/// # Errors
/// A store error.
pub fn hash_all(view: &dyn View) -> Result<u32, Error> {
    let mut hash = 0;
    for family in Family::ALL.into_iter().filter(|family| *family != Family::Meta) {
        hash = crc32c::crc32c_append(hash, family.name().as_bytes());
        let mut rows = view.cursor(family, &[], None)?;
        while let Some(row) = rows.next()? {
            if row.key != APPLIED_KEY {
                hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, row.key), row.value);
            }
        }
    }
    Ok(hash)
}
