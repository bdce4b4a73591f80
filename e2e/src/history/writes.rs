//! Checks writes. Acknowledged writes must be in the history, and rejected ones must not. No write may be there twice,
//! and every event must have a cause.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;

use super::record::{Event, Lease, Operation, Outcome, Request, Response, Write};
use super::truth::Truth;
use super::verdict::{Judged, Violation};

/// Prefixes of keys that other clients write. Those clients check their writes themselves.
const GUESTS: [&[u8]; 2] = [b"longlived/", b"bulk/"];

/// Returns every violation by writes. Only the end of a lease may delete the keys that are attached to it.
pub fn check(truth: &Truth, operations: &[Operation], leases: &[Lease], judged: &mut Judged) -> Vec<Violation> {
    let writes: Vec<(&Operation, &Write)> = operations.iter().filter_map(write_of).collect();
    let mut claimed: HashSet<i64> = HashSet::new();
    let mut violations = Vec::new();
    for (operation, write) in &writes {
        let Outcome::Done(Response::Written { revision, held, deleted }) = operation.outcome else { continue };
        judged.acknowledged += 1;
        violations.extend(judge_condition(truth, operation, write, revision, held, judged));
        let right = if held && (!write.puts.is_empty() || deleted > 0) {
            claimed.insert(revision);
            let expected = changes(truth, write, revision);
            let deletes = expected.iter().filter(|(_, change)| change.is_none()).count();
            deletes as u64 == deleted && matches(truth.at(revision), &expected)
        } else {
            // The write changed nothing because its keys did not exist.
            !held || write.deletes.iter().all(|key| truth.mod_revision(key, revision) == 0)
        };
        if !right {
            violations.push(Violation::Lost { client: operation.client, key: first_key(write), revision });
        }
    }
    violations.extend(open_writes(truth, &writes, &mut claimed, judged));
    violations.extend(unexplained(truth, &writes, leases, &claimed));
    violations
}

fn write_of(operation: &Operation) -> Option<(&Operation, &Write)> {
    match &operation.request {
        Request::Write(write) => Some((operation, write)),
        Request::Read { .. } => None,
    }
}

/// The key that identifies the write in messages.
pub fn first_key(write: &Write) -> Bytes {
    write.puts.first().map(|put| &put.key).or(write.deletes.first()).cloned().unwrap_or_default()
}

/// For each key that a write changes: its new value and lease, or `None` for a delete.
type Change<'w> = (&'w Bytes, Option<(&'w Bytes, i64)>);

fn changes<'w>(truth: &Truth, write: &'w Write, revision: i64) -> Vec<Change<'w>> {
    let puts = write.puts.iter().map(|put| (&put.key, Some((&put.value, put.lease))));
    let deletes = write.deletes.iter().filter(|key| truth.mod_revision(key, revision - 1) != 0);
    puts.chain(deletes.map(|key| (key, None))).collect()
}

fn matches(events: &[Event], expected: &[Change<'_>]) -> bool {
    let found: BTreeMap<&Bytes, Option<(&Bytes, i64)>> =
        events.iter().map(|event| (&event.key, event.row.as_ref().map(|row| (&row.value, row.lease)))).collect();
    found.len() == expected.len() && expected.iter().all(|(key, change)| found.get(key) == Some(change))
}

/// Checks the result of a condition. If it was true, it must match the state before the write; if it was false, the
/// state at the revision of the response.
fn judge_condition(
    truth: &Truth,
    operation: &Operation,
    write: &Write,
    revision: i64,
    held: bool,
    judged: &mut Judged,
) -> Option<Violation> {
    let (key, wanted) = write.only_if.as_ref()?;
    judged.conditions += 1;
    let seen_at = if held { revision - 1 } else { revision };
    let right = (truth.mod_revision(key, seen_at) == *wanted) == held;
    (!right).then(|| Violation::ConditionWrong { client: operation.client, key: key.clone(), revision, held })
}

/// Searches the history for the values of puts that were not acknowledged. Those of a rejected operation must not be
/// there. Those of an operation with an unknown outcome may be there once, and then all of them.
fn open_writes(
    truth: &Truth,
    writes: &[(&Operation, &Write)],
    claimed: &mut HashSet<i64>,
    judged: &mut Judged,
) -> Vec<Violation> {
    let mut revisions_by_key: HashMap<&Bytes, Vec<i64>> = HashMap::new();
    for event in truth.events() {
        if let Some(row) = &event.row {
            revisions_by_key.entry(&row.value).or_default().push(event.revision);
        }
    }
    let mut violations = Vec::new();
    for (operation, write) in writes {
        let (client, key) = (operation.client, first_key(write));
        let mut revisions: Vec<i64> =
            write.puts.iter().filter_map(|put| revisions_by_key.get(&put.value)).flatten().copied().collect();
        revisions.sort_unstable();
        revisions.dedup();
        if let [one, two, ..] = revisions[..] {
            violations.push(Violation::DoneTwice { client, key: key.clone(), revisions: (one, two) });
        }
        match (&operation.outcome, revisions.first()) {
            (Outcome::Refused, found) => {
                judged.refused += 1;
                violations.extend(found.map(|revision| Violation::RefusedDone { client, key, revision: *revision }));
            }
            (Outcome::Unknown, None) => judged.unknown_not_done += 1,
            (Outcome::Unknown, Some(revision)) => {
                judged.unknown_done += 1;
                claimed.insert(*revision);
                if !matches(truth.at(*revision), &changes(truth, write, *revision)) {
                    violations.push(Violation::Lost { client, key, revision: *revision });
                }
            }
            (Outcome::Done(_), _) => {}
        }
    }
    violations
}

/// Checks the remaining events. Each must be a delete by an operation with an unknown outcome, which explains one event only, or come from
/// the end of a lease.
fn unexplained(
    truth: &Truth,
    writes: &[(&Operation, &Write)],
    leases: &[Lease],
    claimed: &HashSet<i64>,
) -> Vec<Violation> {
    let known: HashSet<i64> = leases.iter().map(|lease| lease.id).collect();
    let mut deletes: HashMap<&Bytes, u32> = HashMap::new();
    for (_, write) in writes.iter().filter(|(operation, _)| matches!(operation.outcome, Outcome::Unknown)) {
        if let ([key], []) = (&write.deletes[..], &write.puts[..]) {
            *deletes.entry(key).or_default() += 1;
        }
    }
    let mut violations = Vec::new();
    let ours =
        |event: &&Event| !claimed.contains(&event.revision) && !GUESTS.iter().any(|guest| event.key.starts_with(guest));
    for event in truth.events().iter().filter(ours) {
        let before = truth.last_event(&event.key, event.revision - 1).and_then(|before| before.row.as_ref());
        let by_lease = before.is_some_and(|row| known.contains(&row.lease));
        let explained = event.row.is_none() && (by_lease || use_one(&mut deletes, &event.key));
        if !explained {
            violations.push(Violation::Unexplained { key: event.key.clone(), revision: event.revision });
        }
    }
    violations
}

fn use_one(left: &mut HashMap<&Bytes, u32>, key: &Bytes) -> bool {
    let Some(count) = left.get_mut(key).filter(|count| **count > 0) else { return false };
    *count -= 1;
    true
}
