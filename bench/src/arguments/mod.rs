//! The command line of `quorate-bench`.

mod scale;

use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::{Parser, Subcommand, ValueEnum};
use serde::Serialize;

use crate::cell::{Cell, Load};
use crate::chart::Picture;
use crate::error::{Error, Result};
use crate::floor::{self, Floor};
use crate::job::Job;
use crate::sections::with_other_suites;
use crate::slow_member::SlowMember;
use crate::suite::{CHOSEN, Group, Suite, keys_of};
use crate::workload::{LIST_KEYS, Workload};
pub use scale::{Capacity, Kubernetes};

/// Benchmarks Quorate against a real etcd on this machine.
#[derive(Debug, Parser)]
#[command(name = "quorate-bench", version)]
pub struct Arguments {
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The sub-commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start etcd and Quorate in turn, load both alike and compare them
    Run(Box<Run>),
    /// Show what improved or regressed between two builds, each measured against etcd
    Compare(Compare),
    /// Write docs/performance.md and its charts from the results of one or more runs
    Page(Page),
    /// Load three members of Quorate, then three of etcd, as a large Kubernetes cluster does, and judge whether they keep their pace
    Soak(Soak),
    /// Let many clients write at once to three members of Quorate, then of etcd, that had nothing to do for a while
    Burst(Burst),
    /// Run kube-apiserver with thousands of simulated nodes on three members of Quorate, then of etcd
    Kubernetes(Kubernetes),
    /// Load, restart, list, compact, replace, back up and restore a very large database of Quorate, then of etcd
    Capacity(Capacity),
    /// Give one of three members of etcd, then of Quorate, a slow disk, a CPU limit or a bad link, and show what clients notice (needs root)
    SlowMember(SlowMember),
    /// Run one member of the baseline server, as `run --floor` does
    #[command(hide = true)]
    Floor(Floor),
}

/// Which servers, and where they write.
#[derive(Debug, clap::Args)]
pub struct Servers {
    /// The etcd to compare with [default: tools/bin/etcd in the cache that `make setup` fills]
    #[arg(long, value_name = "PATH")]
    pub etcd: Option<PathBuf>,
    /// The Quorate to measure [default: the release build]
    #[arg(long, value_name = "PATH")]
    pub quorate: Option<PathBuf>,
    /// Directory on the disk that both servers write to, created and removed by the run [default: bench-data in the
    /// cache]
    #[arg(long, value_name = "FOLDER")]
    pub data: Option<PathBuf>,
}

/// Output files, in addition to the terminal.
#[derive(Debug, Default, clap::Args)]
pub struct Output {
    /// Also write the results to this file: a documentation page if its name ends in .md, or all results if it ends in
    /// .json, which `run` writes after each measurement. May be given once for each
    #[arg(long = "output", value_name = "FILE", value_parser = named_by_content)]
    files: Vec<PathBuf>,
    /// Write all results as JSON to this file, whatever its name
    #[arg(long, value_name = "FILE", hide = true)]
    json: Option<PathBuf>,
    /// The same for a page, whatever the name
    #[arg(long, value_name = "FILE", hide = true)]
    write_page: Option<PathBuf>,
}

const PAGE: &str = "md";
const FIGURES: &str = "json";

fn named_by_content(name: &str) -> std::result::Result<PathBuf, String> {
    let file = PathBuf::from(name);
    let is_known = [PAGE, FIGURES].iter().any(|end| file.extension().is_some_and(|found| found == *end));
    if is_known { Ok(file) } else { Err(format!("a name that ends in .{PAGE} or .{FIGURES} says what is written")) }
}

fn write(file: &Path, content: &str) -> Result<()> {
    fs::write(file, content).map_err(Error::file(file))
}

/// Writes a page and its charts, whose names start with the page's name. Results of other suites in the file are kept.
///
/// # Errors
/// A file cannot be written.
pub fn write_page(file: &Path, page: impl Fn(&str) -> (String, Vec<Picture>)) -> Result<()> {
    let (text, pictures) = page(file.file_stem().and_then(OsStr::to_str).unwrap_or("page"));
    for Picture { name, content, .. } in pictures {
        write(&file.with_file_name(name), &content)?;
    }
    let old = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(Error::file(file))?,
    };
    write(file, &with_other_suites(&text, &old))
}

impl Output {
    fn files(&self, end: &'static str) -> impl Iterator<Item = &Path> {
        let named = self.files.iter().filter(move |file| file.extension().is_some_and(|found| found == end));
        named.chain(if end == PAGE { &self.write_page } else { &self.json }).map(PathBuf::as_path)
    }

    /// Rejects up front any arguments that would only fail after all measurements.
    ///
    /// # Errors The directory of a file does not exist.
    pub fn check(&self) -> Result<()> {
        let lacks_dir = |file: &&Path| !file.with_file_name(".").is_dir();
        match self.files(PAGE).chain(self.files(FIGURES)).find(lacks_dir) {
            Some(file) => Err(Error::Options(format!("there is no folder for {}: make it first", file.display()))),
            None => Ok(()),
        }
    }

    /// Writes the requested files.
    ///
    /// # Errors A file cannot be written.
    pub fn write(&self, figures: &impl Serialize, page: impl Fn() -> String) -> Result<()> {
        self.write_all(figures, |_| (page(), Vec::new()))
    }

    /// The same for a page with charts, whose names start with the given prefix.
    ///
    /// # Errors A file cannot be written.
    pub fn write_all(&self, figures: &impl Serialize, page: impl Fn(&str) -> (String, Vec<Picture>)) -> Result<()> {
        self.write_figures(figures)?;
        self.files(PAGE).try_for_each(|file| write_page(file, &page))
    }

    /// Writes only the JSON results, if they were requested.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write_figures(&self, figures: &impl Serialize) -> Result<()> {
        self.files(FIGURES).try_for_each(|file| write(file, &(serde_json::to_string_pretty(figures)? + "\n")))
    }
}

/// Arguments of `run`. Omitted ones default to the suite's settings.
#[derive(Debug, clap::Args)]
pub struct Run {
    /// The suite that provides the defaults of the options below
    #[arg(long, value_enum, default_value = "quick")]
    pub suite: Suite,
    /// These workloads instead of a suite, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAME,...")]
    pub workload: Option<Vec<Workload>>,
    /// Numbers of clients (for `watch`, `watch-one-stream` and `expiry` of streams, watches and leases); those that look at many keys are always one
    #[arg(long, value_delimiter = ',', value_name = "N,...", value_parser = clap::value_parser!(u16).range(1..))]
    pub clients: Option<Vec<u16>>,
    /// Members of each cluster: 1, 3 or 5, all on this machine
    #[arg(long, value_delimiter = ',', value_name = "N,...", value_parser = member_count)]
    pub members: Option<Vec<u16>>,
    /// When requests are sent: `closed` is a closed loop, 70% is that share of the other server's maximum rate, and
    /// 1000 is requests per second
    #[arg(long, value_delimiter = ',', value_name = "LOAD,...")]
    pub load: Option<Vec<Load>>,
    /// Background job that each server runs during the measurement; the window lasts until it is done
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAME,...")]
    pub beside: Option<Vec<Job>>,
    /// Connections that the clients share; fewer clients have one each. Linux has ports for 28000 of them
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=25_000))]
    pub connections: Option<u16>,
    /// Use TLS between clients and members
    #[arg(long)]
    pub tls: bool,
    /// Let the servers write to memory and not to the disk
    #[arg(long)]
    pub in_memory: bool,
    /// Also measure the baseline server, which only speaks HTTP/2, syncs and writes to RocksDB; `--suite full` always
    /// does. It serves put, txn-put, get, get-serializable, churn, watch, keys-only and, with one member, keep-alive:
    /// without TLS, without a background job and below 5 GB
    #[arg(long)]
    pub floor: bool,
    /// Keys that are there from the beginning
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(LIST_KEYS..=100_000_000))]
    pub keys: Option<u64>,
    /// The same, by the size of all values together
    #[arg(long, value_delimiter = ',', value_name = "N,...", conflicts_with = "keys", value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub gigabytes: Option<Vec<u64>>,
    /// Bytes of each value
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=8192))]
    pub value_bytes: Option<u16>,
    /// How often each server runs each workload [default: as the suite says, and 12 times with --against]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub rounds: Option<u16>,
    /// Length of one measurement in seconds, after the warm-up
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: Option<u64>,
    /// Another build of Quorate to compare with, instead of etcd
    #[arg(long, value_name = "PATH", conflicts_with = "etcd")]
    pub against: Option<PathBuf>,
    /// With --against: load both builds at the same time, so that a machine whose speed varies affects both equally. This
    /// resolves smaller changes of CPU per operation, but the builds compete for the cores
    #[arg(long, requires = "against", conflicts_with = "floor")]
    pub concurrently: bool,
    /// Also count context switches, system calls, syncs, peer messages and RocksDB rows per operation. This needs root and perf, and
    /// adds to the servers' CPU time
    #[arg(long)]
    pub counts: bool,
    /// In-memory directory for `--in-memory`, created and removed by the run [default: /dev/shm/quorate-bench]
    #[arg(long, value_name = "FOLDER")]
    pub memory_data: Option<PathBuf>,
    /// The servers.
    #[command(flatten)]
    pub servers: Servers,
    /// The files.
    #[command(flatten)]
    pub output: Output,
}

fn member_count(text: &str) -> std::result::Result<u16, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("a cluster has 1, 3 or 5 members here".to_owned()),
    }
}

/// Enough rounds to distinguish a few percent from noise.
const ROUNDS_AGAINST: u16 = 12;

/// The measurements to run, with all defaults resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Heading of the results.
    pub title: String,
    /// The rows.
    pub cells: Vec<Cell>,
    /// How often each server runs each of them.
    pub rounds: u16,
    /// Length of one measurement.
    pub seconds: u64,
    /// Whether the baseline server is measured where possible.
    pub floor: bool,
}

impl Run {
    /// The suite with the given options put over it.
    ///
    /// # Errors
    /// [`Error::Options`] when they contradict each other.
    pub fn plan(&self) -> Result<Plan> {
        let groups = match &self.workload {
            Some(workloads) => vec![Group::of(workloads)],
            None => self.suite.groups(),
        };
        let mut cells: Vec<Cell> = Vec::new();
        for cell in groups.into_iter().flat_map(|group| self.over(group).cells()) {
            if !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        let wrong = |cell: &&Cell| {
            !cell.workload.is_independent() && (cell.load != Load::Closed || cell.beside != Job::Nothing)
        };
        if let Some(Cell { workload, .. }) = cells.iter().find(wrong) {
            return Err(Error::Options(format!(
                "{} can be measured neither at a fixed rate nor beside something else: leave out --load and --beside, or name other workloads",
                workload.name()
            )));
        }
        if let Some(cell) = cells.iter().find(|cell| cell.keys < LIST_KEYS) {
            return Err(Error::Options(format!("{} keys are too few for lists: there must be {LIST_KEYS}", cell.keys)));
        }
        if self.floor && !cells.iter().any(floor::serves) {
            return Err(Error::Options("the floor serves none of these rows: see --help, or leave out --floor".into()));
        }
        if self.concurrently {
            cells.iter().try_for_each(check_concurrent)?;
        }
        let (rounds, seconds) = self.suite.length();
        let rounds = if self.against.is_some() { ROUNDS_AGAINST } else { rounds };
        Ok(Plan {
            title: if self.workload.is_some() { CHOSEN } else { self.suite.title() }.into(),
            cells,
            rounds: self.rounds.unwrap_or(rounds),
            seconds: self.seconds.unwrap_or(seconds),
            floor: self.floor || self.suite == Suite::Full && self.workload.is_none() && !self.concurrently,
        })
    }

    fn over(&self, mut group: Group) -> Group {
        group.rest.tls |= self.tls;
        group.rest.in_memory |= self.in_memory;
        group.rest.connections = self.connections.unwrap_or(group.rest.connections);
        group.rest.value_bytes = self.value_bytes.unwrap_or(group.rest.value_bytes);
        if let Some(keys) = self.keys {
            group.keys = vec![keys];
        }
        if let Some(gigabytes) = &self.gigabytes {
            group.keys = gigabytes.iter().map(|size| keys_of(*size, group.rest.value_bytes)).collect();
        }
        group.clients = self.clients.clone().or(group.clients);
        group.members = self.members.clone().unwrap_or(group.members);
        group.loads = self.load.clone().unwrap_or(group.loads);
        group.besides = self.beside.clone().unwrap_or(group.besides);
        group
    }

    /// The command that does the same again.
    pub fn command(&self) -> String {
        fn list<T>(values: &Option<Vec<T>>, name: impl Fn(&T) -> String) -> Option<String> {
            values.as_ref().map(|values| values.iter().map(name).collect::<Vec<_>>().join(","))
        }
        fn name(value: &impl ValueEnum) -> String {
            value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
        }
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let options = [
            ("suite", Some(name(&self.suite))),
            ("workload", list(&self.workload, name)),
            ("clients", list(&self.clients, u16::to_string)),
            ("members", list(&self.members, u16::to_string)),
            ("load", list(&self.load, Load::to_string)),
            ("beside", list(&self.beside, name)),
            ("connections", self.connections.map(|count| count.to_string())),
            ("keys", self.keys.map(|count| count.to_string())),
            ("gigabytes", list(&self.gigabytes, u64::to_string)),
            ("value-bytes", self.value_bytes.map(|count| count.to_string())),
            ("rounds", self.rounds.map(|count| count.to_string())),
            ("seconds", self.seconds.map(|count| count.to_string())),
            // etcd is identified by its version, but builds of Quorate are not.
            ("against", path(&self.against)),
            ("quorate", path(&self.servers.quorate).filter(|_| self.against.is_some())),
        ];
        let mut words = vec!["quorate-bench run".to_owned()];
        words.extend(options.into_iter().filter_map(|(name, value)| Some(format!("--{name} {}", value?))));
        words.extend(
            [
                ("tls", self.tls),
                ("in-memory", self.in_memory),
                ("floor", self.floor),
                ("concurrently", self.concurrently),
                ("counts", self.counts),
            ]
            .iter()
            .filter(|(_, is_given)| *is_given)
            .map(|(name, _)| format!("--{name}")),
        );
        words.join(" ")
    }
}

/// Arguments of `compare`.
#[derive(Debug, clap::Args)]
pub struct Compare {
    /// Results of one build, as `run --output FILE.json` writes them
    #[arg(value_name = "BEFORE.json")]
    pub before: PathBuf,
    /// Results of another build
    #[arg(value_name = "AFTER.json")]
    pub after: PathBuf,
}

/// Arguments of `page`.
#[derive(Debug, clap::Args)]
pub struct Page {
    /// Results, as `run --output FILE.json` writes them; files of one suite that follow each other become one section
    #[arg(required = true, value_name = "FILE.json")]
    pub files: Vec<PathBuf>,
    /// The page to write; its charts go into the same directory
    #[arg(long, value_name = "FILE.md", default_value = "docs/performance.md")]
    pub output: PathBuf,
}

/// Arguments of `soak`.
#[derive(Debug, clap::Args)]
pub struct Soak {
    /// For how long the load on each server counts, after a warm-up until its history has its full size: 10 minutes for an hour. In less than an
    /// hour compactions, defragmentations and expiries come closer together, and the warm-up is shorter
    #[arg(long, default_value_t = 3600, value_parser = clap::value_parser!(u64).range(5..=86_400))]
    pub seconds: u64,
    /// For how long the load on etcd counts, if shorter, with the same warm-up and times between compactions [default: as long as on Quorate]
    #[arg(long, value_parser = clap::value_parser!(u64).range(5..=86_400))]
    pub etcd_seconds: Option<u64>,
    /// Requests per second [default: 70 % of etcd's maximum rate with a full-size history, which is measured first, in
    /// 11 minutes for a one-hour soak]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub rate: Option<u64>,
    /// Seed of the requests, which are the same for both servers
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The servers.
    #[command(flatten)]
    pub servers: Servers,
    /// The files.
    #[command(flatten)]
    pub output: Output,
}

/// Arguments of `burst`.
#[derive(Debug, clap::Args)]
pub struct Burst {
    /// Clients, each sending its next write when it has the answer to the last
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=4096))]
    pub clients: u16,
    /// Idle seconds before the burst
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(0..=3600))]
    pub quiet: u64,
    /// For how long they write
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    /// The servers.
    #[command(flatten)]
    pub servers: Servers,
    /// The files.
    #[command(flatten)]
    pub output: Output,
}

impl Burst {
    /// The command that does the same again.
    pub fn command(&self) -> String {
        let Self { clients, quiet, seconds, .. } = self;
        format!("quorate-bench burst --clients {clients} --quiet {quiet} --seconds {seconds}")
    }
}

impl Soak {
    /// The command that does the same again.
    pub fn command(&self) -> String {
        let option =
            |name: &str, value: Option<u64>| value.map_or_else(String::new, |value| format!(" --{name} {value}"));
        let (etcd, rate) = (option("etcd-seconds", self.etcd_seconds), option("rate", self.rate));
        format!("quorate-bench soak --seconds {}{etcd}{rate} --seed {}", self.seconds, self.seed)
    }
}

/// Rejects a cell that two builds cannot run at the same time.
fn check_concurrent(cell: &Cell) -> Result<()> {
    let name = cell.name();
    if cell.is_alone() || cell.beside != Job::Nothing {
        return Err(Error::Options(format!(
            "\"{name}\" has a background job or too much data for two builds at a time: leave out --concurrently"
        )));
    }
    if matches!(cell.load, Load::Part(_)) {
        return Err(Error::Options(format!(
            "\"{name}\" derives its rate from one build that runs alone: give --load in requests per second, or leave out --concurrently"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_in_a_missing_directory_is_rejected_before_anything_is_measured() {
        let checked = |file: &str| Output { files: vec![file.into()], ..Output::default() }.check();
        assert!(checked("page.md").is_ok() && checked("/tmp/figures.json").is_ok());
        assert!(checked("/nowhere/page.md").unwrap_err().to_string().contains("/nowhere/page.md"));
    }

    fn run(arguments: &[&str]) -> Run {
        let all = ["quorate-bench", "run"].iter().chain(arguments);
        let Command::Run(run) = Arguments::try_parse_from(all).unwrap().command else { panic!("not a run") };
        *run
    }

    fn names(arguments: &[&str]) -> Vec<String> {
        run(arguments).plan().unwrap().cells.iter().map(Cell::name).collect()
    }

    #[test]
    fn nothing_given_is_the_quick_suite() {
        let quick = run(&[]);
        assert_eq!(quick.command(), "quorate-bench run --suite quick");
        assert_eq!(quick.plan().unwrap(), run(&["--suite", "quick"]).plan().unwrap());
        assert_eq!(quick.plan().unwrap().cells.len(), 6);
        assert_ne!(
            run(&["--workload", "put"]).plan().unwrap().title,
            Suite::Quick.title(),
            "it would replace all rows"
        );
    }

    #[test]
    fn options_override_the_suite_one_by_one() {
        let quick = run(&[]).plan().unwrap();
        assert_eq!(run(&["--seconds", "9"]).plan().unwrap(), Plan { seconds: 9, ..quick.clone() });
        assert_eq!(run(&["--against", "other"]).plan().unwrap(), Plan { rounds: ROUNDS_AGAINST, ..quick });
        assert_eq!(names(&["--workload", "get,put", "--clients", "16"]), ["get, 16 clients", "put, 16 clients"]);
        assert_eq!(
            names(&["--workload", "put", "--load", "70%,500", "--tls"]),
            ["put, 70 % load, TLS", "put, 500 a second, TLS"]
        );
        assert_eq!(
            names(&["--suite", "large", "--gigabytes", "5", "--workload", "count", "--value-bytes", "4096"]),
            ["count, 1 client, 5 GB"]
        );
    }

    #[test]
    fn the_command_of_a_run_is_read_as_that_run() {
        for given in [
            "--workload get --clients 3,7 --rounds 2 --seconds 1",
            "--suite full",
            "--suite contention --members 5 --beside snapshot,return",
            "--workload put --load closed,50%,1000 --connections 4 --keys 4000000 --value-bytes 1024 --tls --in-memory",
            "--workload put --against old --quorate new",
        ] {
            let first = run(&given.split(' ').collect::<Vec<_>>());
            let command = first.command();
            let second = run(&command.split(' ').skip(2).collect::<Vec<_>>());
            assert_eq!((second.plan().unwrap(), second.against), (first.plan().unwrap(), first.against), "{command}");
        }
    }

    #[test]
    fn many_clients_never_list_many_keys() {
        let all = names(&["--workload", "list,txn-put", "--clients", "1,256", "--members", "1,3"]);
        let of = |members: &str| {
            ["list, 1 client", "txn-put, 1 client", "txn-put, 256 clients"].map(|name| format!("{name}{members}"))
        };
        assert_eq!(all, [of(""), of(", 3 members")].concat());
    }

    #[test]
    fn workloads_that_depend_on_earlier_responses_have_no_fixed_rate() {
        for wrong in [["--load", "70%"], ["--beside", "snapshot"]] {
            let rejection =
                run(&[&["--workload", "keep-alive"][..], &wrong[..]].concat()).plan().unwrap_err().to_string();
            assert!(rejection.starts_with("keep-alive can be measured neither"), "{rejection}");
        }
    }

    #[test]
    fn the_command_of_a_soak_is_read_as_that_soak() {
        for given in
            ["quorate-bench soak --seconds 3600 --seed 1", "quorate-bench soak --seconds 60 --rate 500 --seed 7"]
        {
            let Command::Soak(soak) = Arguments::try_parse_from(given.split(' ')).unwrap().command else {
                panic!("not a soak")
            };
            assert_eq!(soak.command(), given);
        }
    }

    #[test]
    fn one_flag_names_the_files_and_those_for_each_kind_still_do() {
        let names = |arguments: &[&str]| {
            let all = ["quorate-bench", "run"].iter().chain(arguments);
            let Command::Run(run) = Arguments::try_parse_from(all).unwrap().command else { panic!("not a run") };
            [PAGE, FIGURES].map(|end| run.output.files(end).map(|file| file.display().to_string()).collect::<Vec<_>>())
        };
        assert_eq!(names(&["--output", "a.md", "--output", "b.json"]), [["a.md"], ["b.json"]]);
        assert_eq!(names(&["--write-page", "a", "--json", "b"]), [["a"], ["b"]]);
        let unnamed = Arguments::try_parse_from(["quorate-bench", "run", "--output", "results"]).unwrap_err();
        assert!(unnamed.to_string().contains("ends in .md or .json"), "{unnamed}");
    }

    #[test]
    fn arguments_that_cannot_be_measured_are_rejected() {
        for wrong in [
            ["--clients", "0"],
            ["--rounds", "0"],
            ["--seconds", "0"],
            ["--workload", "delete"],
            ["--members", "2"],
            ["--load", "101%"],
            ["--keys", "9"],
        ] {
            let parsed = Arguments::try_parse_from(["quorate-bench", "run"].iter().chain(&wrong));
            assert!(parsed.is_err(), "{wrong:?} was taken");
        }
    }
}
