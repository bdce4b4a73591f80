//! Gives each call to a member a client span, and sends the span's trace context with the call.

use std::task::{Context, Poll};

use axum::http::{HeaderValue, Request, Response};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_trace::{TRACEPARENT, TraceContext};
use tonic::body::Body;
use tonic::transport::{Channel, Error};
use tonic::{Code, Status};
use tower::Service;
use tracing::field::Empty;

/// A channel whose calls are traced. Spans contain neither messages nor metadata, which may hold a token.
#[derive(Clone)]
pub(super) struct Traced {
    pub channel: Channel,
    /// The member's host name.
    pub host: String,
}

impl Service<Request<Body>> for Traced {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let span = tracing::info_span!(
            "member_call",
            otel.name = request.uri().path().trim_start_matches('/'),
            otel.kind = "client",
            otel.status_code = Empty,
            rpc.system = "grpc",
            rpc.grpc.status_code = Empty,
            server.address = self.host.as_str(),
        );
        if let Some(value) = TraceContext::of(&span).and_then(|own| HeaderValue::try_from(own.traceparent()).ok()) {
            request.headers_mut().insert(TRACEPARENT, value);
        }
        let record = move |response: &Result<Response<Body>, Error>| {
            // A unary call that fails has its status in the headers.
            let code = match response {
                Ok(response) => Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code()),
                Err(_) => Code::Unavailable,
            };
            span.record("rpc.grpc.status_code", i32::from(code));
            if code != Code::Ok {
                span.record("otel.status_code", "ERROR");
            }
        };
        self.channel.call(request).inspect(record).boxed()
    }
}
