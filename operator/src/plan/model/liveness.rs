//! The liveness check: once faults stop, a cluster with a quorum becomes healthy, or reports `Stalled` with a command that makes it healthy.
//! The command is parsed from the message, so the text that an administrator copies is what is tested.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::world::Event::{DeleteClaim, Request, TogglePause};
use super::world::{Violation, World};
use crate::desired::claim::Claim;
use crate::observed::Task;
use crate::plan::{Stall, Step, plan};

/// Replacing and updating every one of seven members takes fewer steps.
const STEPS_MAX: usize = 1_000;
/// Longer than every timeout of the planner.
const IDLE: SignedDuration = SignedDuration::from_hours(1);

/// Who repairs the faults of a scenario.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    Automatic,
    /// An administrator runs the commands in the status.
    Advised,
}

pub struct Liveness {
    repair: Repair,
    /// States from which a healthy cluster was reached.
    verified: HashSet<u64>,
}

impl Liveness {
    pub fn new(repair: Repair) -> Self {
        Self { repair, verified: HashSet::new() }
    }

    /// Runs Kubernetes, the operator, the clock and the administrator, each only while those before it have nothing to do.
    pub fn check(&mut self, first: &World) -> Result<(), Violation> {
        if !first.keeps_quorum() {
            return Ok(());
        }
        let (mut world, mut now, mut has_waited) = (first.clone(), Timestamp::UNIX_EPOCH, false);
        let (mut path, mut last) = (Vec::new(), None);
        for _ in 0..STEPS_MAX {
            world = world.without_history();
            let key = BuildHasherDefault::<DefaultHasher>::default().hash_one((&world, now));
            if self.verified.contains(&key) {
                self.verified.extend(path);
                return Ok(());
            }
            path.push(key);
            if let Some(next) = world.environment().into_iter().next() {
                world = next;
                continue;
            }
            let observed = world.observe(None);
            let decision = last.insert(plan(&world.desired, &observed, now, 0));
            let is_idle = matches!(decision.step, Step::Steady | Step::Hibernated) && decision.stalled().is_none();
            if let Step::Act { action, .. } = &decision.step {
                (world, has_waited) = (world.act(&world.planned(action.clone(), &observed))?, false);
            } else if !world.endangered().is_empty() && !world.is_budget_closed() {
                return Err(Violation("evictions are allowed while a voter's PVC is terminating".to_owned()));
            } else if is_idle && is_healthy(&world) {
                self.verified.insert(key);
            } else if !has_waited {
                (now, has_waited) = (now + IDLE, true);
            } else {
                let mut stalls = decision.stalled().into_iter().chain(&decision.overdue);
                match stalls.find_map(|stall| follow(&world, stall, now)) {
                    Some(next) if self.repair == Repair::Advised => (world, has_waited) = (next, false),
                    _ => break,
                }
            }
        }
        let last = last.map(|decision| (decision.step, decision.overdue));
        Err(Violation(format!("the cluster does not become healthy: {last:?}\n{}", world.describe())))
    }
}

fn is_healthy(world: &World) -> bool {
    let is_tidy = world.pods.len() == world.desired.replicas as usize && !world.is_budget_closed();
    world.is_whole() && world.endangered().is_empty() && (world.desired.hibernated || is_tidy)
}

/// Runs the first command in the message that changes something.
fn follow(world: &World, stall: &Stall, now: Timestamp) -> Option<World> {
    let mut commands = stall.message.split('`').skip(1).step_by(2);
    commands.find_map(|command| match command.split(' ').collect::<Vec<_>>().as_slice() {
        ["echo", manifest, "|", "kubectl", "create", "-n", "team", "-f", "-"] => {
            let manifest: Value = serde_json::from_str(manifest.trim_matches('\'')).ok()?;
            let field = |name: &str| manifest["spec"]["replaceMember"][name].as_str();
            let task = Task::Replace { member: field("member")?.to_owned(), id: field("memberID")?.parse().ok()? };
            let mut world = world.after(Request(task));
            world.requests.last_mut()?.created_at = Some(now);
            Some(world)
        }
        ["kubectl", "delete", "pvc", "-n", "team", names @ .., "--wait=false"] => {
            names.iter().try_fold(world.clone(), |world, name| {
                let (kind, pod) = name.split_once('-')?;
                let claim = Claim::ALL.into_iter().find(|claim| claim.name() == kind)?;
                Some(world.after(DeleteClaim(claim, world.desired.ordinal(pod)?)))
            })
        }
        ["kubectl", "annotate", "-n", "team", "qc", "main", "quorate.io/paused-"] => Some(world.after(TogglePause)),
        _ => None,
    })
}
