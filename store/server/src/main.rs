//! The `quorate` binary: parses flags and environment variables, runs one member or proxy, and reports a fatal error on one
//! line.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use quorate::config::{self, Config, Request};
use quorate::etcd::snapshot;
use quorate::sys::{fd_limit, malloc, sched};
use quorate::telemetry::logging;
use quorate::{member, proxy, tools, version};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Parses the configuration. Returns an exit code instead if the arguments are invalid or only ask for a text such as
/// the help.
fn settings(arguments: impl Iterator<Item = String>) -> Result<Config, ExitCode> {
    match config::environment(std::env::vars_os()).and_then(|environment| config::read(arguments, environment)) {
        Ok(Request::Serve(config)) => Ok(*config),
        Ok(Request::Print(text)) => {
            // The reader may have closed the pipe, as in `--version | head -1`.
            let _ = writeln!(std::io::stdout(), "{}", text.trim_end());
            Err(ExitCode::SUCCESS)
        }
        Err(error) => {
            eprintln!("{error}");
            if error.shows_usage() {
                eprint!("\n{}", config::USAGE);
            }
            Err(ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(1)))
        }
    }
}

/// Executes this binary again in the same process, so that a repair needs no supervisor. Returns only if that fails.
fn restart() -> std::io::Error {
    // The link still works after an upgrade has replaced the file, but it renames the process.
    let binary = std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into());
    let mut arguments = std::env::args_os();
    Command::new(binary).arg0(arguments.next().unwrap_or_default()).args(arguments).exec()
}

/// Runs a member, or the HTTP proxy. Returns the exit code.
async fn run(config: Config, log: logging::Handle) -> i32 {
    if !proxy::is_http_proxy(&config) {
        match member::run(config.clone(), log.clone()).await {
            Ok(()) => return 0,
            Err(member::Error::Restart) => {
                tracing::warn!("restarting to repair this member's data");
                log.fatal("cannot restart; start this member again", &restart());
                return 1;
            }
            Err(error) if error.falls_back_to_proxy(&config) => {
                tracing::info!(reason = %error, "falling back to a proxy")
            }
            Err(error) => {
                log.fatal("the member failed", &error);
                return 1;
            }
        }
    }
    proxy::run_http_proxy(&config).await.inspect_err(|error| log.fatal("the proxy failed", error)).map_or(1, |()| 0)
}

fn main() -> ExitCode {
    quorate::sys::fd_limit::restrict_umask();
    let mut arguments = std::env::args().skip(1).peekable();
    if arguments.next_if(|first| first == "snapshot").is_some() {
        return snapshot::command(arguments);
    }
    // Activates the failpoints named in the FAILPOINTS variable. Release builds never have failpoints.
    #[cfg(all(feature = "failpoints", debug_assertions))]
    let _points = fail::FailScenario::setup();
    if arguments.peek().is_some_and(|first| tools::COMMANDS.contains(&first.as_str()) || first == tools::REVERT) {
        return tools::command(arguments);
    }
    // The kernel zeroes a huge page on first touch, which stalls the thread that serves all clients: 7 ms in a virtual
    // machine whose host has not backed that memory yet (`docs/design/memory.md`, "Allocator and scheduler"). The
    // allocator requests such pages.
    let small_pages = nix::sys::prctl::set_thp_disable(true);
    let limits_native_memory = malloc::limit();
    // Must run before other threads start, because they inherit the setting.
    let short_slices = sched::shorten();
    let descriptors = fd_limit::raise();
    // As for a member, a command that was written for etcd's image starts with the binary's name.
    arguments.next_if(|first| !first.starts_with('-') && first.rsplit('/').next() == Some("etcd"));
    if arguments.peek().is_some_and(|first| proxy::COMMANDS.contains(&first.as_str())) {
        return proxy::command(arguments);
    }
    let config = match settings(arguments) {
        Ok(config) => config,
        Err(code) => return code,
    };
    let log = match logging::install(&config.log) {
        Ok(log) => log,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    tracing::info!(
        version = version::QUORATE,
        etcd_version = version::ETCD,
        name = config.name,
        data_dir = %config.data_dir.display(),
        "starting Quorate"
    );
    for variable in &config.variables {
        tracing::info!(variable, "recognized and used environment variable");
    }
    if let Err(error) = small_pages {
        tracing::warn!(%error, "cannot disable transparent huge pages; the first use of a huge page may delay requests");
    }
    if !limits_native_memory {
        tracing::warn!(
            "cannot limit the memory that glibc retains; the process may use up to twice the memory it needs"
        );
    }
    if let Err(error) = short_slices {
        tracing::warn!(%error, "cannot request short scheduler time slices; flushes and compactions may delay requests");
    }
    if let Err(error) = descriptors {
        tracing::warn!(%error, "cannot raise the soft limit of open files; fewer clients can connect");
    }
    if config.memory_lock
        && let Err(error) = malloc::lock()
    {
        log.fatal(
            "--memory-mlock: grant this process CAP_IPC_LOCK, or raise its locked memory limit (LimitMEMLOCK)",
            &error,
        );
        return ExitCode::FAILURE;
    }
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            log.fatal("cannot start the runtime", &error);
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(run(config, log));
    // All data is durable. Do not wait for the runtime, because hung client streams must not keep the process alive.
    // Skip exit handlers, because C++ destructors would run while threads still use RocksDB.
    std::mem::forget(runtime);
    // SAFETY: exits the process immediately; no Rust value is needed afterwards.
    unsafe { nix::libc::_exit(code) }
}
