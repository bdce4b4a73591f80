//! Discards the unread body of a request whose response is already decided. Closing a connection with unread data
//! resets it, and the client may then never see the response.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Body;

/// The same limit as etcd's. A client that sends more may see the connection reset.
const BYTES_MAX: usize = 256 << 10;
/// How long a response waits for a client that stops sending.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns when the body ends, or when the size limit or the timeout is reached.
pub async fn discard(body: &mut (impl Body<Data = Bytes> + Unpin)) {
    let rest = async {
        let mut bytes = 0;
        while bytes <= BYTES_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            bytes += frame.data_ref().map_or(0, Bytes::len);
        }
    };
    let _ = tokio::time::timeout(TIMEOUT, rest).await;
}
