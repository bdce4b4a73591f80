//! The conditions by which GitOps tools, following kstatus, judge operations, backups and users.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// How far an object has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Ready,
    Reconciling,
    Stalled,
}

impl Progress {
    /// `Ready`, and `Reconciling` or `Stalled` if one of them is true. A condition that is also in `before` keeps its time.
    pub(crate) fn conditions(self, reason: &str, message: &str, before: &[Condition], now: &Time) -> Vec<Condition> {
        let condition = |(kind, status): (&str, &str)| {
            let known = before
                .iter()
                .find(|one| one.type_ == kind && one.status == status && one.last_transition_time.0.as_second() > 0);
            Condition {
                type_: kind.to_owned(),
                status: status.to_owned(),
                reason: reason.to_owned(),
                message: message.to_owned(),
                observed_generation: None,
                last_transition_time: known.map_or(now, |known| &known.last_transition_time).clone(),
            }
        };
        let kinds: &[(&str, &str)] = match self {
            Self::Ready => &[("Ready", "True")],
            Self::Reconciling => &[("Ready", "False"), ("Reconciling", "True")],
            Self::Stalled => &[("Ready", "False"), ("Stalled", "True")],
        };
        kinds.iter().copied().map(condition).collect()
    }
}
