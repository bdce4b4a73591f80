//! Former names and paths of public items, so that code written for earlier releases still compiles. Code in this
//! repository does not use them.

pub use crate::chart as picture;
pub use crate::load_generator as loader;

/// Re-exported by `soak::row`.
pub(crate) mod in_soak_row {
    pub use crate::soak::row::Interval as Stretch;
}
