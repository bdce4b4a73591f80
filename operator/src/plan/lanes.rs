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
            "certificates of members that exist, also while paused",
            children::renewal,
            &[],
        ),
        row((C::Service, Identity), "whom clients and evictions may count on", serving::next, &[]),
        row((C::Owner, Identity), "whose disks these are", identity::owner, &[]),
        row((C::Members, Identity), "members on copied disks, or that nobody added", identity::members, &[]),
        row((C::Marks, Identity), "marks on what has to survive", marks::next, &[]),
        row(
            (C::Fences, Identity),
            "members that are fenced, and nobody asks for that any more",
            order::fence::lift,
            &[],
        ),
        row((C::Turns, Children), "the turn of a pod that took too long", template::late, &[C::Owner]),
        row((C::Secrets, Certificates), "certificate authorities, and what they sign", children::secrets, &[C::Owner]),
        row((C::Services, Children), "Services and the disruption budget", children::services, &[C::Owner, C::Secrets]),
        row(
            (C::Restoration, Membership),
            "the first disk of a cluster that begins with a backup",
            restoration::next,
            &[C::Owner],
        ),
        row(
            (C::Pods, Children),
            "the StatefulSet, and pods that no node takes",
            children::pods,
            &[C::Owner, C::Secrets, C::Restoration],
        ),
        row(
            (C::Founding, Membership),
            "founding",
            founding::next,
            &[C::Owner, C::Members, C::Secrets, C::Services, C::Pods],
        ),
        row((C::Record, Membership), "the record of who is a member", record::next, &[C::Owner, C::Members]),
        row(
            (C::Recovery, Membership),
            "a new cluster of the survivor, where a quorum is lost for ever and a person says so",
            order::recovery::next,
            &[C::Owner, C::Members],
        ),
        row((C::Quorum, Membership), "a quorum", quorum::next, &[C::Owner, C::Members]),
        row(
            (C::LostNodes, Membership),
            "since when a member's node is gone",
            lost_nodes::next,
            &[C::Owner, C::Members],
        ),
        row(
            (C::Replacement, Membership),
            "voters that are corrupt or lost their disk or node",
            replace::next,
            &[C::Owner, C::Members],
        ),
        row((C::Leaving, Membership), "a member that leaves", remove::next, &[C::Owner, C::Members]),
        row((C::Joining, Membership), "a member that joins", join::next, &[C::Owner, C::Members]),
        row((C::Scaling, Membership), "as many members as the spec asks for", scale::next, &[C::Owner, C::Members]),
        row(
            (C::Orders, Membership),
            "what people ask for once, with a QuorateOperation",
            order::next,
            &[C::Owner, C::Members, C::Turns, C::Pods],
        ),
        row((C::Limits, Settings), "limits of running members", tune::limits, &[C::Owner]),
        row((C::Timers, Settings), "raft timers of running members", tune::timers, &[C::Owner, C::Members]),
        row((C::Growth, Storage), "the size of volumes", resize::next, &[C::Owner]),
        row(
            (C::Templates, Children),
            "what pods are made of; one that does not run is made anew from what the spec asks for",
            template::next,
            &[C::Owner, C::Secrets],
        ),
        row(
            (C::Update, Membership),
            "members that serve and whose pods are not what the spec asks for",
            update::next,
            &[C::Owner, C::Members, C::Turns, C::Secrets, C::Services, C::Pods, C::Timers, C::Templates],
        ),
        row(
            (C::Finalization, Membership),
            "when members use the features of a new version",
            finalize::next,
            &[C::Owner, C::Members, C::Turns, C::Pods, C::Templates],
        ),
        row(
            (C::Rebalancing, Membership),
            "a majority that a scale-in left on one node",
            rebalance::next,
            &[C::Owner, C::Members, C::Secrets, C::Services, C::Pods, C::Templates],
        ),
        row(
            (C::Pending, Pending),
            "what an operation waits for that holds up nobody else",
            pending::next,
            &[C::Owner, C::Members, C::Leaving, C::Joining],
        ),
        row((C::Space, Maintenance), "room on disks and below the quota", space::next, &[C::Owner, C::Members]),
        row(
            (C::Defragmentation, Maintenance),
            "databases that hold much of what was compacted",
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
            "a finished `QuorateOperation` whose `ttlSecondsAfterFinished` has passed",
            order::ended,
            &[C::Owner],
        ),
        row((C::LastBackup, Backups), "a backup before a hibernation", backup_first::of_hibernation, &[C::Owner]),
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
