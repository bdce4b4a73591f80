//! Shared by all programs that start servers, so that none of them leaves processes behind, however it ends.
//!
//! A harness that is asked to stop ([`Interrupt`]) ends its processes in order, and reports that. A harness that is killed cannot do that.
//! So the kernel kills its servers with it ([`tie`]), and the next run sees by its [`Identity`] that it is dead, and cleans up. [`Status`]
//! is what /proc shows of a process, and [`Processors`] what it shows of the machine. [`signal`] returns when a process that was told to stop has
//! stopped.

mod cache;
mod flags;
mod identity;
mod interrupt;
pub mod processors;
mod signal;
pub mod status;
mod tie;

pub use cache::cache_folder;
pub use flags::member_flags;
pub use identity::Identity;
pub use interrupt::{Interrupt, Interrupted};
pub use processors::Processors;
pub use signal::{signal, stands_still};
pub use status::Status;
pub use tie::tie;
