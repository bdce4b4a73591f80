//! The cluster's role as the storage thread last published it: a primary, a standby in some phase, or a fenced primary. The `standby`
//! layer acts on it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_api::admin::Epoch;
use quorate_core::apply::Machine;
use quorate_core::log::MemberId;
use quorate_core::standby::{self, Phase, StandbyState, group};
use tokio::sync::watch;
use tokio::time::Instant;

use super::serving::Replication;
use crate::config::StandbySource;

const FENCED: &str = "a standby has fenced this cluster, so it accepts no writes until that promotion is aborted. It follows the promoted \
    cluster only if --standby-source names it, and no downgrade is enabled. If that standby is permanently lost, see \"Lift a fence\" in the manual";
const UNATTACHED: &str = "this cluster was recovered, and has fenced itself because it has met another primary: run `quoratectl standby \
    attach` to fence that one instead, or `quoratectl standby detach` if this is a test copy";

/// How long requests wait for another standby to abort its promotion. It does so after 4 s, and the source is probed every second.
pub(crate) const FOREIGN_FENCE_TIMEOUT: Duration = Duration::from_secs(6);

/// The applied state, as far as it concerns a standby or a fenced primary.
#[derive(Debug, Clone)]
pub struct Role {
    pub state: Arc<StandbyState>,
    /// Current only while the cluster is not an ordinary primary.
    pub revision: i64,
    /// The alarms with which standbys have fenced this cluster.
    pub fences: Vec<MemberId>,
    /// The cluster is new and has a source, so it is about to be seeded.
    is_new: bool,
    /// This member was restored, has a source, and has never served clients. Its cluster is about to become a stopped standby.
    pub(crate) is_restored: bool,
    /// The source's fence has outlasted any attempt, so it counts as final.
    is_fence_overdue: bool,
    /// Since when this member knows that another standby has fenced the source, from the replicated state or its own calls.
    pub(crate) superseded_since: Option<Instant>,
}

impl Role {
    fn of(machine: &Machine, member: MemberId, has_source: bool) -> Role {
        let is_unpublished = || machine.membership().get(member).is_some_and(|member| member.client_urls.is_empty());
        Role {
            state: machine.standby().clone(),
            revision: machine.revision(),
            fences: standby::fences(machine.alarms(), machine.membership()).collect(),
            is_new: has_source && machine.is_pristine(),
            is_restored: has_source && machine.is_fresh_restore() && is_unpublished(),
            is_fence_overdue: false,
            superseded_since: (machine.standby().source_fence != 0).then(Instant::now),
        }
    }

    pub fn phase(&self) -> Phase {
        if self.is_new || self.is_restored { Phase::Seeding } else { self.state.phase() }
    }

    pub fn is_standby(&self) -> bool {
        self.phase() != Phase::Primary
    }

    /// False if the cluster has never been in a replication group.
    pub(crate) fn may_have_exports(&self) -> bool {
        self.state.source_cluster_id != 0 || self.state.group.is_some()
    }

    /// Whether the cluster serves requests on its own.
    pub fn is_ordinary(&self) -> bool {
        !self.is_standby() && self.fences.is_empty()
    }
}

/// The standby state of one member.
pub struct Standby {
    settings: Option<StandbySource>,
    member: MemberId,
    role: watch::Sender<Role>,
    /// Mirrors the role, so that an ordinary primary takes no lock for a request.
    is_ordinary: AtomicBool,
    /// Why this member cannot use the source. The leader's watch may continue even so, for example after a change of the password.
    probe_failure: Mutex<Option<String>>,
}

impl Standby {
    pub fn new(settings: Option<StandbySource>, member: MemberId, machine: &Machine) -> Standby {
        let role = Role::of(machine, member, settings.is_some());
        Standby {
            settings,
            member,
            is_ordinary: AtomicBool::new(role.is_ordinary()),
            role: watch::Sender::new(role),
            probe_failure: Mutex::default(),
        }
    }

    /// Called by the storage thread, before the requests that wait for the applied entries continue. Returns whether the serving state
    /// has changed.
    #[must_use]
    pub fn publish(&self, machine: &Machine) -> bool {
        let mut role = Role::of(machine, self.member, self.settings.is_some());
        let is_ordinary = role.is_ordinary();
        if is_ordinary && self.is_ordinary() && Arc::ptr_eq(&role.state, &self.role.borrow().state) {
            return false;
        }
        let source_of = |role: &Role| (role.state.source_cluster_id, role.state.source_fence);
        let mut has_changed = false;
        self.role.send_modify(|current| {
            if role.is_standby() && source_of(&role) == source_of(current) {
                (role.superseded_since, role.is_fence_overdue) = (current.superseded_since, current.is_fence_overdue);
            }
            has_changed = self.replication_of(current) != self.replication_of(&role);
            *current = role;
        });
        self.is_ordinary.store(is_ordinary, Ordering::Release);
        has_changed
    }

    /// The source that this member's flags name. The cluster need not be a standby.
    pub fn settings(&self) -> Option<&StandbySource> {
        self.settings.as_ref()
    }

    /// This part of the serving state.
    #[inline]
    pub fn replication(&self) -> Option<Replication> {
        if self.is_ordinary() { None } else { self.replication_of(&self.role.borrow()) }
    }

    fn replication_of(&self, role: &Role) -> Option<Replication> {
        (!role.is_ordinary()).then(|| Replication {
            phase: role.phase(),
            has_source: self.settings.is_some(),
            read_only: self.settings().is_some_and(|settings| settings.read_only),
            superseded: role.superseded_since.is_some() || group(&role.state).successor.is_some(),
            replaced: role.is_fence_overdue
                || (role.state.diverged && group(&role.state).fork_revision > 0)
                || group(&role.state).successor.is_some(),
            denied: group(&role.state).denied,
            needs_seed: group(&role.state).needs_seed && !role.state.diverged,
            self_fenced: role.fences.contains(&standby::OWN_FENCE),
            diverged: role.state.diverged,
            mismatch: !role.state.mismatch.is_empty(),
        })
    }

    /// Records what this member has seen on the source. A fence in the replicated state still counts. Returns whether the serving state
    /// has changed.
    #[must_use]
    pub fn set_superseded(&self, is_superseded: bool) -> bool {
        self.role.send_if_modified(|role| {
            let is_superseded = role.is_standby() && (is_superseded || role.state.source_fence != 0);
            let has_changed = is_superseded != role.superseded_since.is_some();
            if has_changed {
                (role.superseded_since, role.is_fence_overdue) = (is_superseded.then(Instant::now), false);
            }
            has_changed
        })
    }

    /// Treats another standby's fence as final once it is old enough, because an etcd does not report whether it is. Returns whether the
    /// serving state has changed.
    #[must_use]
    pub(crate) fn check_fence_age(&self) -> bool {
        self.role.send_if_modified(|role| {
            let is_overdue = role.superseded_since.is_some_and(|since| since.elapsed() >= FOREIGN_FENCE_TIMEOUT);
            std::mem::replace(&mut role.is_fence_overdue, is_overdue) != is_overdue
        })
    }

    pub fn is_ordinary(&self) -> bool {
        self.is_ordinary.load(Ordering::Acquire)
    }

    pub fn is_standby(&self) -> bool {
        !self.is_ordinary() && self.role.borrow().is_standby()
    }

    pub fn role(&self) -> Role {
        self.role.borrow().clone()
    }

    pub fn set_probe_failure(&self, failure: Option<String>) {
        *self.probe_failure.lock().unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// The state with this member's own problem, unless the leader has recorded one.
    pub fn to_message(&self, cluster_id: u64) -> StandbyState {
        let role = self.role();
        let mut problem = match role.fences.first() {
            // `mismatch` says what to do.
            _ if group(&role.state).rejoining => return StandbyState::clone(&role.state),
            _ if let Some(successor) = &group(&role.state).successor => {
                replaced(successor, cluster_id, role.is_standby())
            }
            _ if role.is_standby() => role.state.problem.clone(),
            Some(&standby::OWN_FENCE) => UNATTACHED.to_owned(),
            Some(_) => FENCED.to_owned(),
            // A cluster may have been restarted without a source after it failed to reach one.
            None => String::new(),
        };
        if problem.is_empty() {
            problem = self.probe_failure.lock().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or_default();
        }
        StandbyState { phase: role.phase().into(), problem, ..StandbyState::clone(&role.state) }
    }

    /// Waits until the role satisfies `wanted`, and returns it.
    pub async fn until(&self, wanted: impl FnMut(&Role) -> bool) -> Role {
        let mut roles = self.role.subscribe();
        let role = roles.wait_for(wanted).await.expect("`self` holds the sender");
        role.clone()
    }
}

fn replaced(successor: &Epoch, cluster_id: u64, is_standby: bool) -> String {
    if successor.cluster_id == cluster_id && successor.generation > 0 {
        return "a recovered copy of this cluster was attached, and has fenced it: save a snapshot for `quoratectl standby export show`, and stop this cluster".to_owned();
    }
    if successor.cluster_id == cluster_id {
        return format!(
            "this cluster was rolled back to before its promotion in epoch {}, and is fenced: promote the cluster with the newest data with --force and --ignore-fence",
            successor.number
        );
    }
    let by = if successor.cluster_id == 0 {
        "another standby".to_owned()
    } else {
        format!("cluster {:x}", successor.cluster_id)
    };
    let (fenced, remedy) = match is_standby {
        true => ("the source", "; if it already does, run `quoratectl standby rejoin`"),
        false => ("this cluster", ", and run `quoratectl standby rejoin`"),
    };
    format!(
        "{by} was promoted in epoch {}, and has fenced {fenced}. To follow it, make sure that --standby-source names it{remedy}. If it is permanently lost, promote this cluster with --force and --ignore-fence",
        successor.number
    )
}
