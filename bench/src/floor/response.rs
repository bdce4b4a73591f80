//! Sends the baseline server's gRPC responses.

use bytes::Bytes;
use h2::SendStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};

use crate::error::Result;
use crate::grpc::STATUS;

/// Sends the head, after which messages can follow.
pub fn begin(respond: &mut SendResponse<Bytes>) -> Result<SendStream<Bytes>> {
    let mut head = Response::new(());
    head.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(respond.send_response(head, false)?)
}

/// Ends a call with its one message, unless the client is gone.
pub fn send_response(mut respond: SendResponse<Bytes>, framed: Bytes) {
    let success = HeaderMap::from_iter([(HeaderName::from_static(STATUS), HeaderValue::from_static("0"))]);
    if let Ok(mut body) = begin(&mut respond) {
        drop(body.send_data(framed, false).and_then(|()| body.send_trailers(success)));
    }
}
