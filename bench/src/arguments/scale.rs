//! The arguments of the scale benchmarks, `kubernetes` and `capacity`.

use std::path::PathBuf;

use clap::value_parser;

use super::{Output, Servers};

/// Arguments of `kubernetes`.
#[derive(Debug, clap::Args)]
pub struct Kubernetes {
    /// Number of nodes. Each renews its lease every ten seconds
    #[arg(long, default_value_t = 5_000, value_parser = value_parser!(u64).range(1..=100_000))]
    pub nodes: u64,
    /// Number of pods
    #[arg(long, default_value_t = 30_000, value_parser = value_parser!(u64).range(100..=1_000_000))]
    pub pods: u64,
    /// Pods that are replaced per second
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..=1_000))]
    pub churn: u64,
    /// Length of the measurement. The API server compacts every 300 s
    #[arg(long, default_value_t = 600, value_parser = value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// Only record the API server's writes, and measure a replay of this many copies of them
    #[arg(long, value_name = "COPIES", value_parser = value_parser!(u32).range(1..=1_000))]
    pub replay: Option<u32>,
    /// With --replay: replay the recording in this file, which must have been made with the same options. A missing file is created
    #[arg(long, value_name = "FILE", requires = "replay")]
    pub(crate) recording: Option<PathBuf>,
    /// With --replay: how often each store replays the recording. The results are medians
    #[arg(long, default_value_t = 1, requires = "replay", value_parser = value_parser!(u16).range(1..=100))]
    pub(crate) rounds: u16,
    /// With --replay: another build of Quorate to compare with, instead of etcd. Both builds replay at the same time
    #[arg(long, value_name = "PATH", requires = "replay", conflicts_with = "etcd")]
    pub(crate) against: Option<PathBuf>,
    /// The servers.
    #[command(flatten)]
    pub servers: Servers,
    /// The files.
    #[command(flatten)]
    pub output: Output,
}

impl Kubernetes {
    /// The command that repeats this run.
    pub fn command(&self) -> String {
        let Self { nodes, pods, churn, seconds, .. } = self;
        let replay = self.replay.map(|copies| format!(" --replay {copies}")).unwrap_or_default();
        let rounds = if self.rounds > 1 { format!(" --rounds {}", self.rounds) } else { String::new() };
        format!(
            "quorate-bench kubernetes --nodes {nodes} --pods {pods} --churn {churn} --seconds {seconds}{replay}{rounds}"
        )
    }
}

/// Arguments of `capacity`.
#[derive(Debug, clap::Args)]
pub struct Capacity {
    /// Sizes of all values together, one run of Quorate for each. A run needs half of its size as free disk space
    #[arg(long, value_delimiter = ',', value_name = "N,...", default_value = "2,100", value_parser = value_parser!(u64).range(1..=10_000))]
    pub gigabytes: Vec<u64>,
    /// The same for etcd. A run needs three times its size as free disk space
    #[arg(long, value_delimiter = ',', value_name = "N,...", default_value = "2,15", value_parser = value_parser!(u64).range(1..=10_000))]
    pub etcd_gigabytes: Vec<u64>,
    /// Memory limit of each Quorate process, including its page cache; needs root. 0 is no limit
    #[arg(long, default_value_t = 2_048, value_parser = value_parser!(u64).range(0..=1 << 24))]
    pub memory_mib: u64,
    /// Length of the measurement of gets, and of puts
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u64).range(1..=3_600))]
    pub seconds: u64,
    /// The servers.
    #[command(flatten)]
    pub servers: Servers,
    /// The files.
    #[command(flatten)]
    pub output: Output,
}

impl Capacity {
    /// The command that repeats this run.
    pub fn command(&self) -> String {
        let list = |sizes: &[u64]| sizes.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
        let (ours, etcds, Self { memory_mib, seconds, .. }) = (list(&self.gigabytes), list(&self.etcd_gigabytes), self);
        format!(
            "quorate-bench capacity --gigabytes {ours} --etcd-gigabytes {etcds} --memory-mib {memory_mib} --seconds {seconds}"
        )
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::arguments::{Arguments, Command};

    #[test]
    fn the_command_of_a_run_is_read_as_that_run() {
        for given in [
            "quorate-bench kubernetes --nodes 7 --pods 300 --churn 2 --seconds 5 --replay 3",
            "quorate-bench capacity --gigabytes 1,3 --etcd-gigabytes 2 --memory-mib 0 --seconds 5",
        ] {
            let command = match Arguments::try_parse_from(given.split(' ')).unwrap().command {
                Command::Kubernetes(arguments) => arguments.command(),
                Command::Capacity(arguments) => arguments.command(),
                other => panic!("{other:?}"),
            };
            assert_eq!(command, given);
        }
    }
}
