//! The request mix of a large Kubernetes cluster, drawn from a seed. It depends on neither time nor responses, so both
//! servers get the same requests.

use bytes::Bytes;

use crate::workload::Source;

/// Objects at the start. Creations and deletions take turns, so there are always about as many.
pub const OBJECTS: u64 = 30_000;
/// Bytes of an object or event.
pub const OBJECT_BYTES: usize = 1024;

/// Out of this many requests …
pub const REQUESTS: u64 = 1000;
/// … this many update an object: node heartbeats, pod statuses.
pub const UPDATES: u64 = 820;
/// … these create one or delete one.
pub const TURNOVER: u64 = 80;
/// … these record an event.
pub const EVENTS: u64 = 60;
/// … these read one object.
pub const READS: u64 = 35;
/// … these list all objects of a kind.
pub const LISTS: u64 = REQUESTS - UPDATES - TURNOVER - EVENTS - READS;

/// One request. Objects are numbered in the order of their creation, and a number never comes again; events likewise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Write an object that exists.
    Update(u64, Bytes),
    /// Write a new one.
    Create(u64, Bytes),
    /// Delete one.
    Delete(u64),
    /// Write an event, which a lease removes later.
    Event(u64, Bytes),
    /// Read an object that exists.
    Read(u64),
    /// Read all objects of the kind that this one has.
    List(u64),
}

/// An endless sequence of requests.
#[derive(Debug)]
pub struct Mix {
    source: Source,
    /// Objects that exist once all requests so far are applied.
    existing: Vec<u64>,
    created: u64,
    events: u64,
}

impl Mix {
    /// Starts with [`OBJECTS`] objects.
    pub fn new(seed: u64) -> Self {
        Self { source: Source::new(seed), existing: (0..OBJECTS).collect(), created: OBJECTS, events: 0 }
    }

    /// The next request.
    pub fn draw(&mut self) -> Operation {
        let lot = self.source.below(REQUESTS);
        if lot < UPDATES {
            Operation::Update(self.any(), self.content())
        } else if lot < UPDATES + TURNOVER {
            self.turn_over()
        } else if lot < UPDATES + TURNOVER + EVENTS {
            self.events += 1;
            Operation::Event(self.events - 1, self.content())
        } else if lot < REQUESTS - LISTS {
            Operation::Read(self.any())
        } else {
            Operation::List(self.any())
        }
    }

    /// The initial value of an object.
    pub fn first_content(&self, object: u64) -> Bytes {
        self.source.fork(object).bytes(OBJECT_BYTES)
    }

    fn content(&mut self) -> Bytes {
        self.source.bytes(OBJECT_BYTES)
    }

    fn turn_over(&mut self) -> Operation {
        if self.existing.len() as u64 > OBJECTS {
            let position = self.position();
            return Operation::Delete(self.existing.swap_remove(position));
        }
        self.existing.push(self.created);
        self.created += 1;
        Operation::Create(self.created - 1, self.content())
    }

    fn any(&mut self) -> u64 {
        let position = self.position();
        self.existing[position]
    }

    fn position(&mut self) -> usize {
        usize::try_from(self.source.below(self.existing.len() as u64)).expect("it is below a length")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn drawn(seed: u64, count: usize) -> Vec<Operation> {
        let mut mix = Mix::new(seed);
        (0..count).map(|_| mix.draw()).collect()
    }

    #[test]
    fn a_seed_has_one_sequence() {
        assert_eq!(drawn(7, 1000), drawn(7, 1000));
        assert_ne!(drawn(7, 1000), drawn(8, 1000));
    }

    #[test]
    fn only_existing_objects_are_written_read_or_deleted() {
        let mut existing: HashSet<u64> = (0..OBJECTS).collect();
        let mut events = 0;
        for operation in drawn(1, 100_000) {
            match operation {
                Operation::Create(object, _) => assert!(existing.insert(object), "{object} came twice"),
                Operation::Delete(object) => assert!(existing.remove(&object), "{object} does not exist"),
                Operation::Update(object, _) | Operation::Read(object) | Operation::List(object) => {
                    assert!(existing.contains(&object), "{object} does not exist");
                }
                Operation::Event(event, _) => {
                    assert_eq!(event, events);
                    events += 1;
                }
            }
            assert!((OBJECTS..=OBJECTS + 1).contains(&(existing.len() as u64)));
        }
    }

    #[test]
    fn every_sort_of_request_has_its_share() {
        const DRAWN: usize = 200_000;
        let mut counts = [0_u64; 5];
        for operation in drawn(1, DRAWN) {
            let sort = match operation {
                Operation::Update(..) => 0,
                Operation::Create(..) | Operation::Delete(_) => 1,
                Operation::Event(..) => 2,
                Operation::Read(_) => 3,
                Operation::List(_) => 4,
            };
            counts[sort] += 1;
        }
        for (count, share) in counts.into_iter().zip([UPDATES, TURNOVER, EVENTS, READS, LISTS]) {
            let expected = DRAWN as u64 * share / REQUESTS;
            assert!(count.abs_diff(expected) < expected / 5, "{counts:?}: {count} is not about {expected}");
        }
    }
}
