//! Checks the order in real time: an operation that starts after the response to another must come after it. So a write
//! has a higher revision than everything that was acknowledged before it started. A linearizable read, and a condition
//! that did not hold, have at least the highest of these revisions.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;

use super::record::{Operation, Outcome, Request, Response};
use super::truth::Truth;
use super::verdict::{Judged, Violation};

/// The position of an operation in the order.
struct Point {
    client: u32,
    start: Duration,
    /// `None` if there was no response.
    end: Option<Duration>,
    revision: i64,
    bound: Bound,
}

enum Bound {
    /// It created a revision, which must be higher than all earlier ones.
    Above,
    /// It created no revision, but must have seen all earlier ones.
    AtLeast,
    /// A serializable read may show an old state. But what it showed had happened, so later operations must not be older.
    None,
}

pub fn check(truth: &Truth, operations: &[Operation], judged: &mut Judged) -> Vec<Violation> {
    let values = values(truth);
    let mut points: Vec<Point> = operations.iter().filter_map(|operation| point(operation, &values)).collect();
    points.sort_by_key(|point| point.start);
    let mut ends: Vec<(Duration, i64)> = points.iter().filter_map(|point| Some((point.end?, point.revision))).collect();
    ends.sort_unstable();
    let mut ended = ends.into_iter().peekable();
    let mut highest = 0;
    let mut violations = Vec::new();
    for point in &points {
        while let Some((_, revision)) = ended.next_if(|(end, _)| *end < point.start) {
            highest = highest.max(revision);
        }
        judged.ordered += 1;
        let (right, what) = match point.bound {
            Bound::Above => (point.revision > highest, "write"),
            Bound::AtLeast => (point.revision >= highest, "read"),
            Bound::None => (true, "serializable read"),
        };
        if !right {
            violations.push(Violation::OutOfOrder {
                client: point.client,
                what,
                revision: point.revision,
                earlier: highest,
                started: point.start,
            });
        }
    }
    violations
}

/// The revision at which each value was written.
fn values(truth: &Truth) -> HashMap<&Bytes, i64> {
    truth.events().iter().filter_map(|event| Some((&event.row.as_ref()?.value, event.revision))).collect()
}

fn point(operation: &Operation, values: &HashMap<&Bytes, i64>) -> Option<Point> {
    let (client, start) = (operation.client, operation.start);
    match (&operation.request, &operation.outcome) {
        (Request::Write(write), Outcome::Unknown) => {
            let revision = write.puts.iter().find_map(|put| values.get(&put.value)).copied()?;
            Some(Point { client, start, end: None, revision, bound: Bound::Above })
        }
        (_, Outcome::Unknown | Outcome::Refused) => None,
        (Request::Write(write), Outcome::Done(Response::Written { revision, held, deleted })) => {
            // A transaction that changed nothing creates no revision. Its header has the revision of the state that it saw.
            let changed = *held && (!write.puts.is_empty() || *deleted > 0);
            let bound = if changed { Bound::Above } else { Bound::AtLeast };
            Some(Point { client, start, end: Some(operation.end), revision: *revision, bound })
        }
        (Request::Read { serializable, .. }, Outcome::Done(response)) => {
            let bound = if *serializable { Bound::None } else { Bound::AtLeast };
            Some(Point { client, start, end: Some(operation.end), revision: response.revision(), bound })
        }
        (Request::Write(_), Outcome::Done(Response::Rows { .. })) => None,
    }
}
