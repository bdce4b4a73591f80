//! Open files: how many this process may have, and who gets them. Clients take what files and peers leave, and wait for it; so no number of
//! them keeps the log or the database from opening a file.

use std::sync::OnceLock;

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};

/// For the log, snapshots, peers and scrapers; etcd's reserve.
const RESERVED: u64 = 150;
/// Files of the database that stay open; it opens others anew when it reads them.
const TABLES_MAX: u64 = 4096;

/// What to do when there is no descriptor left all the same.
pub const REMEDY: &str = "raise the limit of open files (LimitNOFILE of a systemd unit, `ulimit -n`)";

static INHERITED_UMASK: OnceLock<Mode> = OnceLock::new();

/// Makes all new files private. RocksDB creates its files by the umask.
pub fn restrict_umask() {
    INHERITED_UMASK.get_or_init(|| umask(Mode::S_IRWXG | Mode::S_IRWXO));
}

/// The mode of a socket file by the umask that the process was started with, as in etcd; `None` if that still applies.
pub(crate) fn socket_mode() -> Option<u32> {
    INHERITED_UMASK.get().map(|mask| 0o777 & !mask.bits())
}

/// Raises the soft limit to the hard one, as Go's programs do: it is there for programs that cannot count far.
///
/// # Errors
/// The kernel's; nothing is changed.
pub fn raise() -> Result<(), Errno> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft == hard { Ok(()) } else { setrlimit(Resource::RLIMIT_NOFILE, hard, hard) }
}

fn limit() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft)
}

/// Files that the database may keep open.
pub fn tables() -> i32 {
    i32::try_from(tables_of(limit())).expect("there are few")
}

/// Connections that clients may have.
pub fn connections() -> usize {
    let limit = limit();
    usize::try_from(limit.saturating_sub(tables_of(limit) + RESERVED).max(1)).unwrap_or(usize::MAX)
}

fn tables_of(limit: u64) -> u64 {
    (limit / 4).min(TABLES_MAX)
}

/// Whether an error says that the process, or the machine, has no descriptor left.
pub fn is_out(error: &std::io::Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EMFILE | Errno::ENFILE))
}
