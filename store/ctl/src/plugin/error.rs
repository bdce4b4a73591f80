//! The errors of the kubectl plugin.

use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments do not fit the command or the cluster.
    #[error("{0}")]
    Usage(String),
    #[error("cannot run kubectl: {0}; the plugin needs it in the PATH")]
    Spawn(io::Error),
    /// kubectl failed, with this message.
    #[error("{0}")]
    Kubectl(String),
    #[error("cannot parse the output of kubectl: {0}")]
    Json(#[from] serde_json::Error),
    #[error("{object} failed: {message}")]
    Failed { object: String, message: String },
    #[error("{0} did not finish within --timeout; the operator continues it")]
    Timeout(String),
    #[error("not confirmed, so nothing was changed")]
    NotConfirmed,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Ctl(#[from] crate::Error),
}

impl Error {
    pub fn exit_code(&self) -> u8 {
        if let Error::Ctl(error) = self { error.exit_code() } else { 1 }
    }

    /// Whether the failure has already been printed.
    pub fn is_silent(&self) -> bool {
        matches!(self, Error::Ctl(error) if error.is_silent())
    }
}
