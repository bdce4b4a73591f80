//! `quorate-chaos`: injects faults into clusters of real members and checks what their clients observed. See
//! `quorate_e2e::chaos`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Parser, Subcommand, ValueEnum};
use quorate_e2e::chaos::{Error, Kind, Mix, Plan, Topology, catch_up, hours, liveness, rolling, run_with, slow_member};
use quorate_e2e::crash;
use quorate_harness::Interrupt;

#[derive(Parser)]
#[command(
    about = "Inject faults into clusters of real quorate members and check what their clients observed (needs root)"
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Inject faults drawn from a seed into a cluster under load, and check its history
    Run(Run),
    /// Restart members one at a time, alternating SIGTERM and SIGKILL, while clients hold watches, locks and elections
    Rolling {
        /// Members of the cluster: 3 or 5
        #[arg(long, default_value_t = 3)]
        members: usize,
        /// How long to keep restarting members, in seconds
        #[arg(long, default_value_t = 60)]
        seconds: u64,
    },
    /// Measure how a follower catches up under load: after downtime, and after losing its disk
    CatchUp {
        /// Revisions to write while the follower is down
        #[arg(long, default_value_t = 1_000_000)]
        revisions: u64,
        /// Puts per second of the steady load on the leader
        #[arg(long, default_value_t = 500)]
        rate: u32,
        /// Seconds for which each phase is measured
        #[arg(long, default_value_t = 15)]
        seconds: u64,
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Bytes of log that members keep for a follower that is down, so that it can catch up without a snapshot
        #[arg(long)]
        wal_keep_bytes: Option<u64>,
        /// Rate limit for sending missing data to a follower; 0 is unlimited
        #[arg(long)]
        catch_up_bytes_per_second: Option<u64>,
        /// Give the follower a dedicated CPU and the others the rest, as if it ran on another machine. With TMPDIR in
        /// memory it does not share a disk either
        #[arg(long)]
        apart: bool,
        /// How many times each kind of catch-up is measured
        #[arg(long, default_value_t = 1)]
        rounds: u32,
    },
    /// Measure failover from a leader that is killed or has a stalled or slow disk, and latency with two of five members down
    Liveness {
        /// How often a leader is killed, and how often its disk stalls
        #[arg(long, default_value_t = 5)]
        stalls: u32,
        /// Puts per second of the steady load
        #[arg(long, default_value_t = 300)]
        rate: u32,
        /// Seconds for which latencies are measured
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Measure what clients notice while one of three members is slow but alive, and print the medians as a table
    SlowMember {
        /// Binaries of Quorate or etcd, which take turns
        #[arg(required = true, value_name = "SERVER")]
        servers: Vec<PathBuf>,
        /// Only these faults (separated by commas)
        #[arg(long, value_delimiter = ',')]
        faults: Vec<slow_member::Row>,
        #[arg(long, default_value_t = 5)]
        rounds: usize,
        /// How long each fault lasts
        #[arg(long, default_value_t = 20)]
        seconds: u64,
    },
    /// Print the totals of all runs on this machine
    Hours,
}

#[derive(Args)]
struct Run {
    /// Members of the cluster: 3 or 5
    #[arg(long, default_value_t = 3)]
    members: usize,
    /// How long to inject faults, in seconds; the run takes about half a minute more
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Seed that reproduces the same faults (default: random)
    #[arg(long)]
    seed: Option<u64>,
    /// Use plaintext connections instead of mTLS for clients and peers
    #[arg(long)]
    no_tls: bool,
    /// Do not run the etcd Go clients that hold watches, locks and elections
    #[arg(long)]
    no_go_clients: bool,
    /// Draw only these kinds of faults (separated by commas)
    #[arg(long, value_delimiter = ',', value_name = "KINDS")]
    faults: Vec<Kind>,
    /// Run a mixed cluster with this binary of etcd, whose file name must start with "etcd"
    #[arg(long, value_name = "BINARY")]
    etcd: Option<PathBuf>,
    /// How many members keep running etcd
    #[arg(long, default_value_t = 1, requires = "etcd")]
    etcd_members: usize,
    /// Milliseconds added to each round trip between members, so that followers commit early
    #[arg(long, default_value_t = 0)]
    distance_ms: u64,
    /// Do not print the individual steps
    #[arg(long, short)]
    quiet: bool,
}

fn main() -> ExitCode {
    match perform(Arguments::parse().command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("quorate-chaos: {error}");
            match error {
                Error::Interrupted(interrupted) => interrupted.exit_code(),
                _ => ExitCode::from(2),
            }
        }
    }
}

/// Whether nothing was violated.
fn perform(command: Command) -> Result<bool, Error> {
    // Listen before creating anything that needs cleanup.
    let interrupt = Interrupt::listen().map_err(crash::Error::io("wait for signals of", "this process"))?;
    match command {
        Command::Run(arguments) => strike(arguments, &interrupt),
        Command::Rolling { members, seconds } => restart(members, Duration::from_secs(seconds), &interrupt),
        Command::CatchUp {
            revisions,
            rate,
            seconds,
            seed,
            wal_keep_bytes,
            catch_up_bytes_per_second,
            apart,
            rounds,
        } => {
            let phase = Duration::from_secs(seconds);
            let scenario = catch_up::Scenario {
                revisions,
                rate,
                phase,
                seed,
                wal_keep_bytes,
                catch_up_bytes_per_second,
                apart,
                rounds,
            };
            show_catch_up(scenario, &interrupt).map(|()| true)
        }
        Command::Liveness { stalls, rate, seconds, seed } => {
            let phase = Duration::from_secs(seconds);
            show_liveness(liveness::Scenario { stalls, rate, phase, seed }, &interrupt)
        }
        Command::SlowMember { servers, faults, rounds, seconds } => {
            let rows = if faults.is_empty() { slow_member::Row::value_variants().to_vec() } else { faults };
            let scenario = slow_member::Scenario { servers, rows, rounds, duration: Duration::from_secs(seconds) };
            let medians = slow_member::run(&scenario, &interrupt, |round| eprintln!("{round}"))?;
            println!("{}", slow_member::Measurement::HEADING);
            medians.iter().for_each(|row| println!("{row}"));
            Ok(true)
        }
        Command::Hours => {
            println!("{}", hours::totals(&hours::log_path())?);
            Ok(true)
        }
    }
}

/// Whether nothing was violated.
fn strike(arguments: Run, interrupt: &Interrupt) -> Result<bool, Error> {
    let seed = arguments.seed.unwrap_or_else(|| {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |since| u64::from(since.subsec_nanos()))
    });
    let kinds = if arguments.faults.is_empty() { Kind::default_mix() } else { arguments.faults };
    let duration = Duration::from_secs(arguments.seconds);
    let plan = Plan {
        members: arguments.members,
        duration,
        seed,
        tls: !arguments.no_tls,
        kinds,
        go_clients: !arguments.no_go_clients,
    };
    println!("seed {seed}: {} members for {} s", plan.members, arguments.seconds);
    let quiet = arguments.quiet;
    let mix = arguments.etcd.map(|etcd| Mix { etcd, etcd_members: arguments.etcd_members });
    let topology = Topology { mix, distance: Duration::from_millis(arguments.distance_ms) };
    let report = run_with(plan, topology, interrupt, move |line| {
        if !quiet {
            println!("{line}");
        }
    })?;
    if let Some(interrupted) = report.interrupted {
        // Only checked runs count towards the log of hours.
        println!("{report}");
        return Err(interrupted.into());
    }
    hours::append(&hours::log_path(), &report)?;
    println!("{report}");
    Ok(report.violations.is_empty())
}

/// Whether the clients noticed nothing.
fn restart(members: usize, duration: Duration, interrupt: &Interrupt) -> Result<bool, Error> {
    let report = rolling::run(members, duration, interrupt, |line| println!("{line}"))?;
    println!("{report}");
    match report.interrupted {
        Some(interrupted) => Err(interrupted.into()),
        None => Ok(report.violations.is_empty()),
    }
}

fn show_catch_up(scenario: catch_up::Scenario, interrupt: &Interrupt) -> Result<(), Error> {
    println!("{}", catch_up::run(scenario, interrupt, |line| println!("{line}"))?);
    Ok(())
}

/// Whether the bounds hold.
fn show_liveness(scenario: liveness::Scenario, interrupt: &Interrupt) -> Result<bool, Error> {
    let report = liveness::run(scenario, interrupt, |line| println!("{line}"))?;
    println!("{report}");
    let broken = report.broken();
    for bound in &broken {
        println!("BROKEN {bound}");
    }
    Ok(broken.is_empty())
}
