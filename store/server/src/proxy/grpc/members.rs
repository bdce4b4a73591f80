//! Membership: the proxy follows the members of its cluster, and presents itself, or all registered proxies, as members to its clients.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use quorate_api::etcdserverpb as pb;
use serde_json::{Value, json};
use tonic::Status;

use super::Proxy;
use super::wire::{self, KEEP_ALIVE, MEMBER_LIST, PUT, RANGE};
use crate::config::RegistryEndpoint;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// The registrations are inside the namespace, so that a client never moves to a proxy of another one.
fn resolver_prefix(proxy: &Proxy) -> Option<String> {
    Some(format!("{}{}", proxy.arguments.namespace, proxy.arguments.resolver_prefix.as_ref()?))
}

/// A call of the proxy itself, which has no credentials.
async fn call<A: prost::Message + Default>(
    proxy: &Proxy,
    path: &str,
    request: &impl prost::Message,
) -> Result<A, Status> {
    let called =
        tokio::time::timeout(CALL_TIMEOUT, proxy.upstream.request(path, &wire::own_metadata(None), request)).await;
    called.unwrap_or_else(|_| Err(quorate_api::Error::Timeout.into()))
}

/// The response to MemberList.
pub(super) async fn list(proxy: &Proxy, metadata: &HeaderMap) -> Result<Bytes, Status> {
    let member = |name: &str, url: &str| pb::Member {
        name: name.to_owned(),
        client_ur_ls: vec![url.to_owned()],
        ..Default::default()
    };
    let Some(prefix) = resolver_prefix(proxy) else {
        let members = vec![member(&host_name(), &proxy.arguments.advertise_client_url)];
        return Ok(wire::encode(&pb::MemberListResponse { header: Some(Default::default()), members }));
    };
    let range = pb::RangeRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        ..Default::default()
    };
    let registered: pb::RangeResponse = proxy.upstream.request(RANGE, metadata, &range).await?;
    let members = registered.kvs.iter().filter_map(|kv| {
        let endpoint: Value = serde_json::from_slice(&kv.value).ok()?;
        let about: Value = serde_json::from_str(endpoint["Metadata"].as_str().unwrap_or("{}")).ok()?;
        Some(member(about["name"].as_str().unwrap_or_default(), endpoint["Addr"].as_str()?))
    });
    Ok(wire::encode(&pb::MemberListResponse { header: registered.header, members: members.collect() }))
}

/// Keeps this proxy registered under `--resolver-prefix`, in the format of etcd's `naming/endpoints`. Returns only without that flag.
pub(super) async fn register(proxy: &Proxy) {
    let (Some(prefix), Some(ttl)) = (resolver_prefix(proxy), proxy.arguments.resolver_ttl) else { return };
    loop {
        if let Err(status) = register_until_expired(proxy, &prefix, ttl).await {
            tracing::warn!(error = status.message(), "cannot register this proxy; retrying");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn register_until_expired(proxy: &Proxy, prefix: &str, ttl: i64) -> Result<(), Status> {
    let address = &proxy.arguments.advertise_client_url;
    let pb::LeaseGrantResponse { id, mut ttl, .. } =
        call(proxy, "/etcdserverpb.Lease/LeaseGrant", &pb::LeaseGrantRequest { ttl, id: 0 }).await?;
    let value = json!({ "Op": 0, "Addr": address, "Metadata": json!({ "name": host_name() }).to_string() }).to_string();
    let put = pb::PutRequest {
        key: format!("{prefix}/{address}").into(),
        value: value.into(),
        lease: id,
        ..Default::default()
    };
    call::<pb::PutResponse>(proxy, PUT, &put).await?;
    tracing::info!(address, ttl, "registered this proxy");
    while ttl > 0 {
        tokio::time::sleep(Duration::from_secs(ttl.cast_unsigned()) / 3).await;
        ttl = call::<pb::LeaseKeepAliveResponse>(proxy, KEEP_ALIVE, &pb::LeaseKeepAliveRequest { id }).await?.ttl;
    }
    Ok(())
}

/// Replaces the endpoints with the client URLs of the voters. Returns only without `--endpoints-auto-sync-interval`.
pub(super) async fn sync_endpoints(proxy: &Proxy) {
    let interval = proxy.arguments.endpoints_auto_sync_interval;
    if interval.is_zero() {
        return;
    }
    loop {
        tokio::time::sleep(interval).await;
        match call::<pb::MemberListResponse>(proxy, MEMBER_LIST, &pb::MemberListRequest::default()).await {
            Ok(listed) => {
                let urls: Vec<String> = listed
                    .members
                    .into_iter()
                    .filter(|member| !member.is_learner)
                    .flat_map(|member| member.client_ur_ls)
                    .collect();
                if proxy
                    .upstream
                    .endpoints()
                    .update(urls.iter().filter_map(|url| RegistryEndpoint::from_url(url)).collect())
                {
                    tracing::info!(endpoints = urls.join(","), "endpoints updated");
                }
            }
            Err(status) => tracing::warn!(error = status.message(), "cannot list the members; keeping the endpoints"),
        }
    }
}
