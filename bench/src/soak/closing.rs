//! The final check of a soak: every acknowledged write must be present, and every watcher must have seen it.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Instant;

use quorate_api::etcdserverpb::RangeRequest;

use super::changes::Changes;
use super::keys::{self, EVENTS, PREFIXES};
use super::ledger::{Complaints, differences};
use super::load::Load;
use super::watchers::{Account, WATCHERS, Watchers};
use crate::error::Result;

/// Keys in one page.
const PAGE: i64 = 1000;

/// Checks the store and the watchers after the load has stopped. Each prefix gets a last write, and is read at its
/// revision.
pub async fn compare(load: &Rc<Load>, watchers: Watchers) -> Result<Complaints> {
    let (mut objects, mut events) = (Vec::new(), 0);
    for of in 0..PREFIXES {
        let revision = load.close(of).await?;
        let (key, range_end) = (keys::range(of).0, keys::closing(of));
        let all = RangeRequest { key, range_end, revision, limit: PAGE, ..RangeRequest::default() };
        let found = load.list(all, Instant::now()).await?;
        if of == EVENTS { events = found.len() as u64 } else { objects.extend(found) }
    }
    let accounts = watchers.end().await;
    let ledger = load.ledger.borrow();
    let acknowledged = (0..PREFIXES).map(|of| (of, ledger.changes(of))).collect();
    let mut complaints = differences(ledger.state(), &objects);
    complaints.join(judge(&accounts, &acknowledged, events));
    Ok(complaints)
}

/// Checks what the watchers saw against the acknowledged changes of each prefix and the number of remaining events.
fn judge(accounts: &[Account], acknowledged: &BTreeMap<usize, (Changes, u64)>, events: u64) -> Complaints {
    let mut complaints = Complaints::default();
    if accounts.len() != WATCHERS {
        complaints.add(format!("{} of {WATCHERS} watchers did not see the last write", WATCHERS - accounts.len()));
    }
    // Deletions by lease expiry are not acknowledged to any client, so the watchers must agree on them and on their
    // number.
    let expired = accounts.iter().filter(|account| account.of == EVENTS).find_map(|account| account.seen.as_ref().ok());
    for Account { member, of, seen } in accounts {
        let (mut changes, unknown) = acknowledged.get(of).copied().unwrap_or_default();
        if let (EVENTS, Some(seen)) = (*of, expired) {
            changes.deletes = seen.deletes.counted(changes.puts.count.saturating_sub(events));
        }
        let wrong = match seen {
            Ok(seen) => changes.difference(seen, unknown),
            Err(error) => Some(error.to_string()),
        };
        if let Some(wrong) = wrong {
            complaints.add(format!("the watcher of prefix {of} on member {}: {wrong}", member + 1));
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::super::changes::Change::{Delete, Put};
    use super::super::cluster::MEMBERS;
    use super::*;

    /// Three puts below each prefix; below that of events a lease has deleted two.
    fn changes(of: usize) -> Changes {
        let mut changes = Changes::default();
        [3, 4, 5].into_iter().for_each(|revision| changes.add(Put, revision));
        if of == EVENTS {
            [6, 6].into_iter().for_each(|revision| changes.add(Delete, revision));
        }
        changes
    }

    fn accounts() -> Vec<Account> {
        let all = (0..MEMBERS).flat_map(|member| (0..PREFIXES).map(move |of| (member, of)));
        all.map(|(member, of)| Account { member, of, seen: Ok(changes(of)) }).collect()
    }

    fn reported(accounts: &[Account], events: u64) -> Vec<String> {
        // Of events only the puts are acknowledged, which are those of any other prefix.
        let acknowledged = (0..PREFIXES).map(|of| (of, (changes(0), 0))).collect();
        judge(accounts, &acknowledged, events).first
    }

    #[test]
    fn watchers_that_saw_what_was_acknowledged_and_what_expired_are_right() {
        assert_eq!(reported(&accounts(), 1), Vec::<String>::new());
    }

    #[test]
    fn an_event_that_is_neither_there_nor_deleted_is_noticed() {
        assert_eq!(reported(&accounts(), 0).len(), MEMBERS);
    }

    #[test]
    fn a_watcher_that_misses_something_or_does_not_come_is_named() {
        let mut wrong = accounts();
        wrong[PREFIXES + 7].seen = Ok(Changes::default());
        wrong.pop();
        let reported = reported(&wrong, 1);
        assert_eq!(reported.len(), 2, "{reported:?}");
        assert!(
            reported[0].starts_with("1 of ") && reported[1].starts_with("the watcher of prefix 7 on member 2"),
            "{reported:?}"
        );
    }
}
