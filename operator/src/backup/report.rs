//! What `quoratectl backup --report` says, which Kubernetes keeps as the last message of a container.

use jiff::Timestamp;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// What was stored.
#[derive(Deserialize, Clone, Debug, PartialEq)]
pub struct Made {
    pub name: String,
    pub cluster: String,
    pub time: Timestamp,
    pub revision: i64,
    pub hash: i64,
    pub keys: i64,
    pub bytes: i64,
    /// Names of backups that were deleted afterwards, by its retention. Earlier versions do not tell them.
    #[serde(default)]
    pub deleted: Vec<String>,
    /// The backups in the destination after that. Earlier versions do not report it.
    pub inventory: Option<super::Inventory>,
}

/// That a backup was restored, and had the hash of the cluster.
#[derive(Deserialize, Clone, Debug, PartialEq)]
pub struct Verified {
    pub seconds: f64,
}

/// What a new cluster begins with.
#[derive(Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    /// That of the backup, or of the snapshot.
    name: String,
    /// Up to which one it was restored, if that is known.
    revision: Option<i64>,
    /// The time that was asked for, if one was. Earlier versions do not say which revision the cluster had then.
    until: Option<String>,
    /// The cluster before had this one, and something that leads there is missing or damaged.
    missing_revision: Option<i64>,
    /// Another cluster has later changes in the place, up to this one.
    later_revision: Option<i64>,
}

impl Restored {
    /// The report of a restore; `None` if it is lost.
    pub fn read(said: Option<&str>) -> Option<Self> {
        read(said)
    }

    /// All of it for people.
    pub fn words(&self) -> String {
        let Self { name, revision, until, missing_revision, later_revision } = self;
        let until = match (revision, until) {
            (Some(revision), _) => format!(" up to revision {revision}"),
            (None, Some(time)) => format!(" with all that was written up to {time}"),
            (None, None) => String::new(),
        };
        let missing = missing_revision.map(|missing| {
            format!("; what leads from there to revision {missing} is missing or damaged, and was not restored")
        });
        let later = later_revision.map(|later| {
            format!(
                "; another cluster has later changes there, which `bootstrap.backup: {{revision: {later}}}` restores"
            )
        });
        format!("{name}{until}{}{}", missing.unwrap_or_default(), later.unwrap_or_default())
    }
}

/// Why something failed: a word, and a sentence.
#[derive(Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub reason: String,
    pub message: String,
}

/// The report of a program that succeeded. `None` if it is lost, or of another release.
pub fn read<T: DeserializeOwned>(said: Option<&str>) -> Option<T> {
    serde_json::from_str(said?).ok()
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

/// Why a Job failed. Without a report, the end of its log or Kubernetes has to do.
pub fn failure(said: Option<&str>, why: &str) -> Failure {
    let failed = |message: &str| Failure { reason: "Failed".to_owned(), message: message.to_owned() };
    let said = said.map(str::trim).filter(|said| !said.is_empty());
    let mut failure = read(said).unwrap_or_else(|| failed(said.unwrap_or(why)));
    if let Some((advice, remedy)) = REMEDIES.iter().find(|(advice, _)| failure.message.contains(advice)) {
        failure.message = failure.message.replace(advice, remedy);
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_what_the_program_says_or_its_log_or_kubernetes() {
        let why = "Job was active longer than specified deadline";
        for (said, reason, message) in [
            (Some("{\"reason\":\"PlaceFull\",\"message\":\"no room\"}"), "PlaceFull", "no room"),
            (Some("Error: unknown flag: --report\n"), "Failed", "Error: unknown flag: --report"),
            (Some("Set AWS_REGION to its region"), "Failed", "Set destination.s3.region to its region"),
            (Some(""), "Failed", why),
            (None, "Failed", why),
        ] {
            let expected = Failure { reason: reason.to_owned(), message: message.to_owned() };
            assert_eq!(failure(said, why), expected, "{said:?}");
        }
    }

    #[test]
    fn restore_tells_what_is_not_there() {
        for (said, expected) in [
            (r#"{"name":"snapshot.db"}"#, "snapshot.db"),
            (r#"{"name":"b","revision":12,"time":"2026-01-01T00:00:00Z","keys":3}"#, "b up to revision 12"),
            (
                r#"{"name":"b","until":"2026-01-01T00:00:09Z"}"#,
                "b with all that was written up to 2026-01-01T00:00:09Z",
            ),
            (r#"{"name":"b","revision":9,"missingRevision":30}"#, "b up to revision 9; what leads from there to"),
            (r#"{"name":"b","revision":9,"laterRevision":8}"#, "b up to revision 9; another cluster has later changes"),
        ] {
            let words = Restored::read(Some(said)).unwrap().words();
            assert!(words.starts_with(expected), "{words}");
        }
    }

    #[test]
    fn report_has_what_the_status_shows() {
        let said = r#"{"name":"20260101T000000Z-r9","cluster":"00c1-ab","time":"2026-01-01T00:00:00Z","revision":9,
            "compactRevision":1,"hash":7,"keys":3,"bytes":90,"parts":1,"partsWritten":1,"bytesWritten":80}"#;
        let made: Made = read(Some(said)).unwrap();
        assert_eq!((made.name.as_str(), made.revision, made.hash), ("20260101T000000Z-r9", 9, 7));
        assert_eq!(read::<Made>(Some("{}")), None);
        assert_eq!(read::<Verified>(Some("{\"seconds\":1.5,\"name\":\"a\"}")), Some(Verified { seconds: 1.5 }));
    }
}
