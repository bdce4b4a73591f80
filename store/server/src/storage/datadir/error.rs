//! Why a data directory cannot be used, and what to do about it.

use std::io;
use std::path::{Path, PathBuf};

use crate::sys::pinned_dir::UserPath;
use crate::sys::volume::is_full;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{} is not a directory: set --data-dir to one", .path.user_path())]
    NotADirectory { path: PathBuf },
    #[error("--wal-dir {} is in the database's directory, where unknown files are removed: choose another one", .path.user_path())]
    LogInDatabase { path: PathBuf },
    #[error("{} is used by another process{holder}: two members must not share a directory", .path.user_path())]
    Locked {
        path: PathBuf,
        /// " (pid N)", or empty when unknown.
        holder: String,
    },
    #[error("{} was written by a later version (format {found}, this one reads up to {known}): start that version", .path.user_path())]
    Future { path: PathBuf, found: u32, known: u32 },
    #[error("{} is malformed: {reason}; restore the file, or rebuild this member on an empty directory", .path.user_path())]
    Malformed { path: PathBuf, reason: String },
    #[error(
        "{} has a database but no member.json: restore the file, or move the directory away and rebuild this member",
        .path.user_path()
    )]
    MemberMissing { path: PathBuf },
    #[error(
        "the database {path} belongs to another data directory (disk id {found}, not {expected}): put this member's database back, or \
         move that one away so that self-repair replaces it (without self-repair, replace the member)",
        path = .path.user_path()
    )]
    ForeignDatabase { path: PathBuf, found: String, expected: String },
    #[error(
        "the database {path} does not record this member's disk id: put this member's database back, or move that one away so that \
         self-repair replaces it (without self-repair, replace the member). If it is this member's, create the empty file OWNER-{disk_id} in it",
        path = .path.user_path()
    )]
    UnknownDatabase { path: PathBuf, disk_id: String },
    #[error(
        "{path} holds an etcd data directory that cannot be converted in place: it is incomplete or mixed with Quorate's files, \
         or the operator manages this member. To keep the data in its database file, run `quoratectl \
         snapshot restore {path}/member/snap/db --skip-hash-check --data-dir NEW` with this member's --name, --initial-cluster and \
         --initial-advertise-peer-urls, and start this server with --data-dir NEW. If that file is missing or empty, move {path}/member away",
        path = .path.user_path()
    )]
    Etcd { path: PathBuf },
    #[error(
        "{path} holds an etcd data directory, but etcd's WAL is not in {}: set --wal-dir as for etcd. Only if the WAL is lost, replace this \
         member, or run `quoratectl snapshot restore {path}/member/snap/db --skip-hash-check`, which creates a new cluster. If etcd never started here, move {path}/member away",
        .log.user_path(),
        path = .path.user_path()
    )]
    EtcdLogMissing { path: PathBuf, log: PathBuf },
    #[error(
        "{path} was copied to where etcd keeps its database, which restores nothing here. Move the file away; to restore it, use `quoratectl snapshot restore`"
    )]
    SnapshotCopied { path: PathBuf },
    #[error(
        "{path} is a partial copy of a member: `snap` holds no data in Quorate. Copy the whole directory, restore a snapshot, or remove {path} to start empty"
    )]
    PartialCopy { path: PathBuf },
    #[error("this machine has etcd data that has not been migrated: {} explains how to continue with or without it", .note.user_path())]
    EtcdNotMoved { note: PathBuf },
    #[error(
        "{path}/member is missing, but the data of an earlier version are still in {path}: that version kept only a marker file there. To wipe \
         this member, empty {path}. To keep its data, run `touch {path}/member`",
        path = .path.user_path()
    )]
    MarkerMissing { path: PathBuf },
    #[error(
        "{path} holds the data of an earlier version, and also a `member` that does not belong to them. To use {path}/member, move everything \
         else out of {path}. To keep the earlier data, move {path}/member away and run `touch {path}/member`",
        path = .path.user_path()
    )]
    MarkerReplaced { path: PathBuf },
    #[error(
        "{} is not a directory, so it holds no data. If it is a link, mount its target. If it is the marker file of an earlier version, copy \
         the whole data directory that it came from. To start empty, remove it",
        .path.user_path()
    )]
    MemberNotADirectory { path: PathBuf },
    #[error(
        "{path}/member exists, so a member directory was moved into another one instead of replacing it: keep one of the two, as {path}",
        path = .path.user_path()
    )]
    MemberNested { path: PathBuf },
    #[error("{} is a member directory: name it `member`, and set --data-dir to its parent", .path.user_path())]
    MemberAsDataDirectory { path: PathBuf },
    #[error(
        "{} was removed or replaced while this member was running; exiting without writing to a replacement. If you moved it, move \
         it back. Otherwise start the member again to use what is there now",
        .path.user_path()
    )]
    Replaced { path: PathBuf },
    #[error("{} is a symbolic link, which might break if it is moved: replace it with its target", .path.user_path())]
    Symlink { path: PathBuf },
    #[error("data-dir {path:?} not empty or could not be read")]
    NotEmpty { path: PathBuf },
    #[error("wal-dir {path:?} exists")]
    LogExists { path: PathBuf },
    #[error("a restore into {path} did not finish: remove {path} and restore again, unless that restore is still running", path = .path.user_path())]
    RestoreUnfinished { path: PathBuf },
    #[error("{} is not empty and not a quorate directory (it holds {found:?}): choose an empty --data-dir", .path.user_path())]
    Foreign { path: PathBuf, found: String },
    #[error(
        "{} belongs to cluster {found:x}, not to {expected:x}: check --data-dir and --initial-cluster-token, or move the \
         directory away to start empty",
        .path.user_path()
    )]
    OtherCluster { path: PathBuf, expected: u64, found: u64 },
    #[error("{} belongs to member {found:x}, not to {expected:x}: check --data-dir and --name", .path.user_path())]
    OtherMember { path: PathBuf, expected: u64, found: u64 },
    #[error(
        "the member has been permanently removed from the cluster: member {member_id:x} was removed from cluster \
         {cluster_id:x}; its directory {} cannot join a cluster again: move it away, add the member again (`quoratectl member add`), and start it with \
         --initial-cluster-state=existing. If all other copies of its data are lost, stop the other members and start this one with \
         --force-new-cluster instead",
        .path.user_path()
    )]
    Removed { path: PathBuf, cluster_id: u64, member_id: u64 },
    #[error("{} holds no write-ahead log although this member has written one: check --wal-dir, move the WAL files here \
        if they are elsewhere, or rebuild this member", .path.user_path())]
    LogLost { path: PathBuf },
    #[error(
        "{} holds the write-ahead log of another data directory ({segment}), and {} ({own}) has not written one: \
         check --wal-dir and --data-dir. If the member was wiped, its log must be removed too: give this member \
         an empty --wal-dir",
        .log.user_path(), .path.user_path()
    )]
    ForeignLog {
        log: PathBuf,
        /// The name of a segment and the disk id in its header.
        segment: String,
        path: PathBuf,
        /// A description of the data directory: its disk id, or that it is new.
        own: String,
    },
    #[error("{} belongs to a member that was not removed from its cluster: remove the member first", .path.user_path())]
    NotRemoved { path: PathBuf },
    #[error("the directory is owned by {owner:?}, not by {given:?}")]
    OtherOwner { owner: String, given: String },
    #[error(
        "this member has a pending recovery as cluster {cluster_id:x} (incident {incident:?}), which lifts its \
         fence: wait until it has restarted"
    )]
    Recovering { cluster_id: u64, incident: String },
    #[error("generation {given} is not above the current generation {current}")]
    Stale { given: u64, current: u64 },
    #[error(
        "{} cannot be renamed: {source}; a data directory that is itself a mount point cannot be set aside, use a directory below it",
        .path.user_path()
    )]
    SetAside { path: PathBuf, source: io::Error },
    #[error(
        "{operation} of {} is not permitted for uid {uid}, gid {gid}: {source}; give the directory to that uid (chown), or, in \
         Kubernetes, set a fsGroup that the volume honours",
        .path.user_path()
    )]
    Permission { operation: &'static str, path: PathBuf, uid: u32, gid: u32, source: io::Error },
    #[error("{} is on a read-only file system ({operation}): remount it, or move the member to another disk; a systemd \
        service needs it in ReadWritePaths", .path.user_path())]
    ReadOnly { operation: &'static str, path: PathBuf },
    #[error("no space for the {operation} of {}: {source}; free space or grow the volume", .path.user_path())]
    NoSpace { operation: &'static str, path: PathBuf, source: io::Error },
    #[error("{operation} of {} failed: {source}; check the disk, then start again", .path.user_path())]
    Disk { operation: &'static str, path: PathBuf, source: io::Error },
    #[error("{operation} of {} failed: {source}", .path.user_path())]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "cannot convert etcd's data directory, because {} is left from an earlier conversion: move it out of the data directory",
        .path.user_path()
    )]
    KeptFiles { path: PathBuf },
}

impl Error {
    /// Whether the call can be retried after space was freed.
    pub fn is_no_space(&self) -> bool {
        matches!(self, Error::NoSpace { .. })
    }

    /// Whether the directory's content is permanently unusable: it needs an administrator, and retries, free space or
    /// permissions do not help.
    pub fn is_permanent(&self) -> bool {
        match self {
            Error::Future { .. }
            | Error::Malformed { .. }
            | Error::MemberMissing { .. }
            | Error::ForeignDatabase { .. }
            | Error::UnknownDatabase { .. }
            | Error::Etcd { .. }
            | Error::EtcdLogMissing { .. }
            | Error::KeptFiles { .. }
            | Error::SnapshotCopied { .. }
            | Error::PartialCopy { .. }
            | Error::EtcdNotMoved { .. }
            | Error::MarkerMissing { .. }
            | Error::MarkerReplaced { .. }
            | Error::MemberNotADirectory { .. }
            | Error::MemberNested { .. }
            | Error::MemberAsDataDirectory { .. }
            | Error::Foreign { .. }
            | Error::RestoreUnfinished { .. }
            | Error::OtherCluster { .. }
            | Error::OtherMember { .. }
            | Error::Removed { .. }
            | Error::LogLost { .. }
            | Error::ForeignLog { .. } => true,
            // A flag or a request is wrong, another process holds the lock, or the system error may be transient.
            Error::NotADirectory { .. }
            | Error::LogInDatabase { .. }
            | Error::Replaced { .. }
            | Error::Symlink { .. }
            | Error::NotEmpty { .. }
            | Error::LogExists { .. }
            | Error::Locked { .. }
            | Error::NotRemoved { .. }
            | Error::OtherOwner { .. }
            | Error::Stale { .. }
            | Error::Recovering { .. }
            | Error::SetAside { .. }
            | Error::Permission { .. }
            | Error::ReadOnly { .. }
            | Error::NoSpace { .. }
            | Error::Disk { .. }
            | Error::Io { .. } => false,
        }
    }

    /// Converts a failed system call into an error with the remedy for its kind.
    pub(super) fn writing(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| {
            let path = path.to_owned();
            match source.kind() {
                io::ErrorKind::PermissionDenied => {
                    let (uid, gid) = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
                    Error::Permission { operation, path, uid, gid, source }
                }
                io::ErrorKind::ReadOnlyFilesystem => Error::ReadOnly { operation, path },
                _ if is_full(&source) => Error::NoSpace { operation, path, source },
                _ if source.raw_os_error() == Some(nix::libc::EIO) => Error::Disk { operation, path, source },
                _ => Error::Io { operation, path, source },
            }
        }
    }
}
