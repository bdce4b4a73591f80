//! Deterministic simulation of a whole cluster from a seed. The production core (`node`, `replica`, `apply`, `mvcc`,
//! `membership`, the log format) runs on a simulated network, clock and disk with injected faults, and checkers verify
//! the API contract.
//!
//! Reading order: `world` and `model` (what must hold), `env` and `cluster` (time and the event loop), `host` and `effects`
//! (a member, driven like the server's driver does), `data_dir`, `log` and `disk` (what survives a crash), `network` and
//! `connections`, `clients`, `faults`. `standby` runs two clusters, and `group` three without Raft.
//!
//! Every other module is one effect or one kind of fault, and has methods of the type whose state they change. A `Process`
//! never ends itself: whatever can crash it is a method of its `Host`. `Hosts` has the queries over all machines.
//! `docs/correctness.md` says what is covered and what is not.

mod aftermath;
mod apply;
mod chance;
mod checkers;
mod clients;
mod cluster;
mod connections;
mod contexts;
mod converge;
mod copies;
mod counting;
mod counts;
mod data_dir;
mod disk;
mod disk_loss;
mod effects;
mod env;
mod event;
mod faults;
mod flush;
mod force_new_cluster;
mod full_disk;
mod group;
mod guard;
mod held;
mod host;
mod hosts;
pub mod hours;
mod integrity;
mod judgement;
mod leases;
mod lifecycle;
mod log;
mod loss;
mod majority_rollback;
mod membership;
mod model;
mod moves;
mod network;
mod observers;
mod options;
mod parts;
mod persist;
mod plan;
mod readiness;
mod requests;
mod self_repair;
mod shortcuts;
mod shrink;
mod standby;
mod storage;
pub mod suite;
mod taint;
mod tamper;
#[cfg(test)]
mod tests;
mod ticks;
mod timeouts;
pub mod trace;
mod watchers;
mod world;

pub use counts::{CHECKS, Counts, FAULTS, GROUP, RARE, STANDBY};
pub use options::{Bug, Options};
pub use shrink::Shrunk;

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// The violation, or `None` if the run passed.
    pub violation: Option<String>,
    pub counts: Counts,
    pub simulated_micros: u64,
    /// Hash of all events. Equal for equal seed and options.
    pub trace_hash: u64,
}

/// Runs one seed to its end or to the first violation. Afterwards `trace::text()` on this thread returns the readable
/// trace. A failed assertion in the core also counts as a violation.
pub fn run(seed: u64, options: &Options) -> Report {
    trace::begin(options.keep);
    if options.group {
        return group::run(seed, options);
    }
    if options.standby {
        return standby::run(seed, options);
    }
    let mut cluster = cluster::Cluster::new(seed, options.clone());
    let panicked = guard::catch(|| cluster.run()).err();
    let env::Env { world, now: simulated_micros, .. } = cluster.env;
    let violation = panicked.map(|message| format!("an assertion failed: {message}")).or(world.violation);
    Report { seed, violation, counts: world.counts, simulated_micros, trace_hash: trace::hash() }
}
