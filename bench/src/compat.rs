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

/// Re-exported by `grpc`.
pub(crate) mod in_grpc {
    pub use crate::grpc::RETRY_DELAY as AFTER_REFUSAL;
}

/// Re-exported by `floor`.
pub(crate) mod in_floor {
    pub mod answer {
        pub use crate::floor::response::send_response as answer;
        pub use crate::floor::response::*;
    }
}

impl crate::window::Shared {
    #[deprecated(note = "use `record_rejection`")]
    #[doc(hidden)]
    pub fn refuse(&self, due: std::time::Instant) {
        self.record_rejection(due);
    }
}
