//! Serves the operator's metrics for an invented cluster, because a real operator needs a Kubernetes.

use std::net::SocketAddr;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use quorate_operator::crd::status::{ContinuousBackupStatus, QuorumStatus};
use quorate_operator::crd::{OperationStatus, QuorateClusterStatus};
use quorate_operator::status::type_;
use quorate_operator::telemetry::metrics::Metrics;

const CLUSTER: (&str, &str) = ("default", "main");
/// Conditions that are true of a healthy cluster, as far as alerts ask for them.
const GOOD: [&str; 3] = [type_::READY, type_::AVAILABLE, type_::BACKUP_HEALTHY];

pub struct Operator(Arc<Metrics>);

impl Operator {
    /// An operator that leads, with a healthy cluster that is being updated. It has failed once.
    pub fn serve(address: SocketAddr) -> Operator {
        let metrics = Arc::new(Metrics::default());
        metrics.set_leader(true);
        metrics.failure("observe");
        let now = Timestamp::now();
        let condition = |kind: &str| Condition {
            type_: kind.to_owned(),
            status: if GOOD.contains(&kind) { "True" } else { "False" }.to_owned(),
            reason: String::new(),
            message: String::new(),
            observed_generation: None,
            last_transition_time: Time(now),
        };
        let status = QuorateClusterStatus {
            voters: 3,
            quorum: Some(QuorumStatus { needed: 2, healthy: 3, margin: 1 }),
            conditions: type_::ALL.map(condition).into(),
            continuous_backup: Some(ContinuousBackupStatus::default()),
            operation: Some(OperationStatus {
                kind: "Update".to_owned(),
                started_at: Some(Time(now)),
                deadline: Some(Time(now + SignedDuration::from_mins(10))),
                ..OperationStatus::default()
            }),
            ..QuorateClusterStatus::default()
        };
        metrics.show(CLUSTER.0, CLUSTER.1, &status);
        tokio::spawn(quorate_operator::telemetry::http::serve(address, metrics.clone()));
        Operator(metrics)
    }

    /// Counts a round with an action.
    pub fn act(&self) {
        drop(self.0.round(CLUSTER.0, CLUSTER.1));
        self.0.action("Update", "done");
    }
}
