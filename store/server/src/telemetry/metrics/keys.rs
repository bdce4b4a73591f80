//! The gauge of live keys, which is not exported until the number is known.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use prometheus::IntGauge;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

use super::registry::Registry;
use super::{DISTINCT, register};

/// Updated by the storage thread. Clones share the same gauge.
#[derive(Clone)]
pub struct Keys {
    gauge: IntGauge,
    is_known: Arc<AtomicBool>,
}

impl Keys {
    pub(super) fn new(r: &Registry) -> Keys {
        let gauge = IntGauge::new("etcd_debugging_mvcc_keys_total", "Number of live keys.").expect(DISTINCT);
        let keys = Keys { gauge, is_known: Arc::default() };
        register(r, keys.clone());
        keys
    }

    pub fn set(&self, keys: Option<i64>) {
        if let Some(keys) = keys {
            self.gauge.set(keys);
        }
        self.is_known.store(keys.is_some(), Ordering::Release);
    }

    pub fn get(&self) -> Option<i64> {
        self.is_known.load(Ordering::Acquire).then(|| self.gauge.get())
    }
}

impl Collector for Keys {
    fn desc(&self) -> Vec<&Desc> {
        self.gauge.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        if self.get().is_some() { self.gauge.collect() } else { Vec::new() }
    }
}
