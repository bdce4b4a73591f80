//! The registry of a proxy. It has the metrics of the process, and those that the proxy defines.

use bytes::Bytes;
use http::{HeaderValue, Response};
use http_body_util::Full;
use prometheus::{IntCounter, IntCounterVec, IntGauge};
use tonic::body::Body;

use super::registry::Registry;
use super::{CONTENT_TYPE, counter, counters, encode, gauge, process, register};

pub(crate) struct ProxyMetrics(Registry);

impl ProxyMetrics {
    pub fn new() -> ProxyMetrics {
        let registry = Registry::default();
        register(&registry, process::ThisProcess::new());
        ProxyMetrics(registry)
    }

    pub fn gauge(&self, name: &str, help: &str) -> IntGauge {
        gauge(&self.0, name, help)
    }

    pub fn counter(&self, name: &str, help: &str) -> IntCounter {
        counter(&self.0, name, help)
    }

    pub fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        counters(&self.0, name, help, labels)
    }

    pub fn page(&self) -> Response<Body> {
        let mut page = Response::new(Body::new(Full::new(Bytes::from(encode(&self.0)))));
        page.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
        page
    }
}
