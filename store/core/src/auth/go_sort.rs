//! Orders equal elements as Go's `sort.Sort` does, which is a pattern-defeating quicksort (Orson Peters, arXiv:2106.05123).
//!
//! etcd sorts a role's permissions by their start keys, and a grant replaces only the first permission with its key. The order of equal keys
//! therefore decides what a role permits, so every constant here must equal Go's.

use std::ops::Range;

const INSERTION_LENGTH_MAX: usize = 12;
/// From this length on, the pivot is a median of medians, and a few misplaced elements are moved instead of partitioning.
const LONG: usize = 50;
const MISPLACED_MAX: usize = 5;

pub(super) fn sort<T>(items: &mut [T], is_less: fn(&T, &T) -> bool) {
    let length = items.len();
    Sorter { items, is_less }.quicksort(0..length, usize::BITS - length.leading_zeros());
}

struct Sorter<'a, T> {
    items: &'a mut [T],
    is_less: fn(&T, &T) -> bool,
}

impl<T> Sorter<'_, T> {
    fn less(&self, left: usize, right: usize) -> bool {
        (self.is_less)(&self.items[left], &self.items[right])
    }

    /// After `budget` unbalanced partitions, heapsort takes over.
    fn quicksort(&mut self, Range { mut start, mut end }: Range<usize>, mut budget: u32) {
        let (mut was_balanced, mut was_partitioned) = (true, true);
        while end - start > INSERTION_LENGTH_MAX {
            if budget == 0 {
                return self.heapsort(start, end - start);
            }
            if !was_balanced {
                self.shuffle_middle(start, end - start);
                budget -= 1;
            }
            let (mut pivot, inversions) = self.choose_pivot(start, end - start);
            // All comparisons of four medians were inversions.
            let is_descending = inversions == 12;
            if is_descending {
                self.items[start..end].reverse();
                pivot = end - 1 - (pivot - start);
            }
            if was_balanced && was_partitioned && (inversions == 0 || is_descending) && self.move_misplaced(start, end)
            {
                return;
            }
            let is_minimum = start > 0 && !self.less(start - 1, pivot);
            self.items.swap(start, pivot);
            if is_minimum {
                start = self.partition(start, end, |sorter, at| !sorter.less(start, at)).0;
                continue;
            }
            let (boundary, has_swapped) = self.partition(start, end, |sorter, at| sorter.less(at, start));
            let middle = boundary - 1;
            self.items.swap(start, middle);
            let (left, right) = (middle - start, end - middle);
            (was_balanced, was_partitioned) = (left.min(right) >= (end - start) / 8, !has_swapped);
            if left < right {
                self.quicksort(std::mem::replace(&mut start, boundary)..middle, budget);
            } else {
                self.quicksort(boundary..std::mem::replace(&mut end, middle), budget);
            }
        }
        (start..end).for_each(|at| self.move_left(at, start));
    }

    fn move_left(&mut self, mut at: usize, first: usize) {
        while at > first && self.less(at, at - 1) {
            self.items.swap(at, at - 1);
            at -= 1;
        }
    }

    /// Partitions the elements after the pivot at `start`. Returns the start of the right part, and whether any element has moved.
    fn partition(&mut self, start: usize, end: usize, is_left: impl Fn(&Self, usize) -> bool) -> (usize, bool) {
        let (mut low, mut high, mut has_swapped) = (start + 1, end, false);
        loop {
            low = (low..high).find(|at| !is_left(self, *at)).unwrap_or(high);
            let Some(found) = (low..high).rfind(|at| is_left(self, *at)) else { return (low, has_swapped) };
            self.items.swap(low, found);
            (low, high, has_swapped) = (low + 1, found, true);
        }
    }

    /// Returns the pivot, and how many of the comparisons were inversions.
    fn choose_pivot(&self, start: usize, length: usize) -> (usize, u32) {
        let mut inversions = 0;
        let mut median = |mut three: [usize; 3]| {
            for at in [0, 1, 0] {
                if self.less(three[at + 1], three[at]) {
                    three.swap(at, at + 1);
                    inversions += 1;
                }
            }
            three[1]
        };
        let quartiles = [1, 2, 3].map(|part| start + length / 4 * part);
        let candidates = if length < LONG { quartiles } else { quartiles.map(|at| median([at - 1, at, at + 1])) };
        (median(candidates), inversions)
    }

    /// Returns whether that has sorted the elements.
    fn move_misplaced(&mut self, start: usize, end: usize) -> bool {
        let mut at = start + 1;
        for _ in 0..MISPLACED_MAX {
            let Some(misplaced) = (at..end).find(|at| self.less(*at, at - 1)) else { return true };
            if end - start < LONG {
                return false;
            }
            at = misplaced;
            self.items.swap(at, at - 1);
            if at - start >= 2 {
                self.move_left(at - 1, 0);
            }
            let mut right = at + 1;
            while right < end && self.less(right, right - 1) {
                self.items.swap(right, right - 1);
                right += 1;
            }
        }
        false
    }

    fn shuffle_middle(&mut self, start: usize, length: usize) {
        let (mut random, mask) = (length as u64, (length as u64 + 1).next_power_of_two() - 1);
        for at in length / 4 * 2 - 1..=length / 4 * 2 + 1 {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            self.items.swap(start + at, start + (random & mask) as usize % length);
        }
    }

    fn heapsort(&mut self, start: usize, length: usize) {
        (0..length.div_ceil(2)).rev().for_each(|root| self.sift_down(start, root, length));
        for last in (0..length).rev() {
            self.items.swap(start, start + last);
            self.sift_down(start, 0, last);
        }
    }

    fn sift_down(&mut self, start: usize, mut root: usize, length: usize) {
        while 2 * root + 1 < length {
            let left = 2 * root + 1;
            let child = left + usize::from(left + 1 < length && self.less(start + left, start + left + 1));
            if !self.less(start + root, start + child) {
                return;
            }
            self.items.swap(start + root, start + child);
            root = child;
        }
    }
}

#[cfg(test)]
mod tests {
    /// The expected checksum is the result of the same loops in Go 1.26.
    #[test]
    fn equal_keys_are_ordered_as_by_go() {
        let (mut random, mut checksum) = (1_u64, 0_u64);
        for (keys, step) in (1..150).flat_map(|keys| [(keys, 1), (keys, 7), (keys, 100)]) {
            let mut items = Vec::new();
            for id in 1..=300 {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                items.push(((random >> 33) % keys, id));
                if id % step == 0 {
                    super::sort(&mut items, |left, right| left.0 < right.0);
                    checksum = items.iter().fold(checksum, |sum, (_, id)| sum.wrapping_mul(31).wrapping_add(*id));
                }
            }
        }
        assert_eq!(checksum, 0xf821_680e_e631_ed3b);
    }
}
