//! Builds container images without a registry. A directory or a single binary becomes an archive that containerd and
//! docker can load.
//!
//! This is a separate crate with almost no dependencies, because `make image` and `make packages` build it along with
//! what they pack.

mod archive;
mod pack;

pub use archive::{Config, Content, Error, write};
pub use pack::Pack;
