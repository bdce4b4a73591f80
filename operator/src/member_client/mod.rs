//! The `quorate.v1.Admin` client for one member. It connects to the pod's IP address, so that no DNS is needed,
//! verifies a TLS name that only this member's certificate has, and authenticates with the operator's certificate or a
//! token.

mod settings;
mod standby;
mod traced;

use std::sync::Arc;
use std::time::Duration;

use quorate_api::admin::admin_client::AdminClient;
use quorate_api::admin::{self as proto, change_membership_request};
use quorate_tls::{AsGo, Roots};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Request, Status};

use crate::crd::id::Id;
use crate::crd::raft::Timers;
use crate::desired::Limits;
use crate::observed::{
    Bundles, Configuration, ConfiguredMember, Defragmentation, EndedDefragmentation, MemberPhase, MemberState,
    Progress, Role,
};
use crate::plan::MembershipChange;
use crate::tls::Pair;
use traced::Traced;

/// Port of the admin service in every pod.
pub const PORT: u16 = 2_382;
/// A member that does not accept a connection within this time is unresponsive.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than an election, so that a change survives one.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A membership change waits for its commit, and a leadership transfer for the new leader.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// How the operator authenticates.
#[derive(Clone)]
pub enum Access {
    /// mTLS with the admin CA.
    Tls {
        authority: String,
        client: Pair,
    },
    Token(String),
}

/// Why a call to a member failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no connection: {}", chain(.0))]
    Connect(#[from] tonic::transport::Error),
    #[error("{}: {}", .0.code(), .0.message())]
    Refused(#[from] Status),
    #[error("the response lacks {field}")]
    Incomplete { field: &'static str },
    #[error(
        "the member's version cannot report that it is fenced, so its copied volume cannot be adopted: delete \
         this QuorateCluster (storage.retention.whenDeleted: Retain) and recreate it with a later spec.version"
    )]
    SilentOnFence,
    #[error(
        "the admin token contains characters that are invalid in a header: delete its Secret so that the operator \
        creates a new one"
    )]
    Token,
    #[error("the admin CA bundle has no usable certificate: {0}")]
    Ca(#[from] rustls::client::VerifierBuilderError),
}

impl Error {
    /// Whether the state has changed since the action was planned, so that observing again is enough.
    pub fn is_stale(&self) -> bool {
        matches!(self, Self::Refused(status) if matches!(status.code(), tonic::Code::Aborted | tonic::Code::FailedPrecondition))
    }

    /// Whether the member's version does not implement the call or cannot report its outcome.
    pub fn is_unsupported(&self) -> bool {
        match self {
            Self::Refused(status) => status.code() == tonic::Code::Unimplemented,
            Self::SilentOnFence => true,
            _ => false,
        }
    }
}

/// Formats an error with its causes, omitting text that a cause repeats.
fn chain(error: &dyn std::error::Error) -> String {
    let mut parts = vec![error.to_string()];
    let mut source = error.source();
    while let Some(cause) = source {
        let message = cause.to_string();
        match parts.last_mut() {
            Some(last) if message.starts_with(last.as_str()) => *last = message,
            Some(last) if last.ends_with(&message) => {}
            _ => parts.push(message),
        }
        source = cause.source();
    }
    parts.join(": ")
}

/// Verifies members with the CAs in this PEM bundle.
fn verifier(bundle: &str) -> Result<Arc<dyn ServerCertVerifier>, Error> {
    let roots = Roots::from_parsable(CertificateDer::pem_slice_iter(bundle.as_bytes()).map_while(Result::ok));
    Ok(Arc::new(AsGo::of_servers(roots, Arc::new(quorate_tls::provider()))?))
}

#[derive(Clone)]
struct Bearer(Option<MetadataValue<Ascii>>);

impl tonic::service::Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}

/// A connection to one member.
#[derive(Clone)]
pub struct Member {
    client: AdminClient<InterceptedService<Traced, Bearer>>,
}

impl Member {
    /// Connects to a pod's address; `host` is the name that its certificate must carry.
    pub async fn connect(address: &str, host: &str, access: &Access) -> Result<Self, Error> {
        let span =
            tracing::info_span!("connect", server.address = host, otel.status_description = tracing::field::Empty);
        let connected = Self::connect_within(CONNECT_TIMEOUT, address, host, access).await;
        connected.inspect_err(|error| {
            span.record("otel.status_description", error.to_string());
        })
    }

    /// `limit` applies to the TCP connect and to the TLS handshake. The handshake needs it because the kernel accepts
    /// connections for a frozen process, and a dead one looks the same when packets are lost.
    async fn connect_within(limit: Duration, address: &str, host: &str, access: &Access) -> Result<Self, Error> {
        let authority = authority(address);
        let (endpoint, bearer) = match access {
            Access::Tls { authority: ca, client } => {
                let tls = ClientTlsConfig::new()
                    .identity(Identity::from_pem(&client.certificate, &client.key))
                    .domain_name(host)
                    .timeout(limit);
                (
                    Endpoint::from_shared(format!("https://{authority}"))?
                        .tls_config_with_verifier(tls, verifier(ca)?)?,
                    None,
                )
            }
            Access::Token(token) => {
                let value = format!("Bearer {token}").parse().map_err(|_| Error::Token)?;
                (Endpoint::from_shared(format!("http://{authority}"))?, Some(value))
            }
        };
        let channel = endpoint.connect_timeout(limit).connect().await?;
        Ok(Self::over(channel, host, bearer))
    }

    /// A client on an existing channel. `bearer` is the value of the `authorization` header, if any.
    pub(crate) fn over(channel: Channel, host: &str, bearer: Option<MetadataValue<Ascii>>) -> Self {
        Self { client: AdminClient::with_interceptor(Traced { channel, host: host.to_owned() }, Bearer(bearer)) }
    }

    /// The member's state.
    pub async fn state(&mut self) -> Result<MemberState, Error> {
        let state = self.client.member_state(timed(proto::MemberStateRequest {}, CONNECT_TIMEOUT)).await?;
        Ok(member_state(state.into_inner()))
    }

    /// The configuration, read linearizably.
    pub async fn configuration(&mut self) -> Result<Configuration, Error> {
        let response =
            self.client.configuration(timed(proto::ConfigurationRequest {}, CALL_TIMEOUT)).await?.into_inner();
        response.configuration.map(configuration).ok_or(Error::Incomplete { field: "configuration" })
    }

    /// Bootstraps a cluster with this member as its only one.
    pub async fn found(&mut self, request: proto::FoundRequest) -> Result<(), Error> {
        self.client.found(timed(request, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Admits the member, given a configuration that contains it.
    pub async fn admit(
        &mut self,
        member_id: Id,
        disk_id: &str,
        owner: (&str, &str),
        within: &Configuration,
    ) -> Result<(), Error> {
        let request = proto::AdmitRequest {
            member_id: member_id.0,
            owner_uid: owner.0.to_owned(),
            owner_name: owner.1.to_owned(),
            disk_id: disk_id.to_owned(),
            configuration: Some(to_configuration(within)),
        };
        self.client.admit(timed(request, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Transfers the member's data directory to another owner.
    pub async fn adopt(&mut self, cluster_id: Id, owner: (&str, &str)) -> Result<(), Error> {
        let request = proto::AdoptRequest {
            cluster_id: cluster_id.0,
            owner_uid: owner.0.to_owned(),
            owner_name: owner.1.to_owned(),
        };
        self.client.adopt(timed(request, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Renames the directory of a removed member.
    pub async fn set_aside(&mut self, owner_uid: &str) -> Result<(), Error> {
        let request = proto::SetAsideRequest { owner_uid: owner_uid.to_owned() };
        self.client.set_aside(timed(request, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Changes the membership if the configuration is still at `expected_index`.
    pub async fn change(&mut self, expected_index: u64, change: &MembershipChange) -> Result<(), Error> {
        let change = match change {
            MembershipChange::AddLearner(member) => change_membership_request::Change::AddLearner(to_member(member)),
            MembershipChange::Promote(id) => change_membership_request::Change::Promote(id.0),
            MembershipChange::Remove(id) => change_membership_request::Change::Remove(id.0),
        };
        let request = proto::ChangeMembershipRequest { expected_index, change: Some(change) };
        self.client.change_membership(timed(request, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Transfers leadership to a member.
    pub async fn hand_over(&mut self, to: Id) -> Result<(), Error> {
        self.client.hand_over(timed(proto::HandOverRequest { member_id: to.0 }, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Starts or stops directing clients to other members.
    pub async fn drain(&mut self, draining: bool) -> Result<(), Error> {
        self.client.drain(timed(proto::DrainRequest { draining }, CALL_TIMEOUT)).await?;
        Ok(())
    }

    /// Fences or unfences the member with this disk ID. A fenced member takes no part in its cluster.
    pub async fn fence(&mut self, disk_id: &str, generation: u64, fenced: bool) -> Result<(), Error> {
        let request = proto::FenceRequest { generation, fenced, disk_id: disk_id.to_owned() };
        self.client.fence(timed(request, CHANGE_TIMEOUT)).await?;
        if fenced && is_silent_on_fence(&self.state().await?) { Err(Error::SilentOnFence) } else { Ok(()) }
    }

    /// Makes the member the only one of a new cluster. Its process exits to do so.
    pub async fn recover(&mut self, request: proto::RecoverRequest) -> Result<(), Error> {
        self.client.recover(timed(request, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Starts a defragmentation.
    pub async fn defragment(&mut self) -> Result<(), Error> {
        self.client.defragment(timed(proto::DefragmentRequest {}, CALL_TIMEOUT)).await?;
        Ok(())
    }

    /// Compacts the history before a revision.
    pub async fn compact(&mut self, revision: i64) -> Result<(), Error> {
        self.client.compact(timed(proto::CompactRequest { revision }, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Disarms a member's NOSPACE alarm.
    pub async fn disarm(&mut self, member: Id) -> Result<(), Error> {
        self.client.disarm(timed(proto::DisarmRequest { member_id: member.0 }, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    /// Lets all members use the features of this level.
    pub async fn raise_feature_level(&mut self, level: u32) -> Result<(), Error> {
        let request = proto::RaiseFeatureLevelRequest { level };
        self.client.raise_feature_level(timed(request, CHANGE_TIMEOUT)).await?;
        Ok(())
    }
}

/// Whether a member that was just fenced fails to report it. Earlier releases do not until they are adopted, so the
/// operator would fence them in a loop.
fn is_silent_on_fence(state: &MemberState) -> bool {
    state.phase == MemberPhase::AwaitingAdoption && !state.fenced
}

/// The host and port part of a URL.
fn authority(address: &str) -> String {
    if address.contains(':') { format!("[{address}]:{PORT}") } else { format!("{address}:{PORT}") }
}

fn timed<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

fn id(number: u64) -> Option<Id> {
    (number != 0).then_some(Id(number))
}

fn member_state(mut state: proto::MemberStateResponse) -> MemberState {
    let applied = state.configuration.take().map(configuration);
    // Earlier releases do not report it.
    let supports_maintenance = state.defragmentation.is_some();
    let defragmentation = state.defragmentation.take().map(defragmentation).unwrap_or_default();
    let raised = |kind: &str| -> Vec<Id> {
        state.alarms.iter().filter(|alarm| alarm.r#type == kind).map(|alarm| Id(alarm.member_id)).collect()
    };
    let (corrupt, no_space) = (raised("CORRUPT"), raised("NOSPACE"));
    let timers = state.timers.unwrap_or_default();
    let limits = state.limits.unwrap_or_default();
    MemberState {
        phase: phase(state.phase()),
        role: role(state.role()),
        cluster_id: id(state.cluster_id),
        member_id: id(state.member_id),
        name: state.member_name.clone(),
        disk_id: state.disk_id.clone(),
        owner_uid: state.owner_uid.clone(),
        leader_id: id(state.leader_id),
        leaderless: state.leaderless,
        log_end: (state.log_term, state.log_index),
        fence_generation: state.fence_generation,
        fenced: state.fenced,
        standby: standby::of(&state),
        server_names: state.server_names.clone(),
        committed_index: state.committed_index,
        applied_index: state.applied_index,
        lag_entries: state.lag_entries,
        revision: state.revision,
        compact_revision: state.compact_revision,
        db_size_bytes: state.db_size_bytes,
        db_in_use_bytes: state.db_size_in_use_bytes,
        defragmentation,
        supports_maintenance,
        version: state.version.clone(),
        feature_level: state.feature_level,
        known_feature_level: state.known_feature_level,
        oldest_release: state.oldest_release.clone(),
        draining: state.draining,
        client_connections: state.client_connections,
        timers: Timers {
            heartbeat_milliseconds: timers.heartbeat_milliseconds,
            election_milliseconds: timers.election_milliseconds,
        },
        timers_generation: state.timers_generation,
        limits: Limits {
            quota_bytes: limits.quota_bytes,
            request_bytes_max: limits.request_bytes_max,
            txn_ops_max: limits.txn_ops_max,
        },
        bundles: Bundles { peers: state.peer_ca_sha256.clone(), clients: state.client_ca_sha256.clone() },
        log_level: state.log_level.clone().map(|pushed| (pushed.generation, pushed.level)),
        auth_enabled: state.auth_enabled,
        corrupt,
        repair: Some(state.repair.clone()).filter(|repair| !repair.is_empty()),
        snapshot_rejection: Some(state.snapshot_rejection.clone()).filter(|why| !why.is_empty()),
        awaits_users: state.awaits_users,
        last_repair: jiff::Timestamp::from_second(state.last_repair_unix_seconds.cast_signed())
            .ok()
            .filter(|time| !time.is_zero()),
        no_space,
        disk_full: !state.disk_full.is_empty(),
        log_disk_full: state.log_disk_full,
        left_behind: state.left_behind,
        stalled: state.stalled,
        slow: Some(state.slow.clone()).filter(|cause| !cause.is_empty()),
        leader_preference: Some(state.leader_preference.clone()).filter(|name| !name.is_empty()),
        refusal: state.refusal.clone(),
        progress: state
            .progress
            .iter()
            .map(|progress| Progress {
                member_id: Id(progress.member_id),
                match_index: progress.match_index,
                recently_active: progress.recently_active,
                round_trip_microseconds: progress.round_trip_microseconds,
            })
            .collect(),
        configuration: applied,
    }
}

fn defragmentation(seen: proto::Defragmentation) -> Defragmentation {
    let ended = |proto::EndedDefragmentation { seconds_ago, failure }| EndedDefragmentation { seconds_ago, failure };
    Defragmentation { running: seen.running, last: seen.last.map(ended) }
}

fn phase(phase: proto::Phase) -> MemberPhase {
    match phase {
        // An unknown phase is treated as Starting, from which nothing is decided.
        proto::Phase::Unspecified | proto::Phase::Starting => MemberPhase::Starting,
        proto::Phase::AwaitingAdmission => MemberPhase::AwaitingAdmission,
        proto::Phase::AwaitingAdoption => MemberPhase::AwaitingAdoption,
        proto::Phase::Running => MemberPhase::Running,
        proto::Phase::Removed => MemberPhase::Removed,
        proto::Phase::Refused => MemberPhase::Refused,
        proto::Phase::Fenced => MemberPhase::Fenced,
    }
}

fn role(role: proto::Role) -> Role {
    match role {
        proto::Role::Unspecified => Role::Unknown,
        proto::Role::Follower => Role::Follower,
        proto::Role::Candidate => Role::Candidate,
        proto::Role::Leader => Role::Leader,
        proto::Role::Learner => Role::Learner,
    }
}

fn configuration(configuration: proto::Configuration) -> Configuration {
    Configuration {
        cluster_id: Id(configuration.cluster_id),
        index: configuration.index,
        members: configuration
            .members
            .into_iter()
            .map(|member| ConfiguredMember {
                id: Id(member.id),
                name: member.name,
                learner: member.learner,
                disk_id: member.disk_id,
                peer_urls: member.peer_urls,
                client_urls: member.client_urls,
            })
            .collect(),
    }
}

fn to_configuration(configuration: &Configuration) -> proto::Configuration {
    proto::Configuration {
        cluster_id: configuration.cluster_id.0,
        index: configuration.index,
        members: configuration.members.iter().map(to_member).collect(),
        ..Default::default()
    }
}

fn to_member(member: &ConfiguredMember) -> proto::Member {
    proto::Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        learner: member.learner,
        disk_id: member.disk_id.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture;
    use crate::tls;

    #[tokio::test]
    async fn connecting_to_a_frozen_member_times_out() {
        // The kernel accepts the connection. No other test uses this loopback address.
        let address = "127.23.82.1";
        let _frozen = std::net::TcpListener::bind((address, PORT)).unwrap();
        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let admin = tls::authority(&fixture::desired(1), tls::Plane::Admin, now).unwrap();
        let client = tls::operator_client(&admin, now).unwrap();
        let access = Access::Tls { authority: admin.certificate, client };
        let limit = Duration::from_millis(50);
        let connecting = Member::connect_within(limit, address, "member", &access);
        let response = tokio::time::timeout(100 * limit, connecting).await.expect("it waits indefinitely");
        assert!(matches!(response, Err(Error::Connect(_))));
    }

    #[test]
    fn member_that_cannot_report_its_fence_is_not_fenced_in_a_loop() {
        let waits = MemberState { phase: MemberPhase::AwaitingAdoption, ..fixture::state(&fixture::desired(1), 0, 1) };
        assert!(is_silent_on_fence(&waits) && Error::SilentOnFence.is_unsupported());
        assert!(!is_silent_on_fence(&MemberState { fenced: true, ..waits.clone() }));
        assert!(!is_silent_on_fence(&MemberState { phase: MemberPhase::Fenced, ..waits }), "its phase says it");
    }

    #[test]
    fn ipv6_addresses_are_bracketed() {
        assert_eq!([authority("10.0.0.1"), authority("fd00::7")], ["10.0.0.1:2382", "[fd00::7]:2382"]);
    }

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Layer {
        text: &'static str,
        source: Option<Box<Layer>>,
    }

    #[test]
    fn causes_are_named_and_none_is_named_twice() {
        let layers = ["transport error", "tcp connect error", "tcp connect error: too late", "too late", "why"];
        let chain = layers.into_iter().rev().fold(None, |source, text| Some(Box::new(Layer { text, source })));
        let message = super::chain(&*chain.unwrap());
        assert_eq!(message, "transport error: tcp connect error: too late: why");
    }
}
