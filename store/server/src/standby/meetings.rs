//! Every member contacts each endpoint of `--standby-source` once a second, and performs what `quorate_core::standby::peers` decides.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::{ClusterInfo, Epoch};
use quorate_core::log::MemberId;
use quorate_core::standby::peers::{self, Action};
use quorate_core::standby::{self, Step, epoch};
use tokio::time::{Instant, sleep, timeout};

use super::peer::{Peer, Warning};
use super::session::{self, Error, Session};
use super::source::OWN_ID;
use super::{Source, own_info, propose_step};
use crate::state::call::Call;
use crate::state::standby::Role;

const INTERVAL: Duration = Duration::from_secs(1);
/// The first interval after a fence, because clients wait during a switch.
const INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Until the seeding starts, a leader without the flag accepts writes.
const NEW_CLUSTER_INTERVAL: Duration = Duration::from_millis(500);
/// Each login costs the other cluster a password check.
const DENIED_INTERVAL: Duration = Duration::from_secs(5);
/// How long a cluster may take to follow the new primary after a planned switch, before its fence becomes final.
pub(super) const SWITCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The provisional fence that a primary raises on itself for a standby that it cannot reach. No standby has the `fence_owner` 0.
const REPLACED_FENCE: MemberId = standby::OWN_FENCE - 2;

/// What all endpoints have responded.
#[derive(Default)]
pub(super) struct Survey {
    pub found: Vec<ClusterInfo>,
    pub failures: Vec<String>,
    /// Whether every endpoint of another cluster has responded.
    pub is_complete: bool,
    /// The endpoint of a cluster that a forced promotion must not replace.
    pub rival: Option<String>,
}

fn is_fenced(role: &Role) -> bool {
    !role.fences.is_empty() || role.superseded_since.is_some()
}

impl Source {
    pub(super) fn endpoint_names(&self) -> Vec<String> {
        self.peers.iter().map(|peer| peer.endpoint.to_string()).collect()
    }

    pub(super) fn warnings(&self) -> Vec<Warning> {
        let mut warnings: Vec<Warning> = self.peers.iter().filter_map(|peer| peer.findings().warning.clone()).collect();
        warnings.dedup();
        warnings
    }

    async fn contact(&self, peer: &Peer) -> Result<(ClusterInfo, Arc<Session>), Error> {
        let (info, session) =
            Box::pin(peer.contact(|| Source::dialer(self.settings()), self.settings().user.as_ref())).await?;
        peer.findings().epoch_id = Some(epoch::current(&info).id);
        Ok((info, session))
    }

    pub(super) async fn survey(&self) -> Survey {
        let results = join_all(self.peers.iter().map(|peer| self.contact(peer))).await;
        let (mut survey, own) = (Survey { is_complete: true, ..Default::default() }, own_info(&self.store));
        for (peer, result) in self.peers.iter().zip(results) {
            let result = match result {
                Ok((info, _)) if info.cluster_id == own.cluster_id => Err(Error::Unreachable(OWN_ID.to_owned())),
                result => result,
            };
            survey.is_complete &= result.is_ok() || peer.cluster_id() == Some(own.cluster_id);
            let is_rival = match &result {
                Ok((info, _)) => peers::is_rival(&own, info),
                Err(error) => matches!(error, Error::Denied(_)) && peers::has_no_source(&own),
            };
            survey.rival = survey.rival.or(is_rival.then(|| peer.endpoint.to_string()));
            match result {
                Ok((info, _)) => survey.found.push(info),
                Err(Error::Unreachable(reason)) => survey.failures.push(format!("{}: {reason}", peer.endpoint)),
                Err(error) => survey.failures.push(format!("{}: {error}", peer.endpoint)),
            }
        }
        survey
    }

    /// Whether a listed standby reaches a primary now. Its status reports the loss of its source only after seconds.
    pub(super) async fn reaches_primary(&self, standby_id: u64) -> bool {
        let read = async |peer: &Peer| self.contact(peer).await?.1.revision().await;
        let members = self.peers.iter().filter(|peer| peer.cluster_id() == Some(standby_id));
        join_all(members.map(read)).await.iter().any(Result::is_ok)
    }

    /// Starts the seeding of a new cluster whose leader lacks the flag.
    pub(super) async fn start_seeding(&self) {
        let store = &self.store;
        while standby::is_unseeded(epoch::state(&own_info(store))) && !store.standby().role().is_restored {
            if !store.is_leader() && own_info(store).has_epochs {
                let survey = self.survey().await;
                if let Ok(step) = peers::first_step(&own_info(store), &survey.found, survey.is_complete) {
                    // A failure is repeated.
                    let _ = self.propose(step).await;
                }
            }
            sleep(NEW_CLUSTER_INTERVAL).await;
        }
    }

    async fn propose(&self, step: Step) -> Result<(), Error> {
        propose_step(&self.store, Call::internal(), 0, step).await.map_err(Error::Api)
    }

    async fn fence_own_cluster(&self, epoch: Epoch) -> Result<(), Error> {
        self.propose(peers::fence_step(FenceKind::Supersede(epoch))).await?;
        tracing::warn!(epoch = epoch.number, "another cluster was promoted, so this one is fenced");
        Ok(())
    }

    /// Learns of a promotion from a peer that denies access or has no quorum. The next call repeats whatever fails.
    async fn ask_for_epoch(&self, peer: &Peer) {
        if let Ok(dialer) = Source::dialer(self.settings())
            && let Ok(epoch) = Box::pin(session::newest_epoch(&dialer, &peer.endpoint)).await
            && self.store.reader(Call::internal()).linearizable().await.is_ok()
            && peers::yields_to(&own_info(&self.store), &epoch)
        {
            let _ = self.fence_own_cluster(epoch).await;
        }
    }

    async fn exchange_epochs(&self, peer: &Peer) {
        if !self.meet(peer).await {
            self.ask_for_epoch(peer).await;
        }
    }

    /// Like `meet_all`, but also asks the peers that cannot be described.
    pub(super) async fn look_for_successor(&self) {
        join_all(self.peers.iter().map(|peer| self.exchange_epochs(peer))).await;
    }

    /// Meets every peer once.
    pub(super) async fn meet_all(&self) {
        join_all(self.peers.iter().map(|peer| self.meet(peer))).await;
    }

    /// Never returns. Each endpoint has a separate loop, so that an unresponsive one delays no other.
    pub(super) async fn keep_meeting(&self) {
        let standby = self.store.standby();
        join_all(self.peers.iter().map(|peer| async move {
            let mut fenced_since = None;
            loop {
                self.exchange_epochs(peer).await;
                fenced_since = is_fenced(&standby.role()).then(|| fenced_since.unwrap_or_else(Instant::now));
                let is_denied = matches!(peer.findings().warning, Some(Warning::Denied(_)));
                match fenced_since {
                    _ if is_denied => sleep(DENIED_INTERVAL).await,
                    Some(since) => sleep((since.elapsed() / 20).clamp(INTERVAL_MIN, INTERVAL)).await,
                    None => drop(timeout(INTERVAL, self.store.health().until(|_| is_fenced(&standby.role()))).await),
                }
            }
        }))
        .await;
    }

    /// Returns false after a failure. The next meeting repeats whatever has failed.
    async fn meet(&self, peer: &Peer) -> bool {
        let result = Box::pin(self.try_to_meet(peer)).await;
        let has_met = result.is_ok();
        let warning = match result {
            Ok(warning) => warning,
            Err(error @ Error::Denied(_)) => {
                peer.abandon();
                Some(Warning::Denied(error))
            }
            Err(error) => {
                tracing::debug!(endpoint = %peer.endpoint, %error, "cannot exchange epochs");
                None
            }
        };
        if std::mem::replace(&mut peer.findings().warning, warning.clone()) != warning
            && let Some(warning) = warning
        {
            tracing::warn!(endpoint = %peer.endpoint, "{warning}");
        }
        has_met
    }

    async fn try_to_meet(&self, peer: &Peer) -> Result<Option<Warning>, Error> {
        let ((info, session), store) = (self.contact(peer).await?, &self.store);
        // A member that has missed a detach or a demotion must not act as the primary.
        store.reader(Call::internal()).linearizable().await.map_err(Error::Api)?;
        let (own, cluster) = (own_info(store), format!("{:x}", info.cluster_id));
        let ours = epoch::state(&own);
        let endpoint = peer.endpoint.to_string();
        let is_former_endpoint =
            ours.promotion.as_ref().is_some_and(|promotion| promotion.source_endpoints.contains(&endpoint));
        let newer_since = peer.findings().newer_since.take().unwrap_or_else(Instant::now);
        if let Some(step) = peers::new_endpoint(&own, &info, &endpoint) {
            self.propose(step).await?;
        }
        match peers::meet(&own, &info, is_former_endpoint) {
            None => {}
            Some(Action::Step(step)) => {
                self.propose(step).await?;
                let (before, now) = (epoch::state(&own), store.standby().role().state);
                if standby::is_standby(&now)
                    && (!standby::is_standby(before) || before.source_cluster_id != now.source_cluster_id)
                {
                    tracing::info!(source_cluster_id = cluster, "this cluster is now a standby of that cluster");
                }
            }
            Some(Action::Yield(epoch)) if peers::may_switch(&own, &epoch) && newer_since.elapsed() < SWITCH_TIMEOUT => {
                peer.findings().newer_since = Some(newer_since);
            }
            Some(Action::Yield(epoch)) => self.fence_own_cluster(epoch).await?,
            Some(Action::Supersede(epoch)) => {
                session.change_fence(FenceKind::Supersede(epoch)).await?;
                tracing::info!(cluster, epoch = epoch.number, "notified a replaced cluster of the new epoch");
            }
            Some(Action::Alarm(id)) => {
                if Box::pin(self.is_fence_replaced(&own, &info, &session)).await? {
                    let reserved =
                        Epoch { number: epoch::current(&own).number + 1, id: REPLACED_FENCE, ..epoch::current(&own) };
                    self.propose(peers::fence_step(FenceKind::Raise(reserved))).await?;
                    tracing::warn!(cluster, "another standby's fence has replaced this cluster's on the former source");
                    return Ok(None);
                }
                self.keep_alarm(peer, &session, &info, id).await?;
                return Ok(Some(match ours.promotion.as_ref().map(|promotion| promotion.revision) {
                    _ if info.fences.iter().any(|fence| self.is_unknown(&own, *fence)) => {
                        Warning::OtherFence(info.cluster_id)
                    }
                    Some(replicated) if info.revision > replicated => Warning::Ahead(info.cluster_id, replicated),
                    _ => Warning::Running(info.cluster_id),
                }));
            }
            Some(Action::Conflict) => return Ok(Some(Warning::Conflict(info.cluster_id))),
        }
        Ok(None)
    }

    /// Whether a fence is neither of the own history, nor of a listed cluster, with which epochs are exchanged.
    fn is_unknown(&self, own: &ClusterInfo, fence: MemberId) -> bool {
        let ours = epoch::state(own);
        standby::attempt_of(ours.fence_owner, fence).is_none()
            && standby::group(ours).epochs.iter().all(|epoch| epoch.id != fence)
            && self.peers.iter().all(|peer| peer.findings().epoch_id != Some(fence))
    }

    /// Whether the fence of this cluster's planned promotion was disarmed, and an unknown standby has fenced the source since. No other
    /// fence existed at that promotion, so the other standby may be a later primary.
    async fn is_fence_replaced(
        &self,
        own: &ClusterInfo,
        source: &ClusterInfo,
        session: &Session,
    ) -> Result<bool, Error> {
        let current = epoch::current(own);
        let is_replaced = |fences: &[MemberId]| {
            !fences.contains(&current.id) && fences.iter().any(|fence| self.is_unknown(own, *fence))
        };
        if epoch::is_forced(&current)
            || epoch::state(own).source_cluster_id != source.cluster_id
            || !is_replaced(&source.fences)
        {
            return Ok(false);
        }
        // The other standby may be listed, and the source's description may be from a lagging member.
        self.survey().await;
        Ok(is_replaced(&session.current_fences().await?))
    }

    async fn keep_alarm(&self, peer: &Peer, session: &Session, info: &ClusterInfo, id: MemberId) -> Result<(), Error> {
        if !info.fences.contains(&id) {
            tracing::warn!(endpoint = %peer.endpoint, "fencing the former source with a CORRUPT alarm");
            return session.set_alarm(id, true).await;
        }
        // Up to version 3.5, a change of etcd's NOSPACE alarm lifts the fence but leaves it listed, and only the first CORRUPT alarm takes
        // effect. One task at a time repairs that.
        if info.state.is_none()
            && self.store.is_leader()
            && let Ok(_repair) = self.repairing_alarm.try_lock()
            && session.applies_writes().await?
        {
            tracing::warn!(endpoint = %peer.endpoint, "the former source accepts writes despite its CORRUPT alarm; raising the alarm again");
            for raised in [false, true] {
                for id in &info.fences {
                    session.set_alarm(*id, raised).await?;
                }
            }
        }
        Ok(())
    }
}
