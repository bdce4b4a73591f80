//! Lease keep-alive and time-to-live requests. The leader serves them from memory, and other members forward them to
//! it.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use quorate_api::{Error, etcdserverpb as pb};
use quorate_core::apply::attached_keys;
use quorate_core::command::Request;
use quorate_core::command::etcd::Step;
use quorate_core::lease::{APPLIED_WITHIN, Found, OtherTerm, Remaining};
use quorate_core::log::Term;
use tokio::sync::oneshot;

use super::lease::{Lessor, State, TimeToLive, now_ms};
use crate::peer::{self, Reply};
use crate::state::call::Call;
use crate::state::serving::{Operation, Rejection};
use crate::state::store::Store;

/// Delay before a request looks for a leader again, until it times out. Retrying is safe, because nothing here is
/// replicated.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of a lease's keys sent to another member: far fewer than fit in a frame.
const KEYS_FORWARDED_MAX: usize = 65_536;

impl State {
    fn wait(&mut self, id: i64) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let waiting = self.waiting.entry(id).or_default();
        waiting.retain(|other| !other.is_closed());
        waiting.push(sender);
        receiver
    }
}

impl Lessor {
    /// Renews a lease. Returns its TTL in seconds, or 0 if the lease does not exist.
    ///
    /// # Errors
    /// The request timed out without a leader, or the server is stopping.
    pub(crate) async fn keep_alive_at_leader(&self, store: &Store, id: i64) -> Result<i64, Error> {
        let here = || self.keep_alive_here(store, id);
        let there = |reply| match reply {
            Reply::KeepAlive { ttl_seconds } => Some(ttl_seconds),
            _ => None,
        };
        ask(store, here, peer::Call::KeepAlive { id }, there).await
    }

    /// Renews leases in a single-member cluster, where leadership needs no confirmation. Calls `notify` with each id and
    /// its TTL in seconds, or 0 if there is no such lease. Stops at the first lease that has to wait in `keep_alive_at_leader`,
    /// and returns how many were reported.
    pub fn keep_alive_alone(&self, store: &Store, ids: &[i64], mut notify: impl FnMut(i64, i64)) -> usize {
        let now_ms = now_ms();
        let Some(term) = store
            .reader(Call::internal())
            .leads_alone()
            .filter(|_| store.serving_state().check(Operation::Renew).is_ok())
        else {
            return 0;
        };
        let (mut reported, mut renewed) = (0, 0);
        let mut state = self.lock();
        for id in ids {
            match state.leases.keep_alive(now_ms, now_ms, term, *id) {
                Ok(Found::Known(ttl_seconds)) => {
                    renewed += 1;
                    notify(*id, ttl_seconds);
                }
                Ok(Found::Missing) => notify(*id, 0),
                Ok(Found::Expiring) | Err(OtherTerm { .. }) => break,
            }
            reported += 1;
        }
        drop(state);
        store.metrics().lease.renewed.inc_by(renewed);
        reported
    }

    /// The remaining time of a lease. Does not request its keys, because they may not fit in a frame.
    ///
    /// # Errors
    /// The request timed out without a leader, or the server is stopping.
    pub(crate) async fn time_to_live_at_leader(&self, store: &Store, id: i64) -> Result<TimeToLive, Error> {
        let here = || self.time_to_live_here(store, id, false);
        let there = |reply| match reply {
            Reply::TimeToLive { ttl_seconds, granted_seconds, keys } => {
                Some(TimeToLive { ttl_seconds, granted_seconds, keys })
            }
            _ => None,
        };
        ask(store, here, peer::Call::TimeToLive { id, keys: false }, there).await
    }

    /// The leader's side of `keep_alive_at_leader`.
    ///
    /// # Errors
    /// This member is not the leader, or the request timed out without a quorum.
    pub async fn keep_alive_here(&self, store: &Store, id: i64) -> Result<i64, Error> {
        let arrived_ms = now_ms();
        let renew = |state: &mut State, term| state.leases.keep_alive(now_ms(), arrived_ms, term, id);
        let mut usual = pin!(self.confirmed(store, id, renew));
        let renewed = match tokio::time::timeout(APPLIED_WITHIN, usual.as_mut()).await {
            Ok(renewed) => renewed?,
            Err(_) => match self.keep_alive_early(store, arrived_ms, id).await {
                None => usual.await?,
                early => early,
            },
        };
        // The member that received the keep-alive may not have applied a standby's fence yet.
        store.serving_state().check(Operation::Renew)?;
        if renewed.is_some() {
            if store.status_ref().etcd.as_ref().is_some_and(|etcd| etcd.has_checkpoints) {
                Box::pin(self.clear_checkpoint(store, id)).await?;
            }
            store.metrics().lease.renewed.inc();
        }
        Ok(renewed.unwrap_or(0))
    }

    /// etcd's next leader would continue with the remaining TTL that an earlier one has stored, and expire a renewed lease early.
    async fn clear_checkpoint(&self, store: &Store, id: i64) -> Result<(), Error> {
        if self.lock().cleared.contains(&id) {
            return Ok(());
        }
        let (step, term) = (Step::Checkpoints(vec![pb::LeaseCheckpoint { id, remaining_ttl: 0 }]), store.status().term);
        store.writer(Call::internal()).propose_own(Request::Etcd(Box::new(step))).await?;
        if store.status().term == term {
            self.lock().cleared.insert(id);
        }
        Ok(())
    }

    /// Renews a lease without waiting for all committed entries to be applied. Returns `None` if the result depends on
    /// them.
    async fn keep_alive_early(&self, store: &Store, arrived_ms: u64, id: i64) -> Option<i64> {
        let term = store.reader(Call::internal()).confirm_leadership_early().await.ok()?;
        self.lock().leases.keep_alive_early(now_ms(), arrived_ms, term, id)
    }

    /// The leader's side of `time_to_live_at_leader`, optionally with the attached keys.
    ///
    /// # Errors
    /// This member is not the leader, the request timed out without a quorum, the keys do not fit in a frame, or the
    /// database failed.
    pub async fn time_to_live_here(&self, store: &Store, id: i64, keys: bool) -> Result<TimeToLive, Error> {
        let look = |state: &mut State, term| state.leases.time_to_live(now_ms(), term, id);
        let Some(Remaining { granted_s, remaining_ms }) = self.confirmed(store, id, look).await? else {
            return Ok(TimeToLive { ttl_seconds: -1, granted_seconds: 0, keys: Vec::new() });
        };
        let ttl_seconds = i64::try_from(remaining_ms / 1000).unwrap_or(granted_s);
        // Older members also request the keys.
        let keys = match keys {
            true => attached_keys(&store.reader(Call::internal()).served_view()?, id)
                .map_err(|error| store.health().client_error(error))?,
            false => Vec::new(),
        };
        if keys.len() > KEYS_FORWARDED_MAX {
            return Err(Error::Unmapped(format!("lease {id:x} has {} keys: ask the leader", keys.len())));
        }
        Ok(TimeToLive { ttl_seconds, granted_seconds: granted_s, keys })
    }

    /// Looks up the lease in memory after a leadership confirmation that started after this call, in the confirmed
    /// term, and with all entries committed by then applied. Returns `None` if there is no such lease.
    async fn confirmed<T>(
        &self,
        store: &Store,
        id: i64,
        mut find: impl FnMut(&mut State, Term) -> Result<Found<T>, OtherTerm>,
    ) -> Result<Option<T>, Error> {
        loop {
            let term = store.reader(Call::internal()).confirm_leadership().await?;
            let outcome = {
                let mut state = self.lock();
                match find(&mut state, term).map_err(|_| Error::NotLeader)? {
                    Found::Known(known) => return Ok(Some(known)),
                    Found::Missing => return Ok(None),
                    Found::Expiring => state.wait(id),
                }
            };
            // A dropped sender is the signal.
            let _ = outcome.await;
        }
    }
}

/// Serves the request locally on the leader, or forwards it to the leader. Retries until it succeeds or times out.
async fn ask<T, F: Future<Output = Result<T, Error>>>(
    store: &Store,
    here: impl Fn() -> F,
    call: peer::Call,
    there: impl Fn(Reply) -> Option<T>,
) -> Result<T, Error> {
    let asked = async {
        loop {
            let response = if store.is_leader() {
                here().await
            } else {
                match store.call_leader(call.clone()).await {
                    Ok(Reply::Failed(error)) => Err(error),
                    Ok(reply) => there(reply).ok_or(Error::NotLeader),
                    Err(error) => Err(error),
                }
            };
            match response {
                Ok(known) => return Ok(known),
                // No leader of this cluster will serve the request.
                Err(error) if error == Rejection::NotPrimary.into() => return Err(error),
                // Give up only if this member is stopping. A stopping leader returns the same error, but soon has a
                // successor.
                Err(_) if store.read_waiters().is_closed() => return Err(Error::Stopped),
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    };
    let in_time = tokio::time::timeout(store.request_timeout(), asked).await;
    in_time.unwrap_or_else(|_| Err(if store.status().leader == 0 { Error::NoLeader } else { Error::Timeout }))
}
