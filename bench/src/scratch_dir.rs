//! A temporary directory for the servers' data.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};

/// A directory that exists as long as this value. It must be new, since all in it is removed.
pub struct ScratchDir(pub PathBuf);

impl ScratchDir {
    /// Makes it.
    ///
    /// # Errors
    /// It is there already, or cannot be made.
    pub fn new(path: PathBuf) -> Result<Self> {
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(Error::file(parent))?;
        }
        if path.exists() {
            let remedy = "remove it if a run that was killed has left it, or name one that is not there yet";
            return Err(Error::Options(format!("the folder {} exists already: {remedy}", path.display())));
        }
        fs::create_dir(&path).map_err(Error::file(&path))?;
        Ok(Self(path))
    }

    /// Pins a binary under a name in this directory, so that a rebuild or update during the run does not change it.
    ///
    /// # Errors
    /// The binary is missing, or there is no space for it.
    pub fn hold(&self, name: &str, program: &Path) -> Result<PathBuf> {
        let program = program.canonicalize().map_err(Error::file(program))?;
        let held = self.0.join(format!("{name}.program"));
        // Other file systems have no names for it.
        let linked = fs::hard_link(&program, &held).or_else(|_| fs::copy(&program, &held).map(drop));
        linked.map_err(Error::file(&held))?;
        Ok(held)
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // A failed removal cannot be handled here; the next run reports the leftover.
        drop(fs::remove_dir_all(&self.0));
    }
}
