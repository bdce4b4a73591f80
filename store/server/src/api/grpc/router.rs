//! The path of every gRPC call, including those of the gateway and the v2 API: finds the method's row, admits the call, completes its
//! [`Call`], authorizes it, and passes it to its service.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, Request, Response};
use quorate_api::history::{UNDO_METADATA, parse_undo_id};
use quorate_v2::layout::ALL_KEYS;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;

use super::bounded::message_bytes_max;
use super::inbound::Inbound;
use super::memory::Held;
use super::metadata::MetadataKeys;
use super::meter::Meter;
use super::observe::{Observation, PendingResponse, Requests};
use super::postpone;
use super::wire::{RpcFuture, late};
use super::{admission, guard};
use crate::methods::{Kind, METHODS, Method, Permission};
use crate::state::auth::Credentials;
use crate::state::call::Call;
use crate::state::store::Store;
use crate::sys::memory::{Budget, Share, Tally};
use crate::telemetry::metrics::{self, Metrics};
use crate::telemetry::traces::{Span, Tracer};

/// An additional check of a call's path and metadata.
pub type Gate = Box<dyn Fn(&Parts, MetadataKeys) -> Result<(), Status> + Send + Sync>;

/// The services of a listener.
pub struct Router {
    /// By path.
    routes: HashMap<&'static str, Route>,
    gate: Option<Gate>,
    /// The memory budget of calls; `None` if they are few and small.
    budget: Option<Arc<Budget>>,
    /// The store whose state and users decide about calls; `None` admits all.
    store: Option<Store>,
    metrics: Arc<Metrics>,
    /// A unary call that takes longer is logged. Zero disables this.
    warning_unary: Duration,
    /// `None`: no call is traced.
    tracer: Option<Tracer>,
    hides_v2: bool,
}

struct Route {
    method: &'static Method,
    counters: Option<Arc<metrics::Method>>,
    service: Arc<dyn Rpc>,
}

/// A gRPC service.
pub(crate) trait Rpc: Send + Sync {
    fn serve(&self, call: Call, request: Request<Inbound>) -> RpcFuture;
}

/// A tonic service. Its handlers take the `Call` from the request with `accept`.
pub(crate) struct Generated<S>(pub S);

impl<S> Rpc for Generated<S>
where
    S: tower_service::Service<Request<Inbound>, Response = Response<Body>, Error = Infallible, Future = RpcFuture>,
    S: Clone + Send + Sync,
{
    fn serve(&self, call: Call, mut request: Request<Inbound>) -> RpcFuture {
        request.extensions_mut().insert(call);
        // Cloning only increments reference counts, and tonic services are always ready.
        tower_service::Service::call(&mut self.0.clone(), request)
    }
}

impl Router {
    pub fn new(metrics: Arc<Metrics>, gate: Gate, warning_unary: Duration) -> Router {
        Router { gate: Some(gate), ..Router::empty(metrics, warning_unary) }
    }

    pub(crate) fn empty(metrics: Arc<Metrics>, warning_unary: Duration) -> Router {
        Router {
            routes: HashMap::new(),
            gate: None,
            budget: None,
            store: None,
            metrics,
            warning_unary,
            tracer: None,
            hides_v2: false,
        }
    }

    /// Calls are charged to this budget, which may reject them.
    pub fn within(mut self, budget: Arc<Budget>) -> Router {
        self.budget = Some(budget);
        self
    }

    pub(crate) fn budget(&self) -> Option<&Arc<Budget>> {
        self.budget.as_ref()
    }

    /// Admits calls by the serving state of this store, and authorizes them against its users.
    pub fn guarded_by(mut self, store: Store) -> Router {
        self.store = Some(store);
        self
    }

    /// Creates trace spans for calls.
    pub fn traced_by(self, tracer: Option<Tracer>) -> Router {
        Router { tracer, ..self }
    }

    /// Hides the keys that store v2 data from calls without the metadata [`ALL_KEYS`].
    pub(crate) fn hiding_v2(self, hides_v2: bool) -> Router {
        Router { hides_v2, ..self }
    }

    /// Adds a generated service.
    pub(crate) fn with_generated<S>(self, service: S) -> Router
    where
        S: tower_service::Service<Request<Inbound>, Response = Response<Body>, Error = Infallible, Future = RpcFuture>,
        S: NamedService + Clone + Send + Sync + 'static,
    {
        self.serving(S::NAME, Generated(service))
    }

    /// Adds the methods that have a row for this service.
    pub(crate) fn serving(mut self, name: &str, service: impl Rpc + 'static) -> Router {
        let service: Arc<dyn Rpc> = Arc::new(service);
        for method in METHODS.iter().filter(|method| method.service == name) {
            let counters = self.metrics.grpc.method(method.path).cloned();
            self.routes.insert(method.path, Route { method, counters, service: service.clone() });
        }
        self
    }

    /// Starts a call. `remote` is the client's address.
    pub(crate) fn dispatch(
        &self,
        mut call: Call,
        remote: Option<Arc<str>>,
        request: Request<impl Into<Requests>>,
    ) -> PendingResponse {
        let (mut parts, body) = request.into_parts();
        let body: Requests = body.into();
        let Some(route @ Route { method, .. }) = self.routes.get(parts.uri.path()) else {
            return PendingResponse::rejected(None, &self.unknown_method(parts.uri.path()));
        };
        let keys = MetadataKeys::of(&parts.headers);
        let tracer = self.tracer.as_ref().filter(|_| call.is_traceable);
        let span = tracer.and_then(|tracer| tracer.span(method.path, &parts.headers));
        let observation = route.counters.clone().map(|counters| Observation::start(counters, self.warning_unary));
        let admitted = self.admit(method, &parts, keys);
        let may_postpone =
            admitted.is_ok() && postpone::is_allowed(method, keys) && matches!(body, Requests::Connection(_));
        let tally = match admitted.and_then(|()| self.admit_memory(method, &call, &body)) {
            Ok(tally) => tally,
            Err(status) => {
                if let Some(later) = postpone::response(call.share().filter(|_| may_postpone)) {
                    return PendingResponse::accepted(later, observation, None).traced(span);
                }
                let rejected = PendingResponse::rejected(observation, &status).traced(span);
                return if method.kind == Kind::BidiStream { rejected } else { rejected.after(body) };
            }
        };

        let timeout = if keys.timeout { grpc_timeout(&parts.headers) } else { None };
        // On overflow, the deadline is later than any request lives.
        call.deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        call.spans = span.as_ref().map(Span::spans);
        call.on_standby = method.on_standby;
        call.hides_v2_keys = self.hides_v2 && !parts.headers.contains_key(ALL_KEYS);
        call.undo_id = keys.undo.then(|| parse_undo_id(parts.headers.get(UNDO_METADATA)?.to_str().ok()?)).flatten();
        // The name in a client's certificate is among the extensions.
        if (keys.credentials || !parts.extensions.is_empty())
            && let Some(credentials) = Credentials::of_call(&parts)
        {
            call.credentials = credentials;
        }

        let held = self.budget.as_ref().map(|budget| Held::new(budget, call.share(), method, tally));
        let mut observation = observation.map(|observation| observation.of(remote, held.as_ref()));
        if let Some(store) = &self.store {
            store.permissions(&call).classify();
            if let Some(observation) = &mut observation {
                observation.meter = Meter::of_call(store, &call, method.kind);
            }
        }
        let inbound = self.decode(Inbound::new(body, observation.as_ref(), held.as_ref()), &mut parts.headers, keys);
        let future = self.serve(route, call, Request::from_parts(parts, inbound));
        PendingResponse::accepted(future, observation, held).traced(span).within(timeout).postponable(may_postpone)
    }

    /// The error has grpc-go's text.
    fn unknown_method(&self, path: &str) -> Status {
        let is_known = |service: &str| self.routes.values().any(|route| route.method.service == service);
        Status::unimplemented(match path.strip_prefix('/').and_then(|path| path.rsplit_once('/')) {
            None => format!("malformed method name: {path:?}"),
            Some((service, method)) if is_known(service) => format!("unknown method {method} for service {service}"),
            Some((service, _)) => format!("unknown service {service}"),
        })
    }

    fn admit(&self, method: &Method, parts: &Parts, keys: MetadataKeys) -> Result<(), Status> {
        self.gate.as_ref().map_or(Ok(()), |gate| gate(parts, keys))?;
        let Some(store) = &self.store else { return Ok(()) };
        let repair = || store.health().repair_status();
        admission::admit(method, (&store.serving_state(), repair), (&parts.headers, keys), |version| {
            if method.has_metrics {
                self.metrics.server.asked(method.kind != Kind::Unary, version);
            }
        })
    }

    /// Checks the budget. A call that the budget never rejects is counted instead, for as long as the result is kept.
    fn admit_memory(&self, method: &Method, call: &Call, body: &Requests) -> Result<Option<Tally>, Status> {
        if method.memory.is_reserved() {
            let open = if method.kind == Kind::BidiStream { Share::open_stream } else { Share::open_reserved_call };
            let tally = call.share.clone().map(open).transpose();
            return tally.map_err(|limit| Status::resource_exhausted(limit.to_string()));
        }
        // The gateway and the v2 API check the budget before they read their requests.
        if let (Some(budget), Requests::Connection(_)) = (&self.budget, body) {
            budget.admit(call.share())?;
        }
        Ok(None)
    }

    fn decode(&self, inbound: Inbound, headers: &mut HeaderMap, keys: MetadataKeys) -> Inbound {
        if keys.encoding && is_compressed(headers) {
            return match self.store.as_ref().filter(|_| headers["grpc-encoding"] == "gzip") {
                Some(store) => inbound.compressed(message_bytes_max(store)),
                None => inbound.encoded(),
            };
        }
        if keys.accepted_encodings {
            // As in etcd, a client that does not compress its requests gets no compressed responses, whatever it accepts.
            headers.remove("grpc-accept-encoding");
        }
        inbound
    }

    /// Authorizes and serves an admitted call, within its deadline.
    fn serve(&self, route: &Route, call: Call, request: Request<Inbound>) -> RpcFuture {
        let (permission, deadline) = (route.method.permission, call.deadline);
        let future: RpcFuture = match self.store.as_ref().filter(|_| permission != Permission::ByHandler) {
            None => route.service.serve(call, request),
            Some(store) => {
                let (store, service) = (store.clone(), route.service.clone());
                Box::pin(async move {
                    match guard::authorize(&store, &call, permission).await {
                        Ok(()) => service.serve(call, request).await,
                        Err(error) => Ok(Status::from(error).into_http()),
                    }
                })
            }
        };
        match deadline {
            Some(deadline) => Box::pin(with_deadline(deadline, future)),
            None => future,
        }
    }
}

fn is_compressed(headers: &HeaderMap) -> bool {
    headers.get("grpc-encoding").is_some_and(|encoding| encoding != "identity")
}

/// Fails a call when its client's timeout passes. A client that leaves earlier resets the stream, which also drops the
/// call.
async fn with_deadline(deadline: Instant, future: RpcFuture) -> Result<Response<Body>, Infallible> {
    tokio::time::timeout_at(deadline, future).await.unwrap_or_else(|_| Ok(late().into_http()))
}

/// Parses the client's `grpc-timeout`: up to eight digits and a unit. `None` if it is missing or malformed.
pub fn grpc_timeout(headers: &HeaderMap) -> Option<Duration> {
    const DIGITS_MAX: usize = 8;
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > DIGITS_MAX || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let count = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3_600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use quorate_api::health::health_server::HealthServer;
    use tokio_stream::wrappers::ReceiverStream;
    use tokio_util::sync::CancellationToken;

    use super::super::Health;
    use super::*;

    #[tokio::test]
    async fn a_rejection_waits_for_the_end_of_the_request() {
        let health = HealthServer::new(Health::new(CancellationToken::new()));
        let rejects: Gate = Box::new(|_, _| Err(Status::unavailable("closed")));
        let router = Router::new(Arc::new(Metrics::new(false)), rejects, Duration::ZERO).with_generated(health);
        let (client, pieces) = tokio::sync::mpsc::channel::<Result<Frame<Bytes>, Status>>(1);
        let request = Request::builder().uri("/grpc.health.v1.Health/Check");
        let request = request.body(Body::new(StreamBody::new(ReceiverStream::new(pieces)))).unwrap();
        let mut call = router.dispatch(Call::of_connection(None), None, request);
        client.send(Ok(Frame::data(Bytes::from_static(b"a part of it")))).await.unwrap();
        assert!(futures::poll!(&mut call).is_pending());
        drop(client);
        assert_eq!(call.await.headers()["grpc-status"], "14");
    }

    #[test]
    fn grpc_timeout_is_parsed_in_the_grpc_format() {
        for (text, expected) in [
            ("2H", Some(Duration::from_secs(7_200))),
            ("3M", Some(Duration::from_secs(180))),
            ("5S", Some(Duration::from_secs(5))),
            ("4999m", Some(Duration::from_millis(4_999))),
            ("7u", Some(Duration::from_micros(7))),
            ("99999999n", Some(Duration::from_nanos(99_999_999))),
            ("0n", Some(Duration::ZERO)),
            ("999999999n", None),
            ("5", None),
            ("S", None),
            ("", None),
            ("-5S", None),
            ("5s", None),
        ] {
            let headers =
                HeaderMap::from_iter([(http::header::HeaderName::from_static("grpc-timeout"), text.parse().unwrap())]);
            assert_eq!(grpc_timeout(&headers), expected, "{text:?}");
        }
    }

    #[tokio::test]
    async fn a_call_ends_at_its_clients_timeout() {
        let never: RpcFuture = Box::pin(std::future::pending());
        let future = with_deadline(Instant::now() + Duration::from_millis(1), never).await.unwrap();
        assert_eq!(future.headers()["grpc-status"], "4");
    }
}
