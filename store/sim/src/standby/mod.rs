//! Simulates a standby and its source: two whole clusters with their own faults, and an unreliable link between them.
//!
//! The source is an ordinary simulated cluster with clients and a model. The standby's leaders run the production seeding, replication and
//! promotion protocol, and `checks` compares the standby with the source's model.

mod checks;
mod leader;
mod sites;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::task::{Context, Waker};

use crate::options::Options;
use crate::{Report, guard, trace};
pub(crate) use leader::{Error, Task, event, rows};
use leader::{Identity, Leader};
use sites::Sites;

/// The two clusters and the leaders' tasks take turns at this interval.
const STEP_MICROS: u64 = 2_000;

/// Runs one seed to its end or to the first violation.
pub(crate) fn run(seed: u64, options: &Options) -> Report {
    let sites = RefCell::new(Sites::new(seed, options));
    let panicked = guard::catch(|| drive(&sites)).err();
    let Sites { source, standby, now, .. } = sites.into_inner();
    let (source, standby) = (source.env.world, standby.env.world);
    let violation = panicked.map(|message| format!("an assertion failed: {message}"));
    let violation = violation.or(standby.violation).or(source.violation.map(|why| format!("in the source: {why}")));
    let mut counts = standby.counts;
    counts.merge(&source.counts);
    Report { seed, violation, counts, simulated_micros: now, trace_hash: trace::hash() }
}

fn drive(sites: &RefCell<Sites>) {
    // A deposed leader keeps its tasks until it learns of the new term, so there may be several.
    let mut leaders: BTreeMap<Identity, Vec<Task<'_>>> = BTreeMap::new();
    let mut context = Context::from_waker(Waker::noop());
    while sites.borrow_mut().advance(STEP_MICROS) {
        let current = sites.borrow().leaders();
        leaders.retain(|identity, _| current.contains(identity));
        for identity in current {
            let tasks = leaders.entry(identity).or_insert_with(|| Leader::tasks(sites, identity));
            if !sites.borrow().is_paused(identity.member) {
                tasks.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
            }
        }
        let mut sites = sites.borrow_mut();
        if leaders.len() > 1 {
            sites.count("standby: steps with two leaders");
        }
        sites.check();
    }
    sites.borrow_mut().check_end();
}
