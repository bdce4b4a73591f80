//! Metrics of Raft, leadership, limits, alarms and health checks.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use prometheus::{Gauge, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts};
use quorate_api::etcdserverpb::{AlarmMember, AlarmType};
use quorate_core::apply::Outcome;
use quorate_core::log::MemberId;

use super::disk::DISK;
use super::registry::Registry;
use super::requests::Clients;
use super::requests::Outcomes;
use super::{counter, counters, float_gauge, gauge, gauges, histograms, labelled_one, register};
use crate::version;

/// From a tenth of a millisecond to 52 s, as etcd's apply histograms.
const APPLY: (f64, f64, usize) = (0.0001, 2.0, 20);

/// The frequent requests, with etcd's names.
const FREQUENT: [&str; 5] = ["Range", "Put", "Txn", "ReadonlyTxn", "DeleteRange"];

/// Raft, leadership and limits. Gauges are set at scrape time; counters are updated by their components.
pub struct Server {
    registry: Registry,
    cluster_version: IntGaugeVec,
    pub has_leader: IntGauge,
    pub is_leader: IntGauge,
    pub is_learner: IntGauge,
    pub voters: IntGauge,
    pub(crate) feature_level: IntGauge,
    /// Updated by the driver when the leader changes.
    pub leader_changes: IntCounter,
    pub(crate) unplanned_elections: IntCounter,
    pub(crate) expiring_client_seen: IntGauge,
    pub proposals_committed: IntGauge,
    pub proposals_applied: IntGauge,
    /// Proposals that await their result.
    pub proposals_pending: IntGauge,
    /// Proposals that failed, timed out, or were abandoned by their clients (`under_way`).
    pub(super) proposals_failed: IntCounter,
    pub quota_bytes: Gauge,
    applies: HistogramVec,
    /// Applies above the warning duration; updated by apply.
    pub slow_apply: IntCounter,
    read_indexes_failed: IntCounter,
    read_indexes_slow: IntCounter,
    /// Heartbeats that the leader sent late; updated by the driver.
    pub heartbeats_late: IntCounter,
    /// Successful learner promotions; updated on the leader.
    pub promotions: IntCounter,
    promotions_failed: IntCounterVec,
    /// 1 while a snapshot replaces the state; updated by the driver.
    pub snapshot_applying: IntGauge,
    clients: Clients,
    requests: HistogramVec,
    /// The histograms of `requests` for each of `FREQUENT`.
    frequent: [Outcomes; FREQUENT.len()],
    ranges: HistogramVec,
    /// The histograms of `ranges`.
    ranged: Outcomes,
}

impl Server {
    pub(super) fn new(registry: &Registry) -> Server {
        let r = registry;
        let one = |name, help, label, value| labelled_one(r, name, help, label, value);
        one(
            "etcd_server_version",
            "Always 1. The label is the etcd version that this server is compatible with.",
            "server_version",
            version::ETCD,
        );
        one(
            "quorate_server_version",
            "Always 1. The label is the Quorate version.",
            "server_version",
            version::QUORATE,
        );
        let cluster_version = Opts::new("etcd_cluster_version", "Always 1. The label is the cluster version.");
        let cluster_version =
            IntGaugeVec::new(cluster_version, &["cluster_version"]).expect("the names are well-formed");
        register(r, cluster_version.clone());
        cluster_version.with_label_values(&[version::minor(version::ETCD_CLUSTER)]).set(1);
        one(
            "etcd_server_go_version",
            "Always 1. The label is the minimum Rust version of this build; Quorate does not use Go.",
            "server_go_version",
            concat!("rust", env!("CARGO_PKG_RUST_VERSION")),
        );
        Server {
            registry: registry.clone(),
            cluster_version,
            has_leader: gauge(r, "etcd_server_has_leader", "1 if this member has a leader."),
            is_leader: gauge(r, "etcd_server_is_leader", "1 if this member is the leader."),
            is_learner: gauge(r, "etcd_server_is_learner", "1 if this member is a learner."),
            voters: gauge(r, "quorate_server_voters", "Voting members known to this member."),
            feature_level: gauge(
                r,
                "quorate_server_feature_level",
                "Feature level of the cluster, as applied by this member.",
            ),
            leader_changes: counter(r, "etcd_server_leader_changes_seen_total", "Leader changes seen."),
            unplanned_elections: counter(
                r,
                "quorate_server_unplanned_elections_total",
                "Elections that this member has won after losing a leader. Leadership transfers do not count.",
            ),
            expiring_client_seen: gauge(
                r,
                "quorate_tls_expiring_client_seen_timestamp_seconds",
                "Unix time at which a client last connected with a certificate in the last sixth of its lifetime; 0 if none has.",
            ),
            proposals_committed: gauge(r, "etcd_server_proposals_committed_total", "Raft commit index."),
            proposals_applied: gauge(r, "etcd_server_proposals_applied_total", "Raft applied index."),
            proposals_pending: gauge(r, "etcd_server_proposals_pending", "Raft proposals awaiting a result."),
            proposals_failed: counter(r, "etcd_server_proposals_failed_total", "Failed or abandoned proposals."),
            quota_bytes: float_gauge(r, "etcd_server_quota_backend_bytes", "Database quota; -1 if disabled."),
            applies: histograms(
                r,
                "etcd_server_apply_duration_seconds",
                "Time to apply a request. Requests in one batch each count an equal share.",
                APPLY,
                &["version", "op", "success"],
            ),
            slow_apply: counter(r, "etcd_server_slow_apply_total", "Applies that exceeded the warning duration."),
            read_indexes_failed: counter(r, "etcd_server_read_indexes_failed_total", "Failed ReadIndex rounds."),
            read_indexes_slow: counter(
                r,
                "etcd_server_slow_read_indexes_total",
                "ReadIndex rounds that timed out. Each also counts as a failed round.",
            ),
            heartbeats_late: counter(
                r,
                "etcd_server_heartbeat_send_failures_total",
                "Heartbeats that this member, as leader, sent more than one interval late.",
            ),
            promotions: counter(
                r,
                "etcd_server_learner_promote_successes",
                "Learners promoted while this member was leader.",
            ),
            promotions_failed: counters(
                r,
                "etcd_server_learner_promote_failures",
                "Failed learner promotions while this member was leader.",
                &["Reason"],
            ),
            snapshot_applying: gauge(
                r,
                "etcd_server_snapshot_apply_in_progress_total",
                "1 while this member is applying a Raft snapshot.",
            ),
            clients: Clients::new(r),
            requests: histograms(
                r,
                "etcd_server_request_duration_seconds",
                "Latency of client requests, from arrival to response.",
                DISK,
                &["type", "success"],
            ),
            frequent: Default::default(),
            ranges: histograms(r, "etcd_server_range_duration_seconds", "Range execution time.", APPLY, &["success"]),
            ranged: Outcomes::default(),
        }
    }

    /// Exports the major and minor parts of the version.
    pub fn set_cluster_version(&self, version: &str) {
        self.cluster_version.reset();
        self.cluster_version.with_label_values(&[version::minor(version)]).set(1);
    }

    /// Counts a request, with the version that its client reports, if any.
    pub fn asked(&self, is_stream: bool, version: Option<&str>) {
        self.clients.asked(is_stream, version);
    }

    /// Records a request of etcd's type (`under_way`).
    pub(super) fn requested(&self, kind: &str, started: Instant, succeeded: bool) {
        let seconds = started.elapsed().as_secs_f64();
        let look_up = || self.requests.with_label_values(&[kind, bool_label(succeeded)]);
        match FREQUENT.iter().position(|known| *known == kind) {
            Some(at) => self.frequent[at].observe(succeeded, seconds, look_up),
            None => look_up().observe(seconds),
        }
    }

    /// Records the execution of a range.
    pub fn ranged(&self, started: Instant, succeeded: bool) {
        let look_up = || self.ranges.with_label_values(&[bool_label(succeeded)]);
        self.ranged.observe(succeeded, started.elapsed().as_secs_f64(), look_up);
    }

    /// Flushes the buffered durations to their histograms.
    pub(super) fn show(&self) {
        self.frequent.iter().chain([&self.ranged]).for_each(Outcomes::show);
    }

    /// Records the duration of a batch of commands. Each command counts with an equal share.
    pub fn applied(&self, outcomes: &[Outcome], took: Duration) {
        let share = took.as_secs_f64() / outcomes.len().max(1) as f64;
        // Most batches are of one kind, and a lookup costs more than an observation.
        let mut last: Option<((&str, bool), Histogram)> = None;
        for outcome in outcomes {
            let Some(kind) = outcome.kind else { continue };
            let (labels, success) = ((kind, outcome.result.is_ok()), bool_label(outcome.result.is_ok()));
            if last.as_ref().is_none_or(|(known, _)| *known != labels) {
                last = Some((labels, self.applies.with_label_values(&["v3", kind, success])));
            }
            if let Some((_, histogram)) = &last {
                histogram.observe(share);
            }
        }
    }

    /// Counts a ReadIndex round that timed out.
    pub fn read_index_timed_out(&self) {
        self.read_indexes_failed.inc();
        self.read_indexes_slow.inc();
    }

    /// Exports which etcd feature gates are enabled, by name and stage.
    pub fn show_gates<'a>(&self, gates: impl IntoIterator<Item = (&'a str, &'a str, bool)>) {
        let help = "1 if the etcd feature gate is enabled, by --feature-gates or by default.";
        let shown = gauges(&self.registry, "etcd_server_feature_enabled", help, &["name", "stage"]);
        for (name, stage, is_on) in gates {
            shown.with_label_values(&[name, stage]).set(i64::from(is_on));
        }
    }

    /// Records a promotion that was rejected or failed.
    pub fn promotion_failed(&self, reason: &str) {
        self.promotions_failed.with_label_values(&[reason]).inc();
    }

    /// Sets the ids of this member and its cluster, when they are known.
    pub fn identify(&self, member_id: u64, cluster_id: u64) {
        let one = |name, help, label, id| labelled_one(&self.registry, name, help, label, &format!("{id:x}"));
        one("etcd_server_id", "Always 1. The label is the member ID in hexadecimal.", "server_id", member_id);
        one("quorate_cluster_id", "Always 1. The label is the cluster ID in hexadecimal.", "cluster_id", cluster_id);
    }
}

/// A boolean label value, as Go formats it.
fn bool_label(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

/// Requests for `/metrics`; updated by that endpoint.
pub struct Scrapes {
    pub in_flight: IntGauge,
    pub answered: IntCounter,
}

impl Scrapes {
    pub(super) fn new(r: &Registry) -> Scrapes {
        let help = "Scrapes by HTTP status code. The series for 500 and 503 are always 0.";
        let answered = counters(r, "promhttp_metric_handler_requests_total", help, &["code"]);
        let [answered, _, _] = ["200", "500", "503"].map(|code| answered.with_label_values(&[code]));
        Scrapes { in_flight: gauge(r, "promhttp_metric_handler_requests_in_flight", "Scrapes in progress."), answered }
    }
}

/// Results of `/health`, `/livez` and `/readyz`.
pub struct Health {
    pub success: IntCounter,
    pub failures: IntCounter,
    /// By kind of endpoint and check.
    result: IntGaugeVec,
    /// By kind of endpoint, check and status.
    total: IntCounterVec,
}

impl Health {
    pub(super) fn new(r: &Registry) -> Health {
        const WELL_FORMED: &str = "the names are well-formed";
        let result =
            Opts::new("etcd_server_healthcheck", "Last result of each /livez and /readyz check; 1 is success.");
        let result = IntGaugeVec::new(result, &["type", "name"]).expect(WELL_FORMED);
        let total = Opts::new("etcd_server_healthchecks_total", "Runs of each /livez and /readyz check, by result.");
        let total = IntCounterVec::new(total, &["type", "name", "status"]).expect(WELL_FORMED);
        register(r, result.clone());
        register(r, total.clone());
        Health {
            success: counter(r, "etcd_server_health_success", "Successful /health checks."),
            failures: counter(r, "etcd_server_health_failures", "Failed /health checks."),
            result,
            total,
        }
    }

    /// Records a run of a check of `livez` or `readyz`.
    pub fn checked(&self, endpoint: &str, check: &str, succeeded: bool) {
        self.result.with_label_values(&[endpoint, check]).set(i64::from(succeeded));
        let status = if succeeded { "success" } else { "error" };
        self.total.with_label_values(&[endpoint, check, status]).inc();
    }
}

/// Maximum number of disarmed alarms still exported as 0. It is bounded because any client can raise alarms for members
/// that do not exist.
const DISARMED_EXPORTED_MAX: usize = 64;

/// Updated at scrape time.
pub struct Alarms {
    raised: IntGaugeVec,
    shown: Mutex<BTreeSet<(MemberId, i32)>>,
}

impl Alarms {
    pub(super) fn new(registry: &Registry) -> Alarms {
        let help = "1 while the alarm is active for the member.";
        let raised = gauges(registry, "etcd_debugging_server_alarms", help, &["server_id", "alarm_type"]);
        Alarms { raised, shown: Mutex::default() }
    }

    /// Exports 1 for these alarms, and 0 for previously exported ones.
    pub fn set(&self, raised: &[AlarmMember]) {
        let raised: BTreeSet<_> = raised.iter().map(|alarm| (alarm.member_id, alarm.alarm)).collect();
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        let disarmed: Vec<_> = shown.difference(&raised).copied().collect();
        for (count, alarm) in (1..).zip(disarmed) {
            if count > DISARMED_EXPORTED_MAX {
                let (member, kind) = labels(alarm);
                // The series exists, because the alarm was exported.
                let _ = self.raised.remove_label_values(&[&member, &kind]);
                shown.remove(&alarm);
            } else {
                self.show(alarm, 0);
            }
        }
        for alarm in raised {
            self.show(alarm, 1);
            shown.insert(alarm);
        }
    }

    fn show(&self, alarm: (MemberId, i32), value: i64) {
        let (member, kind) = labels(alarm);
        self.raised.with_label_values(&[&member, &kind]).set(value);
    }
}

/// The labels as Go formats them: the ID in hexadecimal, and a number for a type without a name.
fn labels((member, kind): (MemberId, i32)) -> (String, String) {
    let name = AlarmType::try_from(kind).map_or_else(|_| kind.to_string(), |kind| kind.as_str_name().to_owned());
    (format!("{member:x}"), name)
}

#[cfg(test)]
mod tests {
    use prometheus::{Encoder as _, TextEncoder};

    use super::*;

    fn shown(registry: &Registry) -> Vec<String> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&registry.gather(), &mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        text.lines().filter_map(|line| line.strip_prefix("etcd_debugging_server_alarms")).map(str::to_owned).collect()
    }

    fn raised(member_id: MemberId, alarm: i32) -> AlarmMember {
        AlarmMember { member_id, alarm }
    }

    #[test]
    fn an_alarm_is_1_while_it_is_raised_and_0_from_then_on() {
        let registry = Registry::default();
        let alarms = Alarms::new(&registry);
        alarms.set(&[raised(0x1f, AlarmType::Nospace.into()), raised(0x1f, 9)]);
        alarms.set(&[raised(0x1f, 9), raised(0x2f, AlarmType::Corrupt.into())]);
        assert_eq!(
            shown(&registry),
            [
                "{alarm_type=\"9\",server_id=\"1f\"} 1",
                "{alarm_type=\"CORRUPT\",server_id=\"2f\"} 1",
                "{alarm_type=\"NOSPACE\",server_id=\"1f\"} 0",
            ]
        );
    }

    #[test]
    fn the_series_of_disarmed_alarms_are_bounded() {
        let registry = Registry::default();
        let alarms = Alarms::new(&registry);
        for member in 1..=1_000 {
            alarms.set(&[raised(member, AlarmType::Nospace.into())]);
        }
        assert_eq!(shown(&registry).len(), DISARMED_EXPORTED_MAX + 1);
        alarms.set(&[]);
        assert!(shown(&registry).iter().all(|line| line.ends_with(" 0")));
    }
}
