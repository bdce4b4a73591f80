//! Reads the state at a restore's target, in the order that `quorate snapshot restore -` expects.

use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use prost::Message;
use quorate_api::admin::state_block::Content;
use quorate_api::admin::{StateBegin, StateBlock, StateEnd, StateRow, StateRows};

use crate::archive::Archive;
use crate::log::{self, Blocks, KEYS, SMALL, SmallBuckets};
use crate::manifest::{Manifest, main_revision};
use crate::merged::{self, Contents};
use crate::restore_plan::{End, RestorePlan, RevisionRange};
use crate::{Error, destination, seal};

/// Number of parts and segments that are read concurrently.
pub(crate) const READS_MAX: usize = 4;
/// TTL for a lease that had already expired when the leases were read, although keys were still attached to it at the
/// target.
const LOST_LEASE_SECONDS: i64 = 60;
/// This bucket is needed first, and is read by its keys.
const META: &str = "meta";

/// Decodes the rows of a part.
pub(crate) fn rows(id: &str, content: Vec<u8>) -> Result<Vec<StateRow>, Error> {
    let (mut content, mut rows) = (Bytes::from(content), Vec::new());
    while !content.is_empty() {
        let row = StateRow::decode_length_delimited(&mut content);
        rows.push(row.map_err(|_| Error::Content { id: id.to_owned() })?);
    }
    Ok(rows)
}

pub(crate) fn block(content: Content) -> StateBlock {
    StateBlock { content: Some(content) }
}

/// Reads the small buckets, and returns the rest as a stream.
///
/// # Errors
/// A request to the destination failed, or an object is missing or corrupt. The stream can yield the same errors.
pub async fn read(
    archive: &Archive,
    manifest: &Manifest,
    chosen: &RestorePlan,
) -> Result<BoxStream<'static, Result<StateBlock, Error>>, Error> {
    let RestorePlan { log, small: small_log, end, .. } = chosen.clone();
    let (mut small, meta) = small_buckets(archive, manifest).await?;
    let has_small_log = !small_log.is_empty();
    let mut small_log =
        stream::iter(small_log).map(|stretch| async move { segment(archive, &stretch).await }).buffered(READS_MAX);
    while let Some(contents) = small_log.next().await {
        take_small(&mut small, contents?, end);
    }
    // If the state ends before the backup's revision, its hash is not known.
    let is_whole = !matches!(end, End::Revision(end) if end < manifest.revision);
    let lost_lease_seconds = if is_whole && log.is_empty() && !has_small_log { 0 } else { LOST_LEASE_SECONDS };
    let first = first_blocks(StateBegin { lost_lease_seconds, ..begin(manifest) }, meta, &small);
    let last = self::end(manifest, is_whole);
    let keys = keys(archive.clone(), manifest, end);
    let changes = changes(archive.clone(), manifest.revision, log, end);
    let last = stream::iter([Ok(block(Content::End(last)))]);
    Ok(stream::iter(first).map(Ok).chain(keys).chain(changes).chain(last).boxed())
}

/// The leases and users of a backup, and the rows of its bucket `meta`.
pub(crate) async fn small_buckets(
    archive: &Archive,
    manifest: &Manifest,
) -> Result<(SmallBuckets, Vec<StateRow>), Error> {
    let (mut small, mut meta) = (SmallBuckets::default(), Vec::new());
    for part in manifest.parts.iter().filter(|part| part.bucket == META || SMALL.contains(&part.bucket.as_str())) {
        let rows = rows(&part.id, archive.part(&part.id).await?)?;
        if part.bucket == META {
            meta.extend(rows);
        } else {
            small.take(StateRows { bucket: part.bucket.clone(), rows });
        }
    }
    Ok((small, meta))
}

pub(crate) fn begin(manifest: &Manifest) -> StateBegin {
    let Manifest { revision, compact_revision, ref version, .. } = *manifest;
    StateBegin {
        revision,
        compact_revision,
        version: version.clone(),
        bytes: manifest.bytes(),
        ..StateBegin::default()
    }
}

/// The blocks before the keys.
pub(crate) fn first_blocks(begin: StateBegin, meta: Vec<StateRow>, small: &SmallBuckets) -> Vec<StateBlock> {
    let buckets = [(META, meta)].into_iter().chain(SMALL.map(|name| (name, small.rows(name))));
    let buckets = buckets.filter(|(_, rows)| !rows.is_empty());
    let rows = buckets.map(|(name, rows)| Content::Rows(StateRows { bucket: name.to_owned(), rows }));
    [Content::Begin(begin)].into_iter().chain(rows).map(block).collect()
}

/// The end of a state. The backup's HashKV can be checked only if all of its keys are restored.
pub(crate) fn end(manifest: &Manifest, has_all_keys: bool) -> StateEnd {
    let Manifest { revision, hash, keys, .. } = *manifest;
    if has_all_keys { StateEnd { hash_revision: revision, hash, keys, check: None } } else { StateEnd::default() }
}

/// Whether a segment extends past the target.
fn is_beyond(stretch: &RevisionRange, end: End) -> bool {
    match end {
        End::Whole => false,
        End::Revision(end) => stretch.last > end,
        End::Time(end) => stretch.until > end,
    }
}

/// Applies a segment's changes of leases and users up to the target.
pub(crate) fn take_small(small: &mut SmallBuckets, contents: Contents, end: End) {
    for (stretch, blocks) in contents {
        let is_beyond = is_beyond(&stretch, end);
        for (_, rows) in blocks {
            match is_beyond {
                true => small.take_beyond(rows),
                false => small.take(rows),
            }
        }
        if is_beyond {
            // Later inputs are entirely after the target.
            return;
        }
    }
}

/// The key rows in a segment after revision `reached`, up to the target. Advances `reached` to the last of them,
/// because the next segment may have the same changes.
pub(crate) fn wanted(contents: Contents, reached: &mut i64, end: End) -> Vec<StateRow> {
    let before = *reached;
    let blocks = contents.into_iter().flat_map(|(_, blocks)| blocks).filter(|(_, found)| found.bucket == KEYS);
    let rows = blocks.flat_map(|(time, found)| log::behind(found.rows, before).map(move |row| (time, row)));
    // If the clock jumped backwards, later changes may have earlier times. A change is never restored without its
    // predecessors.
    let rows = rows.take_while(|(time, (revision, _))| end.holds(*revision, *time));
    let rows = rows.map(|(_, (revision, row))| {
        *reached = revision;
        row
    });
    rows.collect()
}

/// Reads a segment, and marks it as corrupt if it is.
pub(crate) async fn segment(archive: &Archive, stretch: &RevisionRange) -> Result<Contents, Error> {
    let mut read = read_segment(archive, stretch).await;
    let is_missing = matches!(read, Err(Error::Place(destination::Error::Missing { .. })));
    if is_missing && let Some(blocks) = within_merged(archive, stretch).await? {
        read = Ok(vec![(*stretch, blocks)]);
    }
    if read.as_ref().is_err_and(Error::is_corruption) {
        archive.mark_corrupt(&stretch.name()).await;
    }
    read
}

async fn read_segment(archive: &Archive, stretch: &RevisionRange) -> Result<Contents, Error> {
    let path = stretch.path();
    let contents = merged::read(*stretch, archive.get(&path).await?.into());
    contents.ok_or_else(|| Error::Seal(seal::Error::Damaged { path, reason: "its rows cannot be read" }))
}

/// Reads a segment that was deleted since it was listed from the merged segment that contains it.
async fn within_merged(archive: &Archive, stretch: &RevisionRange) -> Result<Option<Blocks>, Error> {
    let mut candidates = archive.log_beyond(stretch.after).await?;
    candidates.retain(|candidate| merged::covers(candidate, stretch));
    for candidate in candidates {
        match read_segment(archive, &candidate).await {
            Ok(contents) => {
                if let Some((_, blocks)) = contents.into_iter().find(|(input, _)| input == stretch) {
                    return Ok(Some(blocks));
                }
            }
            // Another merged segment may contain it.
            Err(error) if error.is_corruption() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// The key rows in the backup, up to the target revision.
pub(crate) fn keys(
    archive: Archive,
    manifest: &Manifest,
    end: End,
) -> impl Stream<Item = Result<StateBlock, Error>> + use<> {
    let until = if let End::Revision(end) = end { end } else { i64::MAX };
    let parts = manifest.parts.iter().filter(|part| part.bucket == KEYS && part.first_revision <= until);
    let ids: Vec<String> = parts.map(|part| part.id.clone()).collect();
    let read = stream::iter(ids).map(move |id| {
        let archive = archive.clone();
        async move {
            let mut rows = rows(&id, archive.part(&id).await?)?;
            rows.retain(|row| main_revision(&row.key) <= until);
            Ok::<_, Error>(block(Content::Rows(StateRows { bucket: KEYS.to_owned(), rows })))
        }
    });
    read.buffered(READS_MAX)
}

/// The changes after the backup, up to the target.
fn changes(
    archive: Archive,
    mut reached: i64,
    log: Vec<RevisionRange>,
    end: End,
) -> impl Stream<Item = Result<StateBlock, Error>> + use<> {
    let read = stream::iter(log).map(move |stretch| {
        let archive = archive.clone();
        async move { Ok((stretch, segment(&archive, &stretch).await?)) }
    });
    read.buffered(READS_MAX).map(move |read: Result<(RevisionRange, Contents), Error>| {
        let ((stretch, contents), before) = (read?, reached);
        let rows = wanted(contents, &mut reached, end);
        if skips_revision(before, &rows) {
            let reason = "it lacks a revision: run `backup verify` to find it, and restore an earlier one";
            return Err(Error::Seal(seal::Error::Damaged { path: stretch.path(), reason }));
        }
        Ok(block(Content::Rows(StateRows { bucket: KEYS.to_owned(), rows })))
    })
}

/// Every revision changes a key, so the rows after revision `before` must have each of the following ones.
fn skips_revision(before: i64, rows: &[StateRow]) -> bool {
    let mut revisions = rows.iter().map(|row| main_revision(&row.key));
    revisions.try_fold(before, |last, revision| (revision - last <= 1).then_some(revision)).is_none()
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use quorate_api::mvccpb::{Event, KeyValue};

    use super::*;
    use crate::log::Segment;

    #[test]
    fn a_log_must_have_every_revision_after_the_backup() {
        let skips = |before, revisions: &[i64]| {
            let row = |revision: &i64| StateRow { key: revision.to_be_bytes().to_vec().into(), value: Bytes::new() };
            skips_revision(before, &revisions.iter().map(row).collect::<Vec<_>>())
        };
        assert_eq!(
            [skips(4, &[]), skips(4, &[5, 5, 6]), skips(4, &[6]), skips(4, &[5, 7])],
            [false, false, true, true]
        );
    }

    #[test]
    fn a_time_is_restored_from_the_prompt_shipper_and_no_change_is_restored_twice() {
        let at = |second| Timestamp::from_second(second).unwrap();
        // A segment with revisions 1, 2 and 3, received at these seconds.
        let received = |seconds: [i64; 3]| -> Contents {
            let mut segment = Segment::after(0);
            for (revision, second) in (1..).zip(seconds) {
                let kv = KeyValue { key: "k".into(), mod_revision: revision, ..KeyValue::default() };
                segment.add(vec![Event { kv: Some(kv), ..Event::default() }], at(second));
            }
            let (stretch, content) = segment.end(None, &SmallBuckets::default(), at(9));
            vec![(stretch, log::read(content).unwrap())]
        };
        let restored = |contents: [Contents; 2], end| {
            let mut reached = 0;
            contents.map(|contents| wanted(contents, &mut reached, end).len())
        };
        let (in_time, late) = (|| received([1, 2, 3]), || received([3, 3, 3]));
        assert_eq!(restored([late(), in_time()], End::Time(at(2))), [0, 2]);
        assert_eq!(restored([in_time(), late()], End::Time(at(2))), [2, 0]);
        assert_eq!(restored([in_time(), late()], End::Whole), [3, 0]);
    }
}
