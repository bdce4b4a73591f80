//! The condition `CertificatesReady`.

use crate::desired::certificates::Source;
use crate::observed::{Bundles, Child, Drift};
use crate::reason::ConditionReason as Reason;
use crate::tls::{LeafKind, Plane, SecretKind};

use super::View;

/// The status, reason and message.
pub(super) fn condition(view: &View<'_>) -> (bool, Reason, String) {
    let (desired, observed) = (view.desired, view.observed);
    // The CAs belong with the volumes. Reporting a conflict would advise deleting them, which breaks clients' trust.
    if observed.record.record().is_some_and(|record| record.owner_uid != desired.uid) {
        let message = "the retained volumes and their CAs have not been adopted or discarded yet";
        return verdict(false, Reason::AwaitOwner, message);
    }
    let secrets = observed.drift.iter().filter(|drift| matches!(drift.child, Child::Secret(_)));
    let why = |drift: &Drift| format!("{}: {}", drift.child.name(desired), drift.reason);
    // A conflict names the Secret itself.
    let open: Vec<String> = secrets.map(|drift| drift.conflict.clone().unwrap_or_else(|| why(drift))).collect();
    if !open.is_empty() {
        let remedy = if desired.paused { "; a lost CA is replaced when the cluster is unpaused" } else { "" };
        return verdict(false, Reason::Issuing, format!("{}{remedy}", open.join(", ")));
    }
    if let Some(problem) = observed.trust.problems.first() {
        return verdict(false, Reason::Issuing, problem.message.clone());
    }
    let is_supplied = |name: &String| {
        Plane::CONFIGURABLE.iter().any(|plane| matches!(plane.source(desired), Source::Ca(ca) if ca == name))
    };
    if let Some(ca) = view.certificates.iter().find(|one| one.renew_at.0 <= view.now && is_supplied(&one.name)) {
        let message = format!(
            "the CA in Secret {} expires at {}, and all its certificates with it: renew it",
            ca.name, ca.not_after.0
        );
        return verdict(false, Reason::AuthorityExpiring, message);
    }
    if let Some(awaited) = observed.trust.rotations.values().next() {
        return verdict(true, Reason::Rotating, format!("a CA is being replaced: {awaited}"));
    }
    let wanted = &observed.trust.bundles;
    let differs = |wanted: &str, has: &str| !wanted.is_empty() && !has.is_empty() && wanted != has;
    let is_behind = |has: &Bundles| differs(&wanted.peers, &has.peers) || differs(&wanted.clients, &has.clients);
    let members =
        observed.members.iter().filter(|(_, seen)| seen.state().is_some_and(|state| is_behind(&state.bundles)));
    let behind: Vec<String> = members.map(|(ordinal, _)| desired.pod(*ordinal)).collect();
    if !behind.is_empty() {
        let why = "may reject new certificates until the kubelet updates the mounted CAs, which takes up to two minutes; if it takes longer, delete the pod";
        return verdict(false, Reason::AwaitMembers, format!("{} {why}", behind.join(", ")));
    }
    let Some(at) = observed.trust.replaced_at else {
        return verdict(true, Reason::AllIssued, "every certificate is issued and current");
    };
    let files = SecretKind::Leaf(LeafKind::Client).name(desired);
    let message = format!(
        "every certificate is issued and current; the client CA was replaced at {at}: clients that have not reloaded the files of Secret {files} since then must do so now"
    );
    verdict(true, Reason::AuthorityReplaced, message)
}

fn verdict(holds: bool, reason: Reason, message: impl Into<String>) -> (bool, Reason, String) {
    (holds, reason, message.into())
}
