//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

/// Re-exported by `corpus`.
pub(crate) mod in_corpus {
    pub use crate::corpus::dir as folder;
}
