//! `benchmark`: the subcommands, flags and report of etcd's `benchmark` tool.

mod kv;
mod load;
mod mvcc;
mod report;
mod stm;
mod watch;

use super::Context;
use crate::Error;
use crate::command_tree::{self, Command, group, leaf};
use crate::flags::Flag;

pub(crate) const FLAGS: &[Flag] = load::FLAGS;

pub(crate) const DETAILS: &str = "\
The benchmarks write keys and do not delete them, so run them on a cluster without production data.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Put,
    Range,
    TxnPut,
    TxnMixed,
    Stm,
    LeaseKeepAlive,
    Watch,
    WatchGet,
    WatchLatency,
    MvccPut,
}

const fn benchmark(
    name: &'static str,
    about: &'static str,
    arguments: &'static str,
    flags: &'static [Flag],
    action: Action,
) -> Command {
    leaf(name, about, arguments, flags, command_tree::Action::Benchmark(action))
}

pub(crate) const COMMANDS: &[Command] = &[
    benchmark(
        "lease-keepalive",
        "Measures renewals of one lease for each client",
        "",
        &[load::TOTAL],
        Action::LeaseKeepAlive,
    ),
    group(
        "mvcc",
        "Measures the storage engine, without a cluster",
        &[],
        &[benchmark(
            "put",
            "Measures puts in a scratch database in the working directory",
            "",
            mvcc::PUT,
            Action::MvccPut,
        )],
    ),
    benchmark("put", "Measures puts", "", kv::PUT, Action::Put),
    benchmark("range", "Measures reads of a key or a range", "<key> [range_end]", kv::RANGE, Action::Range),
    benchmark("stm", "Measures transactions that read, modify and write", "", stm::FLAGS, Action::Stm),
    benchmark(
        "txn-mixed",
        "Measures a mix of reading and writing transactions",
        "[key] [range_end]",
        kv::TXN_MIXED,
        Action::TxnMixed,
    ),
    benchmark("txn-put", "Measures transactions of puts", "", kv::TXN_PUT, Action::TxnPut),
    benchmark("watch", "Measures the creation of watchers, and their events", "", watch::WATCH, Action::Watch),
    benchmark("watch-get", "Measures reads while many watchers catch up", "", watch::WATCH_GET, Action::WatchGet),
    benchmark(
        "watch-latency",
        "Measures the time from a put to its event",
        "",
        watch::WATCH_LATENCY,
        Action::WatchLatency,
    ),
];

pub(crate) async fn run(action: Action, context: &Context) -> Result<(), Error> {
    let load = async || load::Load::connect(context).await;
    match action {
        Action::Put => kv::put(&load().await?).await,
        Action::Range => kv::range(&load().await?).await,
        Action::TxnPut => kv::txn_put(&load().await?).await,
        Action::TxnMixed => kv::txn_mixed(&load().await?).await,
        Action::Stm => stm::run(&load().await?).await,
        Action::LeaseKeepAlive => kv::lease_keep_alive(&load().await?).await,
        Action::Watch => watch::watch(&load().await?).await,
        Action::WatchGet => watch::watch_get(&load().await?).await,
        Action::WatchLatency => watch::watch_latency(&load().await?).await,
        Action::MvccPut => mvcc::put(context),
    }
}
