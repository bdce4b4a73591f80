//! Turns the events of a v3 watch into v2 events. A v2 change is one revision, which has a v3 event for each node that it touched.

use bytes::Bytes;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::{self, event::EventType};

use crate::backend::{Backend, point, read};
use crate::error::{Code, Error};
use crate::layout::{self, Record};
use crate::node::{Event, Node, THIS_INDEX};
use crate::request::Wait;

impl Wait {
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
        Ok(pb::WatchCreateRequest { key: keys.start, range_end, start_revision, prev_kv: true, ..Default::default() })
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
        let cleared = || {
            Code::EventIndexCleared.because(format!("the requested history has been cleared [{}/{index}]", index + 1))
        };
        let previous =
            |event: &mvccpb::Event| Ok::<_, Error>(Record::decode(event.prev_kv.as_ref().ok_or_else(cleared)?)?.node);
        let event = if last.r#type() == EventType::Put {
            let Record { node, action: Some(action), time_ns } = Record::decode(kv)? else { return Ok(None) };
            let previous = (kv.version > 1).then(|| previous(last)).transpose()?;
            Event { action, node: Node { modified: THIS_INDEX, ..node }, previous, time_ns }
        } else {
            let deletion = pb::RangeRequest { revision: index, ..point(layout::last_deletion()) };
            let deletion = match read(backend, vec![deletion], true).await {
                Err(ApiError::Compacted) => return Err(cleared()),
                reads => reads?.one().filter(|deletion| deletion.mod_revision == index),
            };
            // Otherwise a v3 client has deleted the keys.
            let Some(Record { node, action: Some(action), time_ns }) =
                deletion.as_ref().map(Record::decode_deletion).transpose()?
            else {
                return Ok(None);
            };
            Event::deletion(action, if node.is_dir() { node } else { previous(last)? }, time_ns)
        };
        let access = backend.access(&self.path, false);
        let reveals_key =
            event.node.path == self.path && event.previous.iter().chain([&event.node]).any(|node| !node.is_dir());
        let is_visible = !event.node.path.is_hidden_from(&self.path) && (access.key || !reveals_key);
        Ok(is_visible.then(|| event.at(index)))
    }
}
