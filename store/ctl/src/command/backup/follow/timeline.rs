//! Follows one timeline of a cluster that has a change log: stores its changes as segments, and maintains what is stored.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use jiff::Timestamp;
use quorate_api::admin::{ChangeBatch, Position, StateBegin};
use quorate_api::backup::FailureReason;
use quorate_backup::changes::merge::{delete_replaced, merge};
use quorate_backup::changes::segment::Builder;
use quorate_backup::changes::ship::{Auditor, Lookup, Resume, newest_backup, rolled_back};
use quorate_backup::changes::timeline::Head;
use quorate_backup::history::{archive_of, enter, note_disk};
use quorate_backup::owner::Heartbeat;
use quorate_backup::{Archive, Error as Backup};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::{Code, Streaming};

use super::{
    AUDIT_INTERVAL, Follower, IDLE, LAST_REVISION_TIMEOUT, Outage, PAUSE, SEGMENT_BYTES_MAX, base_backup,
    confirm_upload, poll_revision, shutdown_requested,
};
use crate::Error;
use crate::client::{Client, is_transient, reconnect};
use crate::command::backup::changes::{self, is_diverged, lookup};
use crate::command::backup::create::{Claim, first_block};

/// Minimum time between two updates of the head. Buckets charge for each.
const HEAD_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two merges. After a backup every six hours, a restore reads 36 merged segments and the small ones of ten minutes.
const MERGE_INTERVAL: Duration = Duration::from_secs(600);
/// Pause between two attempts to store a segment. Each attempt takes as long as the destination's own retries.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A longer outage of the cluster is logged.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// A directory is checked this often, unless that would take more than this fraction of the time.
const DIRECTORY_AUDIT_INTERVAL: Duration = Duration::from_secs(10);
const AUDIT_PART: u32 = 50;

impl Follower {
    /// Continues where the archive ends if `resumes` is set and that is possible; otherwise it starts with a backup.
    pub(super) async fn follow_timeline(
        &mut self,
        begin: &StateBegin,
        resumes: bool,
        has_begun: &mut bool,
    ) -> Result<(), Error> {
        let (destination, key) = (&self.destination, self.key.as_ref());
        let archive = archive_of(destination, key, begin, Timestamp::now()).await?;
        let resume =
            Resume::of(destination, key, begin, async |position| lookup(&self.client, &self.options, position).await)
                .await?;
        let (Resume { mut builder, mut is_restorable, head }, position) =
            resume.zip(begin.position).ok_or(Error::TimelineEnded)?;
        if !resumes {
            (builder, is_restorable) = (Builder::new(position, true), false);
        }
        let mut owner = None;
        if !is_restorable {
            // The log of a cluster without a backup in the destination would never be pruned.
            owner = self.before.ensure_owner((&self.client, &self.options), destination, key, begin).await?;
        }
        self.before.followed = Some(head.timeline.id);
        enter(&archive, begin).await?;
        if !is_restorable {
            head.store(&archive).await;
        }
        let after = builder.committed().revision;
        self.shared.lag().begin(after, is_restorable);
        self.shared.lag().found(begin.revision);
        eprintln!("Following cluster {} after revision {after}, timeline {}", archive.cluster(), head.timeline.id);
        *has_begun = true;
        let (stored, heads) = watch::channel(head);
        let (sign, is_backed_up) = (Heartbeat::new(&archive)?, Cell::new(is_restorable));
        let polling = poll_revision(self.client.clone(), self.options.clone(), self.shared.clone(), self.is_watched);
        let maintenance = async {
            let (heads, merges) = (store_heads(&archive, heads.clone()), merge_segments(&archive, head));
            tokio::join!(polling, sign.renew(), heads, merges, self.note_disks(&archive, begin))
        };
        let mut auditor = Auditor::default();
        // The backup is made while changes are shipped, so that the log has no gap after it.
        let backup = async {
            if !is_restorable {
                let client =
                    Client::connect(&self.options.clone().for_transfer()).await.unwrap_or_else(|_| self.client.clone());
                base_backup((&client, &self.options), destination, key, Some(head.timeline.id), Claim::Checked(owner))
                    .await?;
                is_backed_up.set(true);
                self.shared.lag().backed_up();
            }
            Err(self.until_lost(&archive, &heads, &mut auditor).await)
        };
        let shipped = tokio::select! {
            shipped = self.ship_changes(&archive, builder, &stored) => shipped,
            failed = backup => failed,
            _ = maintenance => Ok(()),
        };
        let last = *heads.borrow();
        if last != head {
            let _ = timeout(LAST_REVISION_TIMEOUT, last.store(&archive)).await;
        }
        sign.remove().await;
        shipped?;
        // Without a backup the log is useless.
        if !is_backed_up.get() {
            return Err(Error::NotShipped);
        }
        confirm_upload(last.tip.revision.max(after), auditor.check(&archive, &last)).await
    }

    /// The cluster's newest position, for an exiting process; `None` if no member reports one in time.
    async fn last_position(&self, client: &Client) -> Option<Position> {
        let (mut client, mut options) = (client.clone(), self.options.clone());
        let ask = async {
            loop {
                if let Ok(begin) = first_block(client.clone()).await {
                    return begin.position;
                }
                sleep(PAUSE).await;
                // This also renews an expired token.
                reconnect(&mut client, &mut options).await;
            }
        };
        timeout(LAST_REVISION_TIMEOUT, ask).await.ok().flatten()
    }

    /// Stores changes until the process is asked to exit, reconnecting to other members as needed.
    async fn ship_changes(
        &self,
        archive: &Archive,
        mut builder: Builder,
        stored: &watch::Sender<Head>,
    ) -> Result<(), Error> {
        let (mut client, mut options, mut ends) = (self.client.clone(), self.options.clone(), self.ends.clone());
        let (mut last_contact, mut is_reported) = (Instant::now(), false);
        let mut deadline = pin!(async {
            shutdown_requested(&mut ends).await;
            sleep(LAST_REVISION_TIMEOUT).await;
        });
        loop {
            let opened = tokio::select! {
                biased;
                () = &mut deadline => return Err(Error::Unconfirmed(builder.committed().revision)),
                opened = changes::open(&client, &options, builder.committed()) => opened,
            };
            let received = match opened {
                Ok((_, batches)) => {
                    let received = self.receive(&client, archive, batches, &mut builder, stored).await;
                    (last_contact, is_reported) = (Instant::now(), false);
                    received
                }
                Err(error) => Err(error),
            };
            if !matches!(received, Err(Error::Backup(Backup::Place(_)))) {
                self.flush(archive, &mut builder, stored).await?;
            }
            builder.rewind();
            match received {
                Ok(()) => return Ok(()),
                Err(Error::Rpc(status)) if is_diverged(&status) => {
                    return Err(rolled_back(&self.destination, builder.committed().into()).into());
                }
                Err(Error::Rpc(status)) if is_transient(&status) || status.code() == Code::ResourceExhausted => {
                    if last_contact.elapsed() > SILENCE_MAX && !std::mem::replace(&mut is_reported, true) {
                        eprintln!("No member sends its changes: {}", status.message());
                    }
                    self.shared.lag().failed(FailureReason::NoAnswer, status.message());
                    sleep(PAUSE).await;
                    reconnect(&mut client, &mut options).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads one stream. Returns `Ok` when the process is asked to exit and has received all that was committed by then.
    async fn receive(
        &self,
        client: &Client,
        archive: &Archive,
        mut batches: Streaming<ChangeBatch>,
        builder: &mut Builder,
        stored: &watch::Sender<Head>,
    ) -> Result<(), Error> {
        let (mut ends, mut last, mut due) = (self.ends.clone(), None, None);
        while last.is_none_or(|last| builder.committed().sequence < last) {
            tokio::select! {
                biased;
                () = shutdown_requested(&mut ends), if last.is_none() => {
                    let head = self.last_position(client).await.filter(|head| head.timeline == builder.committed().timeline);
                    last = Some(head.ok_or(Error::Unconfirmed(builder.committed().revision))?.sequence);
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    self.flush(archive, builder, stored).await?;
                    due = None;
                }
                batch = batches.message() => {
                    let batch = batch.map_err(changes::error)?.ok_or_else(changes::ended)?;
                    batch.changes.iter().try_for_each(|change| builder.push(change))?;
                    if builder.bytes() >= SEGMENT_BYTES_MAX {
                        self.flush(archive, builder, stored).await?;
                    }
                    due = (builder.bytes() > 0).then(|| due.unwrap_or_else(|| Instant::now() + self.interval));
                }
            }
        }
        Ok(())
    }

    /// Stores the whole entries that have arrived. It retries until the destination accepts them, which delays nothing but the log.
    async fn flush(&self, archive: &Archive, builder: &mut Builder, stored: &watch::Sender<Head>) -> Result<(), Error> {
        let Some(segment) = builder.finish() else { return Ok(()) };
        let mut outage = Outage::new(&self.shared, self.is_supervised);
        while let Err(error) = segment.store(archive).await {
            if !matches!(error, Backup::Place(_)) || !outage.retries(&error) {
                return Err(error.into());
            }
            sleep(RETRY_PAUSE).await;
        }
        outage.end(segment.name.last.revision);
        stored.send_modify(|head| head.tip = head.tip.max(segment.name.last));
        Ok(())
    }

    /// Returns when stored objects or the ownership are lost, or when a copy of the cluster writes another history to the same
    /// timeline. Other errors are left to the shipper, which also gets and reports them.
    async fn until_lost(&self, archive: &Archive, heads: &watch::Receiver<Head>, auditor: &mut Auditor) -> Error {
        let mut took = Duration::ZERO;
        let least = if self.destination.is_directory() { DIRECTORY_AUDIT_INTERVAL } else { AUDIT_INTERVAL };
        loop {
            sleep((took * AUDIT_PART).clamp(least, AUDIT_INTERVAL)).await;
            let (head, began) = (*heads.borrow(), Instant::now());
            let checked = auditor.check(archive, &head).await;
            took = began.elapsed();
            match checked {
                Err(error @ Backup::Place(quorate_backup::destination::Error::Gone { .. })) => {
                    let mut lag = self.shared.lag();
                    lag.lost();
                    lag.failed(FailureReason::PlaceMissing, &error.to_string());
                }
                Ok(tip) => {
                    self.shared.lag().backed_up();
                    if let Ok(Lookup::Diverged) = lookup(&self.client, &self.options, tip.on(head.timeline.id)).await {
                        return rolled_back(&self.destination, tip).into();
                    }
                }
                Err(error @ (Backup::Gap { .. } | Backup::TimelineTaken { .. })) => return error.into(),
                Err(_) => {}
            }
        }
    }

    /// Records the disk ids of new members, by which the archive is found after all others were replaced. If this
    /// fails, the next backup records them.
    async fn note_disks(&self, archive: &Archive, begin: &StateBegin) {
        let (mut known, mut client, mut options) = (begin.disks.clone(), self.client.clone(), self.options.clone());
        let timeline = |begin: &StateBegin| begin.position.map(|position| position.timeline);
        loop {
            sleep(IDLE).await;
            match first_block(client.clone()).await.ok() {
                Some(now) if timeline(&now) == timeline(begin) => {
                    for disk in now.disks.iter().filter(|disk| !known.contains(disk)) {
                        let _ = note_disk(archive, disk).await;
                    }
                    known = now.disks;
                }
                Some(_) => {}
                None => reconnect(&mut client, &mut options).await,
            }
        }
    }
}

async fn store_heads(archive: &Archive, mut heads: watch::Receiver<Head>) {
    while heads.changed().await.is_ok() {
        let head = *heads.borrow_and_update();
        head.store(archive).await;
        sleep(HEAD_INTERVAL).await;
    }
}

/// Merges the segments since the newest backup, including those of an earlier process.
async fn merge_segments(archive: &Archive, head: Head) {
    sleep(MERGE_INTERVAL).await;
    let start = newest_backup(archive, &head).await.unwrap_or(head.tip.sequence);
    let (mut merged, mut deleted) = (start, start);
    loop {
        let done = async {
            merged = merge(archive, head.timeline.id, merged).await?;
            // If the bucket enforces a retention period, an immediate retry would fail too. `prune` retries later.
            let after = std::mem::replace(&mut deleted, merged);
            deleted = delete_replaced(archive, head.timeline.id, after).await?;
            Ok::<(), Backup>(())
        };
        if let Err(error) = done.await {
            eprintln!("Cannot merge small log segments for now; restores are not affected: {error}");
        }
        sleep(MERGE_INTERVAL).await;
    }
}
