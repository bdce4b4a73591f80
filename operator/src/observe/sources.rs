//! Determines the issuers of a cluster's certificates from its Secrets, and the next stage of each Secret that `tls::staged` manages.

use jiff::Timestamp;
use serde_json::Value;

use super::secrets::{LEAF_CERTIFICATE, PRIVATE_KEY, ROTATED_BY, Secrets, TRUST, text_of};
use crate::desired::Desired;
use crate::desired::certificates::Source;
use crate::observed::{Child, Drift, Observed, SourceProblem};
use crate::tls::issuer::Issuer;
use crate::tls::staged::{self, Next, Side, Stored};
use crate::tls::{self, LeafKind, Pair, Plane, SecretKind};
use crate::users::secret::{ClusterTls, External};

/// The pods whose members do not report the current CA bundle of a plane. A member without client certificates reports none.
fn lagging(desired: &Desired, observed: &Observed, plane: Plane) -> Vec<String> {
    let of = |bundles: &crate::observed::Bundles| {
        if plane == Plane::Peers { bundles.peers.clone() } else { bundles.clients.clone() }
    };
    let has_loaded = |ordinal: &u32| {
        let loaded = observed.members.get(ordinal).and_then(|member| member.state()).map(|state| of(&state.bundles));
        loaded.is_some_and(|loaded| loaded.is_empty() || loaded == of(&observed.trust.bundles))
    };
    observed.pods.keys().filter(|ordinal| !has_loaded(ordinal)).map(|ordinal| desired.pod(*ordinal)).collect()
}

/// Why cert-manager has not issued a Certificate's current spec.
pub(crate) fn not_issued(name: &str, certificate: &Value) -> Option<SourceProblem> {
    let conditions = || certificate["status"]["conditions"].as_array().into_iter().flatten();
    let of = |kind: &str| conditions().find(|one| one["type"] == kind);
    if of("Ready").is_some_and(|ready| {
        ready["status"] == "True" && ready["observedGeneration"] == certificate["metadata"]["generation"]
    }) {
        return None;
    }
    let why = of("Issuing").or(of("Ready")).and_then(|one| one["message"].as_str()).unwrap_or("it has no status");
    let message = format!(
        "waiting for cert-manager to issue Certificate {name} ({why}); see `kubectl describe certificaterequests`"
    );
    Some(SourceProblem { message, is_pending: true })
}

impl Secrets {
    pub(crate) fn stored(&self, leaf: LeafKind) -> Option<Stored> {
        Some(Stored { held: self.held(leaf)?, changed_at: self.changed_at(leaf) })
    }

    /// The issuer of a leaf. `Ok(None)` while the operator's own CA is missing or corrupt, which the operator repairs.
    fn issuer(&self, desired: &Desired, leaf: LeafKind, now: Timestamp) -> Result<Option<Issuer>, SourceProblem> {
        let (plane, source) = (leaf.plane(), leaf.plane().source(desired));
        let signs = matches!(source, Source::Ca(_));
        let Some(name) = plane.source_secret(desired).filter(|_| signs || leaf != LeafKind::Client) else {
            return Ok(self.authority(plane).and_then(|authority| Issuer::signing(authority, "", now).ok()));
        };
        let Some(secret) = self.source(plane) else {
            let is_pending = matches!(source, Source::CertManager(_));
            let remedy = if is_pending { "waiting for cert-manager" } else { "create it, or correct spec.tls" };
            return Err(SourceProblem { message: format!("Secret {name} does not exist: {remedy}"), is_pending });
        };
        let [certificate, key, bundle] =
            [LEAF_CERTIFICATE, PRIVATE_KEY, TRUST].map(|key| text_of(secret, key).unwrap_or_default());
        let issuer = match signs {
            true if leaf == LeafKind::Server => Issuer::signing(Pair { certificate, key }, &bundle, now),
            true => Issuer::signing(Pair { certificate, key }, "", now).map(Issuer::narrowed),
            false => Issuer::supplying(desired, leaf, Pair { certificate, key }, &bundle, now),
        };
        issuer
            .and_then(|issuer| issuer.permitting(desired, leaf, now))
            .map(Some)
            .map_err(|why| SourceProblem { message: format!("cannot use Secret {name}: {why}"), is_pending: false })
    }

    /// The issuer of users' certificates, once all members trust it.
    fn user_issuer(&self, desired: &Desired, observed: &Observed, now: Timestamp) -> Option<Issuer> {
        let issuer = self.issuer(desired, LeafKind::Client, now).ok()??;
        // The certificate of root moves to a new CA only after the members have loaded it, so a member that is down delays no renewal.
        let is_verified = self.held(LeafKind::Client).is_some_and(|root| issuer.anchor_of(&root.leaf).is_some());
        let is_trusted = self.held(LeafKind::Server)?.trust.contains(issuer.anchors.first()?.trim());
        let is_loaded = desired.group.is_none() && lagging(desired, observed, Plane::Clients).is_empty();
        (is_trusted && (is_verified || is_loaded)).then_some(issuer)
    }

    /// What this cluster alone contributes to its users' Secrets.
    pub(crate) fn for_users(&self, desired: &Desired, observed: &Observed, now: Timestamp) -> ClusterTls {
        let server = self.held(LeafKind::Server);
        let has_external = desired.certificates.trusts_server_issuer
            && matches!(Plane::Clients.source(desired), Source::CertManager(_));
        let external =
            has_external.then(|| self.issuer(desired, LeafKind::Server, now).ok()?).flatten().map(|issuer| {
                // In a group, the other clusters get the grace period that precedes the new server certificate.
                let is_trusted = server.as_ref().is_some_and(|server| {
                    issuer.anchors.iter().all(|anchor| server.trust.contains(anchor.trim()))
                        && (desired.group.is_none() || issuer.anchor_of(&server.leaf).is_some())
                });
                External {
                    is_trusted: is_trusted && lagging(desired, observed, Plane::Clients).is_empty(),
                    issuer,
                    issued: Default::default(),
                }
            });
        ClusterTls {
            bundle: self.held(LeafKind::Client).map(|root| root.trust),
            issuer: self.user_issuer(desired, observed, now),
            server,
            external,
            has_group_service: false,
        }
    }

    /// The next step for each leaf of a staged plane; none while the operator's CA is unusable.
    pub(crate) fn stages(
        &self,
        desired: &Desired,
        observed: &Observed,
        plane: Plane,
        now: Timestamp,
    ) -> Result<Vec<(LeafKind, Next)>, SourceProblem> {
        let (is_loaded, mut steps) = (lagging(desired, observed, plane).is_empty(), Vec::new());
        for leaf in plane.leaves() {
            let other = leaf.counterpart().unwrap_or(leaf);
            let Some((own_issuer, other_issuer)) =
                self.issuer(desired, leaf, now)?.zip(self.issuer(desired, other, now)?)
            else {
                return Ok(Vec::new());
            };
            let (own, other) = (self.stored(leaf), self.stored(other));
            let sides = (
                Side { issuer: &own_issuer, stored: own.as_ref() },
                Side { issuer: &other_issuer, stored: other.as_ref() },
            );
            let step = staged::next(desired, leaf, sides, is_loaded, now).and_then(|step| match (leaf, &step) {
                (LeafKind::Server, Next::Write(..)) => {
                    Ok(staged::await_users(desired, sides, &self.users, now)?.unwrap_or(step))
                }
                _ => Ok(step),
            });
            steps.push((leaf, step.map_err(|error| SourceProblem { message: error.to_string(), is_pending: false })?));
        }
        // The time marks the Secrets as staged. It stays while there is another source, so that a return to the operator's CA is staged too.
        if *plane.source(desired) == Source::Operator && steps.iter().all(|(_, step)| matches!(step, Next::Done)) {
            for (leaf, step) in &mut steps {
                if let Some(stored) = self.stored(*leaf).filter(|stored| stored.changed_at.is_some()) {
                    *step = Next::Write(Stored { changed_at: None, ..stored }, "its change of CA is complete");
                }
            }
        }
        Ok(steps)
    }

    /// Whether the next stage of the server's Secret is due, unless the Secrets of the `QuorateUser`s delay it.
    pub(super) fn depends_on_users(&self, desired: &Desired, observed: &Observed, now: Timestamp) -> bool {
        let is_due = |step: &(LeafKind, Next)| matches!(step, (LeafKind::Server, Next::Write(..)));
        desired.auth.is_some()
            && desired.tls.client
            && self.is_staged(desired, Plane::Clients)
            && self.stages(desired, observed, Plane::Clients, now).is_ok_and(|steps| steps.iter().any(is_due))
    }

    /// Adds the Secrets that must be written, the rotations in progress, and the problems of sources.
    pub(super) fn observe_stages(&self, desired: &Desired, observed: &mut Observed, now: Timestamp) {
        let is_needed = |plane: &Plane| tls::needed(desired).contains(&SecretKind::Authority(*plane));
        for plane in Plane::CONFIGURABLE.into_iter().filter(|plane| is_needed(plane) && self.is_staged(desired, *plane))
        {
            observed
                .trust
                .rotated_by
                .extend(self.text(SecretKind::Authority(plane), ROTATED_BY).map(|uid| (plane, uid)));
            let (steps, mut awaited) = (self.stages(desired, observed, plane, now), Vec::new());
            let steps = steps.unwrap_or_else(|problem| {
                awaited.push(problem.message.clone());
                observed.trust.problems.push(problem);
                Vec::new()
            });
            let mut times = Vec::new();
            for (leaf, step) in steps {
                let child = Child::Secret(SecretKind::Leaf(leaf));
                match step {
                    Next::Write(_, why) => {
                        awaited.push("the Secrets are being updated".to_owned());
                        // An earlier entry is a conflict or an adoption.
                        if observed.drift.iter().all(|drift| drift.child != child) {
                            observed.drift.push(Drift { child, reason: why.to_owned(), conflict: None });
                        }
                    }
                    Next::AwaitTime(due) => times.push(due),
                    Next::AwaitUsers(users) => {
                        let hint = desired
                            .group
                            .as_ref()
                            .map_or("", |_| ", and CertificatesReady of the group's other clusters");
                        awaited.push(format!("waiting for the Secrets of {}; see UsersReady{hint}", users.join(", ")))
                    }
                    Next::AwaitMembers => awaited.push(match lagging(desired, observed, plane).as_slice() {
                        [] => "waiting for the next stage".to_owned(),
                        pods => format!("waiting for {} to load the new certificates", pods.join(", ")),
                    }),
                    Next::Done => {}
                }
            }
            let remedy = if plane == Plane::Clients { "; clients must reload their Secrets before then" } else { "" };
            let timed = times.into_iter().min().map(|due| format!("the next stage starts at {due:.0}{remedy}"));
            observed.trust.rotations.extend(timed.or(awaited.into_iter().next()).map(|awaited| (plane, awaited)));
        }
    }
}
