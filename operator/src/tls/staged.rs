//! Keeps the Secrets of a plane in line with their issuers, and moves them to another CA without downtime. It applies while a source is
//! configured, and after a requested rotation; otherwise `rotation` does.
//!
//! A change of CA has three stages: verifiers trust the new CA too; the leaves are replaced; the old CA is dropped. Invariant: a stage starts
//! only after those who depend on the previous one have loaded it. Members report their CA bundles, and clients get a grace period.

use jiff::{SignedDuration, Timestamp};

use crate::desired::Desired;

use super::issuer::{Issuer, anchor_in, certificates, unusable};
use super::{Error, Held, LeafKind, Pair};

/// Time between two stages among members, in addition to their reports. It covers a member that loads its files during their update.
const PEER_DELAY: SignedDuration = SignedDuration::from_secs(10);
/// Time for the kubelet to update the Secret of members that verify no client, and so report no bundle.
const UNREPORTED_DELAY: SignedDuration = SignedDuration::from_mins(5);
/// Between two of the operator's pods.
const CLOCK_SKEW_MAX: SignedDuration = SignedDuration::from_mins(5);

/// On a leaf's Secret: when the last stage of a change of CA started.
pub(crate) const ANNOTATION_CHANGED_AT: &str = "quorate.io/ca-changed-at";

/// The Secret of a leaf.
#[derive(Clone)]
pub(crate) struct Stored {
    pub held: Held,
    /// When its last stage started.
    pub changed_at: Option<Timestamp>,
}

impl Stored {
    /// Whether this Secret trusts a CA, or has a leaf from a CA in `accepted`, that the earlier one lacks. Its readers then need a
    /// grace period.
    pub(crate) fn starts_stage_after(&self, earlier: &Stored, accepted: &str) -> bool {
        let trusted = certificates(&earlier.held.trust);
        certificates(&self.held.trust).iter().any(|ca| !trusted.contains(ca))
            || anchor_in(accepted, &self.held.leaf) != anchor_in(accepted, &earlier.held.leaf)
    }
}

/// A leaf's issuer and its current Secret.
#[derive(Clone, Copy)]
pub(crate) struct Side<'a> {
    pub issuer: &'a Issuer,
    pub stored: Option<&'a Stored>,
}

/// What to do with a Secret.
pub(crate) enum Next {
    Write(Stored, &'static str),
    /// It waits until all members have loaded their Secret.
    AwaitMembers,
    /// It waits for the Secrets of these `QuorateUser`s.
    AwaitUsers(Vec<String>),
    AwaitTime(Timestamp),
    Done,
}

/// The next step for the Secret of `kind`. `other` is its counterpart, or the same for peers. `is_loaded` says whether all members use the
/// current bundle of this plane.
pub(crate) fn next(
    desired: &Desired,
    kind: LeafKind,
    (own, other): (Side<'_>, Side<'_>),
    is_loaded: bool,
    now: Timestamp,
) -> Result<Next, Error> {
    let mut wanted = other.issuer.anchors.clone();
    if kind == LeafKind::Server && desired.certificates.trusts_server_issuer {
        wanted.extend(own.issuer.anchors.iter().filter(|anchor| !other.issuer.anchors.contains(anchor)).cloned());
    }
    let write = |leaf, trust: Vec<String>, changed_at, why| {
        Ok(Next::Write(Stored { held: Held { leaf, trust: trust.concat() }, changed_at }, why))
    };
    let successor = own.issuer.successor(desired, kind, own.stored.map(|stored| &stored.held.leaf), now)?;
    let Some(Stored { held, changed_at }) = own.stored else {
        return successor.map_or(Ok(Next::Done), |leaf| write(leaf, wanted, Some(now), "it is missing or incomplete"));
    };
    let (trusted, others) = (certificates(&held.trust), other.stored);
    let missing: Vec<String> = wanted.iter().filter(|anchor| !trusted.contains(anchor)).cloned().collect();
    if !missing.is_empty() {
        return write(held.leaf.clone(), [trusted, missing].concat(), Some(now), "it must trust a new CA");
    }
    let delay = match kind {
        LeafKind::Peer => PEER_DELAY,
        LeafKind::Client if !desired.tls.require_client_certificates => {
            desired.certificates.grace.max(UNREPORTED_DELAY)
        }
        _ => desired.certificates.grace,
    };
    let due = others.and_then(|other| other.changed_at).map(|at| at + delay).filter(|due| now < *due);
    let has_moved = |other_stored: &Stored| other.issuer.anchor_of(&other_stored.held.leaf).is_some();
    if let Some(leaf) = successor {
        let anchor = own.issuer.anchor_of(&leaf);
        if anchor == own.issuer.anchor_of(&held.leaf) {
            return write(leaf, trusted, *changed_at, "its certificate is renewed");
        }
        let is_trusted =
            |other: &Stored| anchor.as_ref().is_some_and(|anchor| certificates(&other.held.trust).contains(anchor));
        return match due {
            // Waiting protects no connection if the current leaf is rejected anyway.
            _ if unusable(&held.leaf, now).is_some() => write(leaf, trusted, Some(now), "its certificate is unusable"),
            _ if !others.is_none_or(is_trusted) || !is_loaded => Ok(Next::AwaitMembers),
            // The members at another site report nothing here. All sites use this order, so one may start up to a grace period later.
            _ if kind == LeafKind::Client && desired.group.is_some() && !others.is_none_or(has_moved) => {
                Ok(Next::AwaitMembers)
            }
            // Otherwise members verify the client certificate, and have reported that they can.
            Some(due) if kind != LeafKind::Client || desired.group.is_some() => Ok(Next::AwaitTime(due)),
            _ => {
                // The comment changes the bundle's hash, by which members show that they have loaded this leaf.
                let comment = (kind != LeafKind::Client).then(|| format!("# The certificate was replaced at {now}.\n"));
                write(
                    leaf,
                    trusted.into_iter().chain(comment).collect(),
                    Some(now),
                    "its certificate moves to the new CA",
                )
            }
        };
    }
    match due {
        _ if trusted.iter().all(|anchor| wanted.contains(anchor)) => Ok(Next::Done),
        _ if !is_loaded || !others.is_some_and(has_moved) => Ok(Next::AwaitMembers),
        Some(due) => Ok(Next::AwaitTime(due)),
        None => write(held.leaf.clone(), wanted, *changed_at, "it no longer trusts the old CA"),
    }
}

/// The Secret of each `QuorateUser`, with a description for the status; `None` if it is missing or cannot be read.
pub(crate) type UserSecrets = Vec<(String, Option<Stored>)>;

/// What a write to the server's Secret must wait for. Each user's Secret is another counterpart, with a separate grace period.
pub(crate) fn await_users(
    desired: &Desired,
    (server, root): (Side<'_>, Side<'_>),
    users: &UserSecrets,
    now: Timestamp,
) -> Result<Option<Next>, Error> {
    let (mut lagging, mut due) = (Vec::new(), None);
    let unknown = Held { leaf: Pair { certificate: String::new(), key: String::new() }, trust: String::new() };
    for (name, stored) in users {
        let mut stored = stored.clone().unwrap_or(Stored { held: unknown.clone(), changed_at: None });
        let stays_trusted =
            desired.certificates.trusts_server_issuer && server.issuer.anchor_of(&stored.held.leaf).is_some();
        if let Some(root) = root.stored.filter(|_| stays_trusted || !desired.tls.require_client_certificates) {
            stored.held.leaf = root.held.leaf.clone();
        }
        // The user's namespace can edit the annotation.
        stored.changed_at.take_if(|at| *at > now + CLOCK_SKEW_MAX);
        match next(desired, LeafKind::Server, (server, Side { stored: Some(&stored), ..root }), true, now)? {
            Next::AwaitTime(at) => due = due.max(Some(at)),
            Next::AwaitMembers | Next::AwaitUsers(_) => lagging.push(name.clone()),
            Next::Write(..) | Next::Done => {}
        }
    }
    Ok(if lagging.is_empty() { due.map(Next::AwaitTime) } else { Some(Next::AwaitUsers(lagging)) })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::plan::fixture;
    use crate::tls::{Plane, authority, leaf, signer};

    type Secrets = BTreeMap<LeafKind, Stored>;

    const START: Timestamp = Timestamp::constant(1_800_000_000, 0);
    const STEP: SignedDuration = SignedDuration::from_secs(600);

    /// The issuers of the presented certificate and of the client's.
    fn issuers(desired: &Desired, plane: Plane, is_supplied: bool) -> [Issuer; 2] {
        let [own, foreign] = [(); 2].map(|()| authority(desired, plane, START).unwrap());
        let signing = Issuer::signing(own, "", START).unwrap();
        let supplied = leaf(desired, plane.presented(), &foreign, START).unwrap();
        let supplying = Issuer::supplying(desired, plane.presented(), supplied, &foreign.certificate, START).unwrap();
        [if is_supplied { supplying } else { signing.clone() }, signing]
    }

    fn accepts(verifier: &Stored, presenter: &Stored) -> bool {
        signer(&presenter.held.leaf.certificate, &verifier.held.trust).is_some()
    }

    /// Members load their Secret at random times. The client loads its own just within the grace period.
    fn change_ca(plane: Plane, seed: u64) {
        let (desired, mut random) = (fixture::desired(3), rand::rngs::StdRng::seed_from_u64(seed));
        let (presented, mut now) = (plane.presented(), START);
        let kinds: Vec<LeafKind> = std::iter::once(presented).chain(presented.counterpart()).collect();
        let (mut secrets, mut members, mut history) = (Secrets::new(), Vec::<Stored>::new(), Vec::<Secrets>::new());
        for _ in 0..3 {
            let issuers = issuers(&desired, plane, random.random());
            let issuer = |kind| &issuers[usize::from(kind == LeafKind::Client)];
            let is_done = (0..200).any(|_| {
                let mut is_done = true;
                for &kind in &kinds {
                    let side = |kind| Side { issuer: issuer(kind), stored: secrets.get(&kind) };
                    let is_loaded = members.iter().all(|member| member.held.trust == secrets[&presented].held.trust);
                    let step =
                        next(&desired, kind, (side(kind), side(kind.counterpart().unwrap_or(kind))), is_loaded, now);
                    is_done &= matches!(step, Ok(Next::Done));
                    if let Next::Write(stored, _) = step.unwrap() {
                        secrets.insert(kind, stored);
                    }
                }
                members.resize(3, secrets[&presented].clone());
                members[random.random_range(0..3)] = secrets[&presented].clone();
                history.push(secrets.clone());
                let stale = &history
                    [history.len().saturating_sub((desired.certificates.grace.as_secs() / STEP.as_secs()) as usize)];
                let others: Vec<&Stored> = match plane {
                    Plane::Peers => members.iter().collect(),
                    _ => vec![&stale[&LeafKind::Client], &secrets[&LeafKind::Client]],
                };
                for (member, other) in members.iter().flat_map(|member| others.iter().map(move |other| (member, other)))
                {
                    assert!(accepts(member, other) && accepts(other, member), "seed {seed}, {plane:?} at {now}");
                }
                now += STEP;
                is_done
            });
            assert!(is_done, "seed {seed}: the rotation does not end");
            assert!(
                secrets.values().all(|stored| certificates(&stored.held.trust).len() == 1),
                "an old CA is still trusted"
            );
        }
    }

    #[test]
    fn all_parties_accept_each_other_throughout_a_change_of_ca() {
        (0..4).for_each(|seed| Plane::CONFIGURABLE.into_iter().for_each(|plane| change_ca(plane, seed)));
    }

    #[test]
    fn a_supplied_certificate_is_checked_before_it_is_used() {
        let desired = fixture::desired(3);
        let [ca, other] = [(); 2].map(|()| authority(&desired, Plane::Peers, START).unwrap());
        let of = |kind| leaf(&desired, kind, &ca, START).unwrap();
        let late = START + SignedDuration::from_hours(24 * 100);
        for (leaf, bundle, now, expected) in [
            (of(LeafKind::Peer), &other.certificate, START, "does not chain"),
            (of(LeafKind::Peer), &ca.certificate, late, "is valid only from"),
            (of(LeafKind::Server), &ca.certificate, START, "clientAuth"),
            (of(LeafKind::Client), &ca.certificate, START, "*.main-peers.team.svc"),
            (Pair { key: other.key.clone(), ..of(LeafKind::Peer) }, &ca.certificate, START, "tls.key"),
        ] {
            let error = Issuer::supplying(&desired, LeafKind::Peer, leaf, bundle, now).err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
        assert!(Issuer::signing(of(LeafKind::Peer), "", START).err().unwrap().contains("not a CA"));
    }
}
