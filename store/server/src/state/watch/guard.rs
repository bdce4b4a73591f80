//! Permission checks for a stream's watchers, repeated whenever permissions change. If the user may no longer read all
//! keys of a watcher, each event is checked, and the watcher continues until the first event that the user may not
//! read. Revoking and regranting a permission is therefore harmless if nothing was written in between. As in etcd,
//! watchers that were created while authentication was disabled continue: when it is enabled, no client has a token
//! yet, and all would lose their watches.

use std::collections::BTreeMap;

use quorate_api::Error;
use quorate_api::etcdserverpb::{self as pb, watch_request::RequestUnion};
use quorate_core::watch::{Handled, Message, Stream};
use tokio::sync::watch;

use super::Source;

/// The smallest key, at which a request without a key starts.
const FIRST_KEY: &[u8] = &[0];

/// Tracks the permissions of one stream's watchers.
pub(super) struct Guard {
    permissions: Option<watch::Receiver<u64>>,
    /// One stream has one client.
    user: String,
    watchers: BTreeMap<i64, Reach>,
}

/// Which of a watcher's keys its user may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    Everything,
    /// Only some of them, or none.
    Less,
}

/// Formats a watcher's cancel reason as etcd does, like a Go gRPC error.
pub(super) fn reason(error: &Error) -> String {
    format!("rpc error: code = {:?} desc = {error}", error.code())
}

/// Checks whether a request is permitted, and returns its user.
pub(super) async fn authorize(source: &impl Source, request: &pb::WatchRequest) -> Result<Option<String>, Error> {
    match &request.request_union {
        // A negative revision is rejected anyway, and as in etcd that error takes precedence.
        Some(RequestUnion::CreateRequest(create)) if create.start_revision >= 0 => {
            let key: &[u8] = if create.key.is_empty() { FIRST_KEY } else { &create.key };
            source.authorize(key, &create.range_end).await
        }
        _ => Ok(None),
    }
}

impl Guard {
    pub fn new(permissions: Option<watch::Receiver<u64>>) -> Guard {
        Guard { permissions, user: String::new(), watchers: BTreeMap::new() }
    }

    /// Records the watchers that an authorized request created or canceled.
    pub fn note(&mut self, user: Option<String>, handled: &Handled) {
        if let Some(ended) = handled.purge {
            self.watchers.remove(&ended);
        }
        if let Some(message) = handled.messages.first()
            && message.head.created
            && !message.head.canceled
        {
            match user {
                Some(user) => {
                    self.user = user;
                    self.watchers.insert(message.head.watch_id, Reach::Everything);
                }
                // The id may previously have belonged to another watcher.
                None => _ = self.watchers.remove(&message.head.watch_id),
            }
        }
    }

    /// The watchers whose user was deleted, if permissions have changed since the last call.
    pub fn take_lost(&mut self, source: &impl Source, watchers: &Stream) -> Vec<i64> {
        let Some(permissions) = &mut self.permissions else { return Vec::new() };
        if !permissions.has_changed().unwrap_or(false) {
            return Vec::new();
        }
        // Mark the change as seen before reading the permissions.
        permissions.mark_unchanged();
        // Forget watchers that no longer exist.
        self.watchers.retain(|id, _| watchers.range(*id).is_some());
        if !source.still_knows(&self.user) {
            return std::mem::take(&mut self.watchers).into_keys().collect();
        }
        for (id, reach) in &mut self.watchers {
            let may_read_all = watchers.range(*id).is_some_and(|range| source.still_authorizes(&self.user, range));
            *reach = if may_read_all { Reach::Everything } else { Reach::Less };
        }
        Vec::new()
    }

    /// Whether a watcher's user may read all events of its message. If not, the watcher is removed here.
    pub fn permits(&mut self, source: &impl Source, message: &Message) -> bool {
        let watch_id = message.head.watch_id;
        if self.watchers.get(&watch_id) != Some(&Reach::Less) {
            return true;
        }
        let permits = message.events.iter().all(|event| source.still_reads(&self.user, &event.key()));
        if !permits {
            self.watchers.remove(&watch_id);
        }
        permits
    }
}
