//! Runs the external commands with which the harness creates disks and networks.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use super::Error;

/// Runs a command to its end, also when Ctrl-C asks the harness to stop. If the command fails, the error holds its standard error.
pub(crate) fn run(command: &mut Command) -> Result<(), Error> {
    let output = command.process_group(0).output().map_err(Error::io("run", PathBuf::from(command.get_program())))?;
    if output.status.success() {
        return Ok(());
    }
    Err(Error::Command {
        command: format!("{command:?}"),
        output: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}
