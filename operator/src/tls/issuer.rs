//! The issuer of a leaf certificate: a CA whose key the operator has, or a certificate that a user or cert-manager supplies.

use jiff::Timestamp;

use crate::desired::Desired;

use super::key::Key;
use super::rotation::authorities;
use super::{Authority, Error, LeafKind, Pair, constraints, inspect, issue, lacks, names, signer, worn};

/// Where a leaf comes from.
#[derive(Clone)]
pub(crate) struct Issuer {
    /// The CAs by which others verify the leaf, each in PEM.
    pub anchors: Vec<String>,
    supply: Supply,
}

#[derive(Clone)]
enum Supply {
    Sign(Authority),
    Copy(Pair),
}

/// The certificates of a PEM text, in a form that can be compared.
pub(crate) fn certificates(bundle: &str) -> Vec<String> {
    authorities(bundle).map(|one| format!("{}\n", one.replace('\r', ""))).collect()
}

/// The CA in a bundle that a leaf chains to, through the intermediate CAs that follow it.
pub(crate) fn anchor_in(bundle: &str, leaf: &Pair) -> Option<String> {
    let chain = certificates(&leaf.certificate);
    for (index, certificate) in chain.iter().enumerate() {
        if let Some(anchor) = signer(certificate, bundle) {
            return Some(anchor);
        }
        signer(certificate, chain.get(index + 1)?)?;
    }
    None
}

/// Why a key pair cannot be used now.
pub(super) fn unusable(pair: &Pair, now: Timestamp) -> Option<String> {
    let Some(validity) = inspect(&pair.certificate, |certificate| certificate.validity().clone()) else {
        return Some("tls.crt is not a PEM certificate".to_owned());
    };
    if !(validity.not_before.timestamp()..validity.not_after.timestamp()).contains(&now.as_second()) {
        return Some(format!("tls.crt is valid only from {} to {}", validity.not_before, validity.not_after));
    }
    let why = "tls.key is not the unencrypted RSA, ECDSA (P-256, P-384) or Ed25519 key of tls.crt";
    Key::of(&pair.certificate, &pair.key).is_none().then(|| why.to_owned())
}

impl Issuer {
    /// A CA that signs leaves. `roots` are further CAs for verifiers that, like OpenSSL, need a chain up to a self-signed one.
    pub(crate) fn signing(authority: Authority, roots: &str, now: Timestamp) -> Result<Self, String> {
        if let Some(why) = unusable(&authority, now) {
            return Err(why);
        }
        if inspect(&authority.certificate, |certificate| certificate.is_ca()) != Some(true) {
            return Err("tls.crt is not a CA certificate: use `secret` instead of `caSecret` for a leaf".to_owned());
        }
        let may_sign = inspect(&authority.certificate, |certificate| {
            certificate.key_usage().ok().flatten().is_none_or(|usage| usage.value.key_cert_sign())
        });
        if may_sign == Some(false) {
            return Err("tls.crt lacks the key usage keyCertSign".to_owned());
        }
        let mut anchors: Vec<String> = Vec::new();
        for one in [certificates(&authority.certificate), certificates(roots)].concat() {
            if !anchors.contains(&one) {
                anchors.push(one);
            }
        }
        Ok(Self { anchors, supply: Supply::Sign(authority) })
    }

    /// A finished leaf with the CAs that verify it.
    pub(crate) fn supplying(
        desired: &Desired,
        kind: LeafKind,
        leaf: Pair,
        bundle: &str,
        now: Timestamp,
    ) -> Result<Self, String> {
        if let Some(why) = unusable(&leaf, now) {
            return Err(why);
        }
        // The operator, its Jobs and the members use only names that end in .svc.
        let needed: Vec<String> = names(desired, kind).into_iter().filter(|name| name.ends_with(".svc")).collect();
        if let Some(name) = lacks(leaf.certificate.as_bytes(), &needed) {
            return Err(format!("tls.crt lacks the subject alternative name {name}"));
        }
        let usages = inspect(&leaf.certificate, |certificate| {
            let usage = certificate.extended_key_usage().ok().flatten();
            usage.map_or((true, true), |usage| (usage.value.server_auth, usage.value.client_auth))
        });
        match usages {
            Some((false, _)) => return Err("tls.crt lacks the extended key usage serverAuth".to_owned()),
            Some((_, false)) if kind == LeafKind::Peer => {
                return Err("tls.crt lacks the extended key usage clientAuth".to_owned());
            }
            _ => {}
        }
        let issuer = Self { anchors: certificates(bundle), supply: Supply::Copy(leaf.clone()) };
        issuer.anchor_of(&leaf).ok_or("tls.crt does not chain to a CA in ca.crt")?;
        Ok(issuer)
    }

    /// Fails if a CA restricts its certificates in a way that makes verifiers reject the leaf of `kind`.
    pub(crate) fn permitting(self, desired: &Desired, kind: LeafKind, now: Timestamp) -> Result<Self, String> {
        let issued = || match &self.supply {
            Supply::Copy(leaf) => Ok(leaf.clone()),
            Supply::Sign(authority) => issue::leaf(desired, kind, authority, now).map_err(|error| error.to_string()),
        };
        let cas = match &self.supply {
            Supply::Copy(leaf) => {
                certificates(&leaf.certificate).into_iter().skip(1).chain(self.anchor_of(leaf)).collect()
            }
            Supply::Sign(_) => self.anchors.iter().take(1).cloned().collect::<Vec<_>>(),
        };
        constraints::check_usages(&cas, kind)?;
        // Only constraints are worth a signature in every reconcile.
        if cas.iter().any(|ca| constraints::has_name_constraints(ca)) {
            constraints::check_names(&issued()?.certificate, &cas, kind, now).map_err(|error| {
                format!("the name constraints of the CA must permit {}: {error}", names(desired, kind).join(", "))
            })?;
        }
        Ok(self)
    }

    /// The same issuer, trusted only through the CA that signs. Its root may have signed other CAs.
    pub(crate) fn narrowed(mut self) -> Self {
        if matches!(self.supply, Supply::Sign(_)) {
            self.anchors.truncate(1);
        }
        self
    }

    /// The CA, if the operator has its key.
    pub(crate) fn authority(&self) -> Option<&Authority> {
        match &self.supply {
            Supply::Sign(authority) => Some(authority),
            Supply::Copy(_) => None,
        }
    }

    /// The anchor that a leaf chains to.
    pub(crate) fn anchor_of(&self, leaf: &Pair) -> Option<String> {
        anchor_in(&self.anchors.concat(), leaf)
    }

    /// The leaf that should replace `held`; `None` if that one is current.
    pub(super) fn successor(
        &self,
        desired: &Desired,
        kind: LeafKind,
        held: Option<&Pair>,
        now: Timestamp,
    ) -> Result<Option<Pair>, Error> {
        match &self.supply {
            Supply::Copy(leaf) => Ok((held != Some(leaf)).then(|| leaf.clone())),
            Supply::Sign(authority) => {
                let is_current = |held: &Pair| {
                    self.anchor_of(held).as_ref() == self.anchors.first() && worn(desired, kind, held, now).is_none()
                };
                (!held.is_some_and(is_current)).then(|| issue::leaf(desired, kind, authority, now)).transpose()
            }
        }
    }
}
