//! Describes how a child process exited, with the texts of Go's `os/exec` and the exit code that etcdctl passes on.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use super::quote::quote;

/// Why a command did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Failure {
    reason: String,
    /// The command's exit code; 255 if a signal killed it, 1 if it did not start.
    pub exit_code: u8,
}

/// Converts the exit status of `program` into a result.
pub fn outcome(program: &[u8], status: io::Result<ExitStatus>) -> Result<(), Failure> {
    let failure = |reason, exit_code| Err(Failure { reason, exit_code });
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => match (status.code(), status.signal()) {
            (Some(code), _) => failure(format!("exit status {code}"), u8::try_from(code).unwrap_or(u8::MAX)),
            (None, Some(signal)) => {
                let core = if status.core_dumped() { " (core dumped)" } else { "" };
                failure(format!("signal: {}{core}", signal_name(signal)), u8::MAX)
            }
            (None, None) => failure(status.to_string(), u8::MAX),
        },
        Err(error) => failure(unstarted(program, &error), 1),
    }
}

fn unstarted(program: &[u8], error: &io::Error) -> String {
    let name = String::from_utf8_lossy(program);
    match error.kind() {
        io::ErrorKind::NotFound if !name.contains('/') => {
            format!("exec: {}: executable file not found in $PATH", quote(program))
        }
        io::ErrorKind::NotFound => format!("fork/exec {name}: no such file or directory"),
        io::ErrorKind::PermissionDenied => format!("fork/exec {name}: permission denied"),
        _ => format!("fork/exec {name}: {error}"),
    }
}

/// Names of the signals that kill commands in practice; their numbers are the same on every Linux.
fn signal_name(signal: i32) -> String {
    let name = match signal {
        1 => "hangup",
        2 => "interrupt",
        3 => "quit",
        4 => "illegal instruction",
        6 => "aborted",
        8 => "floating point exception",
        9 => "killed",
        11 => "segmentation fault",
        13 => "broken pipe",
        14 => "alarm clock",
        15 => "terminated",
        other => return format!("signal {other}"),
    };
    name.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_statuses_are_described_as_in_go() {
        // The status of wait(2): the exit code in the second byte, or the signal in the first.
        for (raw, reason, exit_code) in [
            (3 << 8, "exit status 3", 3),
            (9, "signal: killed", 255),
            (6 | 0x80, "signal: aborted (core dumped)", 255),
            (40, "signal: signal 40", 255),
        ] {
            let failure = outcome(b"x", Ok(ExitStatus::from_raw(raw))).unwrap_err();
            assert_eq!((failure.to_string().as_str(), failure.exit_code), (reason, exit_code));
        }
        assert_eq!(outcome(b"x", Ok(ExitStatus::from_raw(0))), Ok(()));
    }

    #[test]
    fn a_command_that_does_not_start_is_named() {
        for (program, kind, reason) in [
            ("none", io::ErrorKind::NotFound, "exec: \"none\": executable file not found in $PATH"),
            ("/none", io::ErrorKind::NotFound, "fork/exec /none: no such file or directory"),
            ("/etc", io::ErrorKind::PermissionDenied, "fork/exec /etc: permission denied"),
        ] {
            let failure = outcome(program.as_bytes(), Err(kind.into())).unwrap_err();
            assert_eq!((failure.to_string().as_str(), failure.exit_code), (reason, 1));
        }
    }
}
