//! What goes on beside each other, and what gives way to what: the one table of all concerns. A lane that waits, or in which a person has
//! to decide, holds up no other lane but where the table says so.

use super::{Context, Step};
use super::{
    backup_first, children, finalize, founding, identity, join, lost_nodes, maintain, marks, order, pending, quorum,
    rebalance, record, remove, replace, resize, restoration, scale, serving, space, template, tune, update,
};

/// What goes on beside the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Identity,
    Certificates,
    Children,
    Membership,
    /// The operation on a member while it waits for Kubernetes alone, and others go on.
    Pending,
    Settings,
    Storage,
    Maintenance,
    Backups,
}

/// What one lane says: what it does next, waits for, or is stalled by.
#[derive(Clone, Debug)]
pub struct Answer {
    pub lane: Lane,
    pub step: Step,
}

/// One thing that the operator looks after; each is one function, mostly of a file of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Concern {
    Renewal,
    Service,
    Owner,
    Members,
    Marks,
    Fences,
    Turns,
    Secrets,
    Services,
    Restoration,
    Pods,
    Founding,
    Record,
    Recovery,
    Quorum,
    LostNodes,
    Replacement,
    Leaving,
    Joining,
    Scaling,
    Orders,
    Limits,
    Timers,
    Growth,
    Templates,
    Update,
    Finalization,
    Rebalancing,
    Pending,
    Space,
    Defragmentation,
    EndedOrders,
    LastBackup,
}

/// A concern and its place.
pub(super) struct Row {
    pub concern: Concern,
    pub lane: Lane,
    /// What it sees to, for people.
    #[cfg_attr(not(test), allow(dead_code, reason = "the architecture page prints it, and a test compares them"))]
    pub what: &'static str,
    pub next: fn(Context<'_>) -> Option<Step>,
    /// Concerns of other lanes: while one of them acts, waits or is stalled, this one is not asked. To those above it in its own lane it
    /// gives way always.
    pub gives_way_to: &'static [Concern],
}

/// All concerns, the more urgent first: of those that may act the first does.
pub(super) static TABLE: [Row; 33] = {
    use Concern as C;
    use Lane::{Backups, Certificates, Children, Identity, Maintenance, Membership, Pending, Settings, Storage};
    const fn row(
        (concern, lane): (Concern, Lane),
        what: &'static str,
        next: fn(Context<'_>) -> Option<Step>,
        gives_way_to: &'static [Concern],
    ) -> Row {
        Row { concern, lane, what, next, gives_way_to }
    }
    [
        row(
            (C::Renewal, Certificates),
            "renews existing members' certificates, even while paused",
            children::renewal,
            &[],
        ),
        row((C::Service, Identity), "selects the pods that serve clients", serving::next, &[]),
        row((C::Owner, Identity), "checks volume ownership", identity::owner, &[]),
        row((C::Members, Identity), "detects copied volumes and unknown members", identity::members, &[]),
        row((C::Marks, Identity), "annotates objects that must survive", marks::next, &[]),
        row((C::Fences, Identity), "lifts fences that are no longer requested", order::fence::lift, &[]),
        row((C::Turns, Children), "aborts overdue pod replacements", template::late, &[C::Owner]),
        row((C::Secrets, Certificates), "issues CAs and certificates", children::secrets, &[C::Owner]),
        row((C::Services, Children), "applies Services and the PDB", children::services, &[C::Owner, C::Secrets]),
        row(
            (C::Restoration, Membership),
            "restores the first member's volume from a backup",
            restoration::next,
            &[C::Owner],
        ),
        row(
            (C::Pods, Children),
            "applies the StatefulSet and handles unschedulable pods",
            children::pods,
            &[C::Owner, C::Secrets, C::Restoration],
        ),
        row(
            (C::Founding, Membership),
            "bootstraps the cluster",
            founding::next,
            &[C::Owner, C::Members, C::Secrets, C::Services, C::Pods],
        ),
        row((C::Record, Membership), "records the membership", record::next, &[C::Owner, C::Members]),
        row(
            (C::Recovery, Membership),
            "recovers from permanent quorum loss, on request",
            order::recovery::next,
            &[C::Owner, C::Members],
        ),
        row((C::Quorum, Membership), "waits for a quorum", quorum::next, &[C::Owner, C::Members]),
        row(
            (C::LostNodes, Membership),
            "records when a member's node was deleted",
            lost_nodes::next,
            &[C::Owner, C::Members],
        ),
        row(
            (C::Replacement, Membership),
            "replaces voters that are corrupt or lost their volume or node",
            replace::next,
            &[C::Owner, C::Members],
        ),
        row((C::Leaving, Membership), "removes a member", remove::next, &[C::Owner, C::Members]),
        row((C::Joining, Membership), "adds a member", join::next, &[C::Owner, C::Members]),
        row((C::Scaling, Membership), "scales to `spec.replicas`", scale::next, &[C::Owner, C::Members]),
        row(
            (C::Orders, Membership),
            "runs `QuorateOperation`s",
            order::next,
            &[C::Owner, C::Members, C::Turns, C::Pods],
        ),
        row((C::Limits, Settings), "applies limits to running members", tune::limits, &[C::Owner]),
        row((C::Timers, Settings), "applies Raft timers to running members", tune::timers, &[C::Owner, C::Members]),
        row((C::Growth, Storage), "expands volumes", resize::next, &[C::Owner]),
        row(
            (C::Templates, Children),
            "records template revisions and recreates failed pods from the spec",
            template::next,
            &[C::Owner, C::Secrets],
        ),
        row(
            (C::Update, Membership),
            "performs rolling updates",
            update::next,
            &[C::Owner, C::Members, C::Turns, C::Secrets, C::Services, C::Pods, C::Timers, C::Templates],
        ),
        row(
            (C::Finalization, Membership),
            "finalizes upgrades",
            finalize::next,
            &[C::Owner, C::Members, C::Turns, C::Pods, C::Templates],
        ),
        row(
            (C::Rebalancing, Membership),
            "spreads a majority that a scale-in left on one node",
            rebalance::next,
            &[C::Owner, C::Members, C::Secrets, C::Services, C::Pods, C::Templates],
        ),
        row(
            (C::Pending, Pending),
            "reports waits that block no other operation",
            pending::next,
            &[C::Owner, C::Members, C::Leaving, C::Joining],
        ),
        row((C::Space, Maintenance), "handles full volumes and the quota", space::next, &[C::Owner, C::Members]),
        row(
            (C::Defragmentation, Maintenance),
            "defragments members",
            maintain::next,
            &[
                C::Owner,
                C::Members,
                C::Recovery,
                C::Quorum,
                C::Replacement,
                C::Leaving,
                C::Joining,
                C::Scaling,
                C::Orders,
            ],
        ),
        row(
            (C::EndedOrders, Maintenance),
            "deletes a `QuorateOperation` after its `ttlSecondsAfterFinished`",
            order::ended,
            &[C::Owner],
        ),
        row((C::LastBackup, Backups), "takes a backup before hibernation", backup_first::of_hibernation, &[C::Owner]),
    ]
};

/// What each lane says that is not through, the more urgent first.
pub(super) fn ask(context: Context<'_>) -> Vec<Answer> {
    ask_some(context, |_| true)
}

/// The same of some concerns, as if there were no others.
pub(super) fn ask_some(context: Context<'_>, is_asked: impl Fn(Concern) -> bool) -> Vec<Answer> {
    let mut spoke: Vec<(&Row, Step)> = Vec::new();
    for row in TABLE.iter().filter(|row| is_asked(row.concern)) {
        let is_held = |(other, _): &(&Row, Step)| other.lane == row.lane || row.gives_way_to.contains(&other.concern);
        if !spoke.iter().any(is_held)
            && let Some(step) = (row.next)(context)
        {
            spoke.push((row, step));
        }
    }
    spoke.into_iter().map(|(row, step)| Answer { lane: row.lane, step }).collect()
}

#[cfg(test)]
mod tests;
