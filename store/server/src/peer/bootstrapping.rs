//! Responds to peers while this member's data directory is empty. Members that bootstrap a cluster together then need not wait for one of
//! them to turn out to have data.

use super::handshake::{self, Hello};
use super::incoming::{self, Caller, PeerListener};
use crate::net::tls::Plane;

/// The reason with which every caller is rejected. Callers match it, so it never changes.
const REASON: &str = "this member has an empty data directory, and has not bootstrapped a cluster yet";

/// Rejects peers on one listener until it is dropped. `tls` is set if the listener's URL needs it. `observe` sees each caller.
pub(crate) async fn serve(
    listener: PeerListener,
    tls: Option<Plane>,
    observe: impl Fn(&Hello) + Clone + Send + Sync + 'static,
) {
    incoming::accept_all(listener, move |caller| {
        let (tls, observe) = (tls.clone(), observe.clone());
        async move {
            // The member's own listener reports the errors that persist.
            let _ = incoming::with_handshake_timeout(respond(caller, tls.as_ref(), observe)).await;
            Ok(())
        }
    })
    .await;
}

async fn respond(caller: Caller, tls: Option<&Plane>, observe: impl Fn(&Hello)) -> Result<(), handshake::Error> {
    let mut stream = incoming::accept_tls(caller.into_stream()?.0, tls, 0).await?;
    observe(&handshake::receive(&mut stream).await?);
    Ok(handshake::reject(&mut stream, REASON).await?)
}

/// Whether a connection has failed because the peer is in this state.
pub(crate) fn is_cause_of(error: &super::connection::Error) -> bool {
    matches!(error, super::connection::Error::Handshake(handshake::Error::Refused(reason)) if reason == REASON)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::describe;

    #[tokio::test]
    async fn a_member_with_an_empty_directory_is_distinguished_from_one_that_is_not_running() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serving = tokio::spawn(serve(PeerListener::Port(listener), None, |_| ()));
        assert!(is_cause_of(&describe(None, None, &url).await.unwrap_err()));
        serving.abort();
        let dir = tempfile::tempdir().unwrap();
        let url = format!("unix://{}/peer", dir.path().display());
        assert!(!is_cause_of(&describe(None, None, &url).await.unwrap_err()));
    }
}
