//! etcd v3 discovery: the members of a new cluster register their URLs under a token in another etcd cluster. Once as
//! many have registered as the `_config/size` key specifies, they bootstrap the cluster. Later members are rejected.

use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_api::error::innermost;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_core::membership;
use tokio_stream::StreamExt;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::Error;
use crate::config;
use crate::config::{Config, InitialMember, Registry, RegistryUser, Url};
use crate::net::remote::Dialer;

/// Initial delay of the exponential backoff for reaching the discovery cluster. As in etcd, a member retries
/// indefinitely.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(8);

/// Registers this member and waits until enough members have registered.
///
/// # Errors
/// The size is missing, the cluster is already full, the registered values are not a valid member list, or the
/// discovery cluster denies access.
pub async fn registered(config: &Config, registry: &Registry) -> Result<Vec<InitialMember>, Error> {
    retry(|| register(config, registry)).await
}

/// Repeats an attempt while the discovery cluster is unavailable.
pub(super) async fn retry<T, F: Future<Output = Result<T, Error>>>(attempt: impl Fn() -> F) -> Result<T, Error> {
    let mut pause = BACKOFF_MIN;
    loop {
        match attempt().await {
            Err(Error::Unavailable(reason)) => {
                tracing::warn!(reason, pause = ?pause, "cannot register this member at the discovery cluster; retrying");
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(BACKOFF_MAX);
            }
            done => return done,
        }
    }
}

async fn register(config: &Config, registry: &Registry) -> Result<Vec<InitialMember>, Error> {
    let session = Session::open(registry).await?;
    let size = session.size().await?;
    let own = own_key(config, registry);
    check_position(&session.members().await?.0, &own, size)?;
    session.put(&own, own_urls(config)).await?;
    loop {
        let (members, revision) = session.members().await?;
        check_position(&members, &own, size)?;
        if members.len() >= size {
            return listed(&members[..size], &config.name);
        }
        tracing::info!(found = members.len(), needed = size, "waiting for other members to register");
        session.changes_after(revision).await?;
    }
}

/// The key and value of a registered member.
type Registered = (String, String);

fn key_prefix(registry: &Registry) -> String {
    format!("/_etcd/registry/{}", registry.token)
}

fn own_key(config: &Config, registry: &Registry) -> String {
    format!("{}/members/{:x}", key_prefix(registry), own_id(config, &registry.token))
}

/// The id that this member would have if it bootstrapped a cluster alone.
pub(super) fn own_id(config: &Config, token: &str) -> u64 {
    let urls = config.advertise_peer_urls.iter().map(Url::to_string).collect();
    membership::bootstrap_ids(&[(config.name.clone(), urls, String::new())], token).members[0].id
}

/// The value that this member registers.
pub(super) fn own_urls(config: &Config) -> String {
    config.advertise_peer_urls.iter().map(|url| format!("{}={url}", config.name)).collect::<Vec<_>>().join(",")
}

pub(super) fn parse_members<'a>(values: impl Iterator<Item = &'a str>) -> Result<Vec<InitialMember>, Error> {
    let members = config::initial_cluster(&values.collect::<Vec<_>>().join(",")).map_err(Error::Registered)?;
    config::reject_duplicate_urls(&members).map_err(Error::Registered)?;
    Ok(members)
}

/// Checks that this member is among the first `size`.
fn check_position(members: &[Registered], own: &str, size: usize) -> Result<(), Error> {
    let position = members.iter().position(|(key, _)| key == own).unwrap_or(members.len());
    if position < size { Ok(()) } else { Err(Error::Full(size)) }
}

fn listed(members: &[Registered], own: &str) -> Result<Vec<InitialMember>, Error> {
    let members = parse_members(members.iter().map(|(_, urls)| urls.as_str()))?;
    match members.iter().any(|member| member.name == own) {
        true => Ok(members),
        false => Err(Error::NotRegistered(own.to_owned())),
    }
}

/// A connection to the first reachable endpoint.
struct Session<'a> {
    registry: &'a Registry,
    channel: Channel,
    token: Option<MetadataValue<Ascii>>,
}

impl Session<'_> {
    async fn open(registry: &Registry) -> Result<Session<'_>, Error> {
        let mut session = Session { registry, channel: connect(registry).await?, token: None };
        if let Some(RegistryUser { name, password }) = &registry.user {
            let request = pb::AuthenticateRequest { name: name.clone(), password: password.clone() };
            let request = session.request(request);
            let response = match AuthClient::new(session.channel.clone()).authenticate(request).await {
                // As in etcd's client, continue without a token if authentication is disabled.
                Err(status) if status.message() == ApiError::AuthNotEnabled.message() => return Ok(session),
                response => response.map_err(classify_error)?,
            };
            let token: MetadataValue<Ascii> = response
                .into_inner()
                .token
                .parse()
                .map_err(|_| Error::Unavailable("the auth token is not valid ASCII".to_owned()))?;
            session.token = Some(token);
        }
        Ok(session)
    }

    fn with_token<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = self.with_token(message);
        request.set_timeout(self.registry.request_timeout);
        request
    }

    async fn get(&self, key: String, range_end: String) -> Result<pb::RangeResponse, Error> {
        let request = pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
        let response = KvClient::new(self.channel.clone()).range(self.request(request)).await;
        response.map(tonic::Response::into_inner).map_err(classify_error)
    }

    /// The expected cluster size.
    async fn size(&self) -> Result<usize, Error> {
        let key = format!("{}/_config/size", key_prefix(self.registry));
        let response = self.get(key.clone(), String::new()).await?;
        let found = response.kvs.first().ok_or(Error::SizeMissing(key))?;
        let text = String::from_utf8_lossy(&found.value).into_owned();
        text.parse::<usize>().ok().filter(|size| *size > 0).ok_or(Error::Size(text))
    }

    /// The half-open key range of the registered members.
    fn range(&self) -> (String, String) {
        let key_prefix = key_prefix(self.registry);
        // `0` follows `/`.
        (format!("{key_prefix}/members/"), format!("{key_prefix}/members0"))
    }

    /// The registered members in registration order, and the revision of the read.
    async fn members(&self) -> Result<(Vec<Registered>, i64), Error> {
        let (first, end) = self.range();
        let mut response = self.get(first, end).await?;
        response.kvs.sort_by_key(|kv| kv.create_revision);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let members = response.kvs.iter().map(|kv| (text(&kv.key), text(&kv.value))).collect();
        Ok((members, response.header.map_or(0, |header| header.revision)))
    }

    async fn put(&self, key: &str, value: String) -> Result<(), Error> {
        let request = pb::PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() };
        let response = KvClient::new(self.channel.clone()).put(self.request(request)).await;
        response.map(|_| ()).map_err(classify_error)
    }

    /// Returns when another member has registered.
    async fn changes_after(&self, revision: i64) -> Result<(), Error> {
        let (first, end) = self.range();
        let create = pb::WatchCreateRequest {
            key: first.into(),
            range_end: end.into(),
            start_revision: revision + 1,
            ..Default::default()
        };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // Keep the request stream open for as long as the watch runs.
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        let responses = WatchClient::new(self.channel.clone()).watch(self.with_token(requests)).await;
        let mut responses = responses.map_err(classify_error)?.into_inner();
        loop {
            match responses.message().await.map_err(classify_error)? {
                Some(response) if response.canceled => return Err(Error::Unavailable(response.cancel_reason)),
                Some(response) if response.events.is_empty() => {}
                Some(_) => return Ok(()),
                None => return Err(Error::Unavailable("the watch for other members ended".to_owned())),
            }
        }
    }
}

/// Classifies an error from the discovery cluster. Most are retried, except for a wrong user, password or server.
fn classify_error(status: Status) -> Error {
    let reason = format!("{:?}: {}", status.code(), status.message());
    match ApiError::from_message(status.message()) {
        ApiError::AuthFailed | ApiError::UserEmpty | ApiError::PermissionDenied => Error::Refused(reason),
        _ if status.code() == Code::Unimplemented => Error::Refused(reason),
        _ => Error::Unavailable(reason),
    }
}

async fn connect(registry: &Registry) -> Result<Channel, Error> {
    let Registry { endpoints, certificate, trusted_ca, any_certificate, .. } = registry;
    let dialer = Dialer::new(endpoints, certificate.as_ref(), trusted_ca.as_deref(), *any_certificate)?;
    let mut failures = Vec::new();
    for endpoint in endpoints {
        match dialer.channel(endpoint, registry.dial_timeout, registry.keepalive).await {
            Ok(channel) => return Ok(channel),
            Err(error) => failures.push(format!("{endpoint}: {}", innermost(&error))),
        }
    }
    Err(Error::Unavailable(failures.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_permanent_errors_stop_discovery() {
        let is_final =
            |code, error: ApiError| matches!(classify_error(Status::new(code, error.message())), Error::Refused(_));
        assert!(is_final(Code::InvalidArgument, ApiError::AuthFailed));
        assert!(is_final(Code::InvalidArgument, ApiError::UserEmpty));
        assert!(is_final(Code::PermissionDenied, ApiError::PermissionDenied));
        assert!(is_final(Code::Unimplemented, ApiError::Unmapped("unknown service".to_owned())));
        // The token may have expired while waiting for the other members.
        assert!(!is_final(Code::Unauthenticated, ApiError::InvalidAuthToken));
        assert!(!is_final(Code::InvalidArgument, ApiError::AuthOldRevision));
        assert!(!is_final(Code::Unavailable, ApiError::NoLeader));
    }

    #[test]
    fn the_first_to_register_are_the_members() {
        let members: Vec<Registered> =
            ["c", "a", "b"].map(|name| (name.to_owned(), format!("{name}=http://{name}:1"))).into();
        for (own, size, is_in_time) in
            [("c", 2, true), ("a", 2, true), ("b", 2, false), ("d", 3, false), ("d", 4, true)]
        {
            assert_eq!(check_position(&members, own, size).is_ok(), is_in_time, "{own} of {size}");
        }
        let names: Vec<String> = listed(&members[..2], "a").unwrap().into_iter().map(|member| member.name).collect();
        assert_eq!(names, ["a", "c"]);
        assert!(matches!(listed(&members[..2], "b"), Err(Error::NotRegistered(_))));
        let twice = [("x".to_owned(), "a=http://h:1".to_owned()), ("y".to_owned(), "b=http://h:1".to_owned())];
        assert!(matches!(listed(&twice, "a"), Err(Error::Registered(_))));
    }
}
