//! Leader election on a coordination.k8s.io Lease, in the manner of Kubernetes' own components.
//!
//! A replica holds its [`OwnLease`] for two thirds of the lease duration after its last successful renewal. Another
//! replica takes the lease only after seeing it unchanged for the full duration. Each measures on its own clock, so
//! clocks need not agree. The lease is not a fence: the preconditions of every action hold even with two leaders. It
//! only keeps two operators from working against each other.

mod object;
mod own_lease;

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::kubernetes::{parameters, plain};
use object::{Sighting, Verdict};
pub use own_lease::OwnLease;

/// Renewals by the holder, and polls by the others, per lease duration. With 15 s, each replica sends 16 requests a
/// minute. Polling faster would not speed up failover, because a waiting replica also polls at the moment the lease
/// expires. A released lease is taken within a quarter of its duration.
const POLLS_PER_LEASE: u32 = 4;
/// Attempts per lease duration after a failure, so that several may fail before the holder has to stop.
const ATTEMPTS_PER_LEASE: u32 = 8;

/// Leader election settings.
#[derive(Clone, Debug)]
pub struct Settings {
    pub namespace: String,
    pub lease: String,
    /// Unique among replicas: the name of the pod.
    pub identity: String,
    /// How long the lease lasts without renewal.
    pub duration: Duration,
}

impl Settings {
    /// How long this replica may act after a renewal. The rest of the duration is left for requests in flight.
    fn renew_deadline(&self) -> Duration {
        self.duration * 2 / 3
    }

    /// Timeout of one attempt, short enough that another can start before the renew deadline.
    fn attempt_max(&self) -> Duration {
        self.renew_deadline() / 2
    }

    fn poll_period(&self) -> Duration {
        self.duration / POLLS_PER_LEASE
    }

    /// The delay after a renewal that took `took`. The period counts from the renewal's start, however slow the API
    /// server is.
    fn pause_after_renewal(&self, took: Duration) -> Duration {
        self.poll_period().saturating_sub(took)
    }

    fn retry_period(&self) -> Duration {
        self.duration / ATTEMPTS_PER_LEASE
    }

    fn pause_after(&self, error: &Error) -> Duration {
        match error {
            Error::Kubernetes(_) => self.retry_period(),
            // The timeout was delay enough.
            Error::Timeout(_) => Duration::ZERO,
        }
    }
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("Kubernetes: {}", plain(.0))]
    Kubernetes(#[from] kube::Error),
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
}

/// A handle to the lease while it is held.
pub struct Held {
    own_lease: OwnLease,
    lost: watch::Receiver<bool>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

/// Waits until this process is the leader.
pub async fn acquire(client: Client, settings: &Settings) -> Held {
    let mut candidate = Candidate::new(client, settings.clone());
    let mut waits_for = String::new();
    loop {
        let pause = match candidate.attempt().await {
            Ok(Outcome::Held) => break,
            Ok(Outcome::HeldBy { holder, life }) => {
                if holder != waits_for {
                    tracing::info!(holder, "another replica leads; waiting for its lease");
                    waits_for = holder;
                }
                life.min(settings.poll_period())
            }
            Ok(Outcome::Moved) => settings.retry_period(),
            Err(error) => {
                tracing::warn!(%error, lease = settings.lease, "cannot acquire the lease; retrying");
                settings.pause_after(&error)
            }
        };
        tokio::time::sleep(pause).await;
    }
    let own_lease = candidate.own_lease.clone();
    let (lost_sender, lost) = watch::channel(false);
    let (stop, stopped) = oneshot::channel();
    let task = tokio::spawn(async move {
        if !candidate.keep(stopped).await {
            // The receiver is gone only if the process is already exiting.
            let _ = lost_sender.send(true);
        }
    });
    Held { own_lease, lost, stop, task }
}

impl Held {
    /// The handle that writers check before they act.
    pub fn own_lease(&self) -> OwnLease {
        self.own_lease.clone()
    }

    /// Returns when the lease is lost.
    pub async fn lost(&mut self) {
        // An error means that the task ended without reporting, which also counts as a loss.
        let _ = self.lost.wait_for(|lost| *lost).await;
    }

    /// Releases the lease, so that another replica need not wait for it to expire.
    pub async fn release(self) {
        // The task has ended only if the lease was lost, and then there is nothing to release.
        let _ = self.stop.send(());
        if let Err(error) = self.task.await {
            tracing::warn!(%error, "the lease was not released and will expire");
        }
    }
}

enum Outcome {
    Held,
    /// See `Verdict::HeldBy`.
    HeldBy {
        holder: String,
        life: Duration,
    },
    /// The write conflicted with another replica's. The next attempt reads the result.
    Moved,
}

struct Candidate {
    api: Api<Lease>,
    settings: Settings,
    own_lease: OwnLease,
    sighting: Option<Sighting>,
    /// The lease as this replica last wrote it. It is renewed without a read, and the write conflicts if it has
    /// changed.
    written: Option<Lease>,
}

impl Candidate {
    fn new(client: Client, settings: Settings) -> Self {
        let api = Api::namespaced(client, &settings.namespace);
        Self { api, settings, own_lease: OwnLease::ended(), sighting: None, written: None }
    }

    /// Reads the lease, and acquires or renews it if allowed.
    async fn attempt(&mut self) -> Result<Outcome, Error> {
        let limit = self.settings.attempt_max();
        tokio::time::timeout(limit, self.attempt_unlimited()).await.map_err(|_| Error::Timeout(limit))?
    }

    async fn attempt_unlimited(&mut self) -> Result<Outcome, Error> {
        // Count from before the request, because the API server may apply it at any time after this.
        let since = own_lease::now();
        let Settings { lease: name, identity, duration, .. } = &self.settings;
        let live = match self.written.take() {
            Some(written) => Some(written),
            None => self.api.get_opt(name).await?,
        };
        let verdict = object::judge(live.as_ref(), &mut self.sighting, identity, own_lease::now());
        let (parameters, now) = (parameters(), Timestamp::now());
        let written = match verdict {
            Verdict::HeldBy { holder, life } => return Ok(Outcome::HeldBy { holder, life }),
            Verdict::Free => match &live {
                Some(live) => self.api.replace(name, &parameters, &object::taken(live, identity, *duration, now)).await,
                None => self.api.create(&parameters, &object::fresh(name, identity, *duration, now)).await,
            },
            Verdict::Ours(lease) => self.api.replace(name, &parameters, &object::renewed(*lease, *duration, now)).await,
        };
        match written {
            Ok(written) => {
                self.written = Some(written);
                self.own_lease.extend(since + self.settings.renew_deadline());
                Ok(Outcome::Held)
            }
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(Outcome::Moved),
            Err(error) => Err(error.into()),
        }
    }

    /// Renews until stopped and then releases (`true`), or until the lease is lost (`false`).
    async fn keep(mut self, mut stopped: oneshot::Receiver<()>) -> bool {
        let mut pause = self.settings.poll_period();
        loop {
            tokio::select! {
                _ = &mut stopped => return self.release().await,
                () = tokio::time::sleep(pause) => {}
            }
            // A process that was suspended finds its lease expired here. It must not renew, because another replica may
            // be the leader.
            if !self.own_lease.holds() {
                tracing::error!("the lease was not renewed in time");
                return false;
            }
            let begun = Instant::now();
            pause = match self.attempt().await {
                Ok(Outcome::Held) => self.settings.pause_after_renewal(begun.elapsed()),
                Ok(Outcome::Moved) => self.settings.retry_period(),
                Ok(Outcome::HeldBy { holder, .. }) => {
                    self.own_lease.end();
                    tracing::error!(holder, "another replica holds the lease");
                    return false;
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot renew the lease; retrying");
                    self.settings.pause_after(&error)
                }
            };
        }
    }

    async fn release(self) -> bool {
        let Settings { lease: name, identity, .. } = &self.settings;
        self.own_lease.end();
        let released = async {
            let live = self.api.get(name).await?;
            match object::released(live, identity) {
                Some(lease) => self.api.replace(name, &parameters(), &lease).await.map(drop),
                None => Ok(()),
            }
        };
        match tokio::time::timeout(self.settings.retry_period(), released).await {
            Ok(Ok(())) => tracing::info!("lease released"),
            Ok(Err(error)) => tracing::warn!(error = plain(&error), "the lease was not released and will expire"),
            Err(_) => tracing::warn!("the API server did not respond; the lease will expire"),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(seconds: u64) -> Settings {
        let (namespace, lease, identity) = (String::new(), String::new(), String::new());
        Settings { namespace, lease, identity, duration: Duration::from_secs(seconds) }
    }

    #[test]
    fn slow_renewals_do_not_lose_leadership() {
        for seconds in [3, 15, 300] {
            let settings = settings(seconds);
            let slow = settings.attempt_max() * 9 / 10;
            let next = slow + settings.pause_after_renewal(slow) + slow;
            assert!(next < settings.renew_deadline(), "{seconds} s");
        }
    }

    #[test]
    fn holder_has_time_for_a_second_attempt_after_one_that_hangs() {
        for seconds in [3, 15, 300] {
            let settings = settings(seconds);
            let hung = settings.attempt_max();
            let second = settings.poll_period() + hung + settings.pause_after(&Error::Timeout(hung));
            assert!(second < settings.renew_deadline(), "{seconds} s");
        }
    }
}
