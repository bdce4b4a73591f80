//! Errors from creating, finding, reading or deleting a backup.

use crate::changes::plan;
use crate::changes::takeover::Objection;
use crate::changes::timeline::TimelineId;
use crate::{destination, restore_plan, seal};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Place(#[from] destination::Error),
    #[error(transparent)]
    Seal(#[from] seal::Error),
    #[error(transparent)]
    Choice(#[from] restore_plan::Error),
    #[error(transparent)]
    Plan(#[from] plan::Error),
    #[error(
        "{url} has position {sequence} (revision {revision}) of this cluster's timeline, but the cluster has never been there: its data \
         directories were rolled back, or a copy of them writes to the same destination. Use another prefix, so that both histories can be restored"
    )]
    RolledBack { url: String, sequence: u64, revision: i64 },
    #[error(
        "the changes that the member sent for position {sequence} do not match its hash: check that member for corruption"
    )]
    StreamHash { sequence: u64 },
    #[error("the changes at position {sequence} exceed the limit of {bytes_max} bytes for one entry of the log")]
    EntryTooLarge { sequence: u64, bytes_max: usize },
    #[error("backup {name} was replaced while it was being read: run the command again")]
    Replaced { name: String },
    /// An error of the cluster.
    #[error("{0}")]
    Source(Box<dyn std::error::Error + Send + Sync>),
    #[error("the member stopped before it had sent its whole state: run the command again")]
    Unfinished,
    #[error("the manifest {path} is corrupt: {source}")]
    Manifest { path: String, source: serde_json::Error },
    #[error("{path} has format {found}, but this version reads format {known}: use a newer version")]
    Format { path: String, found: u32, known: u32 },
    #[error("part {id} of the backup is corrupt: its content is not what was stored")]
    Content { id: String },
    #[error("{count} parts of the backup were deleted or corrupted while it was being created: run the command again")]
    Vanished { count: usize },
    #[error(
        "{url} holds encrypted backups: pass their key with --encryption-key-file, or as encryptionKeySecret of \
         the destination. Backups with no key or a different key belong under another prefix; if they are already \
         here, restore them by name"
    )]
    NoKey { url: String },
    #[error(
        "{url} holds backups without encryption, and a restore cannot mix them with encrypted ones: use another \
         prefix for encrypted backups, also for `quoratectl backup follow`"
    )]
    Plain { url: String },
    #[error(
        "{url} holds revision {held} of this cluster, but the cluster is at revision {revision}: its data \
         directories were rolled back. Use another prefix, so that both histories can be restored"
    )]
    SetBack { url: String, held: i64, revision: i64 },
    #[error(
        "{url} and this cluster have different changes at revision {revision}: the cluster's data directories \
         were rolled back. Use another prefix, so that both histories can be restored"
    )]
    OtherHistory { url: String, revision: i64 },
    #[error("other running backups have taken the name {name} and those after it: run fewer of them concurrently")]
    NoFreeName { name: String },
    #[error("{url} lacks changes that were stored there before: later changes cannot be restored without a new backup")]
    Gap { url: String },
    #[error(
        "{url} belongs to another cluster ({cluster}): use a separate prefix for this cluster. If the other \
         cluster no longer backs up there, take over the destination with `quoratectl backup create \
         --take-over={cluster}`"
    )]
    Taken { url: String, cluster: String },
    #[error(
        "{url} belongs to another cluster: timeline {timeline} {objection}. If this cluster is a copy, use a separate prefix. If it replaces \
         the other one, stop that and its `follow`, and run `quoratectl backup create --take-over={owner}` once"
    )]
    TimelineTaken { url: String, timeline: TimelineId, objection: Objection, owner: String },
    #[error("{url} holds no backups{}", hint(.keys))]
    Empty { url: String, keys: Vec<String> },
    #[error("cannot prune: backup {name} is unreadable ({source}). Verify it, then delete it manually")]
    Unreadable { name: String, source: Box<Error> },
    #[error("a background task was aborted: {0}")]
    Task(#[from] tokio::task::JoinError),
}

fn hint(keys: &[String]) -> String {
    match keys {
        [] => ": create one with `quoratectl backup create`".to_owned(),
        keys => format!(
            " with this encryption, only with these keys (pass one with --encryption-key-file, or as \
             encryptionKeySecret of the destination): {}",
            keys.join(", ")
        ),
    }
}

impl Error {
    /// Whether a lifecycle rule has moved the object to a cold storage class, from which it must be retrieved before it
    /// can be read.
    pub fn is_cold(&self) -> bool {
        matches!(self, Error::Place(destination::Error::Failed { answer: cause, .. }) if cause.is_cold())
    }

    /// Whether the destination denies writes to this user.
    pub fn is_read_only(&self) -> bool {
        match self {
            Error::Place(destination::Error::Refused { .. }) => true,
            Error::Place(destination::Error::Failed { answer: cause, .. }) => cause.is_read_only(),
            _ => false,
        }
    }

    /// Whether the destination is out of space.
    pub fn is_full(&self) -> bool {
        matches!(self, Error::Place(destination::Error::Failed { answer: cause, .. }) if cause.is_full())
    }

    /// Whether the backup itself is corrupt, as opposed to unreachable.
    pub fn is_corruption(&self) -> bool {
        use seal::Error as Seal;
        matches!(
            self,
            Error::Place(destination::Error::Missing { .. })
                | Error::Seal(Seal::Damaged { .. } | Seal::NotEncrypted { .. })
                | Error::Manifest { .. }
                | Error::Content { .. }
        )
    }
}
