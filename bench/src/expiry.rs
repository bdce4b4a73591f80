//! Workload of leases that expire within one second, with one key each. An operation is a lease expiry, and its latency
//! is the time from its deadline until a watcher sees the key's deletion.

use std::cell::{Cell as Slot, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_api::etcdserverpb::watch_create_request::FilterType;
use quorate_api::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, PutRequest, WatchResponse};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

use crate::cell::{CONNECTIONS, Cell};
use crate::error::{Error, Result};
use crate::grpc::{Channel, frame};
use crate::soak::cluster::Members;
use crate::soak::connection::{read, wrong};
use crate::tasks::all_well;
use crate::window::{Costs, Window, histogram, nanoseconds};
use crate::workload::{WATCH, Workload, watch};

/// The keys of all leases.
const LEASED: (&str, &str) = ("lease-", "lease.");
/// From the first grant to the common end: this, and so much more for each lease.
const LIFE_MIN: Duration = Duration::from_secs(5);
const LIFE_EACH: Duration = Duration::from_micros(500);
/// Both servers give a lease no less.
const TTL_MIN: u64 = 2;
/// Leases that are granted at the same time.
const GRANTERS: usize = 256;
/// Between two deletions at most.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// When each lease is due, by its number.
type Due = Rc<RefCell<Vec<Instant>>>;

/// Grants the leases, waits for their time and counts the deletions.
pub async fn measure(members: &Members, cell: &Cell) -> Result<Window> {
    let mut channel = Channel::open(members.endpoints[0]).await?;
    let method = channel.method(WATCH);
    let mut events = channel.stream(&method, watch(LEASED, 0, &[FilterType::Noput])).await?;
    let first: WatchResponse = read(events.next().await?)?;
    if !first.created {
        return Err(wrong("a new watch", first.cancel_reason));
    }
    let due = grant_all(members, cell.clients).await?;
    let begin = due.iter().min().copied().unwrap_or_else(Instant::now);
    sleep_until(begin.into()).await;

    let before = Costs::now(&members.pids)?;
    let (mut latencies, leases) = (histogram(), u64::from(cell.clients));
    while latencies.len() < leases {
        let response = timeout(SILENCE_MAX, events.next()).await;
        let response: WatchResponse = read(response.map_err(|_| Error::NoAnswer { seconds: SILENCE_MAX.as_secs() })??)?;
        let deleted = response.events.iter().filter_map(|event| number_of(&event.kv.as_ref()?.key));
        for due in deleted.filter_map(|number| due.get(number)) {
            latencies.saturating_record(nanoseconds(due.elapsed()));
        }
    }
    let after = Costs::now(&members.pids)?;
    Ok(Costs::window(&before, &after, (latencies, 0)))
}

async fn grant_all(members: &Members, leases: u16) -> Result<Vec<Instant>> {
    let end = Instant::now() + LIFE_MIN + LIFE_EACH * u32::from(leases);
    let (next, due) = (Rc::new(Slot::new(0)), Due::new(RefCell::new(vec![end; usize::from(leases)])));
    let channels = members.connect(CONNECTIONS).await?;
    let mut granters = JoinSet::new();
    for channel in channels.iter().cycle().take(GRANTERS) {
        granters.spawn_local(grant(channel.clone(), end, next.clone(), due.clone()));
    }
    all_well(granters).await?;
    if end.saturating_duration_since(Instant::now()).as_secs() < TTL_MIN {
        // The first lease would expire before the window starts, and the last after the others.
        return Err(Error::Options(format!(
            "granting {leases} leases took longer than they live: measure fewer with --clients"
        )));
    }
    Ok(due.take())
}

async fn grant(mut channel: Channel, end: Instant, next: Rc<Slot<usize>>, due: Due) -> Result<()> {
    let (grant, put) = (channel.method("/etcdserverpb.Lease/LeaseGrant"), channel.method(Workload::Put.path()));
    let leases = due.borrow().len();
    while next.get() < leases {
        let number = next.replace(next.get() + 1);
        let left = end.saturating_duration_since(Instant::now()).as_secs().max(TTL_MIN);
        let ttl = i64::try_from(left).expect("a few seconds fit");
        let LeaseGrantResponse { id: lease, ttl, .. } =
            read(channel.call(&grant, frame(&LeaseGrantRequest { ttl, id: 0 })).await?)?;
        due.borrow_mut()[number] = Instant::now() + Duration::from_secs(ttl.unsigned_abs());
        let request = PutRequest { key: key_of(number), lease, ..Default::default() };
        channel.call(&put, frame(&request)).await?;
    }
    Ok(())
}

fn key_of(number: usize) -> Bytes {
    format!("{}{number:06}", LEASED.0).into()
}

fn number_of(key: &[u8]) -> Option<usize> {
    std::str::from_utf8(key).ok()?.strip_prefix(LEASED.0)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_known_by_its_key() {
        assert_eq!(number_of(&key_of(7)), Some(7));
        assert_eq!(number_of(&key_of(65_535)), Some(65_535));
        assert_eq!(number_of(b"key-000001"), None);
    }
}
