//! Follows a cluster below feature level 6, which has no change log: assembles the legacy log from a watch on all keys.

use std::cell::Cell;
use std::time::Duration;

use jiff::Timestamp;
use quorate_api::admin::StateBegin;
use quorate_api::etcdserverpb::WatchResponse;
use quorate_backup::changes::takeover::is_recovered_without_timeline;
use quorate_backup::follow::{Change, Shipper, check_no_gap, reached};
use quorate_backup::history::{archive_of, enter, note_disk};
use quorate_backup::owner::Heartbeat;
use quorate_backup::{Archive, Error as Backup};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::status::SharedLag;
use super::{
    AUDIT_INTERVAL, Follower, IDLE, LAST_REVISION_TIMEOUT, Outage, SEGMENT_BYTES_MAX, State, base_backup,
    confirm_upload, poll_revision, shutdown_requested,
};
use crate::Error;
use crate::client::events::Events;
use crate::command::backup::create::Claim;
use crate::command::backup::legacy_history::reject_diverged_history;

/// Minimum batching time, however long the changes have already waited. Otherwise a slow destination would get many
/// small objects.
const COLLECTED_MIN: Duration = Duration::from_secs(1);
/// If a slow destination keeps the watch from being read for this long, the changes committed in that time count as
/// late.
const UNREAD_MAX: Duration = Duration::from_secs(5);
/// Capacity of the queue of watch responses. When it is full, backpressure makes the member wait.
const WAITING_MAX: usize = 4;
/// How long key changes wait for the matching leases and users. A cluster that has just failed no longer sends them.
const SMALL_TIMEOUT: Duration = Duration::from_secs(10);

impl Follower {
    /// Continues where the legacy log ends if `resumes` is set and that is possible; otherwise it starts with a backup.
    pub(super) async fn follow_legacy(
        &mut self,
        state: State,
        resumes: bool,
        has_begun: &mut bool,
    ) -> Result<(), Error> {
        let now = state.begin.revision;
        let archive = archive_of(&self.destination, self.key.as_ref(), &state.begin, Timestamp::now()).await?;
        let reached = if resumes { reached(&archive.inspected().await?).await? } else { None };
        let mut owner = None;
        if reached.is_none() || is_recovered_without_timeline(&state.begin) {
            // Check before shipping anything: the log of a cluster without a backup in the destination would never be
            // pruned.
            owner = self
                .before
                .ensure_owner((&self.client, &self.options), &self.destination, self.key.as_ref(), &state.begin)
                .await?;
        }
        enter(&archive, &state.begin).await?;
        // Another `follow` may be ahead by now.
        let after = reached.map_or(now, |reached| reached.min(now));
        self.shared.lag().begin(after, reached.is_some());
        // After an outage, the cluster is ahead of the log.
        self.shared.lag().found(now);
        if let Some(reached) = reached
            && let Some(last) = Change::last(&archive, reached).await?
        {
            reject_diverged_history(&self.client, self.destination.url(), &last).await?;
        }
        eprintln!("Following cluster {} after revision {after}", archive.cluster());
        *has_begun = true;
        let mut shipper = Shipper::new(archive.clone(), after);
        let merger = shipper.merger();
        let (client, destination, key, shared) =
            (self.client.clone(), self.destination.clone(), self.key.clone(), self.shared.clone());
        let options = self.options.clone();
        let polling = poll_revision(client.clone(), options.clone(), shared.clone(), self.is_watched);
        // Segments that are unmerged at exit are merged by the next `follow`.
        let sign = Heartbeat::new(&archive)?;
        let background = async { tokio::join!(polling, merger.run(), sign.renew()) };
        // Take the backup concurrently with shipping, because the log needs a backup to start from.
        let is_backed_up = Cell::new(false);
        let begin = async {
            let mut revision = reached.unwrap_or(0);
            while revision < after {
                revision =
                    base_backup((&client, &options), &destination, key.as_ref(), None, Claim::Checked(owner)).await?;
            }
            is_backed_up.set(true);
            shared.lag().backed_up();
            Err::<(), Error>(loss(&archive, destination.url(), &shared).await.into())
        };
        let shipped = tokio::select! {
            shipped = self.ship(&archive, shipper, state) => shipped,
            failed = begin => failed,
            // These tasks never finish.
            _ = background => Ok(()),
        };
        sign.remove().await;
        shipped?;
        // Without an earlier backup the log is useless.
        if !is_backed_up.get() {
            return Err(Error::NotShipped);
        }
        let stored = shared.lag().stored();
        confirm_upload(stored, audit(&archive, destination.url(), stored)).await
    }

    /// Ships the changes after the shipper's revision, until the member no longer has the next ones.
    async fn ship(&mut self, archive: &Archive, mut shipper: Shipper, mut known: State) -> Result<(), Error> {
        let mut watch = Events::of_all_keys(&self.client, &self.options, shipper.last() + 1);
        let (sender, mut waiting) = mpsc::channel(WAITING_MAX);
        let (client, url) = (self.client.clone(), self.destination.url().to_owned());
        let read = async move {
            // The last change, and the number of the stream that delivered it.
            let mut last: Option<(u64, Change)> = None;
            loop {
                let mut next = watch.next().await.map_err(Error::from);
                if let Some((_, change)) = last.as_ref().filter(|(stream, _)| next.is_ok() && *stream != watch.stream())
                    && let Err(error) = reject_diverged_history(&client, &url, change).await
                {
                    next = Err(error);
                }
                let (heard, is_over) = (Instant::now(), next.is_err());
                let next = next.map(|response| {
                    last = response.events.last().and_then(Change::of).map(|change| (watch.stream(), change));
                    Received { at: Timestamp::now(), is_late: watch.is_late(&response), response }
                });
                if sender.send((heard, next)).await.is_err() || is_over {
                    break;
                }
                if heard.elapsed() >= UNREAD_MAX {
                    watch.reopen();
                }
            }
            // The writer still stores the queued changes, and then returns.
            drop(sender);
            std::future::pending::<()>().await;
        };
        let mut ends = self.ends.clone();
        let (shared, is_supervised) = (self.shared.clone(), self.is_supervised);
        let write = async {
            // The last revision to wait for.
            let (mut last, mut is_confirmed): (Option<i64>, bool) = (None, false);
            loop {
                let first = tokio::select! {
                    () = shutdown_requested(&mut ends), if last.is_none() => {
                        last = Some(0);
                        if let Ok(Ok(state)) = timeout(LAST_REVISION_TIMEOUT, self.state()).await
                            && is_same(&known.begin, &state.begin, shipper.last())
                        {
                            (last, is_confirmed) = (Some(state.begin.revision), true);
                            known = state;
                        }
                        continue;
                    }
                    first = timeout(IDLE, waiting.recv()), if last.is_none_or(|last| shipper.last() < last) => first,
                    else => {
                        if has_small_changes_only(&shipper, &known) {
                            ship(&mut shipper, &known, &shared, is_supervised).await?;
                        }
                        return if is_confirmed { Ok(()) } else { Err(Error::Unconfirmed(shipper.last())) };
                    }
                };
                let (heard, mut ended) = match first {
                    Ok(Some((heard, first))) => (heard, take(&mut shipper, known.begin.cluster_id, first)),
                    Ok(None) => return Ok(()),
                    Err(_) => (Instant::now(), Ok(())),
                };
                // Count the interval from when the change arrived, which may have been during the previous upload.
                let due = (heard + self.interval).max(Instant::now() + self.interval.min(COLLECTED_MIN));
                while ended.is_ok()
                    && !shipper.is_empty()
                    && shipper.bytes() < SEGMENT_BYTES_MAX
                    && last.is_none_or(|last| shipper.last() < last)
                {
                    let next = tokio::select! {
                        next = timeout_at(due, waiting.recv()) => next,
                        () = shutdown_requested(&mut ends), if last.is_none() => break,
                    };
                    match next {
                        Ok(Some((_, next))) => ended = take(&mut shipper, known.begin.cluster_id, next),
                        Ok(None) | Err(_) => break,
                    }
                }
                let read = match timeout(SMALL_TIMEOUT, self.state()).await {
                    Ok(Ok(state)) if !is_same(&known.begin, &state.begin, shipper.last()) => {
                        return Err(Error::OtherCluster);
                    }
                    // The cluster has reached feature level 6.
                    Ok(Ok(state)) if state.begin.position.is_some() => Err(Error::TimelineEnded),
                    Ok(Ok(state)) => {
                        // Members are replaced one at a time. If this fails, the next backup records their disk ids.
                        for disk in state.begin.disks.iter().filter(|disk| !known.begin.disks.contains(disk)) {
                            let _ = note_disk(archive, disk).await;
                        }
                        known = state;
                        Ok(())
                    }
                    Ok(Err(error)) => Err(error),
                    Err(_) => Ok(()),
                };
                if !shipper.is_empty() || has_small_changes_only(&shipper, &known) {
                    ship(&mut shipper, &known, &shared, is_supervised).await?;
                }
                ended.and(read)?;
            }
        };
        tokio::select! {
            written = write => written,
            () = read => Ok(()),
        }
    }
}

/// Fails with `Gap` if the log has a gap, or no backup has all its parts.
async fn audit(archive: &Archive, url: &str, stored: i64) -> Result<(), Backup> {
    check_no_gap(archive, stored).await?;
    reached(&archive.inspected().await?).await?.map(drop).ok_or_else(|| Backup::Gap { url: url.to_owned() })
}

/// Returns when stored objects have disappeared from the destination.
async fn loss(archive: &Archive, url: &str, shared: &SharedLag) -> Backup {
    loop {
        let stored = shared.lag().stored();
        sleep(AUDIT_INTERVAL).await;
        // Other errors are left to the shipper, which reports them and buffers the changes until the destination
        // recovers.
        if let Err(error @ Backup::Gap { .. }) = audit(archive, url, stored).await {
            return error;
        }
    }
}

/// Whether leases or users have changed while no key has. A segment with only those also asserts that no key has
/// changed by now, so the watch must have delivered all changes.
fn has_small_changes_only(shipper: &Shipper, known: &State) -> bool {
    shipper.last() >= known.begin.revision && shipper.is_news(&known.small)
}

async fn ship(shipper: &mut Shipper, known: &State, shared: &SharedLag, is_supervised: bool) -> Result<(), Error> {
    let mut outage = Outage::new(shared, is_supervised);
    let stretch = shipper.ship(known.small.clone(), |error| outage.retries(error)).await?;
    outage.end(stretch.last);
    Ok(())
}

/// Whether this is still the same cluster. Another cluster with the same flags has the same id, but different disk ids,
/// and lacks the revisions that were received.
fn is_same(before: &StateBegin, now: &StateBegin, heard: i64) -> bool {
    let is_disk_left = now.disks.iter().any(|disk| before.disks.contains(disk));
    before.cluster_id == now.cluster_id && is_disk_left && now.revision >= heard
}

/// A watch response with its arrival time.
struct Received {
    response: WatchResponse,
    at: Timestamp,
    is_late: bool,
}

fn take(shipper: &mut Shipper, cluster_id: u64, next: Result<Received, Error>) -> Result<(), Error> {
    let Received { response, at, is_late } = next?;
    if response.header.is_some_and(|header| header.cluster_id != cluster_id) {
        return Err(Error::OtherCluster);
    }
    shipper.add(response.events, at, is_late);
    Ok(())
}
