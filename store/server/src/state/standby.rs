//! The cluster's role as the storage thread last published it: a primary, a standby in some phase, or a fenced primary. The `standby`
//! layer acts on it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::apply::Machine;
use quorate_core::log::MemberId;
use quorate_core::standby::{self, Phase, StandbyState};
use tokio::sync::watch;
use tokio::time::Instant;

use super::serving::Replication;
use crate::config::StandbySource;

const FENCED: &str = "a standby has fenced this cluster, so it accepts no writes. It becomes a standby only if --standby-source names the \
    promoted cluster, and no downgrade is enabled";

/// The applied state, as far as it concerns a standby or a fenced primary.
#[derive(Debug, Clone)]
pub struct Role {
    pub state: Arc<StandbyState>,
    /// Current only while the cluster is not an ordinary primary.
    pub revision: i64,
    /// The alarm with which a standby has fenced this cluster.
    pub fence: Option<MemberId>,
    /// The cluster is new and has a source, so it is about to be seeded.
    is_new: bool,
    /// Since when this member knows that another standby has fenced the source, from the replicated state or its own calls.
    pub(crate) superseded_since: Option<Instant>,
}

impl Role {
    fn of(machine: &Machine, has_source: bool) -> Role {
        Role {
            state: machine.standby().clone(),
            revision: machine.revision(),
            fence: standby::fence(machine.alarms(), machine.membership()),
            is_new: has_source && machine.is_pristine(),
            superseded_since: (machine.standby().source_fence != 0).then(Instant::now),
        }
    }

    pub fn phase(&self) -> Phase {
        if self.is_new { Phase::Seeding } else { self.state.phase() }
    }

    pub fn is_standby(&self) -> bool {
        self.phase() != Phase::Primary
    }

    /// Whether the cluster serves requests on its own.
    pub fn is_ordinary(&self) -> bool {
        !self.is_standby() && self.fence.is_none()
    }
}

/// The standby state of one member.
pub struct Standby {
    settings: Option<StandbySource>,
    role: watch::Sender<Role>,
    /// Mirrors the role, so that an ordinary primary takes no lock for a request.
    is_ordinary: AtomicBool,
    /// Why this member cannot use the source. The leader's watch may continue even so, for example after a change of the password.
    probe_failure: Mutex<Option<String>>,
}

impl Standby {
    pub fn new(settings: Option<StandbySource>, machine: &Machine) -> Standby {
        let role = Role::of(machine, settings.is_some());
        Standby {
            settings,
            is_ordinary: AtomicBool::new(role.is_ordinary()),
            role: watch::Sender::new(role),
            probe_failure: Mutex::default(),
        }
    }

    /// Called by the storage thread, before the requests that wait for the applied entries continue. Returns whether the serving state
    /// has changed.
    #[must_use]
    pub fn publish(&self, machine: &Machine) -> bool {
        let mut role = Role::of(machine, self.settings.is_some());
        let is_ordinary = role.is_ordinary();
        if is_ordinary && self.is_ordinary() && Arc::ptr_eq(&role.state, &self.role.borrow().state) {
            return false;
        }
        let mut has_changed = false;
        self.role.send_modify(|current| {
            if role.is_standby() && role.state.source_fence == current.state.source_fence {
                role.superseded_since = current.superseded_since;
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
            superseded: role.superseded_since.is_some(),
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
                role.superseded_since = is_superseded.then(Instant::now);
            }
            has_changed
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
    pub fn to_message(&self) -> StandbyState {
        let role = self.role();
        let mut problem = match role.fence {
            _ if role.is_standby() => role.state.problem.clone(),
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
