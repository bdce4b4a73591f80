//! The ledger of acknowledged writes, which the store must therefore hold.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use bytes::Bytes;
use quorate_api::etcdserverpb::ResponseHeader;
use quorate_api::mvccpb::KeyValue;
use serde::Serialize;
use tokio::sync::Mutex;

use super::changes::{Change, Changes};
use super::keys;

/// An object as its clients know it.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Object {
    /// The revision of its last write; 0 before the first.
    pub revision: i64,
    /// The value of that write.
    pub content: Bytes,
    /// Whether a later write had no response, and so may have been applied.
    pub unsure: bool,
}

/// A client locks an object until it has its response. Other clients wait in arrival order.
pub type Shared = Rc<Mutex<Object>>;

/// The expected state of the store.
#[derive(Debug, Default)]
pub struct Ledger {
    objects: HashMap<u64, Shared>,
    /// Acknowledged changes below each prefix, and how many writes had no response.
    prefixes: BTreeMap<usize, (Changes, u64)>,
    /// The highest revision in any response.
    pub revision: i64,
    /// The highest term in any response.
    pub term: u64,
    /// Rows that no read of the newest revision finds: old versions of objects, and tombstones.
    pub superseded: u64,
    /// How many of these the last compaction removed.
    pub given_up: u64,
}

impl Ledger {
    /// An object, also a new one.
    pub fn object(&mut self, number: u64) -> Shared {
        self.objects.entry(number).or_default().clone()
    }

    /// Drops one that was deleted.
    pub fn forget(&mut self, number: u64) {
        self.objects.remove(&number);
    }

    /// Records the store's state from a response header.
    pub fn hear(&mut self, header: &ResponseHeader) {
        self.revision = self.revision.max(header.revision);
        self.term = self.term.max(header.raft_term);
    }

    /// A write below this prefix was acknowledged.
    pub fn wrote(&mut self, of: usize, change: Change, revision: i64) {
        self.prefixes.entry(of).or_default().0.add(change, revision);
    }

    /// A write below this prefix had no response.
    pub fn lost(&mut self, of: usize) {
        self.prefixes.entry(of).or_default().1 += 1;
    }

    /// Acknowledged changes below a prefix, and how many more there may be.
    pub fn changes(&self, of: usize) -> (Changes, u64) {
        self.prefixes.get(&of).copied().unwrap_or_default()
    }

    /// All objects by key. Call it after the load has stopped.
    pub fn state(&self) -> BTreeMap<Bytes, Object> {
        let object = |shared: &Shared| {
            // An object that is still locked has a request without a response.
            shared.try_lock().map_or_else(|_| Object { unsure: true, ..Object::default() }, |object| object.clone())
        };
        self.objects.iter().map(|(number, shared)| (keys::object(*number), object(shared))).collect()
    }
}

/// The differences between the expected objects and those found.
pub fn differences(mut expected: BTreeMap<Bytes, Object>, found: &[KeyValue]) -> Complaints {
    let mut differences = Complaints::default();
    for pair in found {
        let key = String::from_utf8_lossy(&pair.key);
        match expected.remove(&pair.key) {
            None => differences.add(format!("{key} is there, and its deletion was acknowledged")),
            Some(object) if object.unsure => {}
            Some(object) if object.revision != pair.mod_revision => differences
                .add(format!("{key} has revision {}, and {} was acknowledged", pair.mod_revision, object.revision)),
            Some(object) if object.content != pair.value => {
                differences.add(format!("{key} does not hold what revision {} wrote", object.revision));
            }
            Some(_) => {}
        }
    }
    for (key, object) in expected.iter().filter(|(_, object)| !object.unsure) {
        let key = String::from_utf8_lossy(key);
        differences.add(format!("{key} is missing, and revision {} was acknowledged", object.revision));
    }
    differences
}

/// The problems found: all are counted, and the first few are reported.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize)]
pub struct Complaints {
    /// The total number.
    pub count: u64,
    /// The first ones.
    pub first: Vec<String>,
}

impl Complaints {
    const REPORTED_MAX: usize = 5;

    /// Adds one.
    pub fn add(&mut self, complaint: String) {
        self.count += 1;
        if self.first.len() < Self::REPORTED_MAX {
            self.first.push(complaint);
        }
    }

    /// Adds all of another.
    pub fn join(&mut self, other: Self) {
        self.count += other.count;
        self.first.extend(other.first);
        self.first.truncate(Self::REPORTED_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(revision: i64, content: &'static str) -> Object {
        Object { revision, content: content.into(), unsure: false }
    }

    fn pair(key: &'static str, mod_revision: i64, value: &'static str) -> KeyValue {
        KeyValue { key: key.into(), mod_revision, value: value.into(), ..KeyValue::default() }
    }

    fn reported(found: &[KeyValue]) -> Vec<String> {
        let expected = [("a", written(5, "x")), ("b", Object { unsure: true, ..written(6, "y") })];
        differences(expected.map(|(key, object)| (Bytes::from(key), object)).into(), found).first
    }

    #[test]
    fn the_state_is_the_one_that_was_acknowledged() {
        assert_eq!(reported(&[pair("a", 5, "x"), pair("b", 6, "y")]), Vec::<String>::new());
        assert_eq!(reported(&[pair("a", 4, "x")]), ["a has revision 4, and 5 was acknowledged"]);
        assert_eq!(reported(&[pair("a", 5, "z")]), ["a does not hold what revision 5 wrote"]);
        assert_eq!(reported(&[]), ["a is missing, and revision 5 was acknowledged"]);
        let more = reported(&[pair("a", 5, "x"), pair("c", 7, "")]);
        assert_eq!(more, ["c is there, and its deletion was acknowledged"]);
    }

    #[test]
    fn an_object_whose_last_write_had_no_response_may_be_anything() {
        for found in [&[pair("a", 5, "x")][..], &[pair("a", 5, "x"), pair("b", 9, "new")]] {
            assert_eq!(reported(found), Vec::<String>::new());
        }
    }

    #[test]
    fn all_complaints_are_counted_and_few_are_reported() {
        let mut complaints = Complaints::default();
        (0..9).for_each(|number| complaints.add(number.to_string()));
        complaints.join(complaints.clone());
        assert_eq!((complaints.count, complaints.first.len()), (18, Complaints::REPORTED_MAX));
    }
}
