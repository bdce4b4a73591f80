//! State shared by all workloads: the window in which operations are counted, their latencies, and the resource usage
//! during it.

use std::cell::{Cell as Slot, RefCell};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::process::{self, Usage};
use crate::tasks::{all_well, first_failure};

/// Load before the window, in which nothing is counted.
pub const WARM_UP: Duration = Duration::from_secs(1);
/// How long the last responses may take after the window.
const DRAIN_SECONDS: u64 = 60;
/// Latencies are kept in ns with three digits, up to ten minutes.
const LATENCY_MAX_NS: u64 = 600_000_000_000;

/// The results of one window.
#[derive(Debug)]
pub struct Window {
    /// Its true length.
    pub length: Duration,
    /// Latency of each operation that counts, ns.
    pub latencies: Histogram<u64>,
    /// Requests that were rejected and retried; their latency counts from the first attempt.
    pub refused: u64,
    /// Duration of the background job, in seconds.
    pub job_seconds: Option<f64>,
    /// The resources that all members together had used at its start and at its end.
    pub server: (Usage, Usage),
    /// The load generator's CPU time in the window, µs.
    pub loader_cpu_us: u64,
    /// The whole machine's CPU in it, µs.
    pub machine_cpu_us: u64,
}

/// The state at the end of a window.
#[derive(Debug, Default)]
pub struct Ended {
    /// Duration of the background job, in seconds.
    pub job_seconds: Option<f64>,
    /// The process of a member that was started within the window. All its costs belong to it.
    pub joined: Option<u32>,
}

/// State shared by the clients, which all run on one thread: the window, and their results in it.
#[derive(Debug)]
pub struct Shared {
    began: Slot<Option<Instant>>,
    ended: Slot<Option<Instant>>,
    latencies: RefCell<Histogram<u64>>,
    refused: Slot<u64>,
}

impl Default for Shared {
    fn default() -> Self {
        let latencies = RefCell::new(histogram());
        Self { began: Slot::default(), ended: Slot::default(), latencies, refused: Slot::default() }
    }
}

impl Shared {
    /// Whether a response that arrives now is counted.
    pub fn is_counted(&self) -> bool {
        self.began.get().is_some() && !self.is_over()
    }

    /// Whether the window has ended.
    pub fn is_over(&self) -> bool {
        self.ended.get().is_some()
    }

    /// Whether a request that is due at this time is counted, regardless of when it completes.
    pub fn holds(&self, due: Instant) -> bool {
        self.began.get().is_some_and(|began| due >= began) && !self.is_behind(due)
    }

    /// Whether the window ended before this moment.
    pub fn is_behind(&self, due: Instant) -> bool {
        self.ended.get().is_some_and(|ended| due > ended)
    }

    /// Counts operations with the same latency.
    pub fn record(&self, latency: Duration, operations: u64) {
        self.latencies.borrow_mut().saturating_record_n(nanoseconds(latency), operations);
    }

    /// Counts a rejection of a request that was due then.
    pub fn record_rejection(&self, due: Instant) {
        self.refused.set(self.refused.get() + u64::from(self.holds(due)));
    }

    /// Lets the load run for the warm-up, counts until `end` is over, and waits for the last responses.
    pub async fn observe(
        &self,
        pids: &[u32],
        mut load: JoinSet<Result<()>>,
        end: impl Future<Output = Result<Ended>>,
    ) -> Result<Window> {
        let clients = load.len();
        tokio::time::sleep(WARM_UP).await;
        let before = Costs::now(pids)?;
        self.began.set(Some(before.at));
        let Ended { job_seconds, joined } = tokio::select! {
            ended = end => ended?,
            // A failing client ends the run immediately, and not after a window without load.
            error = first_failure(&mut load) => return Err(error),
        };
        let pids: Vec<u32> = pids.iter().copied().chain(joined).collect();
        let after = Costs::now(&pids)?;
        self.ended.set(Some(after.at));
        let stuck = Error::Stuck { clients, seconds: DRAIN_SECONDS };
        timeout(Duration::from_secs(DRAIN_SECONDS), all_well(load)).await.map_err(|_| stuck)??;
        let seen = (self.latencies.replace(histogram()), self.refused.get());
        Ok(Window { job_seconds, ..Costs::window(&before, &after, seen) })
    }
}

/// An empty one for latencies in ns.
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX_NS, 3).expect("the bounds are in order and the digits below six")
}

/// A latency in the histogram's unit.
pub fn nanoseconds(latency: Duration) -> u64 {
    u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX)
}

/// The resource usage of all processes up to a moment.
pub struct Costs {
    at: Instant,
    server: Usage,
    loader_us: u64,
    machine_us: u64,
}

impl Costs {
    /// Up to now.
    pub fn now(pids: &[u32]) -> Result<Self> {
        Ok(Self {
            server: Usage::of_all(pids)?,
            loader_us: Usage::of(std::process::id())?.cpu_us(),
            machine_us: process::machine_cpu_us()?,
            at: Instant::now(),
        })
    }

    /// The window between two moments, with the latencies in it and the number of rejected requests.
    pub fn window(before: &Self, after: &Self, (latencies, rejected): (Histogram<u64>, u64)) -> Window {
        Window {
            length: after.at - before.at,
            latencies,
            refused: rejected,
            job_seconds: None,
            server: (before.server, after.server),
            loader_cpu_us: after.loader_us - before.loader_us,
            machine_cpu_us: after.machine_us - before.machine_us,
        }
    }
}
