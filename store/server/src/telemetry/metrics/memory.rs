//! Metrics of the memory budget, set at scrape time.

use prometheus::{IntCounter, IntGauge, IntGaugeVec, Opts};

use super::registry::Registry;
use super::{counter, gauge, register};
use crate::sys::memory::{Budget, Part};

pub struct Memory {
    bytes_max: IntGauge,
    charged: IntGaugeVec,
    refused: IntCounter,
    largest_connection: IntGauge,
    evictions: IntCounter,
    waiting: IntGauge,
}

impl Memory {
    pub(super) fn new(r: &Registry) -> Memory {
        let charged = Opts::new("quorate_memory_charged_bytes", "Bytes charged to the memory budget, by component.");
        let charged = IntGaugeVec::new(charged, &["part"]).expect("the names are well-formed");
        register(r, charged.clone());
        Memory {
            bytes_max: gauge(r, "quorate_memory_budget_bytes", "The memory budget (--memory-budget-bytes)."),
            charged,
            refused: counter(r, "quorate_memory_refused_total", "Requests rejected by the memory budget."),
            largest_connection: gauge(
                r,
                "quorate_memory_largest_connection_bytes",
                "Request and response bytes held by the client connection that uses the most memory.",
            ),
            waiting: gauge(
                r,
                "quorate_memory_waiting_requests",
                "Large requests waiting for memory before being read or proposed.",
            ),
            evictions: counter(
                r,
                "quorate_memory_closed_connections_total",
                "Stalled client connections that were closed to free memory.",
            ),
        }
    }

    pub fn set(&self, budget: &Budget) {
        let signed = |bytes: usize| i64::try_from(bytes).unwrap_or(i64::MAX);
        self.bytes_max.set(signed(budget.bytes_max()));
        for part in Part::ALL {
            self.charged.with_label_values(&[part.label()]).set(signed(budget.charged(part)));
        }
        // Two concurrent scrapes may both add the same increase. A later scrape corrects a counter that is ahead.
        self.refused.inc_by(budget.refused().saturating_sub(self.refused.get()));
        self.evictions.inc_by(budget.evictions().saturating_sub(self.evictions.get()));
        self.waiting.set(signed(budget.waiting_uploads()));
        self.largest_connection.set(signed(budget.largest_connection_bytes()));
    }
}
