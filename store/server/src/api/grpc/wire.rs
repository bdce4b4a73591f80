//! gRPC's message framing and trailers, for the calls that bypass tonic's codec.

use std::convert::Infallible;

use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Response};
use tonic::Status;
use tonic::body::Body;

/// The future of a service's response.
pub(crate) type RpcFuture = BoxFuture<'static, Result<Response<Body>, Infallible>>;

/// Each message starts with a flag and its length.
pub(super) const PREFIX_BYTES: usize = 5;

/// The gRPC prefix of a message of this length.
pub(crate) fn prefix(bytes: usize) -> Result<[u8; PREFIX_BYTES], Status> {
    let length = u32::try_from(bytes).map_err(|_| {
        Status::resource_exhausted(format!("Cannot return body with more than 4GB of data but got {bytes} bytes"))
    })?;
    let [a, b, c, d] = length.to_be_bytes();
    Ok([0, a, b, c, d])
}

/// The trailers of a call that has succeeded.
pub(crate) fn success() -> HeaderMap {
    HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))])
}

/// The trailers of a call that has failed after its headers were sent.
pub(crate) fn failure(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).expect("the status message is percent-encoded");
    trailers
}

/// The error for a call whose deadline has passed, with Go's text.
pub(super) fn late() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}
