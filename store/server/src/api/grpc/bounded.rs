//! Applies the current request size limit to a generated service. The operator can change the limit at runtime.

use std::convert::Infallible;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::body::Body;
use tonic::server::NamedService;
use tower_service::Service;

use super::inbound::Inbound;
use super::wire::RpcFuture;
use crate::state::store::Store;

/// How far a message may exceed the request size limit, as in etcd: an allowance for names, IDs and framing.
const MESSAGE_OVERHEAD_BYTES: usize = 512 * 1024;

/// The current limit on the size of a message.
pub fn message_bytes_max(store: &Store) -> usize {
    store.limits().request_bytes_max.saturating_add(MESSAGE_OVERHEAD_BYTES)
}

/// A generated service, with the function that sets its message size limit for each call.
#[derive(Clone)]
pub struct Bounded<S> {
    service: S,
    store: Store,
    bound: fn(S, usize) -> S,
}

impl<S> Bounded<S> {
    /// `bound` is the generated `max_decoding_message_size`.
    pub fn new(service: S, store: &Store, bound: fn(S, usize) -> S) -> Bounded<S> {
        Bounded { service, store: store.clone(), bound }
    }
}

impl<S: NamedService> NamedService for Bounded<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Inbound>> for Bounded<S>
where
    S: Service<Request<Inbound>, Response = Response<Body>, Error = Infallible, Future = RpcFuture> + Clone,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = RpcFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<Inbound>) -> RpcFuture {
        let max = message_bytes_max(&self.store);
        // A tonic service is cheap to clone: a reference and a few settings.
        (self.bound)(self.service.clone(), max).call(request)
    }
}
