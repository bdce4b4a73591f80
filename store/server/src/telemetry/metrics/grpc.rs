//! Counters for every gRPC method, as etcd's server middleware exports them.
//!
//! All series exist from startup, and a call finds its counters with one lookup, without formatting or locking. Each
//! thread counts separately (`places`).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts};

use super::register;
use super::registry::Registry;
pub use crate::methods::Kind;
use crate::methods::{self, METHODS};
use crate::sys::per_thread::PerThread;

impl Kind {
    fn label(self) -> &'static str {
        match self {
            Kind::Unary => "unary",
            Kind::ServerStream => "server_stream",
            Kind::BidiStream => "bidi_stream",
        }
    }
}

/// Names of the gRPC codes by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The counters of one thread slot.
#[derive(Default)]
struct Tally {
    started: AtomicU64,
    succeeded: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
}

/// The counters of all methods by path.
pub struct Grpc {
    methods: HashMap<&'static str, Arc<Method>>,
    /// Held while the per-thread values are summed.
    shows: Mutex<()>,
}

/// The counters of one method.
pub struct Method {
    row: &'static methods::Method,
    tallies: PerThread<Tally>,
    started: IntCounter,
    /// By the number of the code.
    handled: [IntCounter; CODES.len()],
    received: IntCounter,
    sent: IntCounter,
    seconds: Option<Histogram>,
}

impl Grpc {
    pub(super) fn new(registry: &Registry, extensive: bool) -> Grpc {
        const WELL_FORMED: &str = "the names are well-formed";
        const LABELS: [&str; 3] = ["grpc_type", "grpc_service", "grpc_method"];
        let vec = |name: &str, help: &str, labels: &[&str]| {
            let vec = IntCounterVec::new(Opts::new(name, help), labels).expect(WELL_FORMED);
            register(registry, vec.clone());
            vec
        };
        let started = vec("grpc_server_started_total", "RPCs started on the server.", &LABELS);
        let received = vec("grpc_server_msg_received_total", "gRPC messages received from clients.", &LABELS);
        let sent = vec("grpc_server_msg_sent_total", "gRPC messages sent to clients.", &LABELS);
        let with_code = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
        let handled = vec("grpc_server_handled_total", "RPCs completed, by gRPC status code.", &with_code);
        let seconds = extensive.then(|| {
            let options =
                HistogramOpts::new("grpc_server_handling_seconds", "RPC latency. Requires --metrics=extensive.");
            let vec = HistogramVec::new(options, &LABELS).expect(WELL_FORMED);
            register(registry, vec.clone());
            vec
        });
        let mut methods = HashMap::new();
        for row in METHODS.iter().filter(|row| row.has_metrics) {
            let labels = [row.kind.label(), row.service, row.name];
            let method = Method {
                row,
                tallies: Default::default(),
                started: started.with_label_values(&labels),
                handled: CODES.map(|code| handled.with_label_values(&[labels[0], labels[1], labels[2], code])),
                received: received.with_label_values(&labels),
                sent: sent.with_label_values(&labels),
                seconds: seconds.as_ref().map(|vec| vec.with_label_values(&labels)),
            };
            methods.insert(row.path, Arc::new(method));
        }
        Grpc { methods, shows: Mutex::default() }
    }

    /// Sums the values of all threads into the exported counters.
    pub(super) fn show(&self) {
        let _shows = self.shows.lock().unwrap_or_else(PoisonError::into_inner);
        self.methods.values().for_each(|method| method.show());
    }

    /// The counters of a method by its path (`/etcdserverpb.KV/Put`); `None` when it is not one of etcd's.
    pub fn method(&self, path: &str) -> Option<&Arc<Method>> {
        self.methods.get(path)
    }
}

impl Method {
    pub fn path(&self) -> &str {
        self.row.path
    }

    pub fn kind(&self) -> Kind {
        self.row.kind
    }

    fn tally(&self) -> &Tally {
        self.tallies.here()
    }

    fn show(&self) {
        let [ok, ..] = &self.handled;
        self.add_up(&self.started, |tally| &tally.started);
        self.add_up(ok, |tally| &tally.succeeded);
        self.add_up(&self.received, |tally| &tally.received);
        self.add_up(&self.sent, |tally| &tally.sent);
    }

    fn add_up(&self, shown: &IntCounter, of: impl Fn(&Tally) -> &AtomicU64) {
        let sum: u64 = self.tallies.all().map(|tally| of(tally).load(Ordering::Relaxed)).sum();
        shown.inc_by(sum.saturating_sub(shown.get()));
    }

    pub fn started(&self) {
        self.tally().started.fetch_add(1, Ordering::Relaxed);
    }

    pub fn received(&self, messages: u64) {
        self.tally().received.fetch_add(messages, Ordering::Relaxed);
    }

    pub fn sent(&self, messages: u64) {
        self.tally().sent.fetch_add(messages, Ordering::Relaxed);
    }

    /// Counts a completed call. An undefined code counts as Unknown, as gRPC specifies.
    pub fn handled(&self, code: i32, seconds: f64) {
        let unknown = &self.handled[2];
        match code {
            0 => _ = self.tally().succeeded.fetch_add(1, Ordering::Relaxed),
            code => usize::try_from(code).ok().and_then(|code| self.handled.get(code)).unwrap_or(unknown).inc(),
        }
        if let Some(histogram) = &self.seconds {
            histogram.observe(seconds);
        }
    }
}
