//! `Call`: the context of one request. The router creates it, and it is passed to everything that works for the request.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::command::Origin;
use tokio::time::Instant;

use super::auth::Credentials;
use crate::methods::OnStandby;
use crate::sys::memory::Share;
use crate::telemetry::traces::CallSpans;

#[derive(Clone)]
pub(crate) struct Call {
    pub credentials: Credentials,
    /// The client's deadline. No proposal is passed on after it.
    pub deadline: Option<Instant>,
    /// The connection's share of the memory budget.
    pub share: Option<Arc<Share>>,
    /// Whether the router may sample the call for tracing.
    pub is_traceable: bool,
    /// The parent of the spans of its proposals, if it is traced.
    pub spans: Option<Arc<CallSpans>>,
    /// The user to record for writes that this member makes with its own permissions.
    pub author: Option<Arc<str>>,
    /// The undo that its writes are part of.
    pub undo_id: Option<u32>,
    /// Whether open-ended ranges end before the keys that store v2 data.
    pub hides_v2_keys: bool,
    pub on_standby: OnStandby,
}

static INTERNAL: Call = Call {
    credentials: Credentials::NONE,
    deadline: None,
    share: None,
    is_traceable: false,
    spans: None,
    author: None,
    undo_id: None,
    hides_v2_keys: false,
    on_standby: OnStandby::Local,
};

impl Call {
    /// The context of this member's background work. It grants no permission.
    pub fn internal() -> &'static Call {
        &INTERNAL
    }

    /// A client's call, before the router adds what its method and metadata imply.
    pub fn of_connection(share: Option<Arc<Share>>) -> Call {
        Call { share, is_traceable: true, ..INTERNAL.clone() }
    }

    /// The context of a stream or task that outlives the handler, and so is bound by neither its deadline nor its span.
    pub fn detached(&self) -> Call {
        Call { deadline: None, spans: None, ..self.clone() }
    }

    pub fn share(&self) -> Option<&Arc<Share>> {
        self.share.as_ref()
    }

    /// The client's deadline or the end of `timeout`, whichever is earlier.
    pub fn deadline_within(&self, timeout: Duration) -> Instant {
        let latest = Instant::now() + timeout;
        self.deadline.map_or(latest, |deadline| deadline.min(latest))
    }

    /// The remaining timeout, if the client set one.
    pub fn timeout_left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// What the history records about the call's writes.
    pub fn origin(&self) -> Origin {
        let mut origin = self.share().map(|share| share.origin()).unwrap_or_default();
        if let Some(author) = &self.author {
            origin = origin.of_user(author);
        }
        self.undo_id.map(|id| origin.of_undo(id)).unwrap_or(origin)
    }
}
