//! Keeps one stream from a peer open, and passes its messages to the host.

use std::time::Duration;

use bytes::BytesMut;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::client::{Client, in_time};
use super::{Error, Host};
use crate::codec::{Decoder, Stream};

/// As in etcd. The peer posts its messages while the stream is down.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Never returns.
pub(super) async fn run<H: Host>(mut client: Client<H>, stream: Stream) {
    let mut logged = String::new();
    let report = |client: &Client<H>, is_connected| {
        if stream == Stream::Others {
            client.local.host.report_connection(client.peer, is_connected);
        }
    };
    loop {
        let ended = async {
            let response = client.open(stream).await?;
            logged.clear();
            report(&client, true);
            let ended = read(&client, stream, response).await;
            report(&client, false);
            ended
        };
        // The other stream fails for the same reason.
        let error = ended.await.err().filter(|_| stream == Stream::Others).map(|error| error.to_string());
        if let Some(error) = error.filter(|error| *error != logged) {
            tracing::warn!(peer = format!("{:x}", client.peer), error, "cannot read a peer's stream");
            logged = error;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn read<H: Host>(client: &Client<H>, stream: Stream, mut response: Incoming) -> Result<(), Error> {
    let (mut decoder, mut buffer) =
        (Decoder::new(stream, client.peer, client.local.identity.member_id), BytesMut::new());
    while let Some(frame) = in_time(response.frame()).await? {
        buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
        while let Some(message) = decoder.decode(&mut buffer)? {
            client.local.deliver(client.peer, message).await?;
        }
    }
    Ok(())
}
