//! Responds to peers while this member's data directory is empty. Members that bootstrap a cluster together then need not wait for one of
//! them to turn out to have data. A start with `--force-new-cluster` announces itself in the same way.

use std::io;

use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use quorate_core::log::MemberId;
use quorate_etcd::transport;

use super::handshake;
use super::incoming::{self, Caller, PeerListener};
use crate::net::tls::Plane;

/// The reason with which a member with an empty data directory rejects callers. They match it, so it never changes.
pub(crate) const REASON: &str = "this member has an empty data directory, and has not bootstrapped a cluster yet";
/// Identifies the reason of a member that is starting with `--force-new-cluster`. Callers match it too.
const FORCED: &str = "is starting with --force-new-cluster; start ID";

/// The member that has opened a connection. Both IDs are 0 for a query of the configuration.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub cluster_id: u64,
    pub member_id: MemberId,
}

/// How the reason of such a member begins. A random ID follows it, by which a process recognizes its own listeners.
pub(crate) fn forced_prefix(cluster_id: u64) -> String {
    format!("this member of cluster {cluster_id:x} {FORCED} ")
}

/// Rejects peers on one listener until it is dropped. `tls` is set if the listener's URL needs it. `observe` sees each caller.
pub(crate) async fn serve(
    listener: PeerListener,
    tls: Option<Plane>,
    reason: String,
    observe: impl Fn(Origin) + Clone + Send + Sync + 'static,
) {
    incoming::accept_all(listener, move |caller| {
        let (tls, reason, observe) = (tls.clone(), reason.clone(), observe.clone());
        async move {
            // The member's own listener reports the errors that persist.
            let _ = incoming::with_handshake_timeout(respond(caller, tls.as_ref(), &reason, observe)).await;
            Ok(())
        }
    })
    .await;
}

async fn respond(
    caller: Caller,
    tls: Option<&Plane>,
    reason: &str,
    observe: impl Fn(Origin),
) -> Result<(), handshake::Error> {
    let stream = incoming::accept_tls(caller.into_stream()?.0, tls, 0).await?;
    let (mut stream, is_http) = incoming::detect_http(stream).await?;
    if is_http {
        // etcd's protocol gets no response, as from a port on which nothing runs yet.
        let respond = |request: http::Request<Incoming>| {
            if let Some((cluster_id, member_id)) = transport::sender(request.headers()) {
                observe(Origin { cluster_id, member_id });
            }
            std::future::ready(Err::<http::Response<String>, _>(io::Error::from(io::ErrorKind::Unsupported)))
        };
        let builder = hyper::server::conn::http1::Builder::new();
        let _ = builder.serve_connection(TokioIo::new(stream), hyper::service::service_fn(respond)).await;
        return Ok(());
    }
    let hello = handshake::receive(&mut stream).await?;
    observe(Origin { cluster_id: hello.cluster_id, member_id: hello.from });
    Ok(handshake::reject(&mut stream, reason).await?)
}

/// Whether a connection has failed because the peer has an empty data directory.
pub(crate) fn is_cause_of(error: &super::connection::Error) -> bool {
    reason_of(error) == Some(REASON)
}

/// Whether the listeners of this module have rejected a connection, for either reason.
pub(crate) fn is_announcement(error: &super::connection::Error) -> bool {
    reason_of(error).is_some_and(|reason| reason == REASON || reason.contains(FORCED))
}

/// The reason that a peer has given for a rejection without a specific status.
pub(crate) fn reason_of(error: &super::connection::Error) -> Option<&str> {
    match error {
        super::connection::Error::Handshake(handshake::Error::Refused(reason)) => Some(reason),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::describe;

    #[tokio::test]
    async fn a_member_with_an_empty_directory_is_distinguished_from_one_that_is_not_running() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serving = tokio::spawn(serve(PeerListener::Port(listener), None, REASON.to_owned(), |_| ()));
        assert!(is_cause_of(&describe(None, None, &url).await.unwrap_err()));
        serving.abort();
        let dir = tempfile::tempdir().unwrap();
        let url = format!("unix://{}/peer", dir.path().display());
        assert!(!is_cause_of(&describe(None, None, &url).await.unwrap_err()));
    }
}
