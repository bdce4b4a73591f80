//! What the tasks of a standby's leader share for one term.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::{Duration, Instant};

use quorate_core::log::Term;
use quorate_core::standby::replication::LeaseCopier;
use quorate_core::standby::{Phase, Step};
use tokio::sync::{Mutex, Notify, watch};

use super::error::Error;
use super::session::Session;
use super::{Source, SourceError, propose_step};
use crate::state::call::Call;
use crate::state::standby::Role;
use crate::state::store::Store;
use crate::sys::rate_limit::RateLimit;

/// A session through which the source has shown the standby's history, and the source's timeline then.
#[derive(Clone)]
pub struct Verified {
    pub session: Arc<Session>,
    pub timeline: u64,
}

pub struct Leader<'a> {
    pub store: &'a Store,
    pub source: &'a Source,
    pub term: Term,
    /// The directory for downloaded snapshots, which every start empties.
    pub downloads: &'a Path,
    pub verified: watch::Sender<Option<Verified>>,
    /// The source may have been restored since its users were last copied, so an equal auth revision proves nothing.
    pub are_users_unverified: AtomicBool,
    pub lease_copier: Mutex<LeaseCopier>,
    pub used_leases: std::sync::Mutex<BTreeSet<i64>>,
    /// Locked while users are copied, so that an older snapshot cannot replace a newer one.
    pub copying_users: Mutex<()>,
    /// Ends the pause before the next copy of the users.
    pub users_changed: Notify,
    /// The standby has all changes of the users up to this revision of the current watch, so a backlog needs only one check.
    pub users_checked_at: AtomicI64,
}

impl Leader<'_> {
    pub async fn step(&self, step: Step) -> Result<(), Error> {
        Ok(propose_step(self.store, Call::internal(), self.term, step).await?)
    }

    pub fn role(&self) -> Role {
        self.store.standby().role()
    }

    /// Runs `work` after every `interval`, and logs its failures. Never returns.
    pub async fn repeat<F: Future<Output = Result<(), Error>>>(
        &self,
        what: &str,
        interval: Duration,
        work: impl Fn() -> F,
    ) {
        self.repeat_after(what, || tokio::time::sleep(interval), work).await
    }

    /// Like `repeat`, with any pause.
    pub async fn repeat_after<P: Future, F: Future<Output = Result<(), Error>>>(
        &self,
        what: &str,
        pause: impl Fn() -> P,
        work: impl Fn() -> F,
    ) {
        let mut failures = RateLimit::default();
        loop {
            self.store.standby().until(|role| role.phase() != Phase::Seeding && !role.state.diverged).await;
            match work().await {
                // An unreachable source is reported by the task that follows it.
                Ok(()) | Err(Error::Source(SourceError::Unreachable(_)) | Error::Unverified | Error::Diverged) => {}
                Err(error) if failures.allows(&error.to_string(), Instant::now()) => {
                    tracing::warn!(%error, "cannot {what}; retrying")
                }
                Err(_) => {}
            }
            pause().await;
        }
    }
}

/// Runs blocking work on another thread.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.unwrap_or(Err(quorate_api::Error::Stopped.into()))
}
