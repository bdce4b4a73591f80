//! Routes a gRPC call to its service by path, after the admission checks, and counts it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, Request, Response};
use quorate_api::Error;
use quorate_api::history::{UNDO_METADATA, parse_undo_id};
use quorate_v2::layout::ALL_KEYS;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;

use super::bounded::message_bytes_max;
use super::guard::{self, Need};
use super::inbound::Inbound;
use super::memory::Held;
use super::metadata::MetadataKeys;
use super::meter::Meter;
use super::observe::{Call, Observation, Requests};
use super::wire::{Answer, late};
use crate::state::auth::Credentials;
use crate::state::store::{Store, as_undo, within};
use crate::sys::memory::{Budget, Share};
use crate::telemetry::metrics::{Kind, Metrics};
use crate::telemetry::traces::{Span, Tracer};

/// Path prefixes of the calls that the memory budget never rejects. They are small, and rejecting them would make an
/// overload worse: leases would expire, and the member would be considered dead. Go clients cancel their watches
/// permanently if they cannot open the watch stream, or log in before that, and many do so concurrently after a member
/// restarts. An administrator needs status, alarms and membership during an overload.
const ALWAYS_ADMITTED: [&str; 7] = [
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Alarm",
    "/etcdserverpb.Cluster/",
    "/etcdserverpb.Lease/LeaseKeepAlive",
    "/etcdserverpb.Watch/Watch",
    AUTHENTICATE,
    "/grpc.health.v1.Health/",
];
/// The name prefix of the services that only Quorate has.
const QUORATE_PREFIX: &str = "quorate.";

/// The call that exchanges a password for a token. Its service logs wrong passwords with the client's address.
const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";

/// The address of a client, passed in the extensions of those requests that need it.
#[derive(Clone)]
pub(super) struct Remote(pub Arc<str>);

/// Decides by the call's path and metadata whether it may run now.
pub type Gate = Box<dyn Fn(&Parts, MetadataKeys) -> Result<(), Status> + Send + Sync>;

/// The services of a listener.
pub struct Router {
    /// By the name in the path; a handful, so a scan is the fastest lookup.
    services: Vec<(&'static str, Box<dyn Rpc>)>,
    gate: Gate,
    /// The memory budget of calls; `None` if they are few and small.
    budget: Option<Arc<Budget>>,
    /// The store that authorizes callers; `None` disables authorization.
    users: Option<Store>,
    metrics: Arc<Metrics>,
    /// A unary call that takes longer is logged. Zero disables this.
    warning_unary: Duration,
    /// `None`: no call is traced.
    tracer: Option<Tracer>,
    hides_v2: bool,
}

/// A tonic service that can be called through a shared reference.
trait Rpc: Send + Sync {
    fn call(&self, request: Request<Inbound>) -> Answer;
}

impl<S> Rpc for S
where
    S: tower_service::Service<Request<Inbound>, Response = Response<Body>, Error = Infallible, Future = Answer>,
    S: Clone + Send + Sync,
{
    fn call(&self, request: Request<Inbound>) -> Answer {
        // Cloning only increments reference counts, and tonic services are always ready.
        tower_service::Service::call(&mut self.clone(), request)
    }
}

impl Router {
    pub fn new(metrics: Arc<Metrics>, gate: Gate, warning_unary: Duration) -> Router {
        Router {
            services: Vec::new(),
            gate,
            budget: None,
            users: None,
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

    /// Authorizes calls against the users of this store, while authentication is enabled.
    pub fn guarded_by(mut self, store: Store) -> Router {
        self.users = Some(store);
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
    pub fn with<S>(mut self, service: S) -> Router
    where
        S: tower_service::Service<Request<Inbound>, Response = Response<Body>, Error = Infallible, Future = Answer>,
        S: NamedService + Clone + Send + Sync + 'static,
    {
        self.services.push((S::NAME, Box::new(service)));
        self
    }

    /// Starts a call of a client with an unknown address.
    pub fn call(&self, request: Request<impl Into<Requests>>) -> Call {
        self.call_from(None, request)
    }

    /// Starts a call.
    pub fn call_from(&self, remote: Option<Arc<str>>, request: Request<impl Into<Requests>>) -> Call {
        let (mut parts, body) = request.into_parts();
        let body: Requests = body.into();
        // The gateway checked the budget before it read the request.
        let is_admitted = matches!(body, Requests::Gateway(_));
        let named = MetadataKeys::of(&parts.headers);
        let is_compressed = named.encoding && is_compressed(&parts.headers);
        if named.accepted_encodings && !is_compressed {
            // As in etcd, a client that does not compress its requests gets no compressed responses, whatever it
            // accepts.
            parts.headers.remove("grpc-accept-encoding");
        }
        let path = parts.uri.path();
        // These errors use grpc-go's texts.
        let unknown = |what: String| Call::refused(None, &Status::unimplemented(what));
        let Some((name, method)) = path.strip_prefix('/').and_then(|path| path.rsplit_once('/')) else {
            return unknown(format!("malformed method name: {path:?}"));
        };
        let Some((_, service)) = self.services.iter().find(|(known, _)| *known == name) else {
            return unknown(format!("unknown service {name}"));
        };
        let counters = self.metrics.grpc.method(path);
        if counters.is_none() && !name.starts_with(QUORATE_PREFIX) {
            return unknown(format!("unknown method {method} for service {name}"));
        }
        let span = self.tracer.as_ref().and_then(|tracer| tracer.span(path, &parts.headers));
        let traced = span.as_ref().map(Span::scope);
        let observation = counters.map(|counters| Observation::start(counters.clone(), self.warning_unary));
        let has_one_request = counters.is_none_or(|method| method.kind() != Kind::BidiStream);
        let refuse = |observation, span, status: &Status, requests: Requests| {
            let call = Call::refused(observation, status).traced(span);
            if has_one_request { call.after(requests) } else { call }
        };
        if let Err(status) = (self.gate)(&parts, named) {
            return refuse(observation, span, &status, body);
        }
        let (share, is_always_admitted) = (Share::current(), is_always_admitted(path));
        // The calls that the budget never rejects are limited in number.
        let open = if has_one_request { Share::open_reserved_call } else { Share::open_stream };
        let stream = match share.as_ref().filter(|_| is_always_admitted).cloned().map(open).transpose() {
            Ok(stream) => stream,
            Err(limit) => return refuse(observation, span, &Status::resource_exhausted(limit.to_string()), body),
        };
        if let Some(budget) = &self.budget
            && !is_always_admitted
            && !is_admitted
            && !budget.admits()
        {
            return refuse(observation, span, &Error::RequestTooManyRequests.into(), body);
        }
        if let Some(remote) = remote.as_ref().filter(|_| path == AUTHENTICATE) {
            parts.extensions.insert(Remote(remote.clone()));
        }
        let held = if has_one_request { Held::new } else { Held::of_stream };
        let held = self.budget.as_ref().map(|budget| held(budget).of_method(path).with_stream(stream));
        let mut observation = observation.map(|observation| observation.of(remote, held.as_ref()));
        let mut inbound = Inbound::new(body, observation.as_ref(), held.as_ref());
        if is_compressed {
            inbound = match self.users.as_ref().filter(|_| parts.headers["grpc-encoding"] == "gzip") {
                Some(store) => inbound.compressed(message_bytes_max(store)),
                None => inbound.encoded(),
            };
        }
        let timeout = if named.timeout { grpc_timeout(&parts.headers) } else { None };
        // The name in a client's certificate is among the extensions.
        let may_have_credentials = named.credentials || !parts.extensions.is_empty();
        let credentials = if may_have_credentials { Credentials::of_call(&parts) } else { None };
        let need = Need::of(path);
        let hides_v2 = self.hides_v2 && !parts.headers.contains_key(ALL_KEYS);
        let undo_id = named.undo.then(|| parse_undo_id(parts.headers.get(UNDO_METADATA)?.to_str().ok()?)).flatten();
        if let Some((observation, store)) = observation.as_mut().zip(self.users.as_ref()) {
            observation.meter = Meter::of_call(store, &observation.method, credentials.as_ref());
        }
        let mut answer = service.call(Request::from_parts(parts, inbound));
        if let Some(id) = undo_id {
            answer = Box::pin(as_undo(id, answer));
        }
        if hides_v2 {
            answer = Box::pin(super::v2_keys::hide(answer));
        }
        if let Some(store) = &self.users {
            share.inspect(|share| store.classify(share, credentials.as_ref()));
            answer = guard::guarded(store, need, answer);
        }
        if let Some(traced) = traced {
            answer = Box::pin(traced.run(answer));
        }
        if let Some(credentials) = credentials {
            answer = Box::pin(credentials.scope(answer));
        }
        let answer: Answer = match timeout {
            Some(timeout) => Box::pin(with_timeout(timeout, answer)),
            None => answer,
        };
        Call::accepted(answer, observation, held).traced(span).within(timeout)
    }
}

pub(crate) fn is_always_admitted(path: &str) -> bool {
    ALWAYS_ADMITTED.iter().any(|prefix| path.starts_with(prefix))
}

fn is_compressed(headers: &HeaderMap) -> bool {
    headers.get("grpc-encoding").is_some_and(|encoding| encoding != "identity")
}

/// Fails a call when its client's timeout passes. A client that leaves earlier resets the stream, which also drops the
/// call.
async fn with_timeout(timeout: Duration, answer: Answer) -> Result<Response<Body>, Infallible> {
    within(timeout, answer).await.unwrap_or_else(|| Ok(late().into_http()))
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
        let refuses: Gate = Box::new(|_, _| Err(Status::unavailable("closed")));
        let router = Router::new(Arc::new(Metrics::new(false)), refuses, Duration::ZERO).with(health);
        let (client, pieces) = tokio::sync::mpsc::channel::<Result<Frame<Bytes>, Status>>(1);
        let request = Request::builder().uri("/grpc.health.v1.Health/Check");
        let request = request.body(Body::new(StreamBody::new(ReceiverStream::new(pieces)))).unwrap();
        let mut call = router.call(request);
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
        let never: Answer = Box::pin(std::future::pending());
        let answer = with_timeout(Duration::from_millis(1), never).await.unwrap();
        assert_eq!(answer.headers()["grpc-status"], "4");
    }
}
