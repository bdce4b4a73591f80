//! The `quoratectl` binary. Under the name `kubectl-quorate` it is the kubectl plugin.

mod image_check;

use std::io::Write;
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

use bytes::Bytes;
use quoratectl::{plugin, program, v2};

fn main() -> ExitCode {
    let args: Vec<Bytes> = std::env::args_os().skip(1).map(|arg| Bytes::from(arg.into_vec())).collect();
    let environment =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let environment = environment.collect();
    let failure = match v2::is_selected(&environment) {
        _ if let [only] = &args[..]
            && let Some(path) = String::from_utf8_lossy(only).strip_prefix(image_check::FLAG) =>
        {
            image_check::copy_loader(path).err().map(|error| (1, false, format!("Error: {path}: {error}")))
        }
        _ if std::env::args_os().next().is_some_and(|name| plugin::is_selected(&name)) => {
            plugin::run(&args, environment)
                .err()
                .map(|error| (error.exit_code(), error.is_silent(), format!("Error: {error}")))
        }
        true => {
            v2::run(&args, &environment).err().map(|error| (error.exit_code(), error.is_silent(), error.to_string()))
        }
        false => program::run(&args, environment)
            .err()
            .map(|error| (error.exit_code(), error.is_silent(), format!("Error: {error}"))),
    };
    let Some((code, is_silent, text)) = failure else { return ExitCode::SUCCESS };
    if !is_silent {
        // The exit code still reports the failure.
        let _ = writeln!(std::io::stderr(), "{text}");
    }
    ExitCode::from(code)
}
