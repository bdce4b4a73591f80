//! The HTTP endpoints of the gRPC proxy: `/health` and `/metrics` of the cluster, and the same below `/proxy` for the proxy itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use tonic::body::Body;

use super::{Proxy, wire};
use crate::api::listen::Handler;
use crate::config::RegistryEndpoint;
use crate::telemetry::metrics::CONTENT_TYPE;

const HEALTH_TIMEOUT: Duration = Duration::from_secs(1);
const METRICS_TIMEOUT: Duration = Duration::from_secs(5);

/// The listener of `--metrics-addr`.
pub(super) struct Only(pub Arc<Proxy>);

impl Handler for Only {
    fn handle(self: Arc<Self>, _remote: Arc<str>, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(async move { serve(&self.0, request.uri().path()).await })
    }
}

fn page(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Body> {
    let mut page = Response::new(Body::new(Full::new(body.into())));
    *page.status_mut() = status;
    page.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    page
}

pub(super) async fn serve(proxy: &Proxy, path: &str) -> Response<Body> {
    match path {
        "/health" | "/proxy/health" => health(proxy).await,
        "/proxy/metrics" => {
            proxy.watches.observe();
            proxy.metrics.page()
        }
        "/metrics" => {
            let fetch = async |endpoint: RegistryEndpoint| {
                tokio::time::timeout(METRICS_TIMEOUT, proxy.upstream.dialer().get(&endpoint, path)).await?
            };
            match proxy.upstream.endpoints().first(fetch).await {
                Ok(metrics) => page(StatusCode::OK, CONTENT_TYPE, metrics),
                Err(error) => page(StatusCode::BAD_GATEWAY, "text/plain", format!("{error}\n")),
            }
        }
        _ => page(StatusCode::NOT_FOUND, "text/plain", "404 page not found\n"),
    }
}

/// The cluster is healthy if a linearizable read succeeds, or is denied.
async fn health(proxy: &Proxy) -> Response<Body> {
    let (metadata, read) =
        (wire::own_metadata(None), pb::RangeRequest { key: "a".into(), count_only: true, ..Default::default() });
    let reason =
        match tokio::time::timeout(HEALTH_TIMEOUT, proxy.upstream.unary(wire::RANGE, &metadata, wire::encode(&read)))
            .await
        {
            Ok(Ok(_)) => String::new(),
            Ok(Err(status)) => match ApiError::from_message(status.message()) {
                ApiError::UserEmpty | ApiError::PermissionDenied => String::new(),
                error => format!("GET ERROR:{error}"),
            },
            Err(elapsed) => format!("GET ERROR:{elapsed}"),
        };
    let status = if reason.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    page(
        status,
        "application/json",
        serde_json::json!({ "health": reason.is_empty().to_string(), "reason": reason }).to_string(),
    )
}
