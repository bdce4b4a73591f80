//! The operator's Prometheus metrics.

use std::cell::RefCell;

use prometheus::core::{Collector, Desc};
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};

use crate::crd::QuorateClusterStatus;
use crate::record::Operation;
use crate::status::type_;

const PREFIX: &str = "quorate_operator";

/// All metrics of the process.
pub struct Metrics {
    registry: Registry,
    descriptors: Vec<Desc>,
    reconciles: IntCounterVec,
    failures: IntCounterVec,
    actions: IntCounterVec,
    stalls: IntCounterVec,
    duration: HistogramVec,
    conditions: IntGaugeVec,
    voters: IntGaugeVec,
    margin: IntGaugeVec,
    operation_started: IntGaugeVec,
    operation_deadline: IntGaugeVec,
    last_backup: IntGaugeVec,
    unshipped: IntGaugeVec,
    leader: IntGauge,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new().expect("the metrics below have distinct valid names")
    }
}

impl Metrics {
    fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new_custom(Some(PREFIX.to_owned()), None)?;
        let descriptors = RefCell::new(Vec::new());
        let register = |collector: Box<dyn Collector>| {
            descriptors.borrow_mut().extend(collector.desc().into_iter().cloned());
            registry.register(collector)
        };
        let counter = |name: &str, help: &str, labels: &[&str]| -> Result<IntCounterVec, prometheus::Error> {
            let metric = IntCounterVec::new(Opts::new(name, help), labels)?;
            register(Box::new(metric.clone()))?;
            Ok(metric)
        };
        let gauge = |name: &str, help: &str, labels: &[&str]| -> Result<IntGaugeVec, prometheus::Error> {
            let metric = IntGaugeVec::new(Opts::new(name, help), labels)?;
            register(Box::new(metric.clone()))?;
            Ok(metric)
        };
        let reconciles = counter("reconcile_runs_total", "Reconciles of the cluster.", &["namespace", "name"])?;
        let failures = counter("reconcile_failures_total", "Reconciles that failed, by kind of error.", &["error"])?;
        let actions =
            counter("actions_total", "Operator actions, by result: done, stale or failed.", &["action", "result"])?;
        let stalls = counter("guard_refusals_total", "Reconciles that stalled, by reason.", &["reason"])?;
        let cluster = ["namespace", "name"];
        let conditions = gauge("condition", "1 if the cluster's condition is True.", &["namespace", "name", "type"])?;
        let voters = gauge("voters", "Voting members of the cluster.", &cluster)?;
        let margin = gauge("quorum_margin", "Further voter failures tolerated; negative without a quorum.", &cluster)?;
        let operation = ["namespace", "name", "type"];
        let operation_started = gauge(
            "operation_started_timestamp_seconds",
            "Unix time at which the cluster's current operation started. Absent without an operation.",
            &operation,
        )?;
        let operation_deadline = gauge(
            "operation_deadline_timestamp_seconds",
            "Unix time by which the cluster's current operation must reach the next stage. Absent without a deadline.",
            &operation,
        )?;
        let last_backup = gauge(
            "last_backup_timestamp_seconds",
            "Unix time of the data in the newest good backup. Absent without a good backup.",
            &cluster,
        )?;
        let unshipped = gauge(
            "continuous_backup_behind_seconds",
            "Continuous backup lag, rounded up to a power of two; 0 for ten seconds or less. Absent without continuous backup.",
            &cluster,
        )?;
        let duration = HistogramVec::new(
            HistogramOpts::new("reconcile_duration_seconds", "Duration of reconciles, including actions.")
                .buckets(vec![0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 15.0]),
            &[],
        )?;
        let leader = IntGauge::new("leader", "1 while this process holds the lease.")?;
        register(Box::new(duration.clone()))?;
        register(Box::new(leader.clone()))?;
        Ok(Self {
            registry,
            descriptors: descriptors.into_inner(),
            reconciles,
            failures,
            actions,
            stalls,
            duration,
            conditions,
            voters,
            margin,
            operation_started,
            operation_deadline,
            last_backup,
            unshipped,
            leader,
        })
    }

    /// Describes every metric, including those without samples.
    pub fn into_descriptors(self) -> Vec<Desc> {
        self.descriptors
            .into_iter()
            .map(|metric| Desc { fq_name: format!("{PREFIX}_{}", metric.fq_name), ..metric })
            .collect()
    }

    /// Counts a reconcile, and times it until the guard is dropped.
    pub fn round(&self, namespace: &str, name: &str) -> prometheus::HistogramTimer {
        self.reconciles.with_label_values(&[namespace, name]).inc();
        self.duration.with_label_values::<&str>(&[]).start_timer()
    }

    /// Counts a failed reconcile.
    pub fn failure(&self, kind: &str) {
        self.failures.with_label_values(&[kind]).inc();
    }

    /// Counts an action.
    pub fn action(&self, action: &str, result: &str) {
        self.actions.with_label_values(&[action, result]).inc();
    }

    /// Counts a stalled reconcile.
    pub fn stall(&self, reason: &str) {
        self.stalls.with_label_values(&[reason]).inc();
    }

    /// Records whether this process is the leader.
    pub fn set_leader(&self, leads: bool) {
        self.leader.set(i64::from(leads));
    }

    /// Exports a cluster's status as gauges.
    pub fn show(&self, namespace: &str, name: &str, status: &QuorateClusterStatus) {
        for condition in &status.conditions {
            let gauge = self.conditions.with_label_values(&[namespace, name, &condition.type_]);
            gauge.set(i64::from(condition.status == "True"));
        }
        let is_shown = |kind: &&str| status.conditions.iter().any(|condition| condition.type_ == **kind);
        for kind in type_::ALL.iter().filter(|kind| !is_shown(kind)) {
            // Fails only if the series is already absent.
            let _ = self.conditions.remove_label_values(&[namespace, name, kind]);
        }
        self.voters.with_label_values(&[namespace, name]).set(i64::from(status.voters));
        match &status.quorum {
            Some(quorum) => self.margin.with_label_values(&[namespace, name]).set(i64::from(quorum.margin)),
            // There is no quorum to report before bootstrap or during hibernation.
            None => {
                let _ = self.margin.remove_label_values(&[namespace, name]);
            }
        }
        match &status.last_backup {
            Some(last) => self.last_backup.with_label_values(&[namespace, name]).set(last.time.0.as_second()),
            // Fails only if the series is already absent.
            None => drop(self.last_backup.remove_label_values(&[namespace, name])),
        }
        match &status.continuous_backup {
            Some(behind) => self.unshipped.with_label_values(&[namespace, name]).set(behind.behind_seconds),
            None => drop(self.unshipped.remove_label_values(&[namespace, name])),
        }
        self.forget_operation(namespace, name);
        if let Some(operation) = &status.operation {
            let labels = [namespace, name, &operation.kind];
            let times =
                [(&self.operation_started, &operation.started_at), (&self.operation_deadline, &operation.deadline)];
            for (gauge, time) in times {
                if let Some(time) = time {
                    gauge.with_label_values(&labels).set(time.0.as_second());
                }
            }
        }
    }

    fn forget_operation(&self, namespace: &str, name: &str) {
        for kind in Operation::KINDS {
            // Fails only if the series is already absent.
            let _ = self.operation_started.remove_label_values(&[namespace, name, kind]);
            let _ = self.operation_deadline.remove_label_values(&[namespace, name, kind]);
        }
    }

    /// Removes the series of a deleted cluster.
    pub fn forget(&self, namespace: &str, name: &str) {
        for condition in type_::ALL {
            // Fails only if the series is already absent.
            let _ = self.conditions.remove_label_values(&[namespace, name, condition]);
        }
        let _ = self.reconciles.remove_label_values(&[namespace, name]);
        let _ = self.voters.remove_label_values(&[namespace, name]);
        let _ = self.margin.remove_label_values(&[namespace, name]);
        let _ = self.last_backup.remove_label_values(&[namespace, name]);
        let _ = self.unshipped.remove_label_values(&[namespace, name]);
        self.forget_operation(namespace, name);
    }

    /// Renders all metrics in the Prometheus text format.
    pub fn render(&self) -> Result<String, prometheus::Error> {
        TextEncoder::new().encode_to_string(&self.registry.gather())
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;
    use crate::crd::status::{ContinuousBackupStatus, LastBackupStatus, OperationStatus};

    #[test]
    fn operation_is_shown_with_its_deadline_until_it_is_over() {
        let metrics = Metrics::default();
        let time = |second| Some(Time(jiff::Timestamp::from_second(second).unwrap()));
        let mut status = QuorateClusterStatus::default();
        for kind in Operation::KINDS {
            let (kind, started_at, deadline) = (kind.to_owned(), time(100), time(700));
            status.operation = Some(OperationStatus { kind, started_at, deadline, ..OperationStatus::default() });
            metrics.show("team", "main", &status);
        }
        let text = metrics.render().unwrap();
        let labels = "{name=\"main\",namespace=\"team\",type=\"Update\"}";
        assert!(text.contains(&format!("operation_deadline_timestamp_seconds{labels} 700")), "{text}");
        assert_eq!(text.matches("quorate_operator_operation_started_timestamp_seconds{").count(), 1, "{text}");
        status.operation = None;
        metrics.show("team", "main", &status);
        assert!(!metrics.render().unwrap().contains("timestamp_seconds{"));
    }

    #[test]
    fn newest_good_backup_is_shown_by_its_time() {
        let metrics = Metrics::default();
        let time = Time(jiff::Timestamp::from_second(100).unwrap());
        let last_backup = Some(LastBackupStatus { name: "b".to_owned(), time, revision: 7 });
        metrics.show("team", "main", &QuorateClusterStatus { last_backup, ..QuorateClusterStatus::default() });
        let series = "quorate_operator_last_backup_timestamp_seconds{name=\"main\",namespace=\"team\"} 100";
        assert!(metrics.render().unwrap().contains(series));
        metrics.show("team", "main", &QuorateClusterStatus::default());
        assert!(!metrics.render().unwrap().contains("last_backup_timestamp_seconds{"));
    }

    #[test]
    fn continuous_backup_lag_is_exported_until_the_cluster_is_deleted() {
        let metrics = Metrics::default();
        let continuous_backup = Some(ContinuousBackupStatus { behind_seconds: 64, behind_revisions: None });
        metrics.show("team", "main", &QuorateClusterStatus { continuous_backup, ..QuorateClusterStatus::default() });
        let series = "quorate_operator_continuous_backup_behind_seconds{name=\"main\",namespace=\"team\"} 64";
        assert!(metrics.render().unwrap().contains(series));
        metrics.forget("team", "main");
        assert!(!metrics.render().unwrap().contains("behind_seconds{"));
    }

    #[test]
    fn counted_things_are_rendered_with_the_prefix() {
        let metrics = Metrics::default();
        metrics.action("Found", "done");
        metrics.set_leader(true);
        let text = metrics.render().unwrap();
        assert!(text.contains("quorate_operator_actions_total{action=\"Found\",result=\"done\"} 1"), "{text}");
        assert!(text.contains("quorate_operator_leader 1"), "{text}");
    }

    #[test]
    fn a_deleted_cluster_leaves_no_series() {
        let metrics = Metrics::default();
        drop(metrics.round("team", "main"));
        metrics.show("team", "main", &QuorateClusterStatus::default());
        metrics.forget("team", "main");
        assert!(!metrics.render().unwrap().contains("team"));
    }
}
