//! Merges small segments, because each object costs a restore one request, and finds the segments that a merged one has replaced.
//!
//! Merging keeps no state, so it can be interrupted or run twice. Invariant: a segment is deleted only after a longer one that contains it
//! has existed for an hour, and was read back and verified.

use futures::stream::{self, StreamExt, TryStreamExt};
use jiff::Timestamp;

use super::segment::{self, Builder, Content, Listed, SegmentName, chain};
use super::timeline::{Mark, TimelineId};
use crate::state::READS_MAX;
use crate::{Archive, Error};

/// Fewer inputs are not worth another object.
const INPUTS_MIN: usize = 4;
/// Larger objects are not merged.
const INPUT_BYTES_MAX: u64 = 1 << 20;
/// About the size of a part of a backup.
const MERGED_BYTES_MAX: usize = 8 << 20;
/// How long inputs are kept after a merge, for restores that have already listed them.
const INPUTS_KEPT_SECONDS: i64 = 3_600;

/// Merges the small segments after a sequence number. Returns the sequence number after which the next call starts.
///
/// # Errors
/// A request to the destination failed.
pub async fn merge(archive: &Archive, timeline: TimelineId, after: u64) -> Result<u64, Error> {
    let listed = segment::list(archive, timeline, after).await?;
    let names: Vec<SegmentName> = listed.iter().map(|listed| listed.name).collect();
    let start = names.iter().map(|name| name.after).min().map_or(after, |first| first.max(after));
    let is_small =
        |name: &SegmentName| listed.iter().any(|listed| listed.name == *name && listed.bytes <= INPUT_BYTES_MAX);
    let (chain, mut done) = (chain(&names, start), start);
    for run in chain.chunk_by(|one, next| is_small(one) && is_small(next)) {
        let last = run[run.len() - 1];
        if run.len() >= INPUTS_MIN {
            match merge_run(archive, run.to_vec()).await {
                Err(error) if error.is_corruption() => {
                    archive.destination.report(&format!("Some segments cannot be merged: {error}"))
                }
                merged => merged?,
            }
        } else if chain.last() == Some(&last) {
            // More may follow.
            return Ok(done);
        }
        done = last.last.sequence;
    }
    Ok(done)
}

async fn merge_run(archive: &Archive, run: Vec<SegmentName>) -> Result<(), Error> {
    let reads =
        stream::iter(run).map(|name| async move { Ok::<_, Error>((name, Content::read(archive, &name).await?)) });
    let (mut reads, mut open) = (reads.buffered(READS_MAX), None);
    while let Some((name, content)) = reads.try_next().await? {
        let builder: &mut Builder = open.get_or_insert_with(|| Builder::new(content.after, name.is_first));
        // A fork is never merged.
        let Some(entries) = content.entries_after(builder.committed().into()) else { break };
        entries.iter().try_for_each(|entry| builder.push_entry(entry))?;
        if builder.bytes() >= MERGED_BYTES_MAX
            && let Some(merged) = builder.finish()
        {
            merged.store(archive).await?;
        }
    }
    match open.and_then(|mut builder| builder.finish()) {
        Some(merged) => merged.store(archive).await,
        None => Ok(()),
    }
}

/// The paths of the listed segments that a merged one has replaced by `now`, on the destination's clock.
pub(crate) async fn replaced(archive: &Archive, mut listed: Vec<Listed>, now: Timestamp) -> Result<Vec<String>, Error> {
    // Each segment comes directly before those that it contains.
    listed.sort_by_key(|Listed { name, .. }| (name.timeline, name.after, std::cmp::Reverse(name.last)));
    let (mut paths, mut rest) = (Vec::new(), &listed[..]);
    while let Some((outer, others)) = rest.split_first() {
        let SegmentName { timeline, last, .. } = outer.name;
        let count =
            others.iter().take_while(|inner| inner.name.timeline == timeline && inner.name.last <= last).count();
        let inner;
        (inner, rest) = others.split_at(count);
        if inner.is_empty() || now.as_second() - outer.modified.as_second() <= INPUTS_KEPT_SECONDS {
            continue;
        }
        let marks: Vec<Mark> = match Content::read(archive, &outer.name).await {
            Ok(content) => content.entries.iter().map(|entry| entry.position.into()).collect(),
            Err(error) if error.is_corruption() => continue,
            Err(error) => return Err(error),
        };
        // Of two segments with the same range neither is deleted, or two processes could each delete one.
        let is_shorter = |name: &SegmentName| (name.after, name.last) != (outer.name.after, last);
        let contained = inner
            .iter()
            .map(|inner| inner.name)
            .filter(|name| is_shorter(name) && marks.binary_search(&name.last).is_ok());
        paths.extend(contained.map(|name| name.path()));
    }
    Ok(paths)
}

/// Deletes the replaced segments after a sequence number. Returns the sequence number after which the next call starts.
///
/// # Errors
/// A request to the destination failed.
pub async fn delete_replaced(archive: &Archive, timeline: TimelineId, after: u64) -> Result<u64, Error> {
    let listed = segment::list(archive, timeline, after).await?;
    let Some(now) = listed.iter().map(|listed| listed.modified).max() else { return Ok(after) };
    let young = listed.iter().filter(|listed| now.as_second() - listed.modified.as_second() <= INPUTS_KEPT_SECONDS);
    let next = young.map(|listed| listed.name.after).min().unwrap_or(after);
    let paths = stream::iter(replaced(archive, listed, now).await?);
    let deletes = paths.map(|path| async move { archive.destination.delete(&archive.path(&path)).await });
    deletes.buffered(READS_MAX).try_collect::<Vec<()>>().await?;
    Ok(next)
}
