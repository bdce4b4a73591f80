//! The `quorate-bench` binary: reads arguments, runs on one thread (the servers need the other cores), shows the results.

use std::process::ExitCode;

use clap::Parser;
use quorate_bench::arguments::{Arguments, Command, write_page};
use quorate_bench::report::Report;
use quorate_bench::{Error, Result, burst, capacity, change, floor, kubernetes, page, run, slow_member, soak};
use quorate_harness::Interrupt;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let command = Arguments::parse().command;
    if cfg!(debug_assertions) {
        eprintln!(
            "quorate-bench: this loader is built without optimisation; its figures are too low: use a release build"
        );
    }
    match measure(command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("quorate-bench: {error}");
            match error {
                Error::Interrupted(interrupted) => interrupted.exit_code(),
                _ => ExitCode::FAILURE,
            }
        }
    }
}

fn measure(command: Command) -> Result<()> {
    let interrupt = Interrupt::listen()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let local = tokio::task::LocalSet::new();
    let measured = async {
        match &command {
            Command::Run(arguments) => run::run(arguments).await,
            Command::Compare(arguments) => change::compare(arguments),
            Command::Page(arguments) => {
                let reports = Report::read_all(&arguments.files)?;
                write_page(&arguments.output, |stem| page::render(&reports, stem))
            }
            Command::Soak(arguments) => soak::run(arguments).await,
            Command::Burst(arguments) => burst::run(arguments).await,
            Command::Kubernetes(arguments) => kubernetes::run(arguments).await,
            Command::Capacity(arguments) => capacity::run(arguments).await,
            Command::SlowMember(arguments) => slow_member::run(arguments),
            Command::Floor(arguments) => floor::run(arguments).await,
        }
    };
    // Dropping it kills its servers and removes their data.
    local.block_on(&runtime, interrupt.or(measured))?
}
