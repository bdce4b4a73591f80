//! A Prometheus registry that also lists the metrics without samples, for the reference.

use std::sync::{Arc, Mutex, PoisonError};

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

#[derive(Clone, Default)]
pub(super) struct Registry {
    inner: prometheus::Registry,
    descriptors: Arc<Mutex<Vec<Desc>>>,
}

impl Registry {
    pub fn register(&self, collector: Box<dyn Collector>) -> prometheus::Result<()> {
        self.descriptors.lock().unwrap_or_else(PoisonError::into_inner).extend(collector.desc().into_iter().cloned());
        self.inner.register(collector)
    }

    pub fn gather(&self) -> Vec<MetricFamily> {
        self.inner.gather()
    }

    pub fn descriptors(&self) -> Vec<Desc> {
        self.descriptors.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
