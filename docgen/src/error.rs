//! Errors in the input files.

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
    #[error("{}: {source}", path.display())]
    Yaml { path: PathBuf, source: serde_yaml::Error },
    #[error("the chart value {0} has no description: add one to values.schema.json")]
    UndescribedValue(String),
    #[error("operator/reasons.yaml is stale: add {missing:?} and remove {unused:?}")]
    StaleReasons { missing: Vec<String>, unused: Vec<String> },
}

impl Error {
    pub fn io(path: &Path) -> impl FnOnce(std::io::Error) -> Error {
        move |source| Error::Io { path: path.to_owned(), source }
    }
}

/// Reads a YAML or JSON file.
pub(crate) fn read_yaml<T: DeserializeOwned>(path: &Path) -> Result<T, Error> {
    let text = std::fs::read_to_string(path).map_err(Error::io(path))?;
    serde_yaml::from_str(&text).map_err(|source| Error::Yaml { path: path.to_owned(), source })
}
