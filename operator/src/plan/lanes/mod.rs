//! The table of all concerns: which run concurrently, and which yield to which. A lane that waits or is stalled blocks
//! another lane only where the table says so.

use super::{
    Context, Step, annotations, backup_first, bootstrap, certificates, children, divergence, finalize, identity, join,
    lost_nodes, maintain, migrate, pending, quorum, rebalance, record, remove, replace, request, resize, restore,
    scale, serving, settings, space, template, tune, update,
};

/// A group of concerns that runs concurrently with the other groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Identity,
    Certificates,
    Children,
    Membership,
    /// An operation that waits only for Kubernetes, while other operations continue.
    Pending,
    Settings,
    Authentication,
    Storage,
    Maintenance,
    Backups,
}

/// The next step of one lane: an action, a wait or a stall.
#[derive(Clone, Debug)]
pub struct LaneStep {
    pub lane: Lane,
    pub step: Step,
}

/// One responsibility of the operator. Each is one function, usually in a separate file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Concern {
    Renewal,
    Service,
    Owner,
    Members,
    Annotations,
    Fences,
    Turns,
    Secrets,
    Issuers,
    Services,
    Restore,
    Pods,
    InPlaceRestore,
    Bootstrap,
    Record,
    Recovery,
    Quorum,
    Divergence,
    LostNodes,
    Replacement,
    Leaving,
    Joining,
    Scaling,
    Requests,
    Limits,
    LogLevel,
    LeaderPreference,
    Timers,
    Authentication,
    Claims,
    Growth,
    Templates,
    Update,
    Finalization,
    Rebalancing,
    Migration,
    Pending,
    Space,
    Defragmentation,
    EndedRequests,
    LastBackup,
}

/// A row of the table.
pub(super) struct Row {
    pub concern: Concern,
    pub lane: Lane,
    /// Description for the architecture page.
    #[cfg_attr(not(test), allow(dead_code, reason = "the architecture page prints it, and a test compares them"))]
    pub what: &'static str,
    pub next: fn(Context<'_>) -> Option<Step>,
    /// Concerns in other lanes that take precedence: this one is skipped while any of them acts, waits or is stalled.
    /// It always yields to the concerns above it in its own lane.
    pub gives_way_to: &'static [Concern],
}

/// All concerns in order of priority. The first one that can act does so.
pub(super) static TABLE: [Row; 41] = {
    use Concern as C;
    use Lane::{
        Authentication, Backups, Certificates, Children, Identity, Maintenance, Membership, Pending, Settings, Storage,
    };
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
        row((C::Annotations, Identity), "annotates objects that must survive", annotations::next, &[]),
        row((C::Fences, Identity), "lifts fences that are no longer requested", request::fence::lift, &[]),
        row((C::Turns, Children), "aborts overdue pod replacements", template::late, &[C::Owner]),
        row((C::Secrets, Certificates), "issues CAs and certificates", children::secrets, &[C::Owner]),
        row(
            (C::Issuers, Certificates),
            "requests certificates from cert-manager, and reports unusable sources",
            certificates::next,
            &[C::Owner],
        ),
        row(
            (C::Services, Children),
            "applies Services, the PDB and the NetworkPolicy",
            children::services,
            &[C::Owner, C::Secrets],
        ),
        row((C::Restore, Membership), "restores the first member's volume from a backup", restore::next, &[C::Owner]),
        row(
            (C::Pods, Children),
            "applies the StatefulSet and handles unschedulable pods",
            children::pods,
            &[C::Owner, C::Secrets, C::Restore],
        ),
        row(
            (C::InPlaceRestore, Backups),
            "restores a running cluster from a backup, on request",
            request::restore::next,
            &[C::Owner],
        ),
        row(
            (C::Bootstrap, Membership),
            "bootstraps the cluster",
            bootstrap::next,
            &[C::Owner, C::Members, C::Secrets, C::Services, C::Pods],
        ),
        row((C::Record, Membership), "records the membership", record::next, &[C::Owner, C::Members]),
        row(
            (C::Recovery, Membership),
            "recovers from permanent quorum loss, on request",
            request::recovery::next,
            &[C::Owner, C::Members],
        ),
        row((C::Quorum, Membership), "waits for a quorum", quorum::next, &[C::Owner, C::Members]),
        row(
            (C::Divergence, Membership),
            "waits until a majority has the same data",
            divergence::next,
            &[C::Owner, C::Members],
        ),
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
        row(
            (C::Scaling, Membership),
            "scales to `spec.replicas`",
            scale::next,
            &[C::Owner, C::Members, C::InPlaceRestore],
        ),
        row(
            (C::Requests, Membership),
            "runs `QuorateOperation`s",
            request::next,
            &[C::Owner, C::Members, C::Turns, C::Pods, C::InPlaceRestore],
        ),
        row((C::Limits, Settings), "applies limits to running members", tune::limits, &[C::Owner]),
        row((C::LogLevel, Settings), "applies the log level to running members", settings::log_level, &[C::Owner]),
        row(
            (C::LeaderPreference, Settings),
            "applies the leader zones to running members",
            settings::leader_preference,
            &[C::Owner],
        ),
        row((C::Timers, Settings), "applies Raft timers to running members", tune::timers, &[C::Owner, C::Members]),
        row(
            (C::Authentication, Authentication),
            "enables or disables authentication",
            settings::auth,
            &[C::Owner, C::Members],
        ),
        row(
            (C::Claims, Storage),
            "updates the volume claim templates and the metadata of PVCs",
            migrate::claims,
            &[C::Owner, C::Members],
        ),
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
            (C::Migration, Membership),
            "replaces members whose volumes have another class or are too large",
            migrate::members,
            &[C::Owner, C::Members, C::Secrets, C::Services, C::Pods, C::Claims, C::Templates],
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
                C::Divergence,
                C::Replacement,
                C::Leaving,
                C::Joining,
                C::Scaling,
                C::Requests,
            ],
        ),
        row(
            (C::EndedRequests, Maintenance),
            "deletes a `QuorateOperation` after its `ttlSecondsAfterFinished`",
            request::ended,
            &[C::Owner],
        ),
        row((C::LastBackup, Backups), "takes a backup before hibernation", backup_first::of_hibernation, &[C::Owner]),
    ]
};

/// The step of each lane that has unfinished work, in order of priority.
pub(super) fn ask(context: Context<'_>) -> Vec<LaneStep> {
    ask_some(context, |_| true)
}

/// Like `ask`, but for a subset of the concerns, ignoring all others.
pub(super) fn ask_some(context: Context<'_>, is_asked: impl Fn(Concern) -> bool) -> Vec<LaneStep> {
    let mut active: Vec<(&Row, Step)> = Vec::new();
    for row in TABLE.iter().filter(|row| is_asked(row.concern)) {
        let is_blocker =
            |(other, _): &(&Row, Step)| other.lane == row.lane || row.gives_way_to.contains(&other.concern);
        if !active.iter().any(is_blocker)
            && let Some(step) = (row.next)(context)
        {
            active.push((row, step));
        }
    }
    active.into_iter().map(|(row, step)| LaneStep { lane: row.lane, step }).collect()
}

#[cfg(test)]
mod tests;
