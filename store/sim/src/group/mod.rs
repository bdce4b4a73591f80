//! Simulates a replication group: three sites, their clients, and an administrator who switches, forces, restores and rejoins them.
//!
//! A site is one production state machine whose proposals are delayed, and may time out. `standby` simulates Raft underneath instead. The
//! sites run the core's replication, promotion, comparison of histories and exchange of epochs. In half of the runs, the first behaves like
//! etcd. In a third, the administrator makes only planned switches, so the group must be linearizable.

mod admin;
mod checks;
mod clients;
mod leader;
mod member;
mod site;
mod world;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::task::{Context, Waker};

use crate::options::Options;
use crate::standby::Task;
use crate::{Report, guard, trace};
use leader::Leader;
use member::Member;
use world::{SITES, World};

/// Runs one seed to its end or to the first violation.
pub(crate) fn run(seed: u64, options: &Options) -> Report {
    let world = RefCell::new(World::new(seed, options));
    let violation = guard::catch(|| drive(&world)).err();
    let World { counts, now_ms, .. } = world.into_inner();
    Report { seed, violation, counts, simulated_micros: now_ms * 1_000, trace_hash: trace::hash() }
}

/// Panics at a violation.
fn drive(world: &RefCell<World>) {
    // By site, term, and what a leader follows. The tasks end when any of these changes.
    let mut running: BTreeMap<_, Vec<Task<'_>>> = BTreeMap::new();
    let mut context = Context::from_waker(Waker::noop());
    while world.borrow_mut().advance() {
        let mut wanted = Vec::new();
        for at in (0..SITES).filter(|at| world.borrow().is_up(*at)) {
            let site = &world.borrow().sites[at];
            wanted.push((at, site.term, None));
            wanted.extend(site.followed().map(|followed| (at, site.term, Some(followed))));
        }
        running.retain(|key, _| wanted.contains(key));
        for key @ (at, term, followed) in wanted {
            let member = Member { world, at, term };
            let tasks = running.entry(key).or_insert_with(|| match followed {
                Some(_) => Leader::tasks(member),
                None => {
                    let [one, other] = member.others().map(|other| Box::pin(member.keep_meeting(other)));
                    vec![
                        one,
                        other,
                        Box::pin(clients::run(member)),
                        Box::pin(clients::run(member)),
                        Box::pin(admin::run(member)),
                    ]
                }
            });
            tasks.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
        }
        let mut world = world.borrow_mut();
        admin::inject_faults(&mut world);
        world.check_writers();
    }
    world.borrow().check_end();
}
