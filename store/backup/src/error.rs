//! Why a backup cannot be made, found, read or deleted.

use crate::changes::plan;
use crate::{choice, place, seal};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Place(#[from] place::Error),
    #[error(transparent)]
    Seal(#[from] seal::Error),
    #[error(transparent)]
    Choice(#[from] choice::Error),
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
    #[error("the member ended before it had sent all of its state: run it again")]
    Unfinished,
    #[error("the manifest {path} is damaged: {source}")]
    Manifest { path: String, source: serde_json::Error },
    #[error("{path} has the format {found}, this version reads {known}: use a later one")]
    Format { path: String, found: u32, known: u32 },
    #[error("part {id} of the backup is damaged: its content is another one")]
    Content { id: String },
    #[error("{count} parts of the backup went or were damaged while it was made: run it again")]
    Vanished { count: usize },
    #[error(
        "{url} holds encrypted backups: give the key that they have, with --encryption-key-file or as encryptionKeySecret of the destination. What has none, or another one, belongs to another prefix; if it is here, it is restored by its name"
    )]
    NoKey { url: String },
    #[error(
        "{url} holds backups without encryption, and a restore reads one kind alone: give the encrypted ones another prefix, also for `quoratectl backup follow`"
    )]
    Plain { url: String },
    #[error(
        "{url} holds revision {held} of this cluster, which is at {revision} now: its disks were set back. Give it another prefix, so that both histories can be restored"
    )]
    SetBack { url: String, held: i64, revision: i64 },
    #[error(
        "{url} has another change of this cluster with revision {revision} than the cluster itself: its disks were set back. Give it another prefix, so that both histories can be restored"
    )]
    OtherHistory { url: String, revision: i64 },
    #[error(
        "{url} lacks changes that were stored there before: what follows them cannot be restored without a new backup"
    )]
    Gap { url: String },
    #[error(
        "{url} belongs to another cluster ({cluster}): give this one a prefix of its own. If the other one makes no more backups there, `quoratectl backup create --take-over={cluster}` lets this one go on in its place"
    )]
    Taken { url: String, cluster: String },
    #[error("{url} holds no backups{}", hint(.keys))]
    Empty { url: String, keys: Vec<String> },
    #[error(
        "what is superfluous cannot be told while {name} cannot be read ({source}): verify it, then remove it by hand"
    )]
    Unreadable { name: String, source: Box<Error> },
    #[error("the work was given up: {0}")]
    Task(#[from] tokio::task::JoinError),
}

fn hint(keys: &[String]) -> String {
    match keys {
        [] => ": make one with `quoratectl backup create`".to_owned(),
        keys => format!(
            " with this encryption, only with these keys (give one with --encryption-key-file, or as encryptionKeySecret of the destination): {}",
            keys.join(", ")
        ),
    }
}

impl Error {
    /// Whether a rule of the bucket has moved the object to a storage class from which it first has to be brought back.
    pub fn is_cold(&self) -> bool {
        matches!(self, Error::Place(place::Error::Failed { answer, .. }) if answer.is_cold())
    }

    /// Whether this user may not write in the place.
    pub fn is_read_only(&self) -> bool {
        match self {
            Error::Place(place::Error::Refused { .. }) => true,
            Error::Place(place::Error::Failed { answer, .. }) => answer.is_read_only(),
            _ => false,
        }
    }

    /// Whether the place has no room.
    pub fn is_full(&self) -> bool {
        matches!(self, Error::Place(place::Error::Failed { answer, .. }) if answer.is_full())
    }

    /// Whether the backup itself is damaged, and not only out of reach.
    pub fn is_damage(&self) -> bool {
        use seal::Error as Seal;
        matches!(
            self,
            Error::Place(place::Error::Missing { .. })
                | Error::Seal(Seal::Damaged { .. } | Seal::NotEncrypted { .. })
                | Error::Manifest { .. }
                | Error::Content { .. }
        )
    }
}
