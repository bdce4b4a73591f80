//! What requests need to know about a standby: its phase, as the storage thread last published it, and the client for its source.

mod calls;
mod source;

pub use source::{Error as SourceError, Source};

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::apply::Machine;
use quorate_core::log::MemberId;
use quorate_core::standby::{self, Phase, StandbyState};
use tokio::sync::watch;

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
}

impl Role {
    fn of(machine: &Machine, has_source: bool) -> Role {
        Role {
            state: machine.standby().clone(),
            revision: machine.revision(),
            fence: standby::fence(machine.alarms(), machine.membership()),
            is_new: has_source && machine.is_pristine(),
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
    source: Option<Source>,
    role: watch::Sender<Role>,
    /// Mirrors the role, so that an ordinary primary takes no lock for a request.
    is_ordinary: AtomicBool,
    /// Why this member cannot use the source. The leader's watch may continue even so, for example after a change of the password.
    probe_failure: Mutex<Option<String>>,
}

impl Standby {
    pub fn new(source: Option<Source>, machine: &Machine) -> Standby {
        let role = watch::Sender::new(Role::of(machine, source.is_some()));
        let standby = Standby { source, role, is_ordinary: AtomicBool::new(false), probe_failure: Mutex::default() };
        standby.publish(machine);
        standby
    }

    /// Called by the storage thread, before the requests that wait for the applied entries continue.
    pub fn publish(&self, machine: &Machine) {
        let role = Role::of(machine, self.source.is_some());
        let is_ordinary = role.is_ordinary();
        if is_ordinary && self.is_ordinary() && Arc::ptr_eq(&role.state, &self.role.borrow().state) {
            return;
        }
        if let Some(source) = &self.source {
            source.expect_cluster(if role.is_standby() { role.state.source_cluster_id } else { 0 });
        }
        self.role.send_replace(role);
        self.is_ordinary.store(is_ordinary, Ordering::Release);
    }

    /// The source that this member's flags name. The cluster need not be a standby.
    pub fn source(&self) -> Option<&Source> {
        self.source.as_ref()
    }

    pub fn is_ordinary(&self) -> bool {
        self.is_ordinary.load(Ordering::Acquire)
    }

    pub fn is_standby(&self) -> bool {
        !self.is_ordinary() && self.role.borrow().is_standby()
    }

    /// Whether the keys must not be served.
    pub fn is_seeding(&self) -> bool {
        !self.is_ordinary() && self.role.borrow().phase() == Phase::Seeding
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
