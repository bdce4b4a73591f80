//! The two meta pages at the start of the file. bbolt writes them alternately: the valid one with the higher
//! transaction id is current.

use crate::Error;
use crate::page::{u32_at, u64_at};

const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;
/// Number of bytes that the checksum covers.
const CHECKED_BYTES: usize = 56;
pub(crate) const META_BYTES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Meta {
    pub page_bytes: u32,
    /// Root of the tree of buckets.
    pub root: u64,
    pub freelist: u64,
    /// The high-water mark: the id of the first page that was never used.
    pub pages: u64,
    pub transaction: u64,
}

impl Meta {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let begin = out.len();
        for number in [MAGIC, VERSION, self.page_bytes, 0] {
            out.extend(number.to_le_bytes());
        }
        let sequence = 0;
        for number in [self.root, sequence, self.freelist, self.pages, self.transaction] {
            out.extend(number.to_le_bytes());
        }
        let checksum = fnv1a(&out[begin..]);
        out.extend(checksum.to_le_bytes());
    }

    /// # Errors
    /// The bytes are not a meta page, have another version, or are corrupt.
    pub fn decode(bytes: &[u8]) -> Result<Meta, Error> {
        let whole = || -> Option<(u32, u32, Meta, u64)> {
            let meta = Meta {
                page_bytes: u32_at(bytes, 8)?,
                root: u64_at(bytes, 16)?,
                freelist: u64_at(bytes, 32)?,
                pages: u64_at(bytes, 40)?,
                transaction: u64_at(bytes, 48)?,
            };
            Some((u32_at(bytes, 0)?, u32_at(bytes, 4)?, meta, u64_at(bytes, CHECKED_BYTES)?))
        };
        match whole() {
            Some((MAGIC, VERSION, meta, checksum)) if checksum == fnv1a(&bytes[..CHECKED_BYTES]) => Ok(meta),
            Some((MAGIC, VERSION, ..)) => Err(Error::Checksum),
            Some((MAGIC, found, ..)) => Err(Error::Version { found, known: VERSION }),
            _ => Err(Error::NoDatabase),
        }
    }
}

/// FNV-1a of 64 bits.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_anywhere_is_detected() {
        let meta = Meta { page_bytes: 4096, root: 9, freelist: 2, pages: 10, transaction: 1 };
        let mut bytes = Vec::new();
        meta.encode(&mut bytes);
        assert_eq!((bytes.len(), Meta::decode(&bytes).unwrap()), (META_BYTES, meta));
        for bit in 0..META_BYTES * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(Meta::decode(&bytes).is_err(), "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        assert!((0..META_BYTES).all(|end| Meta::decode(&bytes[..end]).is_err()));
    }
}
