//! `/v2/members` and `/v2/machines`. As in etcd, any client may list the members.

use http::request::Parts;
use http::{Method, Response, StatusCode};
use hyper::body::Incoming;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::cluster_client::ClusterClient;
use quorate_v2::json;

use super::client::Client;
use super::{JSON, TEXT, V2, login, media_type};
use crate::api::gateway::Json;
use crate::config::Url;
use crate::state::call::Call;
use crate::state::store::Store;

/// Far more than the peer URLs of a member.
const BODY_BYTES_MAX: usize = 64 << 10;

/// An HTTP status and a message.
type Failure = (StatusCode, String);

fn describe(member: pb::Member) -> json::Member {
    json::Member {
        id: format!("{:x}", member.id),
        name: member.name,
        peer_urls: member.peer_ur_ls,
        client_urls: member.client_ur_ls,
    }
}

pub(super) fn machines(v2: &V2, parts: &Parts) -> Response<Json> {
    // A learner rejects v2 requests.
    let voters = v2.store.members().into_iter().filter(|member| !member.is_learner);
    let mut urls: Vec<String> = voters.flat_map(|member| member.client_ur_ls).collect();
    urls.sort();
    v2.reject_method(&parts.method, "GET,HEAD").unwrap_or_else(|| v2.respond(StatusCode::OK, TEXT, urls.join(", ")))
}

/// `rest` is the path below `/v2/members/`.
pub(super) async fn serve(v2: &V2, call: &Call, parts: &Parts, rest: &str, body: &mut Incoming) -> Response<Json> {
    if let Some(rejected) = v2.reject_method(&parts.method, "GET,POST,DELETE,PUT") {
        return rejected;
    }
    let response = if parts.method == Method::GET { list(v2, rest) } else { change(v2, call, parts, rest, body).await };
    v2.with_cluster_id(response.unwrap_or_else(|(status, message)| v2.message(status, message)))
}

fn list(v2: &V2, rest: &str) -> Result<Response<Json>, Failure> {
    let (members, leader) = (v2.store.members().into_iter(), v2.store.status().leader);
    let body = match rest {
        "" => json::line(&json::Members { members: members.map(describe).collect() }),
        "leader" => {
            let leader = members.into_iter().find(|member| member.id == leader);
            json::line(&describe(leader.ok_or((StatusCode::SERVICE_UNAVAILABLE, "During election".to_owned()))?))
        }
        _ => return Err((StatusCode::NOT_FOUND, "Not found".to_owned())),
    };
    Ok(v2.respond(StatusCode::OK, JSON, body))
}

async fn change(
    v2: &V2,
    call: &Call,
    parts: &Parts,
    rest: &str,
    body: &mut Incoming,
) -> Result<Response<Json>, Failure> {
    let internal = |error: ApiError| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string());
    let (user, auth) = (login::user(v2, call, parts, true).await.map_err(internal)?, v2.store.auth());
    if auth.permit_root(&Store::known_to(&auth, &user)).is_err() {
        return Err((StatusCode::UNAUTHORIZED, "Insufficient credentials".to_owned()));
    }
    let missing = || (StatusCode::NOT_FOUND, format!("No such member: {rest}"));
    let failure = |status: tonic::Status| match ApiError::from_message(status.message()) {
        ApiError::MemberNotFound => missing(),
        ApiError::PeerURLExist => (StatusCode::CONFLICT, "membership: peerURL exists".to_owned()),
        ApiError::MemberExist => (StatusCode::CONFLICT, "membership: ID exists".to_owned()),
        error => internal(error),
    };
    let mut cluster = ClusterClient::new(Client::new(v2, call, None, &parts.headers).channel);
    if parts.method == Method::POST {
        let request = pb::MemberAddRequest { peer_ur_ls: peer_urls(v2, call, parts, body).await?, is_learner: false };
        let member = cluster.member_add(request).await.map_err(failure)?.into_inner().member.unwrap_or_default();
        return Ok(v2.respond(StatusCode::CREATED, JSON, json::line(&describe(member))));
    }
    if rest.is_empty() {
        return Ok(v2.method_not_allowed());
    }
    let id = u64::from_str_radix(rest, 16).map_err(|_| missing())?;
    if parts.method == Method::PUT {
        let request = pb::MemberUpdateRequest { id, peer_ur_ls: peer_urls(v2, call, parts, body).await? };
        cluster.member_update(request).await.map_err(failure)?;
    } else if v2.store.membership().is_removed(id) {
        return Err((StatusCode::GONE, format!("Member permanently removed: {rest}")));
    } else {
        cluster.member_remove(pb::MemberRemoveRequest { id }).await.map_err(failure)?;
    }
    let mut response = Response::new(Json::Whole(None));
    *response.status_mut() = StatusCode::NO_CONTENT;
    Ok(response)
}

async fn peer_urls(v2: &V2, call: &Call, parts: &Parts, body: &mut Incoming) -> Result<Vec<String>, Failure> {
    if media_type(parts) != JSON {
        let message = format!("Bad Content-Type {}, accept {JSON}", media_type(parts));
        return Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
    }
    let invalid = |reason: &dyn ToString| (StatusCode::BAD_REQUEST, reason.to_string());
    let body = v2.receive(call, body, BODY_BYTES_MAX).await.map_err(|error| invalid(&error))?;
    let urls = serde_json::from_slice::<json::Member>(&body.bytes).map_err(|error| invalid(&error))?.peer_urls;
    urls.iter().try_for_each(|url| url.parse::<Url>().map(drop)).map_err(|error| invalid(&error))?;
    if urls.is_empty() { Err(invalid(&"no valid URLs given")) } else { Ok(urls) }
}
