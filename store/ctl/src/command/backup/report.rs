//! `--report`: writes the result of a command to a file as JSON, for another process to read after this one exits.
//! Kubernetes keeps what a container has written to `/dev/termination-log`.

use quorate_api::backup::FailureReason;
use quorate_backup::changes::plan;
use quorate_backup::{Error as Backup, destination};
use tonic::{Code, Status};

use super::Context;
use crate::flags::{Flag, Kind, flag};
use crate::go::json::{Object, string};
use crate::{Error, client};

pub const REPORT: Flag = flag("report", Kind::Text(""), "write the result to this file as JSON, even on failure");

/// Kubernetes keeps only 4096 bytes of a termination message.
const MESSAGE_CHARS_MAX: usize = 900;

/// Whether a report was requested. The output is then read by a program, not on a terminal.
pub fn is_wanted(context: &Context) -> bool {
    !context.parsed.text(&REPORT).is_empty()
}

/// Writes the report, if one was requested. `done` is a JSON object, or the command's error, which is returned.
///
/// # Errors
/// The command's error, or the file cannot be written.
pub fn write(context: &Context, done: Result<String, Error>) -> Result<(), Error> {
    if !is_wanted(context) {
        return done.map(drop);
    }
    let text = match &done {
        Ok(output) => output.clone(),
        Err(error) => failure(error),
    };
    let written = std::fs::write(context.parsed.text(&REPORT), text);
    done?;
    Ok(written?)
}

fn failure(error: &Error) -> String {
    let message: String = error.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
    Object::new().always("reason", string(reason(error).as_str())).always("message", string(&message)).finish()
}

/// The stable reason code of a failure.
pub fn reason(error: &Error) -> FailureReason {
    match error {
        Error::Backup(error) | Error::LostAtExit(error) => reason_of_backup(error),
        Error::BackupDamaged { .. } | Error::CorruptSnapshot(_) | Error::MissingSnapshot(_) => FailureReason::Damaged,
        Error::LogDamaged { .. } => FailureReason::LogDamaged,
        Error::NotVerified(_) | Error::NotRestored(_) | Error::Scratch { .. } => FailureReason::NotRestored,
        Error::ServerKilled(_) => FailureReason::OutOfMemory,
        Error::NoBackups => FailureReason::NotSupported,
        Error::Client(client::Error::Authenticate(_)) | Error::NotRoot(_) => FailureReason::ClusterRefuses,
        Error::Rpc(status) if is_rejection(status) => FailureReason::ClusterRefuses,
        Error::Rpc(_) | Error::Client(_) | Error::DeadlineExceeded | Error::CutOff { .. } => FailureReason::NoAnswer,
        Error::Interrupted => FailureReason::Interrupted,
        _ => FailureReason::Failed,
    }
}

/// Whether the member requires authentication, or a different user.
fn is_rejection(status: &Status) -> bool {
    matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)
}

/// The reason code of an error from `quorate-backup`.
pub fn reason_of_backup(error: &Backup) -> FailureReason {
    match error {
        error if error.is_corruption() => FailureReason::Damaged,
        Backup::Place(
            destination::Error::Refused { .. }
            | destination::Error::NoCredentials { .. }
            | destination::Error::GoogleKey { .. }
            | destination::Error::GoogleKind { .. },
        ) => FailureReason::PlaceRefuses,
        Backup::Place(destination::Error::NoFolder { .. } | destination::Error::Gone { .. }) => {
            FailureReason::PlaceMissing
        }
        Backup::Place(destination::Error::Failed { answer: cause, .. }) if cause.is_about_the_bucket() => {
            FailureReason::PlaceMissing
        }
        Backup::Place(destination::Error::Failed { answer: cause, .. }) if cause.is_full() => FailureReason::PlaceFull,
        Backup::Place(destination::Error::Failed { .. }) => FailureReason::PlaceFails,
        Backup::Place(_) => FailureReason::PlaceInvalid,
        Backup::NoKey { .. } | Backup::Plain { .. } | Backup::Seal(_) => FailureReason::WrongKey,
        Backup::Gap { .. } | Backup::Plan(plan::Error::Incomplete { .. } | plan::Error::NoBackup { .. }) => {
            FailureReason::LogDamaged
        }
        Backup::SetBack { .. } | Backup::OtherHistory { .. } | Backup::RolledBack { .. } => FailureReason::SetBack,
        Backup::Taken { .. } | Backup::TimelineTaken { .. } => FailureReason::PlaceTaken,
        Backup::Choice(_) | Backup::Plan(_) | Backup::Empty { .. } => FailureReason::NoSuchBackup,
        Backup::Source(_) | Backup::Unfinished => FailureReason::NoAnswer,
        _ => FailureReason::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_a_reason_code_and_a_short_message() {
        let missing = || destination::Error::Missing { url: "s3://b".to_owned(), path: "full/a".to_owned() };
        for (error, expected) in [
            (Error::Backup(missing().into()), "Damaged"),
            (Error::Backup(destination::Error::NoFolder { folder: "/srv".into() }.into()), "PlaceMissing"),
            (Error::Backup(Backup::Unfinished), "NoAnswer"),
            (Error::NoBackups, "NotSupported"),
            (Status::permission_denied("etcdserver: permission denied").into(), "ClusterRefuses"),
            (Status::unavailable("no leader").into(), "NoAnswer"),
            (Error::NotRestored("x".repeat(9_000)), "NotRestored"),
        ] {
            let text = failure(&error);
            assert!(text.starts_with(&format!("{{\"reason\":\"{expected}\",\"message\":\"")), "{text}");
            assert!(text.len() < 1_000, "{}", text.len());
        }
    }
}
