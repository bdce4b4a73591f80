//! The operating system's resources: memory, file descriptors, scheduling, clocks, free space and systemd.

pub mod clock;
pub(crate) mod cpu_wait;
pub mod fd_limit;
pub mod malloc;
pub mod memory;
pub(crate) mod per_thread;
pub(crate) mod pinned_dir;
pub(crate) mod rate_limit;
pub mod sched;
pub mod systemd;
pub mod volume;
pub mod write_pressure;
