//! CA rotation. A CA that is lost, corrupt or about to expire gets a successor with a new key. Its leaves stay in use
//! until they are renewed, and both CAs are trusted until then, so members and clients need not switch at the same
//! moment.
//!
//! Invariant: whichever Secret is lost next, every party that must accept a leaf trusts its issuer. Members and clients
//! have their CA bundles in separate Secrets, so each Secret is built with regard to the other, and a leaf that the
//! other side would reject is reissued.

use jiff::Timestamp;
use x509_parser::certificate::X509Certificate;
use x509_parser::pem::Pem;

use crate::desired::Desired;

use super::key::Key;
use super::{Authority, Error, LeafKind, Pair, issue, lacks, life, names};

/// The first and the last line of each certificate in a PEM text.
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// The contents of a leaf's Secret.
#[derive(Clone)]
pub struct Held {
    pub leaf: Pair,
    /// The CA bundle.
    pub trust: String,
}

/// The desired contents of a leaf's Secret. `other` is the Secret of its [counterpart](LeafKind::counterpart).
pub fn rotate(
    desired: &Desired,
    kind: LeafKind,
    authority: &Authority,
    held: Option<Held>,
    other: Option<&Held>,
    now: Timestamp,
) -> Result<Held, Error> {
    let trust = trusted(authority, held.as_ref(), other);
    let is_sound =
        |held: &Held| accepted(held, other, authority).is_some() && worn(desired, kind, &held.leaf, now).is_none();
    let leaf = match held.filter(is_sound) {
        Some(held) => held.leaf,
        None => issue::leaf(desired, kind, authority, now)?,
    };
    Ok(Held { leaf, trust })
}

/// Why a leaf's Secret must be rewritten, if it must.
pub fn outdated(
    desired: &Desired,
    kind: LeafKind,
    authority: &Authority,
    held: &Held,
    other: Option<&Held>,
    now: Timestamp,
) -> Option<String> {
    if !trusts(&held.trust, authority) {
        return Some("its CA changed".to_owned());
    }
    let is_rejected = || is_ours(&held.leaf.certificate, authority) && accepted(held, other, authority).is_none();
    let rejected = || is_rejected().then(|| "its issuer is not trusted".to_owned());
    // The clients' bundle is kept until their certificate is renewed, because members may still present old leaves.
    let is_too_much = || kind == LeafKind::Server && has_obsolete(authority, held, other);
    let obsolete = || is_too_much().then(|| "it trusts a CA that has no certificates in use".to_owned());
    worn(desired, kind, &held.leaf, now).or_else(rejected).or_else(obsolete)
}

/// The CA bundle for a Secret: the current CA, and the issuers of its own leaf and its counterpart's.
fn trusted(authority: &Authority, held: Option<&Held>, other: Option<&Held>) -> String {
    // Other parties may still present the previous leaf.
    let own = held.and_then(|held| accepted(held, other, authority));
    // A user-supplied CA of the other side is not trusted here.
    let other_of_ours = other.filter(|other| is_ours(&other.leaf.certificate, authority));
    let shown = other_of_ours.and_then(|other| accepted(other, held, authority));
    let mut trust = authority.certificate.clone();
    for earlier in own.iter().chain(&shown) {
        if !trust.contains(earlier.trim()) {
            trust = format!("{}\n{earlier}", trust.trim());
        }
    }
    trust
}

/// The issuer of a leaf, unless the other side does not trust it.
fn accepted(held: &Held, other: Option<&Held>, authority: &Authority) -> Option<String> {
    let by = |trust: &str| signer(&held.leaf.certificate, trust);
    let signer = by(&held.trust).or_else(|| by(&other?.trust))?;
    // A Secret that lacks the current CA is about to be rewritten, and will then trust the issuer.
    let accepts = |other: &Held| !trusts(&other.trust, authority) || other.trust.contains(signer.trim());
    other.is_none_or(accepts).then_some(signer)
}

/// Whether an old CA is still trusted although all its leaves were deleted, possibly because its key is compromised.
fn has_obsolete(authority: &Authority, held: &Held, other: Option<&Held>) -> bool {
    let Some(other) = other.filter(|other| trusts(&other.trust, authority)) else { return false };
    let needed = trusted(authority, Some(held), Some(other));
    authorities(&held.trust).any(|one| !needed.contains(one) && !other.trust.contains(one) && is_ours(one, authority))
}

/// Whether a certificate was issued by this CA or a predecessor, which has the same name. A user-supplied certificate
/// has another issuer, and is kept until it expires.
fn is_ours(certificate: &str, authority: &Authority) -> bool {
    let issuer = |text: &str| {
        let block = Pem::iter_from_buffer(text.as_bytes()).next()?.ok()?;
        let certificate = block.parse_x509().ok()?;
        Some(certificate.issuer().as_raw().to_vec())
    };
    let ours = issuer(&authority.certificate);
    ours.is_some() && issuer(certificate) == ours
}

/// Whether a PEM bundle contains this CA.
pub fn trusts(trust: &str, authority: &Authority) -> bool {
    let certificate = authority.certificate.trim();
    !certificate.is_empty() && trust.contains(certificate)
}

/// Why a leaf must be reissued, regardless of its issuer.
pub fn worn(desired: &Desired, kind: LeafKind, leaf: &Pair, now: Timestamp) -> Option<String> {
    spent(leaf, now).or_else(|| {
        // The cluster domain may differ from the one that an earlier operator assumed.
        lacks(leaf.certificate.as_bytes(), &names(desired, kind)).map(|name| format!("it lacks the name {name}"))
    })
}

/// Why a key pair is unusable: the certificate is about to expire, or it or the key is corrupt.
pub fn spent(pair: &Pair, now: Timestamp) -> Option<String> {
    match life(pair.certificate.as_bytes()) {
        Ok(life) if now >= life.renew_at => Some(format!("it expires at {}", life.not_after)),
        Ok(_) if !key_matches(pair) => Some("its key does not match its certificate".to_owned()),
        Ok(_) => None,
        Err(error) => Some(error.to_string()),
    }
}

fn key_matches(Pair { certificate, key }: &Pair) -> bool {
    Key::of(certificate, key).is_some()
}

/// The CA in a PEM bundle that signed a leaf. Successive CAs have the same name, so the signature decides.
pub fn signer(leaf: &str, trust: &str) -> Option<String> {
    let block = Pem::iter_from_buffer(leaf.as_bytes()).next()?.ok()?;
    let leaf = block.parse_x509().ok()?;
    let signer = authorities(trust).find(|authority| has_signed(authority, &leaf));
    signer.map(|authority| format!("{authority}\n"))
}

fn has_signed(authority: &str, leaf: &X509Certificate<'_>) -> bool {
    let Some(Ok(block)) = Pem::iter_from_buffer(authority.as_bytes()).next() else { return false };
    block.parse_x509().is_ok_and(|authority| leaf.verify_signature(Some(authority.public_key())).is_ok())
}

/// The certificates in a PEM text, without the surrounding text.
pub(super) fn authorities(trust: &str) -> impl Iterator<Item = &str> {
    let ended = trust.split_inclusive(END).filter(|text| text.ends_with(END));
    ended.filter_map(|text| text.get(text.rfind(BEGIN)?..))
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;
    use crate::plan::fixture;
    use crate::tls::{Plane, ROTATE_BEFORE, authority};

    #[test]
    fn certificate_needs_its_own_key_and_a_ca_outlives_its_leaves() {
        let desired = fixture::desired(3);
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let [first, other] = [0, 1].map(|_| authority(&desired, Plane::Peers, now).unwrap());
        let leaf = issue::leaf(&desired, LeafKind::Peer, &first, now).unwrap();
        assert_eq!((spent(&first, now), worn(&desired, LeafKind::Peer, &leaf, now)), (None, None));
        let mixed = |pair: &Pair| Pair { key: other.key.clone(), ..pair.clone() };
        let corrupt = Pair { certificate: String::new(), ..first.clone() };
        assert!(spent(&mixed(&first), now).is_some() && spent(&corrupt, now).is_some());
        assert!(worn(&desired, LeafKind::Peer, &mixed(&leaf), now).is_some());
        let end = life(first.certificate.as_bytes()).unwrap().not_after;
        let last = end - ROTATE_BEFORE - SignedDuration::from_secs(1);
        assert_eq!(spent(&first, last), None);
        let leaf = issue::leaf(&desired, LeafKind::Peer, &first, last).unwrap();
        assert!(life(leaf.certificate.as_bytes()).unwrap().not_after < end);
        assert!(spent(&first, end - ROTATE_BEFORE).is_some());
    }

    #[test]
    fn leaves_of_a_lost_ca_are_used_until_renewal_and_trusted_while_in_use() {
        let desired = fixture::desired(3);
        let first: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let day = |days: i64| first + SignedDuration::from_hours(24 * days);
        let [lost, next] = [0, 20].map(|days| authority(&desired, Plane::Peers, day(days)).unwrap());
        let at = |days, authority, held: Option<&Held>| {
            rotate(&desired, LeafKind::Peer, authority, held.cloned(), None, day(days)).unwrap()
        };
        let before = at(0, &lost, None);
        assert_eq!(before.trust, lost.certificate);
        let kept = at(20, &next, Some(&before));
        assert_eq!(kept.leaf.certificate, before.leaf.certificate);
        assert!(trusts(&kept.trust, &next) && trusts(&kept.trust, &lost));
        let renewed = at(60, &next, Some(&kept));
        assert_ne!(renewed.leaf.certificate, before.leaf.certificate);
        assert!(trusts(&renewed.trust, &lost), "the other members show the first leaf for a while");
        let last = at(120, &next, Some(&renewed));
        assert_eq!(last.trust, next.certificate);
        // A leaf with an unknown issuer is reissued.
        let foreign = Held { trust: next.certificate.clone(), ..before.clone() };
        assert_ne!(at(20, &next, Some(&foreign)).leaf.certificate, before.leaf.certificate);
    }
}
