//! `quorate-local`: a real Kubernetes on this machine, for interactive use and for `make up`. A supervisor process runs
//! the cluster in the background, and the commands talk to it through files in the cluster's directory.

mod arguments;
mod commands;
mod control;
mod demo;
mod error;
mod supervisor;

use std::path::Path;
use std::process::ExitCode;

use clap::Parser;

use arguments::{Cli, Command};
use commands::Outcome;
use control::Fault;

fn main() -> ExitCode {
    let Cli { command, state_dir } = Cli::parse();
    match run(command, &state_dir) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("quorate-local: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command, dir: &Path) -> Outcome {
    match command {
        Command::Up(up) => commands::start_and_explain(&up, dir),
        Command::Demo(arguments) => demo::run_demo(&arguments, dir).map(|()| ExitCode::SUCCESS),
        Command::Down => commands::down(dir),
        Command::Status => commands::status(dir),
        Command::Kubeconfig => commands::kubeconfig(dir),
        Command::Kubectl { arguments } => commands::kubectl(&arguments, dir),
        Command::Partition(one) => control::fault(Fault::Partition, one.node, dir).map(|()| ExitCode::SUCCESS),
        Command::Heal(one) => control::fault(Fault::Heal, one.node, dir).map(|()| ExitCode::SUCCESS),
        Command::Kill(one) => control::fault(Fault::Kill, one.node, dir).map(|()| ExitCode::SUCCESS),
        Command::Restart(one) => control::fault(Fault::Restart, one.node, dir).map(|()| ExitCode::SUCCESS),
        Command::Load { archives } => commands::load(&archives, dir).map(|()| ExitCode::SUCCESS),
        Command::Forward { target, port } => commands::forward(&target, port, dir),
        Command::Pack(pack) => commands::write_image(pack),
        Command::Supervise(up) => supervisor::run(&up, dir),
    }
}
