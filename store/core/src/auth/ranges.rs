//! The key ranges that a user's roles allow. Adjacent ranges are merged, so that a request that spans two permissions
//! is allowed.

use bytes::Bytes;
use quorate_api::authpb::Permission;

/// Disjoint, non-adjacent ranges in ascending order. Each is `[start, end)`, or unbounded from `start`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ranges(Vec<(Bytes, Option<Bytes>)>);

/// The end of the range of a permission; `None` = no end.
pub(super) fn end(key: &Bytes, range_end: &Bytes) -> Option<Bytes> {
    match &range_end[..] {
        // The first key after it.
        [] => Some([&key[..], &[0]].concat().into()),
        [0] => None,
        _ => Some(range_end.clone()),
    }
}

/// Whether one end is after another; `None` = no end.
fn is_beyond(end: Option<&Bytes>, other: Option<&Bytes>) -> bool {
    other.is_some_and(|other| end.is_none_or(|end| end > other))
}

impl<'a> FromIterator<&'a Permission> for Ranges {
    fn from_iter<I: IntoIterator<Item = &'a Permission>>(permissions: I) -> Ranges {
        let mut all: Vec<_> =
            permissions.into_iter().map(|one| (one.key.clone(), end(&one.key, &one.range_end))).collect();
        all.sort_unstable();
        let mut merged: Vec<(Bytes, Option<Bytes>)> = Vec::new();
        for (start, end) in all {
            match merged.last_mut() {
                Some((_, last)) if last.as_ref().is_none_or(|last| start <= *last) => {
                    if is_beyond(end.as_ref(), last.as_ref()) {
                        *last = end;
                    }
                }
                _ => merged.push((start, end)),
            }
        }
        Ranges(merged)
    }
}

impl Ranges {
    /// Removes the keys from `limit` on.
    pub(super) fn truncate(&mut self, limit: &Bytes) {
        self.0.retain(|(start, _)| start < limit);
        if let Some((_, end)) = self.0.last_mut().filter(|(_, end)| is_beyond(end.as_ref(), Some(limit))) {
            *end = Some(limit.clone());
        }
    }

    /// Whether a request may use all keys of `key` and `range_end`. If the range is empty, only `key` is checked.
    pub fn cover(&self, key: &[u8], range_end: &[u8]) -> bool {
        let after = self.0.partition_point(|(start, _)| &start[..] <= key);
        let Some((_, end)) = after.checked_sub(1).and_then(|at| self.0.get(at)) else { return false };
        let Some(end) = end else { return true };
        match range_end {
            [] => key < &end[..],
            [0] => false,
            _ => key < &end[..] && range_end <= &end[..],
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn permission(key: Bytes, range_end: Bytes) -> Permission {
        Permission { perm_type: 0, key, range_end }
    }

    fn ranges(permissions: &[(&'static str, &'static str)]) -> Ranges {
        let permissions: Vec<_> =
            permissions.iter().map(|(key, end)| permission((*key).into(), (*end).into())).collect();
        permissions.iter().collect()
    }

    #[test]
    fn adjacent_ranges_cover_a_request_together() {
        let ranges = ranges(&[("f", "\0"), ("a", "c"), ("c", "d"), ("e", ""), ("b", "bb")]);
        for (key, end, covered) in [
            ("a", "d", true),
            ("b", "", true),
            ("a", "e", false),
            ("d", "", false),
            ("e", "", true),
            ("e", "e\0", true),
            ("e", "f", false),
            ("e\0", "", false),
            ("g", "zzz", true),
            ("f", "\0", true),
            ("a", "\0", false),
            ("", "a", false),
        ] {
            assert_eq!(ranges.cover(key.as_bytes(), end.as_bytes()), covered, "{key:?} {end:?}");
        }
    }

    /// One-byte keys from 1 to 9: a single key, an interval or an open range.
    fn named() -> impl Strategy<Value = (u8, u8)> {
        (1u8..9, prop_oneof![Just(0), 1u8..10, Just(255)])
    }

    fn request((key, end): (u8, u8)) -> Permission {
        let end = match end {
            0 => Vec::new(),
            255 => vec![0],
            end => vec![end.max(key + 1)],
        };
        permission(vec![key].into(), end.into())
    }

    fn holds(Permission { key, range_end, .. }: &Permission, candidate: &[u8]) -> bool {
        match &range_end[..] {
            [] => &key[..] == candidate,
            [0] => &key[..] <= candidate,
            _ => &key[..] <= candidate && candidate < &range_end[..],
        }
    }

    proptest! {
        #[test]
        fn a_request_is_covered_when_each_of_its_keys_is(
            permissions in proptest::collection::vec(named(), 0..6),
            asked in named(),
        ) {
            let permissions: Vec<_> = permissions.into_iter().map(request).collect();
            let asked = request(asked);
            // Longer keys lie between two single bytes. The key with a zero byte appended represents them.
            let candidates = (1u8..=12).flat_map(|byte| [vec![byte], vec![byte, 0], vec![byte, 7]]);
            let covered = candidates
                .filter(|candidate| holds(&asked, candidate))
                .all(|candidate| permissions.iter().any(|permission| holds(permission, &candidate)));
            let ranges: Ranges = permissions.iter().collect();
            prop_assert_eq!(ranges.cover(&asked.key, &asked.range_end), covered);
        }
    }
}
