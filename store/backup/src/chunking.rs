//! Content-defined chunking of rows into parts. Boundaries depend only on the rows, so the same rows give the same
//! parts even if earlier rows were added or removed.

/// Smallest size of a part, so that a destination does not fill up with tiny objects.
pub const PART_BYTES_MIN: usize = 1 << 20;
/// Average size of a part.
const PART_BYTES_MEAN: u64 = 4 << 20;
/// Largest size of a part; only a single row can exceed it.
pub const PART_BYTES_MAX: usize = 8 << 20;

/// Whether a part of `part_bytes` ends with this last row, which has this key and length.
pub fn ends(part_bytes: usize, key: &[u8], row_bytes: usize) -> bool {
    if part_bytes < PART_BYTES_MIN {
        return false;
    }
    // A long row is as likely to end a part as several short rows with the same total length.
    let threshold = (u64::MAX / PART_BYTES_MEAN).saturating_mul(row_bytes as u64);
    part_bytes >= PART_BYTES_MAX || mixed(key) < threshold
}

/// FNV-1a with MurmurHash3's finalizer. Without the finalizer, consecutive keys would have similar hashes.
fn mixed(key: &[u8]) -> u64 {
    let hash = key
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The first and last row of each part, and its size.
    fn parts(rows: impl IntoIterator<Item = u64>, row_bytes: usize) -> BTreeSet<(u64, u64, usize)> {
        let mut parts = BTreeSet::new();
        let (mut first, mut last, mut bytes) = (None, 0, 0);
        for row in rows {
            bytes += row_bytes;
            last = row;
            first.get_or_insert(row);
            if ends(bytes, &row.to_be_bytes(), row_bytes) {
                parts.insert((first.take().unwrap(), row, std::mem::take(&mut bytes)));
            }
        }
        parts.extend(first.map(|first| (first, last, bytes)));
        parts
    }

    #[test]
    fn part_sizes_stay_within_their_bounds_and_near_their_mean() {
        for row_bytes in [100, 3_000, 200_000] {
            let found = parts(0..300_000_000 / row_bytes as u64, row_bytes);
            let sizes: Vec<usize> = found.iter().map(|(.., bytes)| *bytes).collect();
            let mean = sizes.iter().sum::<usize>() / sizes.len();
            assert!(((3 << 20)..(5 << 20)).contains(&mean), "{mean} with rows of {row_bytes}");
            assert!(sizes.iter().all(|bytes| *bytes < PART_BYTES_MAX + row_bytes));
            assert!(sizes.iter().rev().skip(1).all(|bytes| *bytes >= PART_BYTES_MIN) || sizes.len() == 1);
        }
    }

    #[test]
    fn added_and_removed_rows_change_only_the_parts_around_them() {
        let (row_bytes, rows) = (1_000, 0..300_000);
        let before = parts(rows.clone(), row_bytes);
        let gone = [7, 100_000, 200_000];
        let after = parts(rows.filter(|row| !gone.contains(row)).chain(300_000..301_000), row_bytes);
        let new = after.difference(&before).count();
        assert!(new <= 15 && after.len() > 50, "{new} of {} parts are new", after.len());
    }
}
