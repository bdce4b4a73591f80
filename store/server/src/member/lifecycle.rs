//! A member's lifecycle outside of raft: its phase, and how an empty data directory is bound to a member. All disk id
//! rules are here: an empty data directory is never admitted under the id of a member that was added with another disk
//! id.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use arc_swap::ArcSwapOption;
use quorate_api::admin::RecoverRequest;
use quorate_core::membership;
use tokio::sync::watch;

use super::Error;
use super::recovery::{self, Decision, Held};
use crate::api::listen::Drain;
use crate::config::{AdminAccess, Config};
use crate::net::tls::{self, Plane};
use crate::standby::Primary;
use crate::state::store::Store;
use crate::storage::datadir::{self, Directory, Identity, Origin, Owner, Recovery, Seed, Tombstone};
use crate::sys::clock::unix_seconds;
use crate::telemetry::logging;

/// The phase of a member, as `Admin.MemberState` shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Awaiting,
    AwaitingAdoption,
    Starting,
    Running,
    Removed,
    /// The data directory is unusable, and raft does not run.
    Refused,
    Fenced,
}

/// Why a bootstrap, admission or adoption was rejected. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("this data directory has disk id {actual}, but the request is for disk id {expected}")]
    Disk { expected: String, actual: String },
    #[error(
        "bootstrap would create cluster id {actual:x}, but the caller expects {expected:x}: the owner, name or peer \
        URLs differ"
    )]
    ClusterId { expected: u64, actual: u64 },
    #[error("the given configuration has no member {0:x}")]
    NotInConfiguration(u64),
    #[error(
        "member {member:x} was added with disk {added}, but this data directory is disk {actual}: add this disk \
         as a new learner"
    )]
    OtherDisk { member: u64, added: String, actual: String },
    #[error("this data directory holds no cluster to adopt")]
    Empty,
    #[error("this pod belongs to {}, UID {}, but the request is from {}, UID {}", .own.name, .own.uid, .given.name, .given.uid)]
    Owner { own: Owner, given: Owner },
    #[error("the data directory is unusable and is left untouched: {0}")]
    Refusal(String),
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error(transparent)]
    Recovery(#[from] recovery::Refused),
}

/// Shared by the Admin service and the code that runs the member.
pub struct Lifecycle {
    /// Invariant: `None` only if `refusal` is set.
    directory: Option<Directory>,
    /// Why the data directory is unusable.
    rejection: OnceLock<String>,
    pub log: logging::Handle,
    /// The level of the flags, which applies unless the operator has pushed another.
    pub(super) configured_log_level: crate::config::LogLevel,
    /// True until the operator lets a member with `--await-users` serve clients.
    pub(super) awaits_users: watch::Sender<bool>,
    /// The token that the operator must send if the Admin service has no TLS.
    token: Option<String>,
    bound: watch::Sender<bool>,
    /// Whether this process must exit so that the next one performs a recovery.
    recovers: watch::Sender<bool>,
    store: ArcSwapOption<Store>,
    /// Set together with `store`.
    pub(super) primary: ArcSwapOption<Primary>,
    /// Serializes bootstrap and admission.
    binding: Mutex<()>,
    member_name: String,
    /// The custom resource that this process was started for; `None` if the flags name none.
    owner: Option<Owner>,
    planes: Planes,
    drain: Arc<Drain>,
    /// Whether the disk is too full for the member to start.
    awaits_space: AtomicBool,
}

/// The TLS configuration of each listener; `None` for a listener without TLS.
#[derive(Clone)]
pub struct Planes {
    pub client: Option<Plane>,
    pub peer: Option<Plane>,
    pub admin: Option<Plane>,
}

impl Planes {
    /// The planes that use TLS, with their names.
    pub fn all(&self) -> Vec<(&'static str, Plane)> {
        let all = [("client", &self.client), ("peer", &self.peer), ("admin", &self.admin)];
        all.into_iter().filter_map(|(name, plane)| Some((name, plane.clone()?))).collect()
    }
}

impl Lifecycle {
    /// Restores the log level that was last set through the Admin service. If `directory` is `None`, call `refuse`
    /// next.
    ///
    /// # Errors
    /// The admin token file or a TLS file is unusable.
    pub fn new(directory: Option<Directory>, config: &Config, log: logging::Handle) -> Result<Lifecycle, Error> {
        let token = match config.admin.as_ref().map(|admin| &admin.access) {
            Some(AdminAccess::Token { file, .. }) => {
                let text = std::fs::read_to_string(file);
                Some(text.map_err(|source| Error::Token { path: file.clone(), source })?.trim().to_owned())
            }
            _ => None,
        };
        let load = |files: Option<&crate::config::tls::Files>, alpn: &[&str]| -> Result<Option<Plane>, Error> {
            let Some(files) = files else { return Ok(None) };
            if directory.is_some() {
                tls::ensure_self_signed(files)?;
            }
            Ok(Some(Plane::load(files, alpn)?))
        };
        let planes = Planes {
            client: load(config.client_tls.as_ref(), &["h2", "http/1.1"])?,
            peer: load(config.peer_tls.as_ref(), &[])?,
            admin: load(config.admin.as_ref().and_then(|admin| admin.access.tls()), &["h2"])?,
        };
        let member = directory.as_ref().map(Directory::member);
        if let Some(level) = member.and_then(|member| member.log_level).and_then(|pushed| pushed.value.parse().ok()) {
            log.set_level(level);
        }
        Ok(Lifecycle {
            directory,
            rejection: OnceLock::new(),
            log,
            configured_log_level: config.log.level,
            awaits_users: watch::Sender::new(config.await_users),
            token,
            bound: watch::Sender::new(false),
            recovers: watch::Sender::new(false),
            store: ArcSwapOption::empty(),
            primary: ArcSwapOption::empty(),
            binding: Mutex::default(),
            member_name: config.name.clone(),
            owner: config
                .admin
                .as_ref()
                .and_then(|admin| admin.owner.clone())
                .map(|own| Owner { uid: own.uid, name: own.name }),
            planes,
            drain: Arc::default(),
            awaits_space: AtomicBool::new(false),
        })
    }

    /// Whether the member is waiting for free disk space before it starts.
    pub fn awaits_space(&self) -> bool {
        self.awaits_space.load(Ordering::Relaxed)
    }

    /// Records whether the member is waiting for free disk space.
    pub fn set_awaits_space(&self, awaits_space: bool) {
        self.awaits_space.store(awaits_space, Ordering::Relaxed);
    }

    /// The data directory.
    ///
    /// # Errors
    /// The data directory is unusable.
    pub fn directory(&self) -> Result<&Directory, Refused> {
        match (&self.directory, self.rejection.get()) {
            (Some(directory), None) => Ok(directory),
            (_, rejection) => Err(Refused::Refusal(rejection.cloned().unwrap_or_default())),
        }
    }

    /// The member-local state; `None` if the directory could not be opened.
    pub fn member(&self) -> Option<datadir::Member> {
        self.directory.as_ref().map(Directory::member)
    }

    /// Why the data directory is unusable; `None` if it is usable.
    pub fn rejection(&self) -> Option<&str> {
        self.rejection.get().map(String::as_str)
    }

    /// Marks the data directory as unusable. From now on it is neither read nor modified.
    pub(super) fn reject(&self, error: &Error) {
        self.rejection.get_or_init(|| error.to_string());
        self.store.store(None);
        self.primary.store(None);
    }

    pub fn member_name(&self) -> &str {
        &self.member_name
    }

    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    pub fn planes(&self) -> &Planes {
        &self.planes
    }

    /// Controls whether clients are asked to use other members.
    pub fn drain(&self) -> &Arc<Drain> {
        &self.drain
    }

    /// The running store; `None` before raft runs.
    pub fn store(&self) -> Option<Arc<Store>> {
        self.store.load_full()
    }

    pub fn set_store(&self, store: Store) {
        self.store.store(Some(Arc::new(store)));
    }

    pub fn phase(&self) -> Phase {
        let member = match self.directory() {
            Ok(directory) => directory.member(),
            Err(_) => return Phase::Refused,
        };
        if member.tombstone.is_some() {
            Phase::Removed
        } else if self.awaits_adoption(&member) {
            Phase::AwaitingAdoption
        } else if member.is_fenced() {
            Phase::Fenced
        } else if member.identity.is_none() {
            Phase::Awaiting
        } else if self.store.load().is_some() {
            Phase::Running
        } else {
            Phase::Starting
        }
    }

    /// Whether the data directory's owner differs from the one that this process was started for. Either the custom
    /// resource was recreated while its volumes were retained, or the volume is from another cluster.
    fn awaits_adoption(&self, member: &datadir::Member) -> bool {
        member.identity.is_some() && self.owner.is_some() && member.owner != self.owner
    }

    /// Waits until the data directory may be opened: it is bound to a cluster, belongs to this owner, and its member
    /// was not removed. A fenced member is opened too: it can report its state, and rejoins as soon as the fence is
    /// lifted.
    pub async fn bound(&self) {
        let mut bound = self.bound.subscribe();
        loop {
            let is_open = |member: &datadir::Member| {
                member.tombstone.is_none() && member.identity.is_some() && !self.awaits_adoption(member)
            };
            if self.member().as_ref().is_some_and(is_open) {
                return;
            }
            // The sender lives as long as `self`.
            if bound.changed().await.is_err() {
                return;
            }
        }
    }

    fn changed(&self) {
        self.bound.send_modify(|value| *value = !*value);
    }

    /// Returns the disk id, if it is the expected one.
    ///
    /// # Errors
    /// The disk id differs, or the data directory is unusable.
    pub fn check_disk(&self, expected: &str) -> Result<String, Refused> {
        let actual = self.directory()?.member().disk_id;
        if expected == actual { Ok(actual) } else { Err(Refused::Disk { expected: expected.to_owned(), actual }) }
    }

    /// Rejects an owner other than the one that this process was started for.
    fn check_owner(&self, given: &Owner) -> Result<(), Refused> {
        match &self.owner {
            Some(own) if own != given => Err(Refused::Owner { own: own.clone(), given: given.clone() }),
            _ => Ok(()),
        }
    }

    /// Bootstraps a single-member cluster. Idempotent.
    ///
    /// # Errors
    /// The disk id or cluster id is not the expected one, or the data directory already belongs to a cluster.
    pub fn found(
        &self,
        owner: Owner,
        name: &str,
        peer_urls: Vec<String>,
        expected_cluster_id: u64,
        disk_id: &str,
    ) -> Result<Identity, Refused> {
        let _one = self.binding.lock().unwrap_or_else(PoisonError::into_inner);
        self.check_owner(&owner)?;
        let disk_id = self.check_disk(disk_id)?;
        let token = owner.uid.clone();
        let members = [(name.to_owned(), peer_urls, disk_id)];
        let ids = membership::bootstrap_ids(&members, &token);
        if ids.cluster_id != expected_cluster_id {
            return Err(Refused::ClusterId { expected: expected_cluster_id, actual: ids.cluster_id });
        }
        let identity = bind_bootstrapped(self.directory()?, &members, &token, name, Some(owner))?;
        self.changed();
        Ok(identity)
    }

    /// Binds the data directory to a member that the cluster has added with this disk id.
    ///
    /// # Errors
    /// The disk id differs, the configuration lacks the member, or the data directory already belongs to a cluster.
    pub fn admit(
        &self,
        owner: Owner,
        member_id: u64,
        cluster_id: u64,
        members: Vec<Seed>,
        disk_id: &str,
    ) -> Result<(), Refused> {
        let _one = self.binding.lock().unwrap_or_else(PoisonError::into_inner);
        self.check_owner(&owner)?;
        let actual = self.check_disk(disk_id)?;
        let own = members.iter().find(|seed| seed.id == member_id).ok_or(Refused::NotInConfiguration(member_id))?;
        if own.disk_id != actual {
            return Err(Refused::OtherDisk { member: member_id, added: own.disk_id.clone(), actual });
        }
        let identity = Identity::new(cluster_id, member_id, &self.member_name);
        let admission = datadir::Admission { origin: Origin::Admitted, members };
        self.directory()?.bind(&identity, admission, Some(owner))?;
        self.changed();
        Ok(())
    }

    /// Transfers the data directory to a new owner, after the custom resource was recreated with retained volumes. A
    /// process that was started for the new owner then starts raft.
    ///
    /// # Errors
    /// The data directory holds no cluster or a different one, or this process was started for another owner.
    pub fn adopt(&self, cluster_id: u64, owner: Owner) -> Result<(), Refused> {
        let _one = self.binding.lock().unwrap_or_else(PoisonError::into_inner);
        let directory = self.directory()?;
        if directory.member().identity.is_none() {
            return Err(Refused::Empty);
        }
        self.check_owner(&owner)?;
        directory.check_cluster(cluster_id)?;
        directory.update(|member| {
            member.owner = Some(owner);
            Ok(())
        })?;
        self.changed();
        Ok(())
    }

    /// Persists a recovery request and makes this process exit. The next process performs the recovery. Idempotent.
    ///
    /// # Errors
    /// The recovery is not allowed for this member, or a disk error occurred.
    pub fn recover(&self, request: &RecoverRequest) -> Result<Recovery, Refused> {
        let _one = self.binding.lock().unwrap_or_else(PoisonError::into_inner);
        let directory = self.directory()?;
        let (store, phase) = (self.store(), self.phase());
        let membership = store.as_ref().map(|store| (store.membership(), store.serving_state().corrupt));
        let held = membership.as_ref().map(|(membership, is_wrong)| Held { membership, is_wrong: *is_wrong });
        let mut decided = Err(recovery::Refused::NoCluster);
        directory.update(|member| {
            decided = recovery::decide(member, phase, held, request);
            if let Ok(Decision::Begin(recovery)) = &decided {
                member.recovery = Some(recovery.clone());
                // A copy inherits what its original has observed.
                member.fenced_leaderless &= !request.copied;
            }
            Ok(())
        })?;
        let (Decision::Begin(recovery) | Decision::Known(recovery)) = decided?;
        if !recovery.done {
            self.recovers.send_replace(true);
        }
        Ok(recovery)
    }

    /// Completes when this process must exit for a recovery.
    pub async fn recovers(&self) {
        let mut recovers = self.recovers.subscribe();
        // The sender lives as long as `self`.
        let _ = recovers.wait_for(|recovers| *recovers).await;
    }

    /// Writes the tombstone that marks this member as removed.
    ///
    /// # Errors
    /// A disk error occurred.
    pub fn bury(&self) -> Result<(), datadir::Error> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let Some(identity) = directory.member().identity else { return Ok(()) };
        let index = self.store().map_or(0, |store| store.membership().index());
        // The error is etcd's text, which the entrypoint of Bitnami's image waits for.
        tracing::warn!(
            error = "the member has been permanently removed from the cluster",
            "this member was removed, and its data directory is kept; to rejoin, add the member again with an empty directory"
        );
        directory.bury(Tombstone {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
            index,
            unix_seconds: unix_seconds(),
        })
    }
}

/// Binds a data directory to the cluster that these members bootstrap with `token`.
///
/// # Errors
/// The directory belongs to another cluster or member.
pub fn bind_bootstrapped(
    directory: &Directory,
    members: &[(String, Vec<String>, String)],
    token: &str,
    name: &str,
    owner: Option<Owner>,
) -> Result<Identity, datadir::Error> {
    let ids = membership::bootstrap_ids(members, token);
    let own = ids.by_name(name).expect("the caller checked that this member is in the list");
    let identity = Identity::new(ids.cluster_id, own.id, name);
    let seeds = ids
        .members
        .iter()
        .map(|member| Seed {
            id: member.id,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            learner: false,
            disk_id: member.disk_id.clone(),
        })
        .collect();
    directory.bind(&identity, datadir::Admission { origin: Origin::Founded, members: seeds }, owner)?;
    Ok(identity)
}
