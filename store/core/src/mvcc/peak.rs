//! The size that `Status` reports as `dbSize`. In etcd this is the file size, which never shrinks although free pages
//! are reused. Quorate reports the highest size in use since the last defragmentation. It is local to each member, and
//! no decision depends on it.

use bytes::{Buf, BufMut};

use super::Error;
use super::rows::{FORMAT, body};
use crate::backend::{Family, View, WriteBatch};

/// The highest size in use since the last defragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peak {
    bytes: u64,
}

impl Peak {
    const KEY: &'static [u8] = b"peak";
    /// The row that older versions stored instead: the total size compacted since the last defragmentation. The peak
    /// cannot be derived from it, so such a database starts from its current size in use.
    const SUM_KEY: &'static [u8] = b"unreclaimed";

    /// The peak after a defragmentation.
    pub fn new(in_use_bytes: u64) -> Peak {
        Peak { bytes: in_use_bytes }
    }

    /// Loads the peak from `view`, given its current size in use.
    ///
    /// # Errors
    /// A backend error or a malformed row.
    pub fn load(view: &dyn View, in_use_bytes: u64) -> Result<Peak, Error> {
        let mut peak = Peak::new(in_use_bytes);
        if let Some(value) = view.get(Family::Meta, Peak::KEY)? {
            peak.raise(body(Family::Meta, Peak::KEY, &value, 8)?.get_u64());
        }
        Ok(peak)
    }

    pub fn bytes(self) -> u64 {
        self.bytes
    }

    /// Raises the peak to this size in use, if it is higher.
    pub fn raise(&mut self, in_use_bytes: u64) {
        self.bytes = self.bytes.max(in_use_bytes);
    }

    /// Must be written with every change that lowers the size in use or the peak. At other times the peak follows from
    /// the size in use.
    pub fn store(self, batch: &mut WriteBatch) {
        let mut value = Vec::with_capacity(9);
        value.put_u8(FORMAT);
        value.put_u64(self.bytes);
        batch.put(Family::Meta, Peak::KEY, value);
        batch.delete(Family::Meta, Peak::SUM_KEY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Memory;

    #[test]
    fn the_peak_survives_a_restart_and_is_reset_by_a_defragmentation() {
        let mut rows = Memory::default();
        let mut peak = Peak::load(&rows, 100).unwrap();
        peak.raise(700);
        peak.raise(300);
        let mut batch = WriteBatch::default();
        peak.store(&mut batch);
        rows.write(&batch);
        assert_eq!(Peak::load(&rows, 300).unwrap().bytes(), 700);
        assert_eq!(Peak::load(&rows, 900).unwrap().bytes(), 900, "it grew since the row was written");
        let mut batch = WriteBatch::default();
        Peak::new(300).store(&mut batch);
        rows.write(&batch);
        assert_eq!(Peak::load(&rows, 300).unwrap().bytes(), 300);
    }

    /// Version 1 of the rows stored this as eight bytes without a format byte.
    #[test]
    fn a_database_with_the_legacy_compaction_sum_starts_from_its_size_in_use() {
        let mut rows = Memory::default();
        let mut batch = WriteBatch::default();
        batch.put(Family::Meta, &b"unreclaimed"[..], 2_147_483_648_u64.to_be_bytes().to_vec());
        rows.write(&batch);
        let peak = Peak::load(&rows, 20_480).unwrap();
        assert_eq!(peak.bytes(), 20_480);
        let mut batch = WriteBatch::default();
        peak.store(&mut batch);
        rows.write(&batch);
        assert_eq!(
            rows.get(Family::Meta, b"unreclaimed").unwrap(),
            None,
            "the legacy row is deleted, so an older version cannot add to it"
        );
    }
}
