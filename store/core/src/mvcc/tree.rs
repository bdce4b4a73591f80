//! The current keys as a tree whose levels are separated by slashes: the entries of one level, and sizes by prefix. Only the small rows of
//! `keys` are read.

use bytes::Bytes;
use quorate_api::admin::{BrowseResponse, Grouping, PrefixSize, SizesResponse, TreeEntry};

use super::{Error, Interval, KeyRow, State, read};
use crate::backend::{Family, View};

const SEPARATOR: u8 = b'/';
/// A page ends when its keys have this size.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// The prefix of the group that a key belongs to; `None` if the key is outside the grouping. A slash at the start of the path does not end
/// a segment.
pub fn group_of<'k>(grouping: &Grouping, key: &'k [u8]) -> Option<&'k [u8]> {
    let path = key.strip_prefix(&grouping.prefix[..])?;
    let start = grouping.prefix.len() + usize::from(path.first() == Some(&SEPARATOR));
    let ends = (start..key.len()).filter(|at| key[*at] == SEPARATOR).take(grouping.depth as usize);
    Some(&key[..ends.last().map_or(start, |at| at + 1)])
}

/// Lists up to `limit` entries from `start` on. `interval` has the keys with `prefix`.
///
/// # Errors
/// A store error, or `NoRoom`.
pub fn browse(
    view: &dyn View,
    state: &State,
    (prefix, interval): (&[u8], &Interval),
    start: &[u8],
    limit: usize,
) -> Result<BrowseResponse, Error> {
    let keys = read::count(view, state, interval, state.revision)? as u64;
    let (mut page, mut page_bytes) = (BrowseResponse { revision: state.revision, keys, ..Default::default() }, 0);
    let (lower, upper) = interval.keys_bounds();
    let mut rows = view.cursor(Family::Keys, &lower, upper.as_deref())?;
    let mut row = rows.seek(start.max(&lower))?;
    while let Some(found) = row {
        if page.entries.len() >= limit.max(1) || page_bytes >= PAGE_BYTES_MAX {
            page.next = Bytes::copy_from_slice(found.key);
            break;
        }
        page_bytes += found.key.len();
        if !view.admits(size_of::<TreeEntry>() + found.key.len()) {
            return Err(Error::NoRoom);
        }
        match found.key[prefix.len()..].iter().position(|byte| *byte == SEPARATOR) {
            Some(at) => {
                let key = Bytes::copy_from_slice(&found.key[..=prefix.len() + at]);
                let end = [&key[..key.len() - 1], &[SEPARATOR + 1]].concat();
                let keys = read::count(view, state, &Interval::between(&key, Some(&end)), state.revision)? as u64;
                page.entries.push(TreeEntry { key, keys, ..Default::default() });
                row = rows.seek(&end)?;
            }
            None => {
                let KeyRow { modified, lease, row_bytes, .. } = KeyRow::decode(found.key, found.value)?;
                let key = Bytes::copy_from_slice(found.key);
                page.entries.push(TreeEntry {
                    key,
                    keys: 0,
                    bytes: row_bytes.into(),
                    mod_revision: modified.main,
                    lease,
                });
                row = rows.next()?;
            }
        }
    }
    Ok(page)
}

/// Sums the sizes of up to `rows_max` keys from `start` on. `interval` has the keys with the grouping's prefix.
///
/// # Errors
/// A store error, or `NoRoom`.
pub fn sizes(
    view: &dyn View,
    (grouping, interval): (&Grouping, &Interval),
    start: &[u8],
    rows_max: usize,
) -> Result<SizesResponse, Error> {
    let (mut page, mut page_bytes, mut visited) = (SizesResponse::default(), 0, 0);
    let (lower, upper) = interval.keys_bounds();
    let mut rows = view.cursor(Family::Keys, &lower, upper.as_deref())?;
    let mut row = rows.seek(start.max(&lower))?;
    while let Some(found) = row {
        if visited >= rows_max.max(1) || page_bytes >= PAGE_BYTES_MAX {
            page.next = Bytes::copy_from_slice(found.key);
            break;
        }
        let prefix = group_of(grouping, found.key).unwrap_or_default();
        let bytes = u64::from(KeyRow::decode(found.key, found.value)?.row_bytes);
        match page.sizes.last_mut().filter(|last| last.prefix == prefix) {
            Some(last) => (last.keys, last.bytes) = (last.keys + 1, last.bytes + bytes),
            None if !view.admits(size_of::<PrefixSize>() + prefix.len()) => return Err(Error::NoRoom),
            None => {
                page_bytes += size_of::<PrefixSize>() + prefix.len();
                page.sizes.push(PrefixSize { prefix: Bytes::copy_from_slice(prefix), keys: 1, bytes });
            }
        }
        visited += 1;
        row = rows.next()?;
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::tests::fixture::{Store, bytes};

    fn store() -> Store {
        let mut store = Store::new();
        for key in ["/a", "/a/", "/a//x", "/a/b/1", "/a/b/2", "/a/b0", "/a/c", "/b/1", "flat"] {
            store.put(key, "value");
        }
        store
    }

    #[test]
    fn a_key_belongs_to_its_longest_prefix_within_the_depth() {
        for (prefix, depth, key, expected) in [
            ("", 2, "/registry/pods/default/web", Some("/registry/pods/")),
            ("", 2, "/registry/health", Some("/registry/")),
            ("", 2, "/flat", Some("/")),
            ("", 2, "flat", Some("")),
            ("/registry/pods", 1, "/registry/pods/default/web", Some("/registry/pods/default/")),
            ("/registry/", 0, "/registry/pods/a", Some("/registry/")),
            ("/other/", 1, "/registry/pods/a", None),
        ] {
            let grouping = Grouping { prefix: bytes(prefix), depth };
            assert_eq!(group_of(&grouping, key.as_bytes()), expected.map(str::as_bytes), "{key}");
        }
    }

    #[test]
    fn a_level_has_the_same_entries_for_every_page_size() {
        let (store, interval) = (store(), Interval::new(&bytes("/a/"), &bytes("/a0")));
        for limit in 1..7 {
            let (mut entries, mut start) = (Vec::new(), Bytes::new());
            loop {
                let page = browse(&store.rows, &store.state(), (b"/a/", &interval), &start, limit).unwrap();
                assert_eq!(page.keys, 6);
                entries.extend(page.entries.into_iter().map(|entry| (entry.key, entry.keys)));
                start = page.next;
                if start.is_empty() {
                    break;
                }
            }
            let expected = [("/a/", 0), ("/a//", 1), ("/a/b/", 2), ("/a/b0", 0), ("/a/c", 0)];
            assert_eq!(entries, expected.map(|(key, keys)| (bytes(key), keys)), "{limit}");
        }
    }

    #[test]
    fn the_sizes_of_all_prefixes_add_up_to_the_size_in_use() {
        let (store, all) = (store(), Interval::new(&bytes("\0"), &bytes("\0")));
        let grouping = Grouping { prefix: Bytes::new(), depth: 1 };
        let first = sizes(&store.rows, (&grouping, &all), b"", 4).unwrap();
        let rest = sizes(&store.rows, (&grouping, &all), &first.next, 100).unwrap();
        assert!(rest.next.is_empty());
        let all: Vec<_> = first.sizes.into_iter().chain(rest.sizes).collect();
        let keys: Vec<_> = all.iter().map(|size| (size.prefix.clone(), size.keys)).collect();
        assert_eq!(keys, [("/", 1), ("/a/", 3), ("/a/", 3), ("/b/", 1), ("", 1)].map(|(key, keys)| (bytes(key), keys)));
        let total: u64 = all.iter().map(|size| size.bytes).sum();
        assert_eq!(total + crate::mvcc::BASE_BYTES, store.machine.size_in_use_bytes());
    }
}
