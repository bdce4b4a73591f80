//! Files of any shape round-trip, and corrupt files cause errors.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use proptest::prelude::*;
use quorate_bolt::{Database, Error, KEY_BYTES_MAX, Layout, PAGE_BYTES, Plan, Writer};

type Rows = Vec<(Vec<u8>, Vec<u8>)>;
type Buckets = Vec<(&'static str, Rows)>;

fn plan(buckets: &Buckets) -> Layout {
    let mut plan = Plan::default();
    for (name, rows) in buckets {
        plan.bucket(name.as_bytes()).unwrap();
        rows.iter().for_each(|(key, value)| plan.row(key, value.len()).unwrap());
    }
    plan.finish().unwrap()
}

fn write(buckets: &Buckets) -> Vec<u8> {
    let layout = plan(buckets);
    let mut writer = Writer::new(Vec::new(), layout).unwrap();
    for (name, rows) in buckets {
        writer.bucket(name.as_bytes()).unwrap();
        rows.iter().for_each(|(key, value)| writer.row(key, value).unwrap());
    }
    let file = writer.finish().unwrap();
    assert_eq!(file.len() as u64, layout.bytes());
    file
}

fn read(file: &[u8]) -> Result<Vec<(String, Rows)>, Error> {
    let database = Database::open(file)?;
    let mut read = Vec::new();
    for (name, bucket) in database.buckets()? {
        let mut found = Vec::new();
        let mut rows = database.rows(&bucket)?;
        while let Some((key, value)) = rows.next()? {
            found.push((key.to_vec(), value.to_vec()));
        }
        read.push((String::from_utf8_lossy(&name).into_owned(), found));
    }
    Ok(read)
}

fn numbered(count: u32, value_bytes: usize) -> Rows {
    (0..count).map(|number| (number.to_be_bytes().to_vec(), vec![number as u8; value_bytes])).collect()
}

fn check(buckets: &Buckets) {
    let expected: Vec<_> = buckets.iter().map(|(name, rows)| ((*name).to_owned(), rows.clone())).collect();
    assert_eq!(read(&write(buckets)).unwrap(), expected);
}

#[test]
fn a_file_is_hardly_larger_than_its_rows_for_any_size_of_values() {
    for value_bytes in [300, 1_400, 2_100, 3_000, 4_200, 6_000, 8_500, 13_000] {
        let file_bytes = plan(&vec![("key", numbered(2_000, value_bytes))]).bytes();
        assert!(file_bytes < 2_000 * (value_bytes as u64 + 20) * 108 / 100, "{value_bytes}: {file_bytes}");
    }
}

#[test]
fn empty_small_large_and_deep_buckets_read_back() {
    check(&vec![]);
    check(&vec![("alarm", vec![])]);
    // A second level of branches begins at some 190 leaves of one row each.
    for count in [1, 2, 3, 4, 200, 600, 50_000] {
        check(&vec![
            ("a", numbered(count, (2_000_000 / count as usize).min(3_000))),
            ("b", vec![]),
            ("c", numbered(3, 0)),
        ]);
    }
    let longest = vec![(vec![1; KEY_BYTES_MAX], vec![2; 3 * PAGE_BYTES]), (vec![2; KEY_BYTES_MAX], vec![])];
    check(&vec![("long", longest), ("next", numbered(1, 1))]);
    // Branches of which each row fills several pages.
    let keys = (1..40).map(|first| ([vec![first], vec![0; KEY_BYTES_MAX - 1]].concat(), vec![])).collect();
    check(&vec![("keys", keys)]);
}

proptest! {
    #[test]
    fn any_rows_read_back(
        rows in proptest::collection::btree_map(proptest::collection::vec(any::<u8>(), 1..300), 0usize..9_000, 0..120),
        more in 0u32..400,
    ) {
        let rows: Rows = rows.into_iter().map(|(key, length)| (key, vec![7; length])).collect();
        check(&vec![("first", rows), ("second", numbered(more, 100))]);
    }

    /// The corruption may hit values, which bbolt does not checksum, so the read need not fail.
    #[test]
    fn corruption_never_causes_a_panic_or_a_hang(
        turned in proptest::collection::vec((0usize..40 * PAGE_BYTES, any::<u8>()), 1..6),
        cut in proptest::option::of(0usize..40 * PAGE_BYTES),
    ) {
        let mut file = write(&vec![("a", numbered(300, 300)), ("b", numbered(2, 9_000))]);
        for (at, byte) in turned {
            let at = at % file.len();
            file[at] = byte;
        }
        file.truncate(cut.unwrap_or(file.len()));
        let _ = read(&file);
    }
}

#[test]
fn unordered_rows_and_a_second_pass_with_different_rows_are_rejected() {
    let mut plan = Plan::default();
    plan.bucket(b"b").unwrap();
    plan.row(b"2", 1).unwrap();
    for key in [&b"2"[..], b"1"] {
        assert!(matches!(plan.row(key, 1), Err(Error::Order { .. })));
    }
    assert!(matches!(plan.row(b"", 1), Err(Error::Key { bytes: 0 })));
    assert!(matches!(plan.bucket(b"a"), Err(Error::Order { .. })));

    let layout = self::plan(&vec![("a", numbered(10, 1_000))]);
    let mut writer = Writer::new(Vec::new(), layout).unwrap();
    writer.bucket(b"a").unwrap();
    assert!(matches!(writer.finish(), Err(Error::NotAsPlanned { planned: 8, written: 5 })));
}

#[test]
fn the_other_meta_page_is_used_when_one_is_corrupt() {
    let whole = write(&vec![("a", numbered(9, 9))]);
    for page in [0, 1] {
        let mut file = whole.clone();
        file[page * PAGE_BYTES + 40] ^= 1;
        assert_eq!(read(&file).unwrap(), read(&whole).unwrap());
        file[(1 - page) * PAGE_BYTES + 40] ^= 1;
        assert!(matches!(read(&file), Err(Error::Checksum)));
    }
    assert!(matches!(read(&whole[..whole.len() - 1]), Err(Error::Short { .. })));
    for text in ["", "no database", &"no database".repeat(1_000)] {
        assert_eq!(read(text.as_bytes()).unwrap_err().to_string(), "invalid database");
    }
}

#[test]
fn a_page_that_references_itself_is_an_error() {
    let mut file = write(&vec![("a", numbered(600, 1_000))]);
    // The root branch of the bucket. Only the leaf with the bucket names follows it.
    let branch = file.len() / PAGE_BYTES - 2;
    let start = branch * PAGE_BYTES;
    assert_eq!(file[start + 8], 1, "a branch");
    file[start + 16 + 8..start + 16 + 16].copy_from_slice(&(branch as u64).to_le_bytes());
    assert!(matches!(read(&file), Err(Error::Page { .. })));
}
