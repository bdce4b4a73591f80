//! Parses the output of `quoratectl backup --report`, which Kubernetes keeps as the container's termination message.

use jiff::Timestamp;
use quorate_api::backup::FailureReason;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The report of a created backup.
#[derive(Deserialize, Clone, Debug, PartialEq)]
pub struct CreateReport {
    pub name: String,
    pub cluster: String,
    pub time: Timestamp,
    pub revision: i64,
    pub hash: i64,
    pub keys: i64,
    pub bytes: i64,
    /// Names of the backups that its retention then deleted. Earlier versions do not report them.
    #[serde(default)]
    pub deleted: Vec<String>,
    /// The backups in the destination after that. Earlier versions do not report it.
    pub inventory: Option<Inventory>,
}

/// The report of a successful verification: the restored data had the cluster's hash.
#[derive(Deserialize, Clone, Debug, PartialEq)]
pub struct Verified {
    pub seconds: f64,
}

/// The report of the restore that a new cluster starts from.
#[derive(Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    /// Name of the backup or snapshot.
    name: String,
    /// The last restored revision, if known.
    revision: Option<i64>,
    /// The requested point in time, if any. Earlier versions do not report the corresponding revision.
    until: Option<String>,
    /// A revision that the old cluster reached, but that cannot be restored because changes are missing or corrupt.
    missing_revision: Option<i64>,
    /// The last revision of another cluster that has newer changes in the destination.
    later_revision: Option<i64>,
}

impl Restored {
    /// The report of a restore; `None` if it is lost.
    pub fn read(report: Option<&str>) -> Option<Self> {
        read(report)
    }

    /// A human-readable summary.
    pub fn words(&self) -> String {
        let Self { name, revision, until, missing_revision, later_revision } = self;
        let until = match (revision, until) {
            (Some(revision), _) => format!(" up to revision {revision}"),
            (None, Some(time)) => format!(" with all changes up to {time}"),
            (None, None) => String::new(),
        };
        let missing = missing_revision.map(|missing| {
            format!("; the later changes up to revision {missing} are missing or corrupt, and were not restored")
        });
        let later = later_revision.map(|later| {
            format!(
                "; another cluster has later changes in this destination, which a restore of revision {later} recovers"
            )
        });
        format!("{name}{until}{}{}", missing.unwrap_or_default(), later.unwrap_or_default())
    }
}

/// Whether a restore reports that its destination holds no object.
pub(crate) fn is_empty_destination(output: Option<&str>) -> bool {
    read::<serde_json::Value>(output).is_some_and(|report| report["empty"] == true)
}

/// A failure, as a machine-readable reason and a message.
#[derive(Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub reason: String,
    pub message: String,
}

impl Failure {
    pub(crate) fn new(reason: impl Into<&'static str>, message: impl Into<String>) -> Self {
        Self { reason: reason.into().to_owned(), message: message.into() }
    }
}

/// Parses the report of a successful run. `None` if it is lost or comes from an incompatible release.
pub fn read<T: DeserializeOwned>(report: Option<&str>) -> Option<T> {
    serde_json::from_str(report?).ok()
}

/// Advice of `quoratectl` for the command line, and its equivalent in the spec.
const REMEDIES: [(&str, &str); 3] = [
    (
        "give it with --user=NAME:PASSWORD, or in QUORATECTL_USER",
        "set QUORATECTL_USER to NAME:PASSWORD in the Secret of destination.credentialsSecret, or in destination.pods.env. The client certificate counts as root only with tls.client.requireClientCertificates",
    ),
    (
        ", or give --instance-credentials where this machine's cloud has them",
        " in the Secret of destination.credentialsSecret, or set destination.pods.serviceAccountName to use workload identity",
    ),
    ("Set AWS_REGION to", "Set destination.s3.region to"),
];

/// Why a Job failed. Without a report, falls back to the end of its log, then to the reason from Kubernetes.
pub fn failure(report: Option<&str>, why: &str) -> Failure {
    let failed = |message: &str| Failure::new(FailureReason::Failed, message);
    let report = report.map(str::trim).filter(|report| !report.is_empty());
    let mut failure = read(report).unwrap_or_else(|| failed(report.unwrap_or(why)));
    if let Some((advice, remedy)) = REMEDIES.iter().find(|(advice, _)| failure.message.contains(advice)) {
        failure.message = failure.message.replace(advice, remedy);
    }
    failure
}

/// The backups in a destination. Reports are limited in size, so it omits names between `oldest` and `newest`. Names sort by time.
#[derive(Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
pub struct Inventory {
    pub(crate) oldest: Option<String>,
    /// In ascending order, without gaps.
    pub(crate) newest: Vec<String>,
    /// Time since the listing started. An age is independent of the pod's clock.
    pub(crate) age_seconds: u32,
    /// The other cluster that has taken the destination over.
    pub(crate) taken_by: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_comes_from_the_report_or_the_log_or_kubernetes() {
        let why = "Job was active longer than specified deadline";
        for (report, reason, message) in [
            (Some("{\"reason\":\"PlaceFull\",\"message\":\"no room\"}"), "PlaceFull", "no room"),
            (Some("Error: unknown flag: --report\n"), "Failed", "Error: unknown flag: --report"),
            (Some("Set AWS_REGION to its region"), "Failed", "Set destination.s3.region to its region"),
            (Some(""), "Failed", why),
            (None, "Failed", why),
        ] {
            let expected = Failure { reason: reason.to_owned(), message: message.to_owned() };
            assert_eq!(failure(report, why), expected, "{report:?}");
        }
    }

    #[test]
    fn restore_summary_names_what_was_not_restored() {
        for (report, expected) in [
            (r#"{"name":"snapshot.db"}"#, "snapshot.db"),
            (r#"{"name":"b","revision":12,"time":"2026-01-01T00:00:00Z","keys":3}"#, "b up to revision 12"),
            (r#"{"name":"b","until":"2026-01-01T00:00:09Z"}"#, "b with all changes up to 2026-01-01T00:00:09Z"),
            (r#"{"name":"b","revision":9,"missingRevision":30}"#, "b up to revision 9; the later changes up to"),
            (r#"{"name":"b","revision":9,"laterRevision":8}"#, "b up to revision 9; another cluster has later changes"),
        ] {
            let words = Restored::read(Some(report)).unwrap().words();
            assert!(words.starts_with(expected), "{words}");
        }
    }

    #[test]
    fn report_has_what_the_status_shows() {
        let report = r#"{"name":"20260101T000000Z-r9","cluster":"00c1-ab","time":"2026-01-01T00:00:00Z","revision":9,
            "compactRevision":1,"hash":7,"keys":3,"bytes":90,"parts":1,"partsWritten":1,"bytesWritten":80}"#;
        let made: CreateReport = read(Some(report)).unwrap();
        assert_eq!((made.name.as_str(), made.revision, made.hash), ("20260101T000000Z-r9", 9, 7));
        assert_eq!(read::<CreateReport>(Some("{}")), None);
        assert_eq!(read::<Verified>(Some("{\"seconds\":1.5,\"name\":\"a\"}")), Some(Verified { seconds: 1.5 }));
    }
}
