//! Metrics of this member's delays, and of the leadership transfers that they cause.

use prometheus::{GaugeVec, IntCounterVec, IntGauge, IntGaugeVec, Opts};
use quorate_core::health::{Assessment, Cause, Delays, TransferReason};

use super::registry::Registry;
use super::{counters, gauge, gauges, register};

pub(crate) struct Slowness {
    slow: IntGaugeVec,
    stalled: IntGauge,
    early_committers: IntGauge,
    delays: GaugeVec,
    transfers: IntCounterVec,
}

impl Slowness {
    pub(super) fn new(r: &Registry) -> Slowness {
        let help = "Delay that this member has had for the last two seconds, by step: sync, apply, scheduling, or network (above the usual round trip to a quorum).";
        let delays = GaugeVec::new(Opts::new("quorate_server_delay_seconds", help), &["step"])
            .expect("the names are well-formed");
        register(r, delays.clone());
        let metrics = Slowness {
            slow: gauges(
                r,
                "quorate_server_slow",
                "1 while this member is clearly slower than another voter, by cause: disk, cpu or network.",
                &["cause"],
            ),
            stalled: gauge(
                r,
                "quorate_server_stalled",
                "1 while this member sends its clients elsewhere, because it cannot keep up with a majority that serves.",
            ),
            early_committers: gauge(
                r,
                "quorate_server_early_commit_followers",
                "Distant followers that this leader lets commit writes in one round trip.",
            ),
            delays,
            transfers: counters(
                r,
                "quorate_server_automatic_transfers_total",
                "Leadership transfers that this member has started without a request, by reason: disk, cpu, network, preference or distance.",
                &["reason"],
            ),
        };
        // Without a first sample of 0, `increase` would miss the first transfer.
        for reason in Cause::ALL
            .map(TransferReason::Slow)
            .into_iter()
            .chain([TransferReason::Preference, TransferReason::Distance])
        {
            metrics.transfers.with_label_values(&[reason.name()]);
        }
        metrics.set(&Assessment::default(), false);
        metrics
    }

    pub fn set(&self, assessment: &Assessment, is_stalled: bool) {
        self.stalled.set(is_stalled.into());
        self.early_committers.set(assessment.early_committers.len().try_into().unwrap_or(i64::MAX));
        for cause in Cause::ALL {
            self.slow.with_label_values(&[cause.name()]).set((assessment.slow == Some(cause)).into());
        }
        let Delays { sync_us, apply_us, scheduling_us, network_us } = assessment.delays;
        for (step, us) in
            [("sync", sync_us), ("apply", apply_us), ("scheduling", scheduling_us), ("network", network_us)]
        {
            self.delays.with_label_values(&[step]).set(us as f64 / 1e6);
        }
    }

    pub fn transferred(&self, reason: TransferReason) {
        self.transfers.with_label_values(&[reason.name()]).inc();
    }
}
