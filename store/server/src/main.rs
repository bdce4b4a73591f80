//! The `quorate` binary: reads flags and environment, runs one member, and says on one line why it cannot.

use std::process::ExitCode;

use quorate::config::{self, Config, Request};
use quorate::{backup, descriptors, logging, member, native, resident, slices, version};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// What the member is told; the exit code where there is none to run, because only a text was asked for or something is wrong.
fn settings(arguments: impl Iterator<Item = String>) -> Result<Config, ExitCode> {
    match config::environment(std::env::vars_os()).and_then(|environment| config::read(arguments, environment)) {
        Ok(Request::Serve(config)) => Ok(*config),
        Ok(Request::Print(text)) => {
            println!("{}", text.trim_end());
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

fn main() -> ExitCode {
    quorate::descriptors::restrict_umask();
    let mut arguments = std::env::args().skip(1).peekable();
    if arguments.next_if(|first| first == "snapshot").is_some() {
        return backup::command(arguments);
    }
    // The kernel zeroes a huge page when it is first touched, and the thread that serves everybody waits: 7 ms in a virtual machine whose
    // memory its host has yet to find (`docs/design/memory.md`, "Allocator and scheduler"). The allocator asks for such pages.
    let small_pages = nix::sys::prctl::set_thp_disable(true);
    let limits_native_memory = native::limit();
    // Before there are threads, which inherit it.
    let short_slices = slices::shorten();
    let descriptors = descriptors::raise();
    // Points named in the variable FAILPOINTS make this process fail, in a build that has them (never in a released one).
    #[cfg(feature = "failpoints")]
    let _points = fail::FailScenario::setup();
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
        tracing::warn!(%error, "cannot keep the kernel from using huge pages; the first use of one may hold up requests");
    }
    if !limits_native_memory {
        tracing::warn!("glibc accepts no limits for the memory that it keeps; the process may grow to twice its need");
    }
    if let Err(error) = short_slices {
        tracing::warn!(%error, "cannot ask the kernel for short turns of threads; flushes and compactions may hold up requests");
    }
    if let Err(error) = descriptors {
        tracing::warn!(%error, "cannot raise the soft limit of open files; fewer clients can connect");
    }
    if config.memory_lock
        && let Err(error) = resident::lock()
    {
        log.fatal(
            "--memory-mlock: give this process CAP_IPC_LOCK, or a higher limit of locked memory (LimitMEMLOCK)",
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
    let ended = runtime.block_on(member::run(config, log.clone()));
    let code = match ended {
        Ok(()) => 0,
        Err(error) => {
            log.fatal("the member ended", &error);
            1
        }
    };
    // Everything is durable. The runtime is not waited for, because streams of clients that hang must not keep the process; and
    // C++ destructors at exit would run under threads that still use RocksDB.
    std::mem::forget(runtime);
    // SAFETY: ends the process at once; no Rust value is needed any more.
    unsafe { nix::libc::_exit(code) }
}
