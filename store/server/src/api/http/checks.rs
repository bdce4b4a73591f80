//! `/livez` and `/readyz`: lists of named checks. Each check also has a separate path.

use std::fmt::Write;
use std::time::Duration;

use http::{StatusCode, Uri};
use quorate_api::etcdserverpb::AlarmType;

use super::{Page, Pages, error, query, text};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    /// The member participates in the cluster and is not far behind, whether or not there is a quorum now. With
    /// `?exclude=linearizable_read`, this gives a readiness probe that does not fail on all members together when the
    /// quorum is lost.
    Current,
    /// Fails only its own path: a member with a full disk still serves reads and accepts requests that free space.
    DiskSpace,
}

/// A member with more unapplied entries is behind. The operator uses the same bound for a healthy member.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// Timeout for querying the other members; far below the timeout of a probe.
const LAG_TIMEOUT: Duration = Duration::from_millis(500);

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
            Check::Current => "current",
            Check::DiskSpace => "disk_space",
        }
    }

    /// Whether etcd has this check. The others are listed only when they fail, so that a healthy member's output
    /// matches etcd's.
    fn exists_in_etcd(self) -> bool {
        !matches!(self, Check::Current | Check::DiskSpace)
    }

    async fn run(self, pages: &Pages) -> Result<(), String> {
        match self {
            // A Service must keep routing during a provisional fence, which the standby may have to lift. A final fence fails other checks.
            Check::DataCorruption if pages.probe.facts().is_only_fenced => Ok(()),
            Check::DataCorruption if pages.probe.facts().alarms.contains(&AlarmType::Corrupt) => {
                Err("alarm activated: CORRUPT".to_owned())
            }
            Check::NonLearner if pages.probe.facts().is_learner => Err("not supported for learner".to_owned()),
            Check::DataCorruption | Check::NonLearner => Ok(()),
            Check::Current if pages.probe.facts().left_behind => {
                let disk = if pages.probe.facts().disk_full.is_some() { "is" } else { "was" };
                Err(format!("its disk {disk} full, and the other members continue without it"))
            }
            Check::Current if pages.probe.facts().stalled => {
                Err("it cannot keep up with the other members, which continue without it".to_owned())
            }
            Check::Current => match pages.probe.lag(LAG_TIMEOUT).await {
                Ok(Some(lag)) if lag <= LAG_ENTRIES_MAX => Ok(()),
                Ok(Some(lag)) => {
                    Err(format!("{lag} committed entries are not applied; the limit is {LAG_ENTRIES_MAX}"))
                }
                Ok(None) => Err("no contact with a quorum since this member started".to_owned()),
                Err(error) => Err(error.to_string()),
            },
            Check::DiskSpace => pages.probe.facts().disk_full.map_or(Ok(()), Err),
            Check::SerializableRead => pages.probe.serializable_read().map_err(|error| error.to_string()),
            Check::LinearizableRead => pages.probe.linearizable_read().await.map_err(|error| error.to_string()),
        }
    }
}

/// The checks that a path selects.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint {
    kind: &'static str,
    checks: &'static [Check],
}

const LIVEZ: Endpoint = Endpoint { kind: "livez", checks: &[Check::SerializableRead] };
const READYZ: Endpoint = Endpoint {
    kind: "readyz",
    checks: &[
        Check::DataCorruption,
        Check::SerializableRead,
        Check::LinearizableRead,
        Check::NonLearner,
        Check::Current,
        Check::DiskSpace,
    ],
};

impl Endpoint {
    /// The endpoint of `/livez`, `/readyz` or one of their checks.
    pub fn find(path: &str) -> Option<Endpoint> {
        let (kind, check) = match path.strip_prefix('/')?.split_once('/') {
            Some((kind, check)) => (kind, Some(check)),
            None => (path.strip_prefix('/')?, None),
        };
        let endpoint = [LIVEZ, READYZ].into_iter().find(|endpoint| endpoint.kind == kind)?;
        let Some(check) = check else { return Some(endpoint) };
        let at = endpoint.checks.iter().position(|known| known.name() == check)?;
        Some(Endpoint { checks: &endpoint.checks[at..=at], ..endpoint })
    }
}

pub(super) async fn serve(pages: &Pages, endpoint: Endpoint, uri: &Uri) -> Page {
    let mut lines = String::new();
    let mut healthy = true;
    for check in endpoint.checks {
        let name = check.name();
        if query(uri, "exclude").any(|excluded| excluded == name) {
            continue;
        }
        let result = check.run(pages).await;
        pages.metrics.health.checked(endpoint.kind, name, result.is_ok());
        let _ = match &result {
            Ok(()) if !check.exists_in_etcd() => Ok(()),
            Ok(()) => writeln!(lines, "[+]{name} ok"),
            Err(reason) => writeln!(lines, "[-]{name} failed: {reason}"),
        };
        healthy &= result.is_ok() || (check == &Check::DiskSpace && endpoint.checks.len() > 1);
    }
    if !healthy {
        tracing::warn!(endpoint = endpoint.kind, checks = %lines.trim_end(), "health check failed");
        return error(StatusCode::SERVICE_UNAVAILABLE, &lines);
    }
    match query(uri, "verbose").next() {
        Some(_) => text(StatusCode::OK, format!("{lines}ok\n")),
        None => text(StatusCode::OK, "ok\n"),
    }
}
