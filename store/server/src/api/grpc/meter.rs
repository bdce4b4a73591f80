//! Attributes a call's requests and bytes to its client, while `quoratectl top` is sampling.

use crate::state::store::Store;
use crate::telemetry::activity::{Activity, ClientName, Counts};
use crate::telemetry::metrics::{Kind, Method};

use super::slow_log::RequestHead;
use crate::state::call::Call;

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

pub(super) struct Meter {
    activity: Activity,
    client: ClientName,
}

impl Meter {
    /// A stream always gets a meter, because it may outlive the start of a sample. The member's own calls get none.
    pub fn of_call(store: &Store, call: &Call, kind: Kind) -> Option<Box<Meter>> {
        let activity = store.activity();
        ((activity.is_sampling() || kind != Kind::Unary) && call.share.is_some()).then(|| {
            let client = store.permissions(call).client_name();
            Box::new(Meter { activity: activity.clone(), client })
        })
    }

    /// Counts a part of the response. Each message of a keep-alive stream responds to one request.
    pub fn sent(&self, method: &Method, head: Option<&RequestHead>, bytes: usize, messages: u64) {
        let requests = if method.path() == KEEP_ALIVE { messages } else { 0 };
        self.add(method, head, Counts { requests, sent_bytes: bytes as u64, ..Counts::default() });
    }

    /// Counts the request of a call that has ended.
    pub fn ended(&self, method: &Method, head: Option<&RequestHead>) {
        if method.kind() != Kind::BidiStream {
            let received_bytes = head.and_then(RequestHead::message_bytes).unwrap_or(0).into();
            self.add(method, head, Counts { requests: 1, received_bytes, ..Counts::default() });
        }
    }

    fn add(&self, method: &Method, head: Option<&RequestHead>, counts: Counts) {
        if self.activity.is_sampling() {
            self.activity.add(&self.client, head.and_then(|head| head.key(method.path())), counts);
        }
    }
}
