//! The errors of all commands: the text after `Error: ` and the exit code, both as in etcdctl.

use quorate_api::error::innermost;
use quorate_backup::Error as Backup;
use tonic::Status;

use crate::go::number::NumberError;
use crate::go::process;
use crate::{client, flags, history, txn};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments do not fit the command.
    #[error("{0}")]
    Arguments(&'static str),
    #[error("bad {what} ({source}), expecting ID in Hex")]
    BadId { what: &'static str, source: NumberError },
    #[error("bad TTL ({0})")]
    BadTtl(NumberError),
    /// The id of the new leader is invalid.
    #[error("{0}")]
    TargetMember(NumberError),
    #[error("invalid permission type: {0}")]
    PermissionType(String),
    /// None of the endpoints is the leader. The text lists them, separated by spaces.
    #[error("no leader endpoint given at [{0}]")]
    NoLeaderAmong(String),
    #[error("{name} is empty but got {end_name}={end:?}")]
    RangeEndWithoutKey { name: String, end_name: String, end: String },

    /// A flag is invalid; `usage` is the command's usage text.
    #[error("{source}\n{usage}")]
    Flag { source: flags::Error, usage: String },
    /// A flag is invalid in a line of input, where the usage text would not help.
    #[error("{0}")]
    FlagInLine(flags::Error),
    #[error("unknown command {name:?} for {parent:?}\n{hint}Run '{parent} --help' for usage.")]
    UnknownCommand { name: String, parent: String, hint: String },
    /// The arguments of `completion`.
    #[error("{0}")]
    Completion(String),
    #[error("{0}")]
    Number(NumberError),
    #[error("environment variable {name}: {source}")]
    Environment { name: String, source: flags::Error },
    #[error(
        "conflicting environment variable {variable:?} is shadowed by corresponding command-line flag \
         (either unset environment variable or disable flag)"
    )]
    EnvironmentShadowed { variable: String },
    #[error("{0}")]
    PeerUrl(String),

    #[error("{0}. The standby may have been promoted: run the command again to see the result")]
    PromotionUnknown(Box<Error>),
    #[error("this endpoint is etcd, or an older Quorate: set --endpoints to the standby")]
    NoStandbyService,
    #[error("the file does not end with the checksum of its content: it is corrupt, incomplete, or not a snapshot")]
    Checksum,
    #[error("{0} already exists, and may be the only copy of its data: choose another file")]
    ExportExists(String),
    #[error(
        "the rejoin with the export {0} is incomplete: {1}. No data is lost: run the command again, with another file if this one exists"
    )]
    RejoinIncomplete(String, Box<Error>),

    #[error(transparent)]
    History(#[from] history::Error),
    #[error(transparent)]
    Transfer(#[from] crate::transfer::Error),
    #[error("unsupported output format")]
    FormatUnknown,
    #[error("{0} not supported as output format")]
    FormatUnsupported(&'static str),
    #[error("bad sort order {0}")]
    SortOrder(String),
    #[error("bad sort target {0}")]
    SortTarget(String),
    #[error("unknown consistency flag {0:?}")]
    Consistency(String),
    #[error("get{which}(={min}) > get{}(={max})", .which.replace("Min", "Max"))]
    RevisionBounds { which: &'static str, min: i64, max: i64 },

    #[error("{0}")]
    Benchmark(String),
    #[error("cannot import the v2 keys: {0}")]
    ImportV2(String),

    #[error("unknown load option {0}")]
    Load(String),
    /// A check finally deletes all keys with its prefix, so the prefix must be empty.
    #[error("prefix {0:?} has keys. Delete with 'quoratectl del --prefix {0}' first")]
    PrefixInUse(String),

    #[error("{0}")]
    Txn(txn::Error),
    #[error("error reading watch request line: EOF")]
    WatchInputEnded,
    #[error("watch is canceled by the server")]
    WatchCanceled,

    #[error("{}", explain(.0))]
    Rpc(Status),
    #[error("failed to {what} lease ({source})")]
    Lease { what: &'static str, source: Box<Error> },
    /// A lease that `keep-alive --once` did not find.
    #[error("etcdserver: requested lease not found")]
    LeaseNotKept,
    #[error("failed to fetch endpoints from etcd cluster member list: {0}")]
    ClusterEndpoints(Box<Error>),
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    #[error("unhealthy cluster")]
    Unhealthy,
    #[error("Active Alarm(s): {0}")]
    ActiveAlarms(String),
    #[error("{0}")]
    Client(client::Error),
    #[error("cannot read or write: {0}")]
    Io(#[from] std::io::Error),

    /// The lease of a lock or a candidate expired. The text depends on the command.
    #[error("{0}")]
    SessionExpired(&'static str),
    /// A signal arrived before the lock or the leadership was acquired.
    #[error("context canceled")]
    Canceled,
    /// The command under a lock failed.
    #[error("{0}")]
    Command(#[from] process::Failure),
    /// Any error while saving a snapshot.
    #[error("{0}")]
    Save(Box<Error>),
    #[error("snapshot must be requested to one selected node, not multiple [{0}]")]
    SaveFromMany(String),
    #[error("sha256 checksum not found [bytes: {0}]")]
    NoChecksum(u64),
    #[error("could not open {path} (open {path}: {})", client::tls::reason(.source))]
    SaveFile { path: String, source: std::io::Error },
    #[error("stat {path}: {}", client::tls::reason(.source))]
    SnapshotFile { path: String, source: std::io::Error },
    #[error("{path} is in use: stop the etcd that uses it, or save a snapshot from that etcd")]
    SnapshotInUse { path: String },
    /// The file has no valid bbolt header.
    #[error("{0}")]
    Database(quorate_bolt::Error),
    #[error("snapshot file integrity check failed. 1 errors found.\n{0}")]
    Snapshot(#[from] quorate_bolt::Error),
    #[error(
        "snapshot file integrity check failed. 1 errors found.\na row of the bucket \"key\" is not a valid key \
         revision"
    )]
    NoRevision,
    #[error(
        "the server binary {0:?}, which creates data directories, is neither next to this one nor in the PATH: \
         run `{0} snapshot restore` where it is installed"
    )]
    NoServer(&'static str),
    /// A revision that a snapshot does not hold.
    #[error("{0}")]
    Revision(&'static str),
    #[error(transparent)]
    Backup(#[from] quorate_backup::Error),
    #[error("backup {name} is corrupt: {damage}\nCreate a new backup: it rewrites the corrupt parts of this one")]
    BackupDamaged { name: String, damage: String },
    #[error("the test restore failed for a reason that does not indicate a corrupt backup: {0}")]
    NotVerified(String),
    /// The server binary's error message, if it was captured instead of shown.
    #[error("{0}")]
    NotRestored(String),
    #[error(
        "cannot use {path} as scratch space: {source}; set --scratch-dir to a directory with free space for the \
        whole database"
    )]
    Scratch { path: String, source: std::io::Error },
    #[error(
        "the log after {name} is corrupt:\n  {}\nUntil there is a new backup, a restore may lack later changes: \
         run `quoratectl backup create` now",
        .faults.join("\n  ")
    )]
    LogDamaged { name: String, faults: Vec<String> },
    #[error("the restore process was killed by {0}: check whether it ran out of memory")]
    ServerKilled(std::process::ExitStatus),
    #[error("not all changes were shipped before exiting: the next `quoratectl backup follow` resumes from there")]
    NotShipped,
    #[error(
        "no member has reported the newest revision, so changes after revision {0} may not be uploaded: check the endpoints and the \
         credentials. The next `quoratectl backup follow` resumes from there"
    )]
    Unconfirmed(i64),
    #[error("the newest state may not be restorable until the next `backup follow` or `backup create`: {0}")]
    LostAtExit(quorate_backup::Error),
    #[error("the snapshot {0} in etcd's format does not match its checksum: run `backup create --etcd-snapshot`")]
    CorruptSnapshot(String),
    #[error("the snapshot {0} in etcd's format was stored, but is missing: run `backup create --etcd-snapshot`")]
    MissingSnapshot(String),
    #[error(
        "the endpoints that respond do not support `backup`: start or list a member that runs Quorate, or use `quoratectl snapshot save`, which works with any etcd"
    )]
    NoBackups,
    /// The cluster's response to a user without the root role, or to an unauthenticated client.
    #[error(
        "{0}. The cluster has authentication enabled, and backups need a user with the role root: give it with \
         --user=NAME:PASSWORD, or in QUORATECTL_USER"
    )]
    NotRoot(String),
    /// No member has sent its whole state for a backup.
    #[error(
        "{source}\nNo endpoint sent its whole state (attempts: {attempts}). Run the command again when the \
         members are serving: stored parts are not uploaded again"
    )]
    CutOff { attempts: usize, source: Box<Error> },
    #[error("the endpoints now belong to another cluster")]
    OtherCluster,
    #[error("the cluster at the endpoints is on a new timeline")]
    TimelineEnded,
    /// An offline operation of etcdutl that Quorate does not have. The text says what to do instead.
    #[error("{0}")]
    NotOffline(&'static str),
    #[error("cannot run {program}: {source}")]
    Server { program: String, source: std::io::Error },

    /// The failure was already printed.
    #[error("failed")]
    Reported,
    /// SIGINT interrupted the command.
    #[error("interrupted")]
    Interrupted,
}

impl Error {
    /// The process's exit code: 1 in general, 2 no connection, 3 invalid input on stdin, 4 an unsupported value or
    /// format, 5 a watch that the server canceled, 6 an I/O error, 65 a backup that is corrupt or must not be written
    /// to that destination, 128 invalid arguments, 130 interrupted.
    pub fn exit_code(&self) -> u8 {
        use Error as E;
        match self {
            E::Arguments(_)
            | E::Benchmark(_)
            | E::BadId { .. }
            | E::BadTtl(_)
            | E::TargetMember(_)
            | E::NoLeaderAmong(_)
            | E::PermissionType(_)
            | E::RangeEndWithoutKey { .. }
            | E::FlagInLine(_) => 128,
            E::Command(failure) => failure.exit_code,
            E::Client(error) => error.exit_code(),
            E::History(history::Error::Point(_) | history::Error::Value(..) | history::Error::EmptyFlag(_)) => 128,
            E::History(history::Error::Interrupted { source, .. }) => source.exit_code(),
            E::LeaseNotKept => 2,
            E::Txn(_) | E::WatchInputEnded | E::PrefixInUse(_) => 3,
            E::FormatUnknown
            | E::FormatUnsupported(_)
            | E::SortOrder(_)
            | E::SortTarget(_)
            | E::Consistency(_)
            | E::Load(_)
            | E::RevisionBounds { .. } => 4,
            E::WatchCanceled | E::Save(_) => 5,
            E::Io(_) => 6,
            // A retry would fail in the same way.
            E::BackupDamaged { .. }
            | E::LogDamaged { .. }
            | E::Backup(
                Backup::Taken { .. }
                | Backup::TimelineTaken { .. }
                | Backup::SetBack { .. }
                | Backup::OtherHistory { .. }
                | Backup::RolledBack { .. }
                | Backup::NoKey { .. }
                | Backup::Plain { .. },
            ) => 65,
            E::Interrupted => 130,
            E::Flag { .. }
            | E::UnknownCommand { .. }
            | E::Completion(_)
            | E::Number(_)
            | E::Environment { .. }
            | E::EnvironmentShadowed { .. }
            | E::PeerUrl(_)
            | E::Rpc(_)
            | E::PromotionUnknown(_)
            | E::NoStandbyService
            | E::Checksum
            | E::ExportExists(_)
            | E::RejoinIncomplete(..)
            | E::History(_)
            | E::Transfer(_)
            | E::Lease { .. }
            | E::ClusterEndpoints(_)
            | E::DeadlineExceeded
            | E::Unhealthy
            | E::ActiveAlarms(_)
            | E::SessionExpired(_)
            | E::Canceled
            | E::SaveFromMany(_)
            | E::NoChecksum(_)
            | E::SaveFile { .. }
            | E::SnapshotFile { .. }
            | E::SnapshotInUse { .. }
            | E::Database(_)
            | E::Server { .. }
            | E::Snapshot(_)
            | E::NoRevision
            | E::Revision(_)
            | E::NotOffline(_)
            | E::NoServer(_)
            | E::Backup(_)
            | E::NotVerified(_)
            | E::NotRestored(_)
            | E::Scratch { .. }
            | E::ServerKilled(_)
            | E::NotShipped
            | E::Unconfirmed(_)
            | E::LostAtExit(_)
            | E::CorruptSnapshot(_)
            | E::MissingSnapshot(_)
            | E::NoBackups
            | E::NotRoot(_)
            | E::CutOff { .. }
            | E::TimelineEnded
            | E::OtherCluster
            | E::ImportV2(_)
            | E::Reported => 1,
        }
    }

    /// Whether the error should not be printed.
    pub fn is_silent(&self) -> bool {
        matches!(self, Error::Reported | Error::Interrupted)
    }
}

/// The error texts of a connection whose member died, with and without TLS.
const CUT_OFF: [&str; 2] = [client::CUT_OFF, "closed because of a broken pipe"];

/// The server's message. For a transport failure, the root cause is appended.
fn explain(status: &Status) -> String {
    let message = status.message();
    let reason = std::error::Error::source(status).map(innermost);
    if reason.as_ref().is_some_and(|reason| CUT_OFF.iter().any(|words| reason.contains(words))) {
        return client::CUT_OFF.to_owned();
    }
    match reason.filter(|reason| reason != message) {
        // HTTP/2 mistakes a TLS alert for this.
        Some(reason) if reason.contains("frame with invalid size") => {
            format!("{message}: {reason}; if the endpoint uses TLS, write it with https://")
        }
        Some(reason) if reason.contains("CertificateRequired") => {
            format!("{message}: {reason}; the endpoint requires a client certificate: pass --cert and --key")
        }
        Some(reason) => format!("{message}: {reason}"),
        None => message.to_owned(),
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Error {
        Error::Rpc(status)
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Error {
        match error {
            client::Error::DeadlineExceeded => Error::DeadlineExceeded,
            other => Error::Client(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn a_dead_member_is_reported_as_in_etcdctl_and_server_messages_are_unchanged() {
        let broken = |kind, text: &str| Status::from_error(Box::new(io::Error::new(kind, text)));
        for (status, message) in [
            (broken(io::ErrorKind::UnexpectedEof, client::CUT_OFF), client::CUT_OFF),
            (broken(io::ErrorKind::BrokenPipe, "stream closed because of a broken pipe"), client::CUT_OFF),
            (broken(io::ErrorKind::ConnectionRefused, "refused"), "refused"),
            (Status::unavailable("etcdserver: no leader"), "etcdserver: no leader"),
        ] {
            assert_eq!(Error::from(status).to_string(), message);
        }
    }

    #[test]
    fn a_missing_client_certificate_is_reported_with_its_flags() {
        let mut status = Status::unknown("transport error");
        status.set_source(std::sync::Arc::new(io::Error::other("received fatal alert: CertificateRequired")));
        let message = Error::from(status).to_string();
        assert!(message.ends_with("pass --cert and --key"), "{message}");
    }
}
