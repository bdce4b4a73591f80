//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

use std::path::PathBuf;

use crate::{chaos, crash, kubernetes};

/// Re-exported by `kubernetes`.
pub(crate) mod in_kubernetes {
    /// The former name of [`quorate_harness::cache_dir`].
    pub fn cache_folder() -> std::path::PathBuf {
        quorate_harness::cache_dir()
    }
}

impl chaos::cluster::Cluster {
    /// The former name of [`Self::dir`].
    pub fn folder(&self) -> PathBuf {
        self.dir()
    }
}

impl crash::disk::Disk {
    /// The former name of [`Self::dir`].
    pub fn folder(path: PathBuf) -> Result<Self, crash::Error> {
        Self::dir(path)
    }
}

impl kubernetes::Layout {
    /// The former name of [`Self::create_dirs`].
    pub fn make_folders(&self) -> kubernetes::Result<()> {
        self.create_dirs()
    }
}
