//! `quorate.v1.Admin`: the operator's API to a member, available in every lifecycle phase. It has a dedicated listener,
//! and requires a certificate from the operator's CA or a token. See `proto/quorate/v1/admin.proto` for the guarantees.

mod live;
mod membership;
mod recover;
mod rejoin;
mod space;
mod state;
mod users;

use std::sync::Arc;

use quorate_api::Error as ApiError;
use quorate_api::admin;
use quorate_api::admin::admin_server::Admin;
use quorate_core::membership::{Member, Membership};
use tonic::{Request, Response, Status};

use crate::api::grpc::accept;
use crate::config::Timers;
use crate::member::{Lifecycle, Phase, Planes};
use crate::standby;
use crate::state::auth::equal_in_constant_time;
use crate::state::store::{Limits, Store};
use crate::storage::datadir::{self, Owner, Seed, Setting};
use crate::sys::clock::{millis, unix_seconds};
use crate::version;

/// The `Admin` service. Clones share its state.
#[derive(Clone)]
pub struct AdminService {
    lifecycle: Arc<Lifecycle>,
    /// Serializes setting changes, so that the setting in effect is the one persisted last.
    changing: Arc<tokio::sync::Mutex<()>>,
    defragmentations: Arc<space::Defragmentations>,
    rejoin: Arc<std::sync::Mutex<Option<admin::RejoinAttempt>>>,
    /// Locked while the managed users change.
    passwords: Arc<tokio::sync::Mutex<users::KnownPasswords>>,
}

impl AdminService {
    pub fn new(lifecycle: Arc<Lifecycle>) -> AdminService {
        AdminService {
            lifecycle,
            changing: Arc::default(),
            defragmentations: Arc::default(),
            passwords: Arc::default(),
            rejoin: Arc::default(),
        }
    }

    /// Checks the admin token, if one is configured.
    fn authorize<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let Some(token) = self.lifecycle.token() else { return Ok(()) };
        let given = request.metadata().get("authorization").and_then(|value| value.to_str().ok());
        let given = given.map(|value| value.strip_prefix("Bearer ").unwrap_or(value));
        let same = given.is_some_and(|given| equal_in_constant_time(given.as_bytes(), token.as_bytes()));
        if same { Ok(()) } else { Err(Status::unauthenticated("the admin token is missing or invalid")) }
    }

    /// Like `authorize`, but also fails while the data directory is rejected, when only the member's state may be
    /// queried.
    fn enter<T>(&self, request: &Request<T>) -> Result<(), Status> {
        self.authorize(request)?;
        self.lifecycle.directory().map(drop).map_err(lifecycle_status)
    }

    fn store(&self) -> Result<Arc<Store>, Status> {
        self.lifecycle.store().ok_or_else(|| self.not_running())
    }

    fn primary(&self) -> Result<Arc<standby::Primary>, Status> {
        self.lifecycle.primary.load_full().ok_or_else(|| self.not_running())
    }

    fn not_running(&self) -> Status {
        Status::unavailable(format!("Raft is not running: the member is in phase {:?}", self.lifecycle.phase()))
    }
}

fn lifecycle_status(error: crate::member::Refused) -> Status {
    Status::failed_precondition(error.to_string())
}

fn disk(error: datadir::Error) -> Status {
    match error {
        error @ (datadir::Error::Stale { .. }
        | datadir::Error::Recovering { .. }
        | datadir::Error::NotRemoved { .. }
        | datadir::Error::OtherOwner { .. }) => Status::failed_precondition(error.to_string()),
        error => Status::internal(error.to_string()),
    }
}

fn configuration(cluster_id: u64, membership: &Membership) -> admin::Configuration {
    admin::Configuration {
        cluster_id,
        index: membership.index(),
        members: membership.members().map(Member::to_message).collect(),
        joint: membership.is_joint(),
        leaving: membership.leaving().collect(),
    }
}

/// Converts the limits that the operator set. A quota of 0 means etcd's default.
pub fn parse_limits(limits: &datadir::Limits) -> Limits {
    const QUOTA_DEFAULT_BYTES: u64 = 2 << 30;
    let quota_bytes = match limits.quota_bytes {
        0 => Some(QUOTA_DEFAULT_BYTES),
        bytes => u64::try_from(bytes).ok(),
    };
    Limits {
        quota_bytes,
        request_bytes_max: usize::try_from(limits.request_bytes_max).unwrap_or(usize::MAX),
        txn_ops_max: usize::try_from(limits.txn_ops_max).unwrap_or(usize::MAX),
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn found(&self, request: Request<admin::FoundRequest>) -> Result<Response<admin::FoundResponse>, Status> {
        self.enter(&request)?;
        let admin::FoundRequest { owner_uid, owner_name, member_name, peer_urls, expected_cluster_id, disk_id } =
            request.into_inner();
        let owner = Owner { uid: owner_uid, name: owner_name };
        let lifecycle = self.lifecycle.clone();
        let bootstrapped =
            blocking(move || lifecycle.found(owner, &member_name, peer_urls, expected_cluster_id, &disk_id));
        let identity = bootstrapped.await?.map_err(lifecycle_status)?;
        Ok(Response::new(admin::FoundResponse { cluster_id: identity.cluster_id, member_id: identity.member_id }))
    }

    async fn admit(&self, request: Request<admin::AdmitRequest>) -> Result<Response<admin::AdmitResponse>, Status> {
        self.enter(&request)?;
        let admin::AdmitRequest { member_id, owner_uid, owner_name, disk_id, configuration } = request.into_inner();
        let configuration = configuration.ok_or_else(|| Status::invalid_argument("configuration is missing"))?;
        let seeds = configuration.members.into_iter().map(Seed::from).collect();
        let owner = Owner { uid: owner_uid, name: owner_name };
        let lifecycle = self.lifecycle.clone();
        let cluster_id = configuration.cluster_id;
        blocking(move || lifecycle.admit(owner, member_id, cluster_id, seeds, &disk_id))
            .await?
            .map_err(lifecycle_status)?;
        Ok(Response::new(admin::AdmitResponse {}))
    }

    async fn adopt(&self, request: Request<admin::AdoptRequest>) -> Result<Response<admin::AdoptResponse>, Status> {
        self.enter(&request)?;
        let admin::AdoptRequest { cluster_id, owner_uid, owner_name } = request.into_inner();
        let lifecycle = self.lifecycle.clone();
        let owner = Owner { uid: owner_uid, name: owner_name };
        blocking(move || lifecycle.adopt(cluster_id, owner)).await?.map_err(lifecycle_status)?;
        Ok(Response::new(admin::AdoptResponse {}))
    }

    async fn member_state(
        &self,
        request: Request<admin::MemberStateRequest>,
    ) -> Result<Response<admin::MemberStateResponse>, Status> {
        self.authorize(&request)?;
        let member = self.lifecycle.member();
        let (owner, identity) =
            member.as_ref().map_or((None, None), |member| (member.owner.clone(), member.identity.clone()));
        let owner = owner.unwrap_or(Owner { uid: String::new(), name: String::new() });
        let (client_ca_sha256, peer_ca_sha256) = bundles(self.lifecycle.planes());
        let mut state = admin::MemberStateResponse {
            phase: phase(self.lifecycle.phase()).into(),
            cluster_id: identity.as_ref().map_or(0, |identity| identity.cluster_id),
            member_id: identity.as_ref().map_or(0, |identity| identity.member_id),
            member_name: self.lifecycle.member_name().to_owned(),
            disk_id: member.as_ref().map_or_else(String::new, |member| member.disk_id.clone()),
            owner_uid: owner.uid,
            owner_name: owner.name,
            version: version::QUORATE.to_owned(),
            server_names: self.lifecycle.planes().client.iter().flat_map(|plane| plane.server_names()).collect(),
            client_ca_sha256,
            peer_ca_sha256,
            disk_age_seconds: member
                .as_ref()
                .map_or(0, |member| unix_seconds().saturating_sub(member.born_unix_seconds)),
            refusal: self.lifecycle.rejection().unwrap_or_default().to_owned(),
            // The persisted value, because a fenced member would lose this on restart.
            leaderless: member.as_ref().is_some_and(|member| member.fenced_leaderless),
            draining: self.lifecycle.drain().is_on(),
            client_connections: self.lifecycle.drain().connections(),
            timers_generation: member
                .as_ref()
                .and_then(|member| member.timers.as_ref())
                .map_or(0, |pushed| pushed.generation),
            fence_generation: member
                .as_ref()
                .and_then(|member| member.fence.as_ref())
                .map_or(0, |pushed| pushed.generation),
            log_level: Some(member.as_ref().and_then(|member| member.log_level.clone()).map_or_else(
                Default::default,
                |pushed| admin::SetLogLevelRequest { generation: pushed.generation, level: pushed.value },
            )),
            fenced: member.as_ref().is_some_and(|member| member.is_fenced()),
            disk_full: if self.lifecycle.awaits_space() { "the member cannot start".to_owned() } else { String::new() },
            ..Default::default()
        };
        if let Some(store) = self.lifecycle.store() {
            state::running_state(&store, &mut state).await;
            state.rejoin = self.last_rejoin().clone();
            state.awaits_users = *self.lifecycle.awaits_users.borrow();
            state.auth_enabled = store.access().has_users();
            state.defragmentation = Some(self.defragmentations.state(&store));
            let Timers { heartbeat, election } = store.timers();
            state.timers = Some(admin::Timers {
                heartbeat_milliseconds: millis(heartbeat),
                election_milliseconds: millis(election),
            });
        }
        Ok(Response::new(state))
    }

    async fn configuration(
        &self,
        request: Request<admin::ConfigurationRequest>,
    ) -> Result<Response<admin::ConfigurationResponse>, Status> {
        self.enter(&request)?;
        let (call, _) = accept(request);
        let store = self.store()?;
        store.reader(&call).linearizable().await?;
        let configuration = configuration(store.identity().cluster_id, &store.membership());
        Ok(Response::new(admin::ConfigurationResponse { configuration: Some(configuration) }))
    }

    async fn change_membership(
        &self,
        request: Request<admin::ChangeMembershipRequest>,
    ) -> Result<Response<admin::ChangeMembershipResponse>, Status> {
        self.enter(&request)?;
        let (call, request) = accept(request);
        let store = self.store()?;
        if !store.status().is_leader() {
            return Err(ApiError::NotLeader.into());
        }
        let admin::ChangeMembershipRequest { expected_index, change } = request;
        let change = membership::requested(change)?;
        let member_ids = change.members();
        let member_id = member_ids.first().copied().unwrap_or_default();
        membership::apply_change(&store, &call, change, expected_index).await?;
        let configuration = configuration(store.identity().cluster_id, &store.membership());
        let configuration = Some(configuration);
        Ok(Response::new(admin::ChangeMembershipResponse { member_id, configuration, member_ids }))
    }

    async fn set_timers(
        &self,
        request: Request<admin::SetTimersRequest>,
    ) -> Result<Response<admin::SetTimersResponse>, Status> {
        self.enter(&request)?;
        let (service, request) = (self.clone(), request.into_inner());
        run_to_completion(async move { service.push_timers(request).await }).await?;
        Ok(Response::new(admin::SetTimersResponse {}))
    }

    async fn set_limits(
        &self,
        request: Request<admin::SetLimitsRequest>,
    ) -> Result<Response<admin::SetLimitsResponse>, Status> {
        self.enter(&request)?;
        let admin::SetLimitsRequest { generation, limits } = request.into_inner();
        let limits = limits.ok_or_else(|| Status::invalid_argument("limits are missing"))?;
        let admin::Limits { quota_bytes, request_bytes_max, txn_ops_max } = limits;
        if request_bytes_max == 0 || txn_ops_max == 0 {
            return Err(Status::invalid_argument(format!(
                "request_bytes_max is {request_bytes_max} and txn_ops_max {txn_ops_max}; both must be above 0"
            )));
        }
        let limits = datadir::Limits { quota_bytes, request_bytes_max, txn_ops_max };
        let service = self.clone();
        let push = async move {
            let _one = service.changing.lock().await;
            service.keep(move |member| Setting::push(&mut member.limits, generation, limits)).await?;
            if let Some(store) = service.lifecycle.store() {
                store.set_limits(parse_limits(&limits));
            }
            Ok::<_, Status>(())
        };
        run_to_completion(push).await?;
        Ok(Response::new(admin::SetLimitsResponse {}))
    }

    async fn set_log_level(
        &self,
        request: Request<admin::SetLogLevelRequest>,
    ) -> Result<Response<admin::SetLogLevelResponse>, Status> {
        self.enter(&request)?;
        let admin::SetLogLevelRequest { generation, level } = request.into_inner();
        let parsed = match level.as_str() {
            "" => self.lifecycle.configured_log_level,
            name => name
                .parse()
                .map_err(|error: crate::config::UnknownLevel| Status::invalid_argument(error.to_string()))?,
        };
        let service = self.clone();
        let push = async move {
            let _one = service.changing.lock().await;
            service.keep(move |member| Setting::push(&mut member.log_level, generation, level)).await?;
            service.lifecycle.log.set_level(parsed);
            tracing::debug!("debug logging is enabled");
            Ok::<_, Status>(())
        };
        run_to_completion(push).await?;
        Ok(Response::new(admin::SetLogLevelResponse {}))
    }

    async fn set_auth(
        &self,
        request: Request<admin::SetAuthRequest>,
    ) -> Result<Response<admin::SetAuthResponse>, Status> {
        self.enter(&request)?;
        let (call, request) = accept(request);
        self.enable_auth(&call, request.enabled).await?;
        Ok(Response::new(admin::SetAuthResponse {}))
    }

    async fn set_users(
        &self,
        request: Request<admin::SetUsersRequest>,
    ) -> Result<Response<admin::SetUsersResponse>, Status> {
        self.enter(&request)?;
        // Hashing many passwords can take longer than the operator waits.
        let (service, request) = (self.clone(), request.into_inner());
        let auth_enabled = run_to_completion(async move { service.manage_users(request).await }).await?;
        Ok(Response::new(admin::SetUsersResponse { auth_enabled }))
    }

    async fn compare_users(
        &self,
        request: Request<admin::SetUsersRequest>,
    ) -> Result<Response<admin::CompareUsersResponse>, Status> {
        self.enter(&request)?;
        let (service, request) = (self.clone(), request.into_inner());
        run_to_completion(async move { service.diff_users(request).await }).await.map(Response::new)
    }

    async fn serve_clients(
        &self,
        request: Request<admin::ServeClientsRequest>,
    ) -> Result<Response<admin::ServeClientsResponse>, Status> {
        self.enter(&request)?;
        let ((call, request), store) = (accept(request), self.store()?);
        let (own, expected) = (store.identity().cluster_id, request.cluster_id);
        if own != expected {
            return Err(Status::failed_precondition(format!(
                "this member belongs to cluster {own:x}, not to {expected:x}"
            )));
        }
        store.reader(&call).linearizable().await?;
        self.lifecycle.awaits_users.send_replace(false);
        Ok(Response::new(admin::ServeClientsResponse {}))
    }

    async fn reload_tls(
        &self,
        request: Request<admin::ReloadTlsRequest>,
    ) -> Result<Response<admin::ReloadTlsResponse>, Status> {
        self.enter(&request)?;
        let planes = self.lifecycle.planes();
        for plane in [&planes.client, &planes.peer, &planes.admin].into_iter().flatten() {
            plane.reload().map_err(|error| Status::failed_precondition(error.to_string()))?;
        }
        let (client_ca_sha256, peer_ca_sha256) = bundles(planes);
        Ok(Response::new(admin::ReloadTlsResponse { client_ca_sha256, peer_ca_sha256 }))
    }

    async fn fence(&self, request: Request<admin::FenceRequest>) -> Result<Response<admin::FenceResponse>, Status> {
        self.enter(&request)?;
        let (service, request) = (self.clone(), request.into_inner());
        run_to_completion(async move { service.push_fence(request).await }).await?;
        Ok(Response::new(admin::FenceResponse {}))
    }

    async fn recover(
        &self,
        request: Request<admin::RecoverRequest>,
    ) -> Result<Response<admin::RecoverResponse>, Status> {
        self.enter(&request)?;
        let (service, request) = (self.clone(), request.into_inner());
        Ok(Response::new(run_to_completion(async move { service.begin_recovery(request).await }).await?))
    }

    async fn drain(&self, request: Request<admin::DrainRequest>) -> Result<Response<admin::DrainResponse>, Status> {
        self.authorize(&request)?;
        let draining = request.into_inner().draining;
        self.lifecycle.drain().set(draining);
        self.lifecycle.store().inspect(|store| store.slowness().set_draining(draining));
        Ok(Response::new(admin::DrainResponse {}))
    }

    async fn set_leader_preference(
        &self,
        request: Request<admin::SetLeaderPreferenceRequest>,
    ) -> Result<Response<admin::SetLeaderPreferenceResponse>, Status> {
        self.authorize(&request)?;
        self.push_leader_preference(&request.get_ref().preference)?;
        Ok(Response::new(admin::SetLeaderPreferenceResponse {}))
    }

    async fn defragment(
        &self,
        request: Request<admin::DefragmentRequest>,
    ) -> Result<Response<admin::DefragmentResponse>, Status> {
        self.enter(&request)?;
        self.begin_defragmentation()?;
        Ok(Response::new(admin::DefragmentResponse {}))
    }

    async fn compact(
        &self,
        request: Request<admin::CompactRequest>,
    ) -> Result<Response<admin::CompactResponse>, Status> {
        self.enter(&request)?;
        let (call, request) = accept(request);
        self.compact_to(&call, request.revision).await?;
        Ok(Response::new(admin::CompactResponse {}))
    }

    async fn disarm(&self, request: Request<admin::DisarmRequest>) -> Result<Response<admin::DisarmResponse>, Status> {
        self.enter(&request)?;
        let (call, request) = accept(request);
        self.disarm_no_space(&call, request.member_id).await?;
        Ok(Response::new(admin::DisarmResponse {}))
    }

    async fn start_promotion(
        &self,
        request: Request<admin::Attempt>,
    ) -> Result<Response<admin::StartPromotionResponse>, Status> {
        self.enter(&request)?;
        let (call, request) = accept(request);
        standby::start_promotion(&*self.store()?, &call, request).await?;
        Ok(Response::new(admin::StartPromotionResponse {}))
    }

    async fn start_rejoin(
        &self,
        request: Request<admin::StartRejoinRequest>,
    ) -> Result<Response<admin::StartRejoinResponse>, Status> {
        self.enter(&request)?;
        self.begin_rejoin(request.into_inner()).await?;
        Ok(Response::new(admin::StartRejoinResponse {}))
    }

    async fn promote_restored(
        &self,
        request: Request<admin::PromoteRestoredRequest>,
    ) -> Result<Response<admin::PromoteResponse>, Status> {
        self.enter(&request)?;
        let (primary, cluster_id) = (self.primary()?, request.get_ref().cluster_id);
        let promoted = async move {
            standby::managed::promote_restored(&primary, cluster_id)
                .await
                .map_err(|error| Status::failed_precondition(error.to_string()))
        };
        Ok(Response::new(admin::PromoteResponse { promotion: Some(run_to_completion(promoted).await?) }))
    }

    async fn set_aside(
        &self,
        request: Request<admin::SetAsideRequest>,
    ) -> Result<Response<admin::SetAsideResponse>, Status> {
        self.enter(&request)?;
        let owner_uid = request.into_inner().owner_uid;
        let directory = self.lifecycle.directory().map_err(lifecycle_status)?.clone();
        let path = blocking(move || directory.set_aside(&owner_uid)).await?.map_err(disk)?;
        let name = path.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned());
        Ok(Response::new(admin::SetAsideResponse { path: name }))
    }

    async fn raise_feature_level(
        &self,
        request: Request<admin::RaiseFeatureLevelRequest>,
    ) -> Result<Response<admin::RaiseFeatureLevelResponse>, Status> {
        self.enter(&request)?;
        membership::raise_feature_level(&*self.store()?, request.into_inner().level).await?;
        Ok(Response::new(admin::RaiseFeatureLevelResponse {}))
    }

    async fn hand_over(
        &self,
        request: Request<admin::HandOverRequest>,
    ) -> Result<Response<admin::HandOverResponse>, Status> {
        self.enter(&request)?;
        let (call, request) = accept(request);
        let store = self.store()?;
        let wanted = request.member_id;
        let target = if wanted == 0 { store.cluster(&call).successor().await? } else { wanted };
        store.cluster(&call).move_leader(target).await?;
        Ok(Response::new(admin::HandOverResponse { leader_id: store.status().leader }))
    }
}

/// Runs a change to completion even if its client disconnects. Otherwise the change could be persisted without taking
/// effect in the running member.
async fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> Result<T, Status> {
    tokio::spawn(change).await.map_err(|error| Status::internal(error.to_string()))?
}

/// Runs work off the runtime's threads, because data directory operations call fsync.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))
}

fn phase(phase: Phase) -> admin::Phase {
    match phase {
        Phase::Awaiting => admin::Phase::AwaitingAdmission,
        Phase::AwaitingAdoption => admin::Phase::AwaitingAdoption,
        Phase::Starting => admin::Phase::Starting,
        Phase::Running => admin::Phase::Running,
        Phase::Removed => admin::Phase::Removed,
        Phase::Refused => admin::Phase::Refused,
        Phase::Fenced => admin::Phase::Fenced,
    }
}

/// Lower-case hex hashes of the client and peer CA bundles in use; empty without a bundle.
fn bundles(planes: &Planes) -> (String, String) {
    let sha256 =
        |plane: &Option<crate::net::tls::Plane>| plane.as_ref().map_or(String::new(), |plane| plane.ca_sha256());
    (sha256(&planes.client), sha256(&planes.peer))
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_started_change_completes_even_if_its_client_disconnects() {
        let ((kept, is_kept), (made, is_made)) = (oneshot::channel::<()>(), oneshot::channel());
        let change = async move {
            is_kept.await.unwrap();
            made.send(()).unwrap();
            Ok(())
        };
        let mut call = Box::pin(run_to_completion(change));
        assert!(futures::poll!(&mut call).is_pending());
        drop(call);
        kept.send(()).unwrap();
        is_made.await.unwrap();
    }
}
