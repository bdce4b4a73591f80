//! The gRPC client through which a v2 request reaches the store. Its calls have all permissions, because a user's permissions apply to v2
//! paths and not to the keys that store them.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Buf;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_core::auth::Caller;
use quorate_v2::{Access, Backend, Path};
use tonic::body::Body;

use super::V2;
use crate::api::grpc::Router;
use crate::state::auth::Credentials;
use crate::state::call::Call;
use crate::state::store::Store;
use crate::sys::clock::since_1970;
use crate::sys::memory::{Charge, Part, ReadAllowance};

/// A listing exists as nodes, as a JSON tree, and as text.
const LISTING_COPIES: usize = 3;

pub(super) fn now_ns() -> i64 {
    i64::try_from(since_1970().as_nanos()).unwrap_or(i64::MAX)
}

/// A channel to this member's gRPC services.
#[derive(Clone)]
pub(super) struct Channel {
    router: Arc<Router>,
    call: Call,
    /// The trace context of the v2 request.
    metadata: HeaderMap,
}

impl tower_service::Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        request.headers_mut().extend(self.metadata.clone());
        let response = self.router.dispatch(self.call.clone(), None, request);
        Box::pin(async move {
            let plain = |body: crate::api::grpc::Outbound| {
                Body::new(body.map_frame(|frame| frame.map_data(|mut sent| sent.copy_to_bytes(sent.remaining()))))
            };
            Ok(response.await.map(plain))
        })
    }
}

/// The store, as one v2 request uses it.
pub(super) struct Client {
    pub channel: Channel,
    store: Store,
    /// Empty for an anonymous client. `None` for this member's own work.
    user: Option<String>,
    listing: Charge,
}

impl Client {
    pub fn new(v2: &V2, call: &Call, user: Option<String>, headers: &HeaderMap) -> Client {
        let traced = headers.iter().filter(|(name, _)| ["traceparent", "tracestate"].contains(&name.as_str()));
        let metadata = traced.map(|(name, value)| (name.clone(), value.clone())).collect();
        let author = user.as_deref().filter(|user| !user.is_empty()).map(Arc::from);
        let listing = v2.budget().charge_for(call.share(), Part::Answers, 0);
        let call = Call { credentials: Credentials::MEMBER, author, ..call.clone() };
        Client {
            channel: Channel { router: v2.router.clone(), call, metadata },
            listing,
            store: v2.store.clone(),
            user,
        }
    }
}

impl Backend for Client {
    async fn txn(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse, ApiError> {
        let mut kv = KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let response = kv.txn(request).await;
        response.map(tonic::Response::into_inner).map_err(|status| match status.code() {
            tonic::Code::OutOfRange | tonic::Code::ResourceExhausted
                if status.message().contains("larger than max") =>
            {
                ApiError::RequestTooLarge
            }
            _ => ApiError::from_message(status.message()),
        })
    }

    fn now_ns(&self) -> i64 {
        now_ns()
    }

    fn access(&self, path: &Path, writes: bool) -> Access {
        let auth = self.store.auth();
        let caller = self.user.as_ref().map_or(Caller::MEMBER, |user| Store::known_to(&auth, user));
        let may = |key: &[u8], end: &[u8]| {
            auth.permit_read(&caller, key, end).is_ok() && (!writes || auth.permit_write(&caller, key, end).is_ok())
        };
        let path = path.as_bytes();
        // `0` is the character after `/`.
        Access {
            key: !path.is_empty() && may(path, b""),
            contents: may(&[path, b"/"].concat(), &[path, b"0"].concat()),
        }
    }

    fn release(&self) {
        self.listing.set(0);
    }

    fn reserve(&self, bytes: usize) -> Result<(), ApiError> {
        self.listing.add(bytes * LISTING_COPIES);
        let (budget, bytes_max) = (self.store.budget(), ReadAllowance::bytes_max(self.store.budget()));
        if self.listing.bytes() > bytes_max {
            return Err(ApiError::Unmapped(format!(
                "etcdserver: this listing needs more than {bytes_max} bytes of memory: list its subdirectories separately"
            )));
        }
        if budget.is_full() { Err(ApiError::RequestTooManyRequests) } else { Ok(()) }
    }
}
