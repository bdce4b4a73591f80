//! The suite `slow-member`. `quorate-chaos` runs it, because that binary has the network namespaces, cgroups and loop devices.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use crate::error::{Error, Result};
use crate::server::Kind;

const CHAOS: &str = "quorate-chaos";

/// The arguments of the suite.
#[derive(Debug, clap::Args)]
pub struct SlowMember {
    /// The etcd to compare with [default: tools/bin/etcd in the cache that `make setup` fills]
    #[arg(long, value_name = "PATH")]
    etcd: Option<PathBuf>,
    /// The Quorate to measure [default: the release build]
    #[arg(long, value_name = "PATH")]
    quorate: Option<PathBuf>,
    /// --faults, --rounds and --seconds, as `quorate-chaos slow-member --help` describes them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<OsString>,
}

/// Replaces this process with the `quorate-chaos` in the same directory.
///
/// # Errors
/// A binary is missing, or cannot be started.
pub fn run(arguments: &SlowMember) -> Result<()> {
    let servers = [Kind::Etcd.program(arguments.etcd.as_ref())?, Kind::Quorate.program(arguments.quorate.as_ref())?];
    let path = std::env::current_exe().map_err(Error::file("/proc/self/exe"))?.with_file_name(CHAOS);
    if !path.is_file() {
        return Err(Error::ProgramMissing { server: CHAOS, path, remedy: "run `make build`" });
    }
    let error = Command::new(&path).arg("slow-member").args(servers).args(&arguments.options).exec();
    Err(Error::file(&path)(error))
}
