//! The file descriptor limit and how it is divided. Clients get what files and peers leave over, and wait when that is
//! used up, so no number of clients can prevent the WAL or the database from opening a file.

use std::sync::OnceLock;

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};

/// Reserved for the WAL, snapshots, peers and metrics scrapers; the same as etcd's reserve.
const RESERVED: u64 = 150;
/// Maximum number of database files kept open. Others are reopened when they are read.
const TABLES_MAX: u64 = 4096;

/// The advice for when descriptors run out anyway.
pub const REMEDY: &str = "raise the limit of open files (LimitNOFILE of a systemd unit, `ulimit -n`)";

static INHERITED_UMASK: OnceLock<Mode> = OnceLock::new();

/// Makes all new files private. RocksDB relies on the umask for its file modes.
pub fn restrict_umask() {
    INHERITED_UMASK.get_or_init(|| umask(Mode::S_IRWXG | Mode::S_IRWXO));
}

/// The mode for a socket file under the umask that the process started with, as in etcd; `None` if that umask still
/// applies.
pub(crate) fn socket_mode() -> Option<u32> {
    INHERITED_UMASK.get().map(|mask| 0o777 & !mask.bits())
}

/// Raises the soft limit to the hard limit, as Go programs do. The soft limit exists for programs that cannot handle
/// high descriptor numbers.
///
/// # Errors
/// The system call failed; the limit is unchanged.
pub fn raise() -> Result<(), Errno> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft == hard { Ok(()) } else { setrlimit(Resource::RLIMIT_NOFILE, hard, hard) }
}

fn limit() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft)
}

/// The number of files that the database may keep open.
pub fn tables() -> i32 {
    i32::try_from(tables_of(limit())).expect("it is at most TABLES_MAX")
}

/// The maximum number of client connections.
pub fn connections() -> usize {
    let limit = limit();
    usize::try_from(limit.saturating_sub(tables_of(limit) + RESERVED).max(1)).unwrap_or(usize::MAX)
}

fn tables_of(limit: u64) -> u64 {
    (limit / 4).min(TABLES_MAX)
}

/// Whether the error means that the process or the machine is out of file descriptors.
pub fn is_out(error: &std::io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EMFILE | Errno::ENFILE))
}
