//! Errors of the comparison harness itself. A difference between the servers is a `run::Divergence`.

use std::path::PathBuf;
use std::time::Duration;

use quorate_harness::StartError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The judge was asked to stop.
    #[error(transparent)]
    Interrupted(#[from] quorate_harness::Interrupted),
    #[error("{doing} {path}: {source}")]
    Io { doing: &'static str, path: PathBuf, source: std::io::Error },
    #[error("{0} is missing: {1}")]
    NoProgram(PathBuf, &'static str),
    #[error("{program} was not ready within {waited:?}; its log ended with\n{log}")]
    NotReady { program: PathBuf, waited: Duration, log: String },
    #[error("connect to {url}: {source}")]
    Connect { url: String, source: tonic::transport::Error },
    #[error("ask {url} who it is: {reason}")]
    Introduce { url: String, reason: String },
    #[error("read the metrics of {url}: {reason}")]
    Metrics { url: String, reason: String },
    #[error("{path}, line {line}: {source}")]
    Corpus { path: PathBuf, line: usize, source: crate::step::Error },
    #[error("{path} holds no step")]
    Empty { path: PathBuf },
}

impl Error {
    /// For `map_err`: adds the operation and the path to an I/O error.
    pub fn io(doing: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Error {
        let path = path.into();
        move |source| Error::Io { doing, path, source }
    }
}

impl From<StartError> for Error {
    fn from(StartError { doing, path, source }: StartError) -> Error {
        Error::Io { doing, path, source }
    }
}
