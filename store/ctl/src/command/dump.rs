//! `dump-logs` and `dump-db`. The server binary implements them, because only it can read its files.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use bytes::Bytes;

use super::snapshot::{SERVER, server_program};
use crate::Error;

pub(crate) const DETAILS: &str = "\
Runs the command of the same name of `quorate`, which must be next to this binary or in the PATH. --help shows its flags.";

/// Replaces this process with the server binary.
pub(crate) fn run(name: &str, args: &[Bytes]) -> Result<(), Error> {
    let program = server_program().ok_or(Error::NoServer(SERVER))?;
    // `exec` returns only on failure.
    let source = Command::new(&program).arg(name).args(args.iter().map(|arg| OsStr::from_bytes(arg))).exec();
    Err(Error::Server { program: program.display().to_string(), source })
}
