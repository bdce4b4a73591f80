//! Reports their removal to members that still speak etcd's protocol, after this member has left it. Otherwise those that
//! `--force-new-cluster` has dropped could return, form a quorum, and accept writes too.

use std::io;

use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use quorate_etcd::transport::{Identity, body};

use super::{Local, Stream};
use crate::version;

/// Reads one HTTP request. Only a removed member that requests a stream gets a response, on which it exits. A response to `/version`
/// would identify this member as etcd.
pub(super) async fn reject(stream: Stream, local: &Local) {
    let Ok(version) = version::ETCD.parse() else { return };
    let (cluster_id, member_id) = (local.cluster_id, local.member_id);
    let identity = Identity { cluster_id, member_id, version, peer_urls: Vec::new(), learners_max: 0 };
    let respond = |request: Request<Incoming>| {
        let caller = identity.caller(request.headers()).filter(|_| request.uri().path().starts_with("/raft/stream/"));
        let response = caller.filter(|id| local.membership.load().is_removed(*id)).map(|_| {
            let mut response = Response::new(body("removed member\n"));
            (*response.status_mut(), *response.headers_mut()) = (StatusCode::GONE, identity.headers());
            response
        });
        std::future::ready(response.ok_or(io::Error::from(io::ErrorKind::Unsupported)))
    };
    let mut builder = hyper::server::conn::http1::Builder::new();
    let _ = builder.keep_alive(false).serve_connection(TokioIo::new(stream), hyper::service::service_fn(respond)).await;
}
