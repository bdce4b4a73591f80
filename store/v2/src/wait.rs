//! Turns the events of a v3 watch into v2 events. A v2 change is one revision, which has a v3 event for each node that it touched.

use bytes::Bytes;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::{self, event::EventType};

use crate::backend::{Backend, point, range, read};
use crate::error::{Code, Error};
use crate::layout::{self, Record};
use crate::node::{Event, Node, THIS_INDEX};
use crate::request::Wait;

async fn read_at(backend: &impl Backend, key: Bytes, revision: i64) -> Result<Option<mvccpb::KeyValue>, ApiError> {
    Ok(read(backend, vec![pb::RangeRequest { revision, ..point(key) }], true).await?.one())
}

impl Wait {
    /// Moves the index past the compaction, if the compacted revisions provably had no event for this wait. An index that is not above
    /// `timeline_start` stays, because a restore may have removed events that the client has seen.
    pub async fn skip_compacted(self, backend: &impl Backend, compact_revision: i64, timeline_start: i64) -> Wait {
        if self.index <= timeline_start || self.index > compact_revision || self.check_access(backend).is_err() {
            return self;
        }
        let node = layout::nodes(&self.path);
        let watched = if self.recursive { range(node.clone(), 1) } else { point(node.start.clone()) };
        let since_index = |range: pb::RangeRequest| pb::RangeRequest { min_mod_revision: self.index, ..range };
        let ranges = [point(node.start), since_index(watched), since_index(point(layout::last_deletion()))]
            .map(|range| pb::RangeRequest { revision: compact_revision, keys_only: true, ..range });
        let Ok(mut reads) = read(backend, ranges.into(), true).await else { return self };
        let [exists, was_written, has_deletion] = [(); 3].map(|()| reads.one().is_some());
        // Only the last deletion is recorded, so any deletion may have concerned a missing node, or the contents of a directory.
        let is_quiet = !was_written && (!has_deletion || (exists && !self.recursive));
        if is_quiet { Wait { index: compact_revision + 1, ..self } } else { self }
    }

    /// The v3 watch that reports the changes.
    ///
    /// # Errors
    /// `Unauthorized`, or `EventIndexCleared` if the history was compacted. An event needs the revision before it for its `prevNode`.
    pub fn start(
        &self,
        backend: &impl Backend,
        compact_revision: i64,
        revision: i64,
    ) -> Result<pb::WatchCreateRequest, Error> {
        self.check_access(backend)?;
        if (1..=compact_revision).contains(&self.index) {
            let cause = format!("the requested history has been cleared [{}/{}]", compact_revision + 1, self.index);
            return Err(Code::EventIndexCleared.because(cause).at(revision));
        }
        let keys = layout::nodes(&self.path);
        let range_end = if self.recursive { keys.end } else { Bytes::new() };
        let start_revision = if self.index == 0 { revision + 1 } else { self.index };
        // With `prev_kv`, the deletion of a directory would carry all its values.
        Ok(pb::WatchCreateRequest { key: keys.start, range_end, start_revision, ..Default::default() })
    }

    fn check_access(&self, backend: &impl Backend) -> Result<(), Error> {
        let access = backend.access(&self.path, false).require_any()?;
        if self.recursive { access.require(&Node::default()) } else { Ok(()) }
    }

    /// The v2 event for all v3 events of one revision; `None` if the client is not notified of it.
    ///
    /// # Errors
    /// The client has lost its permission, or a compaction has removed a part of the event.
    pub async fn event(&self, backend: &impl Backend, events: &[mvccpb::Event]) -> Result<Option<Event>, Error> {
        self.check_access(backend)?;
        // A node is written after its parents.
        let Some((last, kv)) = events.last().and_then(|last| Some((last, last.kv.as_ref()?))) else { return Ok(None) };
        let index = kv.mod_revision;
        let previous = async {
            let previous = read_at(backend, kv.key.clone(), index - 1).await?.ok_or_else(|| layout::malformed(kv))?;
            Ok::<_, Error>(Record::decode(&previous)?.node)
        };
        let event = if last.r#type() == EventType::Put {
            let Record { node, action: Some(action), time_ns } = Record::decode(kv)? else { return Ok(None) };
            let previous = if kv.version > 1 { Some(previous.await?) } else { None };
            Event { action, node: Node { modified: THIS_INDEX, ..node }, previous, time_ns }
        } else {
            let deletion = read_at(backend, layout::last_deletion(), index).await?;
            // Otherwise a v3 client has deleted the keys.
            let deletion = deletion.filter(|deletion| deletion.mod_revision == index);
            let Some(Record { node, action: Some(action), time_ns }) =
                deletion.as_ref().map(Record::decode_deletion).transpose()?
            else {
                return Ok(None);
            };
            Event::deletion(action, if node.is_dir() { node } else { previous.await? }, time_ns)
        };
        let access = backend.access(&self.path, false);
        let reveals_key =
            event.node.path == self.path && event.previous.iter().chain([&event.node]).any(|node| !node.is_dir());
        let is_visible = !event.node.path.is_hidden_from(&self.path) && (access.key || !reveals_key);
        Ok(is_visible.then(|| event.at(index)))
    }
}
