//! Retries of failed requests, with exponential backoff. The first failure is reported immediately, so that the user knows why a command waits.
//!
//! The retries of `object_store` are disabled because they do not suit slow links. Their time limit includes the time spent on the transfer, so
//! a long transfer is never retried. They also reuse a signature that may have expired, and skip stalled deletions and listings.

use std::error::Error;
use std::iter;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use object_store::Error as Failure;
use object_store::client::{HttpError, HttpErrorKind};
use tokio::time::{Instant, sleep};

use super::Access;
use super::failure::FailureCause;

/// A connection without progress for this long has stalled. A shorter retry timeout lowers the limit.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The lowest idle timeout, so that requests can succeed when retries are disabled.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// The initial and maximum backoff: short enough to notice quickly that an outage is over.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Shortest time between two messages, so that a long outage does not fill a log.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The retry policy of one destination.
#[derive(Debug)]
pub(super) struct Attempts {
    url: String,
    /// Zero disables retries.
    retry_timeout: Duration,
    notify: fn(&str),
    reported: Mutex<Option<Instant>>,
}

impl Attempts {
    pub fn new(url: &str, access: &Access) -> Attempts {
        Attempts {
            url: url.to_owned(),
            retry_timeout: access.patience,
            notify: access.tell,
            reported: Mutex::new(None),
        }
    }

    /// How long a connection may make no progress.
    pub fn idle_timeout(&self) -> Duration {
        self.retry_timeout.clamp(IDLE_MIN, IDLE_MAX)
    }

    /// Reports why a request takes long, unless there was a recent report.
    pub fn report(&self, reason: &str) {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        if reported.is_some_and(|reported| reported.elapsed() < REPORT_INTERVAL) {
            return;
        }
        *reported = Some(Instant::now());
        let Attempts { url, retry_timeout, notify, .. } = self;
        notify(&format!("{url}: {reason}; each request is tried for up to {} s", retry_timeout.as_secs()));
    }

    /// The state for a request whose first attempt starts now.
    pub fn backoff(&self) -> Backoff<'_> {
        Backoff { attempts: self, spent: Duration::ZERO, pause: PAUSE_MIN, started: Instant::now() }
    }

    /// Runs an idempotent request until it succeeds.
    ///
    /// # Errors
    /// As [`Backoff::wait`].
    pub async fn run<T, F>(&self, request: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut backoff = self.backoff();
        loop {
            let failure = match request().await {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            backoff.wait(failure).await?;
        }
    }
}

/// The retry state of one request.
pub(super) struct Backoff<'a> {
    attempts: &'a Attempts,
    /// The used part of the retry timeout. Every pause adds to it, which bounds the number of attempts.
    spent: Duration,
    pause: Duration,
    /// When the current attempt started.
    started: Instant,
}

impl Backoff<'_> {
    /// Waits until the next attempt is due.
    ///
    /// # Errors
    /// The given failure, if it is permanent or the retry timeout is used up.
    pub async fn wait(&mut self, failure: Failure) -> Result<(), Failure> {
        let Backoff { attempts, spent, pause, started } = self;
        // One stall may use up a short retry timeout, and still deserves a retry.
        let is_first = spent.is_zero() && !attempts.retry_timeout.is_zero();
        // An attempt that lasted longer than the idle timeout was transferring data for the rest of the time.
        *spent += started.elapsed().min(attempts.idle_timeout());
        if !is_transient(&failure) || (*spent >= attempts.retry_timeout && !is_first) {
            return Err(failure);
        }
        attempts.report(&FailureCause::of(&failure).to_string());
        let jittered = rand::random_range(*pause / 2..=*pause);
        sleep(jittered).await;
        *spent += jittered;
        *pause = PAUSE_MAX.min(*pause * 2);
        *started = Instant::now();
        Ok(())
    }
}

/// Whether another attempt may succeed: the connection failed, or the server is overloaded or faulty.
pub(super) fn is_transient(failure: &Failure) -> bool {
    let mut causes = iter::successors(Some(failure as &(dyn Error + 'static)), |&cause| cause.source());
    match causes.find_map(|cause| cause.downcast_ref::<HttpError>()) {
        Some(error) => !matches!(error.kind(), HttpErrorKind::Unknown | HttpErrorKind::Decode),
        None => FailureCause::of(failure).is_transient(),
    }
}
