//! Why a command ends without success: the text after `Error: ` and the exit code, both etcdctl's.

use quorate_api::error::innermost;
use quorate_backup::Error as Backup;
use tonic::Status;

use crate::go::number::NumberError;
use crate::go::process;
use crate::{client, flags, txn};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments do not fit the command.
    #[error("{0}")]
    Arguments(&'static str),
    #[error("bad {what} ({source}), expecting ID in Hex")]
    BadId { what: &'static str, source: NumberError },
    #[error("bad TTL ({0})")]
    BadTtl(NumberError),
    /// The member that is to lead.
    #[error("{0}")]
    TargetMember(NumberError),
    #[error("invalid permission type: {0}")]
    PermissionType(String),
    /// None of the endpoints, which stand here with spaces between them, is the leader's.
    #[error("no leader endpoint given at [{0}]")]
    NoLeaderAmong(String),
    #[error("{name} is empty but got {end_name}={end:?}")]
    RangeEndWithoutKey { name: String, end_name: String, end: String },

    /// A flag is wrong; `usage` is what the command takes.
    #[error("{source}\n{usage}")]
    Flag { source: flags::Error, usage: String },
    /// A flag is wrong in a line that was read, where usage helps nobody.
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

    #[error("unknown load option {0}")]
    Load(String),
    /// A check deletes in the end what begins with its prefix.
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

    /// The lease ended that a lock or a candidate hung on; in the words of the command.
    #[error("{0}")]
    SessionExpired(&'static str),
    /// A signal came while there was nothing to hold yet.
    #[error("context canceled")]
    Canceled,
    /// The command that was to run under a lock.
    #[error("{0}")]
    Command(#[from] process::Failure),
    /// Whatever keeps a snapshot from being saved.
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
    #[error("{path} is in use: stop the etcd that runs on it, or save a snapshot of it")]
    SnapshotInUse { path: String },
    /// It begins as no database does.
    #[error("{0}")]
    Database(quorate_bolt::Error),
    #[error("snapshot file integrity check failed. 1 errors found.\n{0}")]
    Snapshot(#[from] quorate_bolt::Error),
    #[error(
        "snapshot file integrity check failed. 1 errors found.\na row of the bucket \"key\" is no version of a key"
    )]
    NoRevision,
    #[error(
        "the program {0:?} makes data directories, and is neither beside this one nor in the PATH: run `{0} snapshot restore` where it is"
    )]
    NoServer(&'static str),
    /// A revision that a snapshot does not hold.
    #[error("{0}")]
    Revision(&'static str),
    #[error(transparent)]
    Backup(#[from] quorate_backup::Error),
    #[error("{name} is no good backup: {damage}\nMake another one; it writes anew what is damaged in this one")]
    BackupDamaged { name: String, damage: String },
    #[error("the backup could not be restored, which says nothing about it: {0}")]
    NotVerified(String),
    /// What the server's program said, where nobody else shows it.
    #[error("{0}")]
    NotRestored(String),
    #[error("cannot work in {path}: {source}; --scratch-dir names a folder with room for the whole database")]
    Scratch { path: String, source: std::io::Error },
    #[error(
        "the log behind {name} is damaged:\n  {}\nUntil there is another backup, a restore may lack what followed: run `quoratectl backup create` now",
        .faults.join("\n  ")
    )]
    LogDamaged { name: String, faults: Vec<String> },
    #[error("the program that restores was ended by {0}: was there enough memory?")]
    ServerKilled(std::process::ExitStatus),
    #[error("not all changes were shipped before the end: `quoratectl backup follow` goes on from there")]
    NotShipped,
    #[error("this server sends no state for backups: `quoratectl snapshot save` makes a file of it, as of any etcd")]
    NoBackups,
    /// What the cluster said to a user who may not read everything, or to nobody.
    #[error(
        "{0}. The cluster has authentication on, and backups need a user with the role root: give it with --user=NAME:PASSWORD, or in QUORATECTL_USER"
    )]
    NotRoot(String),
    /// No member has sent all of its state for a backup.
    #[error(
        "{source}\nNo endpoint has sent everything (attempts: {attempts}). Run it again when the members serve: what is stored is not written again"
    )]
    CutOff { attempts: usize, source: Box<Error> },
    #[error("another cluster answers at the endpoints now")]
    OtherCluster,
    #[error("the cluster at the endpoints is on a new timeline")]
    TimelineEnded,
    /// What etcdutl does with a data directory, and what to do instead.
    #[error("{0}")]
    NotOffline(&'static str),
    #[error("cannot run {program}: {source}")]
    Server { program: String, source: std::io::Error },

    /// The failure was already printed.
    #[error("failed")]
    Reported,
    /// SIGINT ended the command.
    #[error("interrupted")]
    Interrupted,
}

impl Error {
    /// The process's exit code: 1 in general, 2 no connection, 3 wrong input on stdin, 4 a value or format that the
    /// command cannot do, 5 a watch that the server ended, 6 input and output, 65 a backup that is damaged or must not be made
    /// there, 128 wrong arguments, 130 interrupted.
    pub fn exit_code(&self) -> u8 {
        use Error as E;
        match self {
            E::Arguments(_)
            | E::BadId { .. }
            | E::BadTtl(_)
            | E::TargetMember(_)
            | E::NoLeaderAmong(_)
            | E::PermissionType(_)
            | E::RangeEndWithoutKey { .. }
            | E::FlagInLine(_) => 128,
            E::Command(failure) => failure.exit_code,
            E::Client(error) => error.exit_code(),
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
            // Another try finds the same.
            E::BackupDamaged { .. }
            | E::LogDamaged { .. }
            | E::Backup(
                Backup::Taken { .. }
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
            | E::NoBackups
            | E::NotRoot(_)
            | E::CutOff { .. }
            | E::TimelineEnded
            | E::OtherCluster
            | E::Reported => 1,
        }
    }

    /// Whether the reader still has to be told.
    pub fn is_silent(&self) -> bool {
        matches!(self, Error::Reported | Error::Interrupted)
    }
}

/// What is said of a connection whose member died, with TLS and without.
const CUT_OFF: [&str; 2] = [client::CUT_OFF, "closed because of a broken pipe"];

/// The server's text; for a request that failed on the way, the reason at the bottom of it as well.
fn explain(status: &Status) -> String {
    let message = status.message();
    let reason = std::error::Error::source(status).map(innermost);
    if reason.as_ref().is_some_and(|reason| CUT_OFF.iter().any(|words| reason.contains(words))) {
        return client::CUT_OFF.to_owned();
    }
    match reason.filter(|reason| reason != message) {
        // HTTP/2 mistakes a TLS alert for this.
        Some(reason) if reason.contains("frame with invalid size") => {
            format!("{message}: {reason}; if the endpoint speaks TLS, write it with https://")
        }
        Some(reason) if reason.contains("CertificateRequired") => {
            format!("{message}: {reason}; the endpoint wants a client certificate: give --cert and --key")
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
    fn member_that_dies_is_told_as_etcdctl_does_and_the_words_of_a_server_stay() {
        let broken = |kind, text: &str| Status::from_error(Box::new(io::Error::new(kind, text)));
        for (status, said) in [
            (broken(io::ErrorKind::UnexpectedEof, client::CUT_OFF), client::CUT_OFF),
            (broken(io::ErrorKind::BrokenPipe, "stream closed because of a broken pipe"), client::CUT_OFF),
            (broken(io::ErrorKind::ConnectionRefused, "refused"), "refused"),
            (Status::unavailable("etcdserver: no leader"), "etcdserver: no leader"),
        ] {
            assert_eq!(Error::from(status).to_string(), said);
        }
    }

    #[test]
    fn a_missing_client_certificate_is_told_with_the_flags_for_one() {
        let mut status = Status::unknown("transport error");
        status.set_source(std::sync::Arc::new(io::Error::other("received fatal alert: CertificateRequired")));
        let said = Error::from(status).to_string();
        assert!(said.ends_with("give --cert and --key"), "{said}");
    }
}
