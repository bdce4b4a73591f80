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

/// Re-exported by `crash::member`.
pub(crate) mod in_crash_member {
    pub use crate::crash::member::MemberFailure as Refusal;
}

/// Re-exported by `history`.
pub(crate) mod in_history {
    pub use crate::history::Response as Answer;
}

/// Re-exported by `history::record`.
pub(crate) mod in_history_record {
    pub use crate::history::record::Response as Answer;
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

impl chaos::longlived::Line {
    #[deprecated(note = "use `is_rejection_by_learner`")]
    #[doc(hidden)]
    pub fn is_refusal_by_learner(&self, learning: &[std::ops::Range<std::time::SystemTime>]) -> bool {
        self.is_rejection_by_learner(learning)
    }
}

impl crash::member::Member {
    #[deprecated(note = "use `call`")]
    #[doc(hidden)]
    pub async fn answer<T>(
        &self,
        what: &'static str,
        ask: impl AsyncFn() -> tonic::Result<tonic::Response<T>>,
    ) -> Result<T, crash::Error> {
        self.call(what, ask).await
    }
}
