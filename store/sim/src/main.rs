//! `quorate-sim`: runs simulation seeds and reports the results.

use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate_sim::hours::{self, Line};
use quorate_sim::suite::{Failure, Suite, Summary};
use quorate_sim::trace::{self, Keep};
use quorate_sim::{Bug, CHECKS, FAULTS, GROUP, Options, RARE, STANDBY, run};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Bound on a random first seed: short enough to type, and large enough that runs practically never overlap.
const RANDOM_SEED_MAX: u64 = 1_000_000_000_000;

/// Simulates whole clusters deterministically from seeds, injects faults, and checks that no acknowledged write is
/// lost.
#[derive(Parser)]
#[command(name = "quorate-sim", version, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Run this one seed and print its trace's hash
    #[arg(long, conflicts_with_all = ["seeds", "first_seed", "log", "jobs"])]
    seed: Option<u64>,
    /// Number of seeds to run
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// First seed to run (default: a random one, which is printed)
    #[arg(long)]
    first_seed: Option<u64>,
    /// Maximum number of voters in a cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=7))]
    members: u64,
    /// Simulated seconds with faults; 19 seconds without faults follow
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Number of clients, each with one operation in flight
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=64))]
    clients: u64,
    /// Milliseconds added to each round trip between members, so that followers commit early
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=100))]
    distance_ms: u64,
    /// Only these faults of the seed's plan, by number; empty for none (default: all)
    #[arg(long, value_delimiter = ',', num_args = 0..)]
    faults: Option<Vec<u32>>,
    /// Vary the delays while keeping the same fault plan
    #[arg(long, default_value_t = 0)]
    salt: u64,
    /// Add a standby cluster that follows the first and is promoted, with faults on both sides
    #[arg(long)]
    standby: bool,
    /// Simulate a primary and two standbys without Raft, which are switched, forced, restored and rejoined
    #[arg(long, conflicts_with = "standby")]
    group: bool,
    /// Never refuse connections, like a proxy, so that every failover takes an election timeout
    #[arg(long)]
    no_fast_failover: bool,
    /// Plant this bug, to see how the checkers report it
    #[arg(long, value_enum, hide_possible_values = true)]
    bug: Option<Bug>,
    /// Print every event, not only the landmarks and the end of a failing run
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Number of seeds to run concurrently (0 = one per core)
    #[arg(long, default_value_t = 0)]
    jobs: usize,
    /// Start no new seed after this many have failed
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    failures_max: u64,
    /// Maximum number of runs for shrinking one failure (0 = none)
    #[arg(long, default_value_t = 200)]
    shrink: u32,
    /// Append a record of this run to this log of simulated hours
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// Commit to record in the log of simulated hours
    #[arg(long, default_value = "unknown")]
    commit: String,
}

#[derive(Subcommand)]
enum Command {
    /// Print the totals of a log of simulated hours
    Hours {
        /// The log, as --log writes it
        #[arg(long, value_name = "FILE")]
        log: PathBuf,
    },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let done = match &arguments.command {
        Some(Command::Hours { log }) => sum_up(log).map(|()| true),
        None => match arguments.seed {
            Some(seed) => Ok(run_one(seed, &arguments)),
            None => run_suite(&arguments),
        },
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("quorate-sim: {error}");
            ExitCode::FAILURE
        }
    }
}

fn options(arguments: &Arguments) -> Options {
    Options {
        members: arguments.members,
        fault_micros: arguments.seconds * 1_000_000,
        clients: arguments.clients,
        only: arguments.faults.clone().map(|faults| faults.into_iter().collect()),
        distance_micros: arguments.distance_ms * 1_000,
        salt: arguments.salt,
        standby: arguments.standby,
        group: arguments.group,
        fast_failover: !arguments.no_fast_failover,
        bug: arguments.bug,
        keep: if arguments.trace { Keep::All } else { Keep::Some },
        ..Options::default()
    }
}

fn sum_up(log: &Path) -> Result<(), hours::Error> {
    println!("{}", hours::totals(&hours::read(log)?));
    Ok(())
}

fn run_one(seed: u64, arguments: &Arguments) -> bool {
    let report = run(seed, &options(arguments));
    if arguments.trace || report.violation.is_some() {
        print!("{}", trace::text());
    }
    println!("seed {seed}: trace hash {:016x}", report.trace_hash);
    match report.violation {
        None => {
            let hours = report.simulated_micros as f64 / 3.6e9;
            println!("no violation in {hours:.4} simulated hours");
            true
        }
        Some(violation) => {
            println!("violation: {violation}");
            false
        }
    }
}

fn run_suite(arguments: &Arguments) -> Result<bool, hours::Error> {
    let cores = || std::thread::available_parallelism().map_or(1, usize::from);
    let first_seed = arguments.first_seed.unwrap_or_else(|| RandomState::new().hash_one(0) % RANDOM_SEED_MAX);
    println!("running --first-seed {first_seed} --seeds {}", arguments.seeds);
    let suite = Suite {
        first_seed,
        seeds: arguments.seeds,
        options: options(arguments),
        jobs: if arguments.jobs == 0 { cores() } else { arguments.jobs },
        failures_max: usize::try_from(arguments.failures_max).unwrap_or(usize::MAX),
        shrink_runs: arguments.shrink,
    };
    let summary = suite.run(print_failure);
    if let Some(log) = &arguments.log {
        hours::append(log, &Line::of(&suite, &summary, &arguments.commit))?;
    }
    let missing = summary.counts.missing_with(&suite.options);
    conclude(&suite, &summary);
    if summary.failures.is_empty() && !missing.is_empty() {
        println!("never happened: {}; run more seeds (--seeds)", missing.join(", "));
    }
    Ok(summary.failures.is_empty() && missing.is_empty())
}

/// Prints a failure as soon as it is found.
fn print_failure(failure: &Failure) {
    let Failure { seed, violation, shrunk, trace } = failure;
    let seconds = shrunk.report.simulated_micros as f64 / 1e6;
    let smaller = shrunk.report.violation.as_deref().unwrap_or_default();
    println!(
        "{trace}seed {seed} failed: {violation}\n  shrunk in {} runs to {} faults and {seconds:.1} s: {smaller}\n  replay: {}\n",
        shrunk.runs,
        shrunk.faults,
        shrunk.options.command(*seed),
    );
}

fn conclude(suite: &Suite, summary: &Summary) {
    let standby = suite.options.standby.then_some(("Standby", &STANDBY[..]));
    let of_cluster = [("Faults", &FAULTS[..]), ("Checks", &CHECKS[..]), ("Rare", &RARE[..])].into_iter().chain(standby);
    for (title, names) in if suite.options.group { vec![("Group", &GROUP[..])] } else { of_cluster.collect() } {
        println!("{title}");
        for name in names {
            println!("  {name:<52} {:>12}", summary.counts.get(name));
        }
    }
    for failure in &summary.failures {
        println!("seed {} failed: {}", failure.seed, failure.violation);
        println!("  whole:  {}", suite.options.command(failure.seed));
        println!("  shrunk: {}", failure.shrunk.options.command(failure.seed));
    }
    let seconds = summary.simulated_micros as f64 / 1e6;
    let Summary { seeds, wall_seconds, failures, .. } = summary;
    let failed = match failures.len() {
        0 => "no violation".to_owned(),
        count => format!("{count} failed"),
    };
    println!(
        "{seeds} seeds from {}, {:.2} simulated hours in {wall_seconds:.1} s on {} threads ({:.0} simulated seconds a second and \
         thread), {failed}",
        suite.first_seed,
        seconds / 3600.0,
        suite.jobs,
        seconds / wall_seconds.max(1e-9) / suite.jobs.max(1) as f64,
    );
}
