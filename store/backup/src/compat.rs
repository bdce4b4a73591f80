//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

pub use crate::Destination as Place;
pub use crate::chunking as cut;
pub use crate::gaps as late;

pub mod choice {
    pub use crate::restore_plan::RestorePlan as Chosen;
    pub use crate::restore_plan::RevisionRange as Stretch;
    pub use crate::restore_plan::*;
}

pub mod place {
    pub use crate::destination::Destination as Place;
    pub use crate::destination::FailureCause as Answer;
    pub use crate::destination::ObjectInfo as Found;
    pub use crate::destination::*;
}

/// Re-exported by `follow`.
pub(crate) mod in_follow {
    pub use crate::follow::check_no_gap as refuse_gap;
}

/// Re-exported by `log`.
pub(crate) mod in_log {
    pub use crate::log::SmallBuckets as Small;
}

/// Re-exported by `owner`.
pub(crate) mod in_owner {
    pub use crate::owner::Heartbeat as Sign;
    pub use crate::owner::check_not_in_use as refuse_taken;
    pub use crate::owner::check_ownership as refuse_other;
}

/// Re-exported by `proof`.
pub(crate) mod in_proof {
    pub use crate::proof::LogVerification as Proof;
    pub use crate::proof::verify_log as prove;
}

impl crate::Destination {
    /// The former name of [`Self::dirs`].
    pub async fn folders(&self) -> Result<Vec<String>, crate::destination::Error> {
        self.dirs().await
    }
}

impl crate::destination::FailureCause {
    #[deprecated(note = "use `is_access_denied`")]
    #[doc(hidden)]
    pub fn is_refusal(&self) -> bool {
        self.is_access_denied()
    }
}

impl crate::Error {
    #[deprecated(note = "use `is_corruption`")]
    #[doc(hidden)]
    pub fn is_damage(&self) -> bool {
        self.is_corruption()
    }
}
