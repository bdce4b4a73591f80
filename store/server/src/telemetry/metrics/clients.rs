//! Counts requests by the version that the client reports. This happens for every request, so it takes no shared lock.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use prometheus::{IntCounter, IntCounterVec};

use super::counters;
use super::registry::Registry;

/// The number of versions that are counted separately: far more than a cluster sees, and few enough that no client can fill the memory.
const VERSIONS_MAX: usize = 64;
const VERSION_BYTES_MAX: usize = 32;

/// The counters of all versions.
pub(super) struct Clients {
    all: IntCounterVec,
    known: ArcSwap<Vec<Arc<Client>>>,
    others: Client,
}

/// The counters of one version.
struct Client {
    version: String,
    /// Counters of unary requests and of streams. Each appears in the metrics after the first request.
    requests: [OnceLock<IntCounter>; 2],
}

impl Client {
    fn new(version: &str) -> Client {
        Client { version: version.to_owned(), requests: Default::default() }
    }
}

fn find<'a>(known: &'a [Arc<Client>], version: &str) -> Option<&'a Client> {
    known.iter().find(|client| client.version == version).map(|client| &**client)
}

impl Clients {
    pub(super) fn new(registry: &Registry) -> Clients {
        let all = counters(
            registry,
            "etcd_server_client_requests_total",
            "Client requests, by the API version that the client reports.",
            &["type", "client_api_version"],
        );
        Clients { all, known: ArcSwap::default(), others: Client::new("unknown") }
    }

    /// Counts a request, with the version that its client reports, if any. Clients can report anything, so only the first few versions are
    /// counted separately.
    pub fn asked(&self, is_stream: bool, version: Option<&str>) {
        let version = version.filter(|version| version.len() <= VERSION_BYTES_MAX);
        let mut known = self.known.load();
        if let Some(version) = version
            && known.len() < VERSIONS_MAX
            && find(&known, version).is_none()
        {
            self.add_version(version);
            known = self.known.load();
        }
        let client = version.and_then(|version| find(&known, version)).unwrap_or(&self.others);
        let count = client.requests[usize::from(is_stream)].get_or_init(|| {
            let kind = if is_stream { "stream" } else { "unary" };
            self.all.with_label_values(&[kind, client.version.as_str()])
        });
        count.inc();
    }

    /// Adds a version, unless other threads have taken the last slots.
    fn add_version(&self, version: &str) {
        self.known.rcu(|known| {
            let mut known = Vec::clone(known);
            if known.len() < VERSIONS_MAX && find(&known, version).is_none() {
                known.push(Arc::new(Client::new(version)));
            }
            known
        });
    }
}
