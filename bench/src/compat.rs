//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

pub use crate::chart as picture;
pub use crate::load_generator as loader;

pub mod folder {
    pub use crate::scratch_dir::ScratchDir as Folder;
    pub use crate::scratch_dir::*;
}

/// Re-exported by `server`.
pub(crate) mod in_server {
    /// The former name of [`quorate_harness::cache_dir`].
    pub fn cache_folder() -> std::path::PathBuf {
        quorate_harness::cache_dir()
    }
}

/// Re-exported by `soak::row`.
pub(crate) mod in_soak_row {
    pub use crate::soak::row::Interval as Stretch;
}
