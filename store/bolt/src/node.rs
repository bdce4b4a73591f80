//! A tree page under construction. In a plan it holds the keys but only the lengths of the values.

use crate::PAGE_BYTES;
use crate::page::{BRANCH, ELEMENT_BYTES, HEADER_BYTES, Header, IS_BUCKET, LEAF};

/// At most one in this many bytes of a complete leaf is unused. Any leaf of as many pages meets that.
const UNUSED_SHARE: usize = 32;

/// The content of a row, other than its key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Content<'a> {
    /// A value of `bytes` bytes. In a plan, `value` is empty.
    Value {
        bytes: usize,
        value: &'a [u8],
    },
    Bucket(&'a [u8]),
    Child(u64),
}

#[derive(Debug, Clone, Copy)]
struct Element {
    key_bytes: usize,
    value_bytes: usize,
    is_bucket: bool,
    child: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Node {
    elements: Vec<Element>,
    /// The concatenated keys and values.
    content: Vec<u8>,
    content_bytes: usize,
}

/// The space that one row needs in a page.
fn row_bytes(key: &[u8], value_bytes: usize) -> usize {
    ELEMENT_BYTES + key.len() + value_bytes
}

impl Node {
    pub fn len(&self) -> usize {
        self.elements.len()
    }

    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    fn bytes(&self) -> usize {
        HEADER_BYTES + ELEMENT_BYTES * self.elements.len() + self.content_bytes
    }

    /// The number of pages that the node occupies.
    pub fn pages(&self) -> usize {
        self.bytes().div_ceil(PAGE_BYTES)
    }

    /// Whether one more row would make it longer than a page.
    pub fn is_full_for(&self, key: &[u8], value_bytes: usize) -> bool {
        self.bytes() + row_bytes(key, value_bytes) > PAGE_BYTES
    }

    /// Whether a leaf ends before this row. One that would leave much of its last page unused takes more pages instead, or the file could
    /// be larger than etcd's own, and exceed its quota.
    pub fn ends_before(&self, key: &[u8], value_bytes: usize) -> bool {
        let allocated = self.pages() * PAGE_BYTES;
        let unused = allocated - self.bytes();
        row_bytes(key, value_bytes) > unused && unused * UNUSED_SHARE <= allocated
    }

    pub fn first_key(&self) -> &[u8] {
        &self.content[..self.elements.first().map_or(0, |first| first.key_bytes)]
    }

    pub fn push(&mut self, key: &[u8], content: Content<'_>) {
        let (value_bytes, value, is_bucket, child) = match content {
            Content::Value { bytes, value } => (bytes, value, false, 0),
            Content::Bucket(value) => (value.len(), value, true, 0),
            Content::Child(child) => (0, &[][..], false, child),
        };
        self.elements.push(Element { key_bytes: key.len(), value_bytes, is_bucket, child });
        self.content.extend_from_slice(key);
        self.content.extend_from_slice(value);
        self.content_bytes += key.len() + value_bytes;
    }

    /// The child of a branch that has exactly one row.
    pub fn only_child(&self) -> Option<u64> {
        match self.elements[..] {
            [only] => Some(only.child),
            _ => None,
        }
    }

    /// Removes and returns all rows except the last `left`. Only for branches, whose rows have no values.
    pub fn split(&mut self, left: usize) -> Node {
        let last = self.elements.split_off(self.elements.len() - left);
        let bytes: usize = last.iter().map(|element| element.key_bytes).sum();
        let content = self.content.split_off(self.content.len() - bytes);
        let last = Node { elements: last, content, content_bytes: bytes };
        let mut first = std::mem::replace(self, last);
        first.content_bytes -= bytes;
        first
    }

    pub fn clear(&mut self) {
        self.elements.clear();
        self.content.clear();
        self.content_bytes = 0;
    }

    /// Encodes the node, padded to whole pages.
    pub fn encode(&self, id: u64, is_leaf: bool, out: &mut Vec<u8>) {
        debug_assert_eq!(self.content.len(), self.content_bytes, "a plan is not written");
        let count = u16::try_from(self.elements.len()).expect("a page of 4 KiB holds fewer than 256 rows");
        let overflow = u32::try_from(self.pages() - 1).expect("rows have a limit far below 2^32 pages");
        Header { id, kind: if is_leaf { LEAF } else { BRANCH }, count, overflow }.encode(out);
        // The offset from the element to its key.
        let mut position = ELEMENT_BYTES * self.elements.len();
        let number =
            |bytes: usize| u32::try_from(bytes).expect("keys and values have limits far below 4 GiB").to_le_bytes();
        for element in &self.elements {
            if is_leaf {
                out.extend((if element.is_bucket { IS_BUCKET } else { 0 }).to_le_bytes());
                out.extend(number(position));
                out.extend(number(element.key_bytes));
                out.extend(number(element.value_bytes));
            } else {
                out.extend(number(position));
                out.extend(number(element.key_bytes));
                out.extend(element.child.to_le_bytes());
            }
            position = position + element.key_bytes + element.value_bytes - ELEMENT_BYTES;
        }
        out.extend_from_slice(&self.content);
        out.resize(out.len().next_multiple_of(PAGE_BYTES), 0);
    }
}
