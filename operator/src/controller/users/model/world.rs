//! The model's state: two clusters with real Secrets, their users, and one application. The operator's steps run the real decisions.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use quorate_api::admin::{CompareUsersResponse, SetUsersRequest};
use serde_json::{Value, json};

use crate::crd::standby::Promote;
use crate::crd::user::QuorateUser;
use crate::desired::Desired;
use crate::desired::certificates::Source;
use crate::observe::Secrets;
use crate::observed::{Observed, OperationRequest, Standby, StandbyPhase, Task, UsersReport};
use crate::plan::fixture;
use crate::tls::issuer::anchor_in;
use crate::tls::staged::{ANNOTATION_CHANGED_AT, Next, Stored};
use crate::tls::{self, Authority, Held, LeafKind, Plane, SecretKind};
use crate::users::group::{self, Site};
use crate::users::pass::{CallError, Io, Pass};
use crate::users::{self, Problem, secret};

#[derive(Clone)]
pub(super) struct Cluster {
    pub desired: Desired,
    /// The index of the CA in its `caSecret`.
    pub ca: usize,
    pub leaves: BTreeMap<LeafKind, Stored>,
    /// The server's Secret as the members have loaded it.
    pub loaded: Option<Held>,
    pub standby: Standby,
    pub users: BTreeSet<String>,
    pub is_down: bool,
    pub awaits_users: bool,
    /// Whether the revoked user must no longer be served here.
    pub must_deny: bool,
}

#[derive(Clone)]
pub(super) struct World {
    pub cas: [Authority; 2],
    pub clusters: [Cluster; 2],
    /// The clusters are in two Kubernetes clusters, and the application is in the first.
    pub is_remote: bool,
    /// The application's user, and possibly one that gets revoked.
    pub declared: Vec<QuorateUser>,
    pub secrets: BTreeMap<String, Secret>,
    /// The application's Secret as it has last read it.
    pub mounted: Option<Secret>,
    pub service: Option<Value>,
    pub now: Timestamp,
}

pub(super) fn user(name: &str) -> QuorateUser {
    let metadata = json!({"name": name, "namespace": "team", "uid": name, "generation": 1});
    serde_json::from_value(json!({"apiVersion": "quorate.io/v1alpha1", "kind": "QuorateUser", "metadata": metadata, "spec": {"cluster": "a"}})).unwrap()
}

fn secret_of(Stored { held: Held { leaf, trust }, changed_at }: Stored) -> Secret {
    let data = [("tls.crt", leaf.certificate), ("tls.key", leaf.key), ("ca.crt", trust)];
    let mut secret = Secret {
        data: Some(data.map(|(key, text)| (key.to_owned(), ByteString(text.into()))).into()),
        ..Default::default()
    };
    secret.annotations_mut().extend(changed_at.map(|at| (ANNOTATION_CHANGED_AT.to_owned(), at.to_string())));
    secret
}

impl Cluster {
    fn observe(&self) -> Observed {
        let mut observed = fixture::running(&self.desired, 1);
        observed.trust.bundles.clients =
            self.leaves.get(&LeafKind::Server).map(|server| server.held.trust.clone()).unwrap_or_default();
        let state = fixture::state_of(&mut observed, 0);
        state.bundles.clients = self.loaded.as_ref().map(|loaded| loaded.trust.clone()).unwrap_or_default();
        (state.standby, state.auth_enabled, state.awaits_users) = (self.standby.clone(), true, self.awaits_users);
        observed.members.retain(|_, _| !self.is_down);
        observed
    }

    pub fn serves(&self) -> bool {
        !self.is_down && !self.awaits_users
    }
}

impl World {
    pub fn new() -> Self {
        let now = Timestamp::constant(1_800_000_000, 0);
        let cluster = |(name, phase): (&str, _)| {
            let group = serde_json::from_value(json!({"clusters": ["a", "b"], "service": "db"})).unwrap();
            let mut desired =
                Desired { name: name.to_owned(), auth: Some(Default::default()), group, ..fixture::desired(1) };
            desired.certificates.client = Source::Ca("ca".to_owned());
            Cluster {
                desired,
                ca: 0,
                leaves: BTreeMap::new(),
                loaded: None,
                standby: Standby { phase, ..Default::default() },
                users: BTreeSet::new(),
                is_down: false,
                awaits_users: false,
                must_deny: false,
            }
        };
        Self {
            cas: [(); 2].map(|()| tls::authority(&fixture::desired(1), Plane::Clients, now).unwrap()),
            clusters: [("a", StandbyPhase::Primary), ("b", StandbyPhase::Following)].map(cluster),
            is_remote: false,
            declared: vec![user("app")],
            secrets: BTreeMap::new(),
            mounted: None,
            service: None,
            now,
        }
    }

    /// The cluster of the newest epoch.
    pub fn primary(&self) -> usize {
        let rank =
            |index: &usize| (self.clusters[*index].standby.is_writable(), self.clusters[*index].standby.epoch.number);
        (0..2).max_by_key(rank).unwrap()
    }

    pub fn follows(&self, index: usize) -> bool {
        let standby = &self.clusters[index].standby;
        standby.phase == StandbyPhase::Following
            && !standby.differs
            && !self.clusters[index].is_down
            && self.clusters[1 - index].serves()
    }

    fn read_secrets(&self, index: usize) -> Secrets {
        let cluster = &self.clusters[index];
        let owned = cluster.leaves.iter().map(|(kind, stored)| (SecretKind::Leaf(*kind), secret_of(stored.clone())));
        let source =
            Stored { held: Held { leaf: self.cas[cluster.ca].clone(), trust: String::new() }, changed_at: None };
        let users = self
            .secrets
            .iter()
            .filter(|_| !self.is_remote || index == 0)
            .map(|(name, live)| (name.clone(), Some(secret::stored(live))));
        Secrets::new(owned.collect()).with_client_source(secret_of(source), users.collect())
    }

    /// Writes the next of a cluster's own Secrets.
    pub fn reconcile(&mut self, index: usize) {
        let cluster = &self.clusters[index];
        for (kind, next) in
            self.read_secrets(index).stages(&cluster.desired, &cluster.observe(), Plane::Clients, self.now).unwrap()
        {
            if let Next::Write(stored, _) = next {
                self.clusters[index].leaves.insert(kind, stored);
                return;
            }
        }
    }

    pub fn reconcile_users(&mut self, index: usize) -> UsersReport {
        self.check_users(index, None)
    }

    /// Reconciles the users while a promotion may be waiting.
    pub fn check_users(&mut self, index: usize, promotion: Option<Promote>) -> UsersReport {
        let (clusters, declared, now) = (self.clusters.clone(), self.declared.clone(), self.now);
        let mut observed = clusters.each_ref().map(Cluster::observe);
        observed[index].orders.extend(promotion.map(|options| OperationRequest {
            name: "promote".to_owned(),
            uid: "promote".to_owned(),
            resource_version: String::new(),
            created_at: None,
            is_owned: true,
            task: Task::Promote(options),
            kept: None,
            status: None,
        }));
        let sites = [0, 1].map(|one| Site {
            desired: &clusters[one].desired,
            observed: &observed[one],
            was_primary: clusters[one].standby.phase == StandbyPhase::Primary,
        });
        let (Site { desired, observed, .. }, local) = (sites[index], &sites[..if self.is_remote { 1 } else { 2 }]);
        let mut tls = self.read_secrets(index).for_users(desired, observed, now);
        if let Some(root) = clusters[1 - index].leaves.get(&LeafKind::Client).filter(|_| !self.is_remote) {
            tls.include_sibling(&root.held);
        }
        let managed = Vec::from_iter((group::manager(local, "a") == Some(&desired.name)).then(|| "a".to_owned()));
        if !managed.is_empty()
            && let Ok(Some(service)) = group::service(sites[index], local, self.service.as_ref())
        {
            self.service = Some(service);
        }
        let may_release = group::ensure_not_replaced(sites[index], local, self.service.as_ref()).is_ok();
        let pass = Pass { desired, observed, tls: &tls, managed: &managed, may_release, now };
        let (outcomes, report) = pass.run(&mut (&mut *self, index), &declared).now_or_never().unwrap();
        for (user, outcome) in self.declared.iter_mut().zip(&outcomes).filter(|(user, _)| pass.manages(user)) {
            user.status = Some(users::status(user, outcome, now));
        }
        report
    }

    pub fn is_ready(&self) -> bool {
        self.declared[0].status.as_ref().is_some_and(|status| status.secret.is_some())
    }

    /// The state without keys and absolute times.
    pub fn describe(&self) -> String {
        let held = |held: &Held| {
            let trusted = self.cas.each_ref().map(|ca| tls::trusts(&held.trust, ca));
            (usize::from(anchor_in(&self.cas[1].certificate, &held.leaf).is_some()), trusted, held.trust.contains('#'))
        };
        let age = |at: Timestamp| {
            Some(self.now.duration_since(at)).filter(|age| *age < self.clusters[0].desired.certificates.grace)
        };
        let stored = |stored: &Stored| (held(&stored.held), stored.changed_at.and_then(age));
        let clusters = self.clusters.each_ref().map(|one| {
            let Standby { phase, differs, is_replaced, epoch, .. } = one.standby;
            let certificates =
                (one.ca, one.leaves.values().map(stored).collect::<Vec<_>>(), one.loaded.as_ref().map(held));
            (
                certificates,
                (phase, differs, is_replaced, epoch.group, epoch.number),
                &one.users,
                [one.desired.paused, one.is_down, one.awaits_users, one.must_deny],
            )
        });
        let secrets: Vec<_> =
            self.secrets.values().chain(&self.mounted).map(|live| stored(&secret::stored(live))).collect();
        let service = self
            .service
            .as_ref()
            .map(|service| format!("{} {}", service["spec"]["selector"], service["metadata"]["annotations"]));
        format!("{clusters:?}\n{secrets:?} {service:?} {} {}", self.declared.len(), self.is_ready())
    }
}

fn names(request: SetUsersRequest) -> BTreeSet<String> {
    request.users.into_iter().map(|user| user.name).collect()
}

impl Io for (&mut World, usize) {
    async fn read_secrets(&mut self, user: &QuorateUser) -> Result<Vec<Option<Secret>>, Problem> {
        Ok(vec![self.0.secrets.get(&user.name_any()).cloned()])
    }

    async fn write_secret(&mut self, live: Option<&Secret>, wanted: &Secret) -> Result<(), Problem> {
        let mut written = Secret { data: wanted.data.clone(), ..live.unwrap_or(wanted).clone() };
        written.annotations_mut().extend(wanted.annotations().clone());
        self.0.secrets.insert(wanted.name_any(), written);
        Ok(())
    }

    async fn set_users(&mut self, request: SetUsersRequest) -> Result<bool, CallError> {
        let cluster = &mut self.0.clusters[self.1];
        assert!(!cluster.desired.paused);
        cluster.users = match cluster.standby.is_writable() {
            true => names(request),
            false => &cluster.users & &names(request),
        };
        Ok(true)
    }

    async fn compare_users(&mut self, request: SetUsersRequest) -> Result<CompareUsersResponse, CallError> {
        let (wanted, held) = (names(request), &self.0.clusters[self.1].users);
        Ok(CompareUsersResponse {
            auth_enabled: true,
            changed: held.difference(&wanted).cloned().collect(),
            missing: wanted.difference(held).cloned().collect(),
            equals_source: self.0.follows(self.1) && *held == self.0.clusters[1 - self.1].users,
            users_hash: Some(held.len() as u64),
        })
    }

    async fn serve_clients(&mut self) {
        self.0.clusters[self.1].awaits_users = false;
    }
}
