//! Merges the legacy log while it is shipped ([`crate::merged`]), and deletes the inputs. Shipping never waits for
//! merging. A failure or an interruption here leaves a log that restores the same state from more objects.
//!
//! Invariant: an input is deleted no earlier than an hour after the merged segment was written, and only if that
//! segment was read back from the destination and is intact.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt, TryStreamExt};
use jiff::Timestamp;
use tokio::sync::mpsc;

use crate::archive::Archive;
use crate::log::SEGMENT_REVISIONS_MAX;
use crate::merged::{INPUT_BYTES_MAX, Span, Written, due, is_last_input, unmerged};
use crate::restore_plan::RevisionRange;
use crate::{Error, proof, state};

/// Capacity of the queue of segments to merge, each of up to [`INPUT_BYTES_MAX`]. More arrive while a merged segment is
/// being written.
const WAITING_MAX: usize = 8;
/// Interval between passes that delete inputs. Each pass lists part of the log.
const SETTLE_INTERVAL: Duration = Duration::from_secs(3_600);
/// Number of segments that are read back or deleted concurrently.
const REQUESTS_MAX: usize = 8;

/// Receives written segments without blocking the shipper.
pub(crate) struct Inbox(mpsc::Sender<Written>);

impl Inbox {
    /// A segment that is too large, or arrives while the queue is full, is not merged.
    pub fn take(&self, written: Written) {
        if written.content.len() <= INPUT_BYTES_MAX {
            let _ = self.0.try_send(written);
        }
    }
}

/// Merges the segments of one shipper.
pub struct Merger {
    archive: Archive,
    waiting: mpsc::Receiver<Written>,
    span: Span,
    /// The shipper resumes after this revision.
    after: i64,
    /// Inputs that start before this revision were deleted, or are left to [`crate::prune`].
    settled: i64,
    settled_at: Option<Instant>,
}

impl Merger {
    pub(crate) fn new(archive: Archive, after: i64) -> (Inbox, Merger) {
        let (sender, waiting) = mpsc::channel(WAITING_MAX);
        let span = Span::default();
        (Inbox(sender), Merger { archive, waiting, span, after, settled: after, settled_at: None })
    }

    /// Runs until the shipper is dropped.
    pub async fn run(mut self) {
        // Segments that cannot be read back stay unmerged.
        let _ = self.resume().await;
        while let Some(written) = self.waiting.recv().await {
            self.add(written).await;
        }
    }

    /// Resumes the work of a previous process by reading back the segments that are not merged yet.
    async fn resume(&mut self) -> Result<(), Error> {
        let log = self.archive.log_from(self.after.saturating_sub(SEGMENT_REVISIONS_MAX)).await?;
        let left = unmerged(&log, self.after);
        // With `Timestamp::MIN` as the current time, no merged segment is due.
        let (_, merged) = due(&log, Timestamp::MIN);
        self.settled = merged.into_iter().chain(left.first().map(|stretch| stretch.after)).fold(self.after, i64::min);
        let archive = self.archive.clone();
        let mut read = stream::iter(left)
            .map(|stretch| {
                let archive = archive.clone();
                async move { Ok::<_, Error>(Written { stretch, content: archive.get(&stretch.path()).await?.into() }) }
            })
            .buffered(REQUESTS_MAX);
        while let Some(written) = read.next().await {
            self.add(written?).await;
        }
        Ok(())
    }

    async fn add(&mut self, written: Written) {
        let Some(merged) = self.span.add(written) else { return };
        if let Err(error) = self.write(merged).await {
            self.archive
                .destination
                .report(&format!("Cannot merge small log segments for now; restores are not affected: {error}"));
        }
    }

    async fn write(&mut self, Written { stretch, content }: Written) -> Result<(), Error> {
        self.archive.put(&stretch.path(), content.into()).await?;
        if self.settled_at.is_none_or(|settled| settled.elapsed() >= SETTLE_INTERVAL) {
            self.settled_at = Some(Instant::now());
            self.settle().await?;
        }
        Ok(())
    }

    /// Deletes the inputs that are no longer needed.
    async fn settle(&mut self) -> Result<(), Error> {
        let log = self.archive.log_from(self.settled).await?;
        // The newest segment was just written, so this is the current time on the destination's clock.
        let now = log.iter().map(|listed| listed.modified).max().unwrap_or(Timestamp::MIN);
        let (due, later) = due(&log, now);
        let mut deleted = Ok(());
        for (merged, inputs) in due {
            match superfluous(&self.archive, &merged, inputs).await {
                Ok(steps) => deleted = self.delete(steps).await,
                Err(error) if error.is_corruption() => {}
                Err(error) => return Err(error),
            }
            if deleted.is_err() {
                break;
            }
        }
        // Some destinations enforce a retention period, so an immediate retry would fail too. `prune` retries later.
        self.settled = later.unwrap_or(self.settled);
        deleted
    }

    async fn delete(&self, steps: [Vec<RevisionRange>; 2]) -> Result<(), Error> {
        let archive = &self.archive;
        for inputs in steps {
            let deletes = stream::iter(inputs)
                .map(|input| async move { archive.destination.delete(&archive.path(&input.path())).await })
                .buffered(REQUESTS_MAX);
            deletes.try_collect::<Vec<()>>().await?;
        }
        Ok(())
    }
}

/// The listed segments that are inputs of `merged`, in two batches to delete in order: the last input goes last,
/// because it identifies `merged` as a merged segment. `merged` is read back from the destination first, and nothing is
/// returned unless it is intact.
///
/// # Errors
/// A request to the destination failed, or the merged segment is corrupt.
pub(crate) async fn superfluous(
    archive: &Archive,
    merged: &RevisionRange,
    mut listed: Vec<RevisionRange>,
) -> Result<[Vec<RevisionRange>; 2], Error> {
    let contents = state::segment(archive, merged).await?;
    let inputs: BTreeSet<RevisionRange> = contents.iter().map(|(input, _)| *input).collect();
    let blocks = contents.into_iter().flat_map(|(_, blocks)| blocks).map(|(_, rows)| rows);
    let is_whole = proof::gap(merged, blocks).is_none();
    listed.retain(|stretch| is_whole && inputs.contains(stretch));
    let (last, others) = listed.into_iter().partition(|input| is_last_input(merged, input));
    Ok([others, last])
}
