//! The number of keys in each block of adjacent keys, at one revision. Copy-on-write: a modified copy shares all
//! unchanged groups.

use std::sync::Arc;

use bytes::Bytes;

/// Approximate memory overhead of a block's start key: the handle, the allocation and the reference count.
const START_BYTES: usize = 96;

/// The keys from `start` to the start of the next block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Block {
    pub start: Bytes,
    pub keys: u32,
}

/// Divides keys into blocks, and makes the blocks larger if they need too much memory.
#[derive(Debug)]
pub(super) struct Cutter {
    blocks: Vec<Block>,
    /// The number of keys in a full block.
    width: usize,
    /// Memory used by the start keys.
    bytes: usize,
    bytes_max: usize,
}

impl Cutter {
    /// The first block begins at `start`.
    pub fn new(start: &[u8], width: usize, bytes_max: usize) -> Cutter {
        let first = Block { start: Bytes::copy_from_slice(start), keys: 0 };
        Cutter { blocks: vec![first], width, bytes: 0, bytes_max }
    }

    /// Adds the next key, in order.
    pub fn push(&mut self, key: &[u8]) {
        match self.blocks.last_mut() {
            Some(last) if (last.keys as usize) < self.width => last.keys += 1,
            _ => {
                self.blocks.push(Block { start: Bytes::copy_from_slice(key), keys: 1 });
                self.bytes += START_BYTES + key.len();
                if self.bytes > self.bytes_max {
                    self.widen();
                }
            }
        }
    }

    /// Merges each pair of blocks.
    fn widen(&mut self) {
        let pairs = self
            .blocks
            .chunks(2)
            .map(|pair| Block { start: pair[0].start.clone(), keys: pair.iter().map(|block| block.keys).sum() });
        self.blocks = pairs.collect();
        self.width *= 2;
        self.bytes = self.blocks.iter().map(|block| START_BYTES + block.start.len()).sum();
    }

    pub fn into_blocks(self) -> Vec<Block> {
        self.blocks
    }
}

/// A run of adjacent blocks.
#[derive(Debug, Clone)]
struct Group {
    /// The start key of each block. Shared between copies that differ only in their counts.
    starts: Arc<[Bytes]>,
    /// Approximate memory of `starts`.
    start_bytes: usize,
    /// The number of keys in each block.
    keys: Vec<u32>,
    /// Their sum.
    total: usize,
}

impl Group {
    fn new(blocks: &[Block]) -> Arc<Group> {
        let keys: Vec<u32> = blocks.iter().map(|block| block.keys).collect();
        Arc::new(Group {
            starts: blocks.iter().map(|block| block.start.clone()).collect(),
            start_bytes: blocks.iter().map(|block| START_BYTES + block.start.len()).sum(),
            total: keys.iter().map(|keys| *keys as usize).sum(),
            keys,
        })
    }

    /// Splits blocks into groups of about `width` blocks each.
    fn of_all(blocks: &[Block], width: usize) -> Vec<Arc<Group>> {
        let groups = if blocks.len() > 2 * width { blocks.len() / width } else { 1 };
        blocks.chunks(blocks.len().div_ceil(groups)).map(Group::new).collect()
    }

    fn blocks(&self) -> impl Iterator<Item = Block> + '_ {
        self.starts.iter().zip(&self.keys).map(|(start, keys)| Block { start: start.clone(), keys: *keys })
    }

    /// Approximate memory that it does not share with `other`.
    fn bytes_beside(self: &Arc<Group>, other: Option<&Arc<Group>>) -> usize {
        let own = size_of::<Group>() + self.keys.len() * size_of::<u32>();
        match other {
            Some(other) if Arc::ptr_eq(self, other) => 0,
            Some(other) if Arc::ptr_eq(&self.starts, &other.starts) => own,
            _ => own + self.start_bytes,
        }
    }
}

/// The index of a block's group, and the block's index within that group.
type BlockIndex = (usize, usize);

/// All blocks, in groups, so that a count sums few numbers and a change copies only the counts of its group.
///
/// Invariant: the first block starts before all keys. After [`Blocks::settle`] no block has more than twice `width`
/// keys, and any two adjacent blocks in a group have more than half of `width` together. The number of blocks is
/// therefore proportional to the number of keys.
#[derive(Debug, Clone)]
pub(super) struct Blocks {
    groups: Vec<Arc<Group>>,
    /// The number of keys in a new block, and of blocks in a new group.
    width: usize,
}

/// The whole blocks within some bounds.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Inside {
    pub from: Bytes,
    /// `None` = all keys from `from` on are in these blocks.
    pub to: Option<Bytes>,
    pub keys: usize,
}

impl Inside {
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from[..] <= *key && self.to.as_ref().is_none_or(|to| *key < to[..])
    }
}

impl Blocks {
    /// Takes the blocks of a cutter that started before all keys.
    pub fn new(cutter: Cutter) -> Blocks {
        assert!(cutter.blocks[0].start.is_empty(), "every key has a block");
        Blocks { groups: Group::of_all(&cutter.blocks, cutter.width), width: cutter.width }
    }

    pub fn width(&self) -> usize {
        self.width
    }

    /// The number of all keys.
    pub fn keys(&self) -> usize {
        self.groups.iter().map(|group| group.total).sum()
    }

    /// Approximate memory that it does not share with `other`.
    pub fn bytes_beside(&self, other: Option<&Blocks>) -> usize {
        let mut others = other.map(|other| &other.groups[..]).unwrap_or_default().iter().peekable();
        let mut bytes = self.groups.len() * size_of::<Arc<Group>>();
        for group in &self.groups {
            while others.next_if(|other| other.starts[0] < group.starts[0]).is_some() {}
            let same = others.peek().copied().filter(|other| other.starts[0] == group.starts[0]);
            bytes += group.bytes_beside(same);
        }
        bytes
    }

    /// The block that has, or would have, this key.
    fn locate(&self, key: &[u8]) -> BlockIndex {
        let group = self.groups.partition_point(|group| group.starts[0][..] <= *key) - 1;
        let block = self.groups[group].starts.partition_point(|start| start[..] <= *key) - 1;
        (group, block)
    }

    fn start(&self, (group, block): BlockIndex) -> &Bytes {
        &self.groups[group].starts[block]
    }

    fn next(&self, (group, block): BlockIndex) -> Option<BlockIndex> {
        if block + 1 < self.groups[group].starts.len() {
            return Some((group, block + 1));
        }
        (group + 1 < self.groups.len()).then_some((group + 1, 0))
    }

    /// The number of keys before a block.
    fn before(&self, (group, block): BlockIndex) -> usize {
        let groups: usize = self.groups[..group].iter().map(|group| group.total).sum();
        let blocks: usize = self.groups[group].keys[..block].iter().map(|keys| *keys as usize).sum();
        groups + blocks
    }

    /// The whole blocks from `lower` to `upper` (exclusive; `None` = to the end), if there are any.
    pub fn inside(&self, lower: &[u8], upper: Option<&[u8]>) -> Option<Inside> {
        let first = self.locate(lower);
        let from = if self.start(first) == lower { first } else { self.next(first)? };
        let to = upper.map(|upper| self.locate(upper));
        if to.is_some_and(|to| to <= from) {
            return None;
        }
        let keys = to.map_or_else(|| self.keys(), |to| self.before(to)) - self.before(from);
        Some(Inside { from: self.start(from).clone(), to: to.map(|to| self.start(to).clone()), keys })
    }

    /// Records that a key was created (1) or deleted (-1). Returns false for a delete from an empty block.
    pub fn change(&mut self, key: &[u8], change: i32) -> bool {
        let (group, block) = self.locate(key);
        let group = Arc::make_mut(&mut self.groups[group]);
        let Some(keys) = group.keys[block].checked_add_signed(change) else { return false };
        group.total = group.total - group.keys[block] as usize + keys as usize;
        group.keys[block] = keys;
        true
    }

    /// Splits blocks that have grown too large, and merges small ones. `original` holds the blocks before the changes.
    /// `divide` recounts a key range into new blocks. Returns false if a recount differs from the recorded count.
    pub fn settle<E>(
        &mut self,
        original: &Blocks,
        mut divide: impl FnMut(&[u8], Option<&[u8]>) -> Result<Vec<Block>, E>,
    ) -> Result<bool, E> {
        // Iterate backwards, so that the indexes of the remaining groups stay valid.
        for at in (0..original.groups.len()).rev() {
            if Arc::ptr_eq(&self.groups[at], &original.groups[at]) {
                continue;
            }
            let mut last = at;
            if self.is_uneven(at) {
                let Some(blocks) = self.even(at, &mut divide)? else { return Ok(false) };
                let groups = Group::of_all(&blocks, self.width);
                last = at + groups.len() - 1;
                drop(self.groups.splice(at..=at, groups));
            }
            self.join(last);
            if let Some(previous) = at.checked_sub(1) {
                self.join(previous);
            }
        }
        Ok(true)
    }

    fn are_small(&self, one: u32, other: u32) -> bool {
        one as usize + other as usize <= self.width / 2
    }

    fn is_uneven(&self, group: usize) -> bool {
        let keys = &self.groups[group].keys;
        keys.iter().any(|keys| *keys as usize > 2 * self.width)
            || keys.windows(2).any(|pair| self.are_small(pair[0], pair[1]))
    }

    /// The blocks of a group after splitting and merging; `None` if a recount differs from a block's recorded count.
    fn even<E>(
        &self,
        group: usize,
        divide: &mut impl FnMut(&[u8], Option<&[u8]>) -> Result<Vec<Block>, E>,
    ) -> Result<Option<Vec<Block>>, E> {
        let after = self.groups.get(group + 1).map(|next| &next.starts[0]);
        let starts = &self.groups[group].starts;
        let mut blocks = Vec::with_capacity(starts.len());
        for (number, block) in self.groups[group].blocks().enumerate() {
            if block.keys as usize <= 2 * self.width {
                self.append(&mut blocks, block);
                continue;
            }
            let end = starts.get(number + 1).or(after);
            let parts = divide(&block.start, end.map(|end| &end[..]))?;
            if parts.iter().map(|part| part.keys as usize).sum::<usize>() != block.keys as usize {
                return Ok(None);
            }
            blocks.extend(parts);
        }
        Ok(Some(blocks))
    }

    /// Appends a block, or adds its keys to the last one if both are small.
    fn append(&self, blocks: &mut Vec<Block>, block: Block) {
        match blocks.last_mut() {
            Some(last) if self.are_small(last.keys, block.keys) => last.keys += block.keys,
            _ => blocks.push(block),
        }
    }

    /// Merges two adjacent groups if they are small.
    fn join(&mut self, first: usize) {
        let Some([one, other]) = self.groups.get(first..first + 2) else { return };
        if one.keys.len() + other.keys.len() > self.width {
            return;
        }
        let mut blocks = Vec::new();
        one.blocks().chain(other.blocks()).for_each(|block| self.append(&mut blocks, block));
        drop(self.groups.splice(first..first + 2, [Group::new(&blocks)]));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::convert::Infallible;

    use proptest::prelude::*;

    use super::*;

    type Keys = BTreeSet<Vec<u8>>;

    fn cut(keys: &Keys, start: &[u8], end: Option<&[u8]>, width: usize) -> Cutter {
        let mut cutter = Cutter::new(start, width, usize::MAX);
        let inside = keys.iter().filter(|key| &key[..] >= start && end.is_none_or(|end| &key[..] < end));
        inside.for_each(|key| cutter.push(key));
        cutter
    }

    /// Applies the changes to both the blocks and the model, and settles the blocks.
    fn change(blocks: &mut Blocks, keys: &mut Keys, changes: impl IntoIterator<Item = (Vec<u8>, bool)>) {
        let original = blocks.clone();
        for (key, creates) in changes {
            if creates && keys.insert(key.clone()) {
                assert!(blocks.change(&key, 1));
            } else if !creates && keys.remove(&key) {
                assert!(blocks.change(&key, -1));
            }
        }
        let width = blocks.width();
        let divide = |start: &[u8], end: Option<&[u8]>| Ok::<_, Infallible>(cut(keys, start, end, width).into_blocks());
        assert_eq!(blocks.settle(&original, divide), Ok(true));
    }

    fn check(blocks: &Blocks, keys: &Keys) {
        let all: Vec<Block> = blocks.groups.iter().flat_map(|group| group.blocks()).collect();
        assert!(all[0].start.is_empty() && all.is_sorted_by(|one, other| one.start < other.start));
        for (number, block) in all.iter().enumerate() {
            let end = all.get(number + 1).map(|next| &next.start[..]);
            let found = keys.iter().filter(|key| key[..] >= block.start[..] && end.is_none_or(|end| &key[..] < end));
            assert_eq!(found.count(), block.keys as usize, "from {:?} to {end:?}", block.start);
        }
        assert_eq!(blocks.keys(), keys.len());
        for at in 0..blocks.groups.len() {
            assert!(!blocks.is_uneven(at), "group {at} of {blocks:?}");
        }
        let lengths = |pair: &[Arc<Group>]| pair[0].keys.len() + pair[1].keys.len();
        assert!(blocks.groups.windows(2).all(|pair| lengths(pair) > blocks.width), "{blocks:?}");
    }

    fn key(number: u16) -> Vec<u8> {
        // Of different lengths.
        number.to_string().into_bytes()
    }

    proptest! {
        #[test]
        fn the_counts_match_the_keys_after_any_changes(
            width in 2usize..6,
            begins_with in prop::collection::btree_set(0u16..500, 0..200),
            turns in prop::collection::vec(
                prop::collection::vec((0u16..500, prop::bool::weighted(0.6)), 0..60),
                0..12,
            ),
            bounds in prop::collection::vec((0u16..500, prop::option::of(0u16..500)), 1..20),
        ) {
            let mut keys: Keys = begins_with.into_iter().map(key).collect();
            let mut blocks = Blocks::new(cut(&keys, &[], None, width));
            check(&blocks, &keys);
            for turn in turns {
                change(&mut blocks, &mut keys, turn.into_iter().map(|(number, creates)| (key(number), creates)));
                check(&blocks, &keys);
                for (lower, upper) in &bounds {
                    let (lower, upper) = (key(*lower), upper.map(key));
                    let Some(inside) = blocks.inside(&lower, upper.as_deref()) else { continue };
                    prop_assert!(inside.from >= lower);
                    prop_assert_eq!(inside.to.is_none(), upper.is_none());
                    prop_assert!(inside.to.as_ref().is_none_or(|to| upper.as_ref().is_some_and(|upper| to <= upper)));
                    prop_assert_eq!(keys.iter().filter(|key| inside.contains(key)).count(), inside.keys);
                }
            }
            let all: Vec<_> = keys.iter().map(|key| (key.clone(), false)).collect();
            change(&mut blocks, &mut keys, all);
            prop_assert_eq!((blocks.groups.len(), blocks.groups[0].keys.len()), (1, 1), "only one empty block remains");
        }
    }

    #[test]
    fn a_copy_with_few_changes_takes_little_memory() {
        let mut keys: Keys = (0..10_000).map(key).collect();
        let original = Blocks::new(cut(&keys, &[], None, 16));
        let (whole, mut copy) = (original.bytes_beside(None), original.clone());
        let handles = original.groups.len() * size_of::<usize>();
        assert_eq!(copy.bytes_beside(Some(&original)), handles);
        change(&mut copy, &mut keys, [(key(77), false)]);
        let own = copy.bytes_beside(Some(&original)) - handles;
        assert!(own > 0 && own < whole / 100, "{own} of {whole}");
        // One block grows too large and is split, so its group has new start keys.
        change(&mut copy, &mut keys, (0..40).map(|number| ([&b"5-"[..], &key(number)].concat(), true)));
        check(&copy, &keys);
        let own = copy.bytes_beside(Some(&original)) - handles;
        assert!(own < whole / 10, "{own} of {whole}");
    }

    #[test]
    fn blocks_grow_to_fit_the_memory_limit() {
        let mut cutter = Cutter::new(&[], 16, 10_000);
        let keys: Keys = (0..20_000).map(key).collect();
        keys.iter().for_each(|key| cutter.push(key));
        assert!(cutter.width >= 256 && cutter.bytes <= 10_000, "{cutter:?}");
        let blocks = Blocks::new(cutter);
        check(&blocks, &keys);
    }

    #[test]
    fn an_impossible_count_is_detected() {
        let keys: Keys = (0..10).map(key).collect();
        let mut blocks = Blocks::new(cut(&keys, &[], None, 2));
        assert!(blocks.change(b"0", -1) && blocks.change(b"0", -1) && !blocks.change(b"0", -1));
        let (original, mut blocks) = (blocks.clone(), blocks);
        assert!((0..9).all(|_| blocks.change(b"5", 1)));
        let divide = |start: &[u8], end: Option<&[u8]>| Ok::<_, Infallible>(cut(&keys, start, end, 2).into_blocks());
        assert_eq!(blocks.settle(&original, divide), Ok(false));
    }
}
