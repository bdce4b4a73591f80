//! Metrics of a standby cluster, and of a primary that has a source.

use prometheus::{Gauge, IntGauge};

use super::registry::Registry;
use super::{float_gauge, gauge};

/// Updated every second by `standby`.
pub(crate) struct Standby {
    pub phase: IntGauge,
    pub lag_revisions: IntGauge,
    pub lag_seconds: Gauge,
    pub verified_revision: IntGauge,
    pub mismatch: IntGauge,
    pub exports: IntGauge,
    pub former_source_running: IntGauge,
}

impl Standby {
    pub(super) fn new(r: &Registry) -> Standby {
        Standby {
            phase: gauge(
                r,
                "quorate_standby_phase",
                "0 for a primary; for a standby, 1 while seeding, 2 while following, and 3 or 4 during a promotion.",
            ),
            lag_revisions: gauge(
                r,
                "quorate_standby_lag_revisions",
                "Revisions of the source that this member lacked at the last check.",
            ),
            lag_seconds: float_gauge(
                r,
                "quorate_standby_lag_seconds",
                "Age of the newest state of the source that this member is known to have. Grows while the source is unreachable.",
            ),
            verified_revision: gauge(
                r,
                "quorate_standby_verified_revision",
                "Newest revision at which HashKV equaled the source's.",
            ),
            mismatch: gauge(
                r,
                "quorate_standby_mismatch",
                "1 if the standby's data differs from the source's, or if both accept writes.",
            ),
            exports: gauge(
                r,
                "quorate_standby_exports",
                "Exports on this member, each of which may be the only copy of some writes.",
            ),
            former_source_running: gauge(
                r,
                "quorate_standby_former_source_running",
                "1 on a promoted cluster while its former source responds, and has no final fence.",
            ),
        }
    }
}
